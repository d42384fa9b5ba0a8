//! The answers of a node about a block, each in its own file.

use std::io::Write as _;

use alloy_consensus::Block;
use alloy_primitives::{Address, B256, Bytes, U256};
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use warpline_primitives::Transaction;
use warpline_replay::{Capture, Captured, CapturedState, Captures};

use crate::common::{TempDir, documents};

fn folder(files: &[(&str, &Value)]) -> TempDir {
    let folder = TempDir::new("saved");
    for (name, content) in files {
        folder.write(name, format!("{content:#}").as_bytes());
    }
    folder
}

fn read(folder: &TempDir, names: &[&str]) -> Vec<Result<Capture, String>> {
    let found = Captures::open(names.iter().map(|name| folder.path().join(name)));
    let capture = |found| match found {
        Ok(Captured::Block(_, capture)) => Ok(*capture),
        Ok(other) => Err(format!("{other:?}")),
        Err(error) => Err(format!("{error}")),
    };
    found.map(capture).collect()
}

fn whole(document: &Value) -> Result<Capture, String> {
    Ok(read(&folder(&[("1.json", document)]), &[""]).remove(0).unwrap())
}

fn assert_refused(folder: &TempDir, names: &[&str], expected: &[&str]) {
    let errors: String = read(folder, names).into_iter().map(Result::unwrap_err).collect();
    assert!(expected.iter().all(|it| errors.contains(it)), "{errors}");
}

fn answer(result: &Value) -> Value {
    json!({"jsonrpc": "2.0", "id": 1, "result": result})
}

#[test]
fn a_block_finds_its_witness_in_each_form_and_order() {
    let pair = documents::witness();
    let rlp: Bytes = serde_json::from_value(pair["block"].clone()).unwrap();
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(&rlp).unwrap();
    for (name, block) in [
        ("block.json", pair["block"].to_string().into_bytes()),
        ("z.json", answer(&pair["block"]).to_string().into_bytes()),
        ("block.hex", format!("{rlp}\n").into_bytes()),
        ("block.rlp", rlp.to_vec()),
        ("block.rlp.gz", packed.finish().unwrap()),
    ] {
        let witness = &pair["witness"];
        for witness in [witness, &answer(witness), &json!({"result": witness})] {
            let folder = folder(&[("w.json", witness)]);
            folder.write(name, &block);
            folder.write("chain.rlp", &rlp.repeat(2));
            for names in [&[""][..], &[name, "w.json"], &["w.json", name], &[name], &["", name]] {
                assert_eq!(read(&folder, names), [whole(&pair)], "{name}: {names:?}");
            }
        }
    }
}

#[test]
fn the_cache_of_zeth_is_a_witness() {
    let mut pair = documents::witness();
    let rlp = whole(&documents::snapshot()).unwrap().block;
    let mut block: Block<Transaction> = alloy_rlp::decode_exact(rlp).unwrap();
    block.header = whole(&pair).unwrap().header().unwrap();
    block.body.ommers.push(block.header.clone());
    pair["block"] = json!(Bytes::from(alloy_rlp::encode(&block)));
    let cache = json!({"block": block, "signers": [], "witness": pair["witness"]});
    assert_eq!(whole(&cache), whole(&pair));
}

#[test]
fn hashes_pair_the_files_of_folders_and_archives() {
    let one = documents::witness();
    let other = documents::witness_on(B256::ZERO, &[0x80]);
    let folder = folder(&[
        ("all/blocks/1.json", &one["block"]),
        ("all/blocks/2.json", &other["block"]),
        ("all/witnesses/1.json", &other["witness"]),
        ("all/witnesses/2.json", &one["witness"]),
    ]);
    assert_eq!(read(&folder, &["all"]), [whole(&one), whole(&other)]);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_dir_all("all", folder.path().join("all")).unwrap();
    folder.write("all.tar", &archive.into_inner().unwrap());
    let found = read(&folder, &["all.tar"]);
    assert!(found.len() == 2 && found.contains(&whole(&one)) && found.contains(&whole(&other)));
    let names = ["all/blocks/1.json", "all/witnesses/1.json"];
    assert_refused(&folder, &names, &["has no state", "a witness needs its block"]);
}

#[test]
fn only_folders_resolve_an_ambiguous_pair() {
    let pair = documents::witness();
    let mut header = whole(&pair).unwrap().header().unwrap();
    header.timestamp += 1;
    let sibling = json!(documents::encode_block(header, Vec::new()));
    let folder = folder(&[
        ("a/block.json", &pair["block"]),
        ("a/w.json", &pair["witness"]),
        ("b/block.json", &sibling),
        ("b/w.json", &pair["witness"]),
    ]);
    assert!(matches!(read(&folder, &[""])[..], [Ok(_), Ok(_)]));
    assert_refused(&folder, &["a", "b/w.json"], &["a/w.json", "b/w.json", "both fit"]);
    folder.write("a/sibling.json", sibling.to_string().as_bytes());
    assert_refused(&folder, &["a"], &["fits two blocks", "sibling.json"]);
}

#[test]
fn an_error_names_the_file_with_the_damage() {
    let mut pair = documents::witness();
    pair["witness"]["codes"][0] = json!("0xzz");
    let refusal = json!({"jsonrpc": "2.0", "id": 1, "error": {"message": "pruned"}});
    let folder =
        folder(&[("b.json", &pair["block"]), ("w.json", &pair["witness"]), ("e.json", &refusal)]);
    assert_refused(&folder, &["b.json", "w.json"], &["w.json: codes[0]: line "]);
    assert_refused(&folder, &["e.json"], &["pruned"]);
}

#[test]
fn traces_give_the_state_without_the_accounts_that_the_block_creates() {
    let mut block = documents::snapshot()["block"].take();
    // A list of four must not pass for the four members of a JSON-RPC answer.
    block["transactions"] = json!(vec![&block["transactions"][0]; 4]);
    let old = Address::repeat_byte(1);
    let new = Address::repeat_byte(2);
    let state = |address: Address, wei: u8| json!({address.to_string(): {"balance": wei}});
    let reads = [state(old, 9), state(new, 1), state(old, 8), json!({})];
    let reads = json!(reads.map(|it| json!({"result": it})));
    let diffs = json!(vec![json!({"result": {"pre": {}, "post": state(new, 1)}}); 4]);
    let folder = folder(&[("b.json", &block), ("r.json", &reads), ("d.json", &answer(&diffs))]);
    let state = read(&folder, &[""]).remove(0).unwrap().state;
    let CapturedState::Snapshot(accounts) = state else { panic!("no snapshot") };
    let balances: Vec<_> = accounts.iter().map(|(at, it)| (*at, it.account.balance)).collect();
    assert_eq!(balances, [(old, U256::from(9))]);
    assert_refused(&folder, &["b.json", "d.json"], &["without `diffMode`"]);
    folder.write("r.json", json!([reads[0]]).to_string().as_bytes());
    assert_refused(&folder, &[""], &["do not match its 4 transactions"]);
}
