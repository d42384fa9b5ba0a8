//! Snapshots of a chain with a peg, which an anchor on Bitcoin proves.

use std::path::Path;

use alloy_primitives::{Address, keccak256};
use bitcoin::Amount;
use serde_json::{Value, json};
use tempfile::tempdir;
use warpline_testkit::sample;

use super::{BLOCK, Node, allow_equal_timestamps, assert_refused, output};
use crate::peg::world::{Server, World, address, after, wallet};

/// An account that neither Bitcoin nor the peg's contract names.
const FRIEND: Address = Address::repeat_byte(0xfe);

fn audit(world: &World, node: &Server) -> String {
    format!("peg audit peg.toml --rpc {} {}", node.url, world.bitcoin_options())
}

/// Compares the balances from the snapshot `file` with those from all blocks, and then forges one.
fn assert_same_audit(folder: &Path, audit: &str) {
    let [whole, short] = ["-", "- --snapshot file"].map(|more| {
        let mut report: Value = output(folder, &format!("{audit} --json {more}")).parse().unwrap();
        let accounts = report["balances"]["accounts"].as_array_mut().unwrap();
        accounts.sort_by_key(|it| it["address_hash"].to_string());
        accounts.iter_mut().for_each(|it| it["address"] = json!(null));
        report["balances"]["supply"].take();
        [report["balances"].take(), report["surplus_sat"].take()]
    });
    assert_eq!(short, whole);
    assert_eq!(short[0]["uncredited_deposits"].as_array().unwrap().len(), 1);
    let mut bytes = std::fs::read(folder.join("file")).unwrap();
    let key = bytes.windows(32).position(|it| it == keccak256(FRIEND).as_slice()).unwrap();
    bytes[key + 36] ^= 1;
    std::fs::write(folder.join("forged"), bytes).unwrap();
    assert_refused(folder, &format!("{audit} --snapshot forged"), "does not match its block");
}

fn server(world: &World, datadir: &str, more: &str) -> Server {
    let line =
        format!("node --datadir {datadir} --http --http.port 0 {} {more}", world.peg_options());
    Server::start(world.command(&world.program, &line), "http:")
}

/// Lets both operators work until a deposit is credited, and then does `more`.
fn deposit(world: &World, node: &Server, more: impl FnOnce()) {
    let ([a, b], account) = (world.operators(node, &world.program, 1), world.account());
    let operators = format!("--operator {} --operator {}", a.url, b.url);
    let deposits = world.peg(&format!("address peg.toml {account} --key user.key {operators}"));
    let before = node.balance_sat(&account);
    world.bitcoin.pay(&address(&deposits), Amount::from_sat(500_000));
    world.mine_until("the credit", || node.balance_sat(&account) > before);
    more();
    node.await_final();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_from_an_anchored_snapshot_makes_blocks_and_serves_operators() {
    let folder = tempdir().unwrap();
    let (folder, world) = (folder.path(), &World::new(folder.path()).await);
    world.start_peg("");
    allow_equal_timestamps(folder);
    let mine = |time| format!("--mine {time} --peg.maker-key maker.key --peg.alone");
    let old = server(world, "old", &format!("--chain genesis.json {}", mine("200ms")));
    assert_refused(folder, "db snapshot file --datadir old", "anchors no block");
    // The snapshot lacks the block with this credit, and those that the operators have verified for it.
    deposit(world, &old, || {
        world.peg(&format!("pay peg.toml {FRIEND} 7000 --key user.key --rpc {}", old.url));
    });
    old.process.stop();
    let fast = Node::start(folder, "old", &format!("{} {}", world.peg_options(), mine("5ms")));
    fast.hash(fast.head() + BLOCK);
    fast.process.stop();
    let old = server(world, "old", &mine("200ms"));
    std::fs::copy(folder.join("a/signer.json"), folder.join("early.json")).unwrap();
    deposit(world, &old, || {});
    let printed = output(folder, "db snapshot file --datadir old");
    let number: u64 = printed.split(' ').nth(3).unwrap().parse().unwrap();
    output(folder, &format!("db snapshot unanchored --block {} --datadir old", number + 1));
    assert_same_audit(folder, &format!("{} --anchor", audit(world, &old)));

    let init = "init genesis.json --datadir new --snapshot";
    assert_refused(folder, &format!("{init} file"), "add --peg.config");
    let advice = format!("`--block {number}`");
    assert_refused(folder, &format!("{init} unanchored {}", world.peg_options()), &advice);
    output(folder, &format!("{init} file {}", world.peg_options()));
    let (account, balance) = (world.account(), old.balance_sat(&world.account()));
    old.process.stop();

    // The old node only reads, so the new one catches up with it, and makes the next blocks.
    let old = server(world, "old", "");
    let new = server(world, "new", &mine("200ms").replace("alone", &format!("peer {}", old.url)));
    world.mine_until("its first block", || new.head() > old.head());
    world.mine_until("the second credit", || new.balance_sat(&account) == balance);
    // Without --beneficiary, the tips go to the account of the sequencer's key.
    let request =
        warpline_testkit::harness::Request::rpc("eth_getBlockByNumber", &json!(["latest", false]));
    let block = request.send(new.url.trim_start_matches("http://")).json();
    assert_eq!(
        block["result"]["miner"],
        after(&world.peg("key maker.key"), "account:").to_lowercase()
    );
    // One operator knows only blocks that the node lacks, and the other one knows none.
    std::fs::copy(folder.join("early.json"), folder.join("a/signer.json")).unwrap();
    std::fs::remove_file(folder.join("b/signer.json")).unwrap();
    deposit(world, &new, || {
        let own = format!("--key user.key --rpc {}", new.url);
        world.peg(&format!("withdraw peg.toml {} 50000 {own}", wallet(1)));
        world.mine_until("the withdrawal", || world.bitcoin.coins_at(&wallet(1)).to_sat() > 0);
    });
    let audit = audit(world, &new);
    assert_refused(folder, &audit, "has started from a snapshot");
    // The node may not have seen the last sweep yet, so the refusal names the block.
    let refusal =
        world.command(&world.program, &format!("{audit} --snapshot file")).output().unwrap().stderr;
    let advice =
        str::from_utf8(&refusal).unwrap().split('`').nth(1).unwrap().replace("warpline ", "");
    output(folder, &format!("{advice} last --datadir new"));
    let list = output(folder, &format!("{audit} --snapshot last"));
    assert!(list.contains(&format!("7000  hash {}", keccak256(FRIEND))), "{list}");
    let next =
        format!("makers peg.toml --rpc {} --block 9000000 --makers {}", new.url, world.key("next"));
    assert!(world.peg(&next).starts_with("These sequencers sign from block 9000000"));
    drop(new);
    output(folder, "db check --datadir new");
    assert!(output(folder, "db export meta --datadir new").contains("\"0x00000009\""));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_anchor_of_420feae_proves_no_snapshot() {
    let folder = sample("420feae/peg");
    let (folder, world) = (folder.path(), &World::restore(folder.path()).await);
    output(folder, "db snapshot file --datadir node");
    let init = format!("init genesis.json --datadir new --snapshot file {}", world.peg_options());
    assert_refused(folder, &init, "anchors of that version prove nothing");
    assert!(!folder.join("new").exists());
}
