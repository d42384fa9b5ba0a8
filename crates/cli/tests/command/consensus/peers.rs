//! Nodes under a consensus client that name each other: gaps, lookups and the relay.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    thread,
    time::Duration,
};

use alloy_consensus::{Signed, TxEip1559};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, B256, Bytes, Signature};
use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_testkit::{
    Key,
    harness::{Http, free_port, read_request, retry, serve_tcp, wait_until},
};

use super::{Driven, db};

fn pay(node: &Driven, nonce: u64, input_bytes: usize) {
    let transaction = TxEip1559 {
        chain_id: 7,
        nonce,
        gas_limit: 1_000_000,
        max_fee_per_gas: 10_000_000_000,
        to: Address::ZERO.into(),
        input: vec![0; input_bytes].into(),
        ..TxEip1559::default()
    };
    let signed =
        Key::new(1).sign(Signed::new_unhashed(transaction, Signature::test_signature()).into());
    node.call("eth_sendRawTransaction", &json!([Bytes::from(signed.encoded_2718())]));
}

/// A node with chain id 8 and one block.
fn stranger(folder: &TempDir) -> Driven {
    let path = folder.path().join("stranger");
    fs::create_dir(&path).unwrap();
    let config = json!({ "chainId": 8, "terminalTotalDifficulty": 0, "cancunTime": 0 });
    fs::write(path.join("genesis.json"), json!({ "config": config }).to_string()).unwrap();
    fs::write(path.join("secret"), "07".repeat(32)).unwrap();
    let node = Driven::open(&path, "node", &[]);
    node.make_chain(1);
    node
}

#[test]
fn a_gap_beyond_the_tree_is_filled_by_the_one_peer_that_can() {
    let folder = TempDir::new().unwrap();
    let proposer = Driven::start(folder.path(), "proposer", &[]);
    let head = proposer.make_chain(1_100).pop().unwrap();
    let rival = Driven::start(folder.path(), "rival", &[]);
    rival.make(&rival.hash("latest"), 1);
    let peers = [&proposer.node.http, &rival.node.http, &format!("127.0.0.1:{}", free_port())];
    let options = peers.map(|it| format!("--follow=http://{it}"));
    let node = Driven::start(folder.path(), "node", &options.each_ref().map(String::as_str));
    assert_eq!(node.choose(&head, Some(&head)), "SYNCING");
    retry(|| match node.hash("finalized") {
        hash if hash == head["blockHash"] => Ok(()),
        hash => Err(hash.to_string()),
    });
}

#[test]
fn a_gap_is_filled_from_another_node_up_to_the_chosen_block() {
    let folder = TempDir::new().unwrap();
    let proposer = Driven::start(folder.path(), "proposer", &["--http.api=all"]);
    let blocks = proposer.make_chain(40);
    let url = format!("http://{}", proposer.node.http);
    let node = Driven::start(folder.path(), "node", &["--follow", &url]);
    assert_eq!(node.send(&blocks[35]), "SYNCING");
    retry(|| match node.choose(&blocks[35], None) {
        status if status == "VALID" => Ok(()),
        status => Err(status.to_string()),
    });
    assert_eq!(node.hash("latest"), blocks[35]["blockHash"]);
    assert_eq!(node.hash("0x25"), Value::Null, "the consensus client chooses the chain");
}

#[test]
fn a_gap_is_filled_although_the_client_repeats_its_old_head() {
    let folder = TempDir::new().unwrap();
    let proposer = Driven::start(folder.path(), "proposer", &["--http.api=all"]);
    let blocks = proposer.make_chain(20);
    let url = format!("http://{}", proposer.node.http);
    let node = Driven::start(folder.path(), "node", &["--follow", &url]);
    let genesis = json!({ "blockHash": node.hash("earliest") });
    assert_eq!(node.send(&blocks[19]), "SYNCING");
    assert_eq!(node.choose(&genesis, None), "VALID");
    let find = || node.node.call("eth_getBlockByHash", &json!([blocks[19]["blockHash"], false]));
    retry(|| find()["result"].is_object().then_some(()).ok_or_else(|| "unknown".to_owned()));
    assert_eq!(node.hash("latest"), genesis["blockHash"]);
    assert_eq!(node.choose(&blocks[19], None), "VALID");
}

#[test]
fn a_node_without_old_blocks_asks_any_peer_about_a_hash_and_never_in_a_circle() {
    let folder = TempDir::new().unwrap();
    let archive = Driven::start(folder.path(), "archive", &[]);
    let head = archive.make_chain(400).pop().unwrap();
    for words in [
        "backup backup --datadir archive",
        "restore backup --datadir node",
        "prune --history 64 --datadir node",
    ] {
        db(folder.path(), words);
    }
    let (port, frozen) = (free_port(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let stranger = stranger(&folder);
    let options = [
        format!("--http.port={port}"),
        format!("--follow=http://{}", stranger.node.http),
        format!("--follow=http://{}", archive.node.http),
        format!("--follow=http://127.0.0.1:{port}"),
        format!("--follow=http://{}", frozen.local_addr().unwrap()),
    ];
    let node = Driven::open(folder.path(), "node", &options.each_ref().map(String::as_str));
    let receipt = || node.node.call("eth_getTransactionReceipt", &json!([B256::ZERO]));
    retry(|| {
        assert_eq!([&archive, &node].map(|it| it.choose(&head, None)), ["VALID"; 2]);
        receipt()
            .get("result")
            .filter(|it| it.is_null())
            .map(drop)
            .ok_or_else(|| "an error".to_owned())
    });
    drop(archive);
    assert_eq!(receipt()["error"]["code"], 4444);
}

#[test]
fn a_gap_that_does_not_stay_in_memory_is_fetched_again() {
    let folder = TempDir::new().unwrap();
    let (proposer, mut head) = (Driven::start(folder.path(), "proposer", &[]), Value::Null);
    for number in 0..40 {
        (0..8).for_each(|index| pay(&proposer, 8 * number + index, 125_000));
        head = proposer.make(&proposer.hash("latest"), number + 1);
    }
    let node =
        Driven::start(folder.path(), "node", &[&format!("--follow=http://{}", proposer.node.http)]);
    assert_eq!(node.choose(&head, None), "SYNCING");
    wait_until("the node has the head", || node.hash("latest") == head["blockHash"]);
}

#[test]
fn a_slow_peer_fills_a_gap_while_the_chosen_block_moves() {
    let folder = TempDir::new().unwrap();
    let proposer = Driven::start(folder.path(), "proposer", &[]);
    let (first, address) = (proposer.make_chain(1).remove(0), proposer.node.http.clone());
    let slow = serve_tcp(move |mut stream| {
        let request = read_request(&mut BufReader::new(&stream))?;
        let body = Http::connect(&address).post(&request).body;
        thread::sleep(Duration::from_millis(1_200));
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    });
    let (node, mut times) =
        (Driven::start(folder.path(), "node", &[&format!("--follow=http://{slow}")]), 13..);
    wait_until("the node has the first block", || {
        node.choose(&proposer.make(&proposer.hash("latest"), times.next().unwrap()), None);
        node.node.call("eth_getBlockByHash", &json!([first["blockHash"], false]))["result"]
            .is_object()
    });
}

#[test]
fn the_log_names_a_peer_that_is_the_node_itself_or_of_another_chain() {
    let (folder, port) = (TempDir::new().unwrap(), free_port());
    let stranger = stranger(&folder);
    let options = [
        format!("--http.port={port}"),
        format!("--follow=http://127.0.0.1:{port}"),
        format!("--follow=http://{}", stranger.node.http),
    ];
    let mut node = Driven::start(folder.path(), "node", &options.each_ref().map(String::as_str));
    node.make_chain(1);
    pay(&node, 0, 0);
    let log = BufReader::new(node.node.child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let warnings: String = log.filter(|it| it.contains("cannot relay")).take(2).collect();
    assert!(warnings.contains("this node itself") && warnings.contains("chain id 8"), "{warnings}");
}

#[test]
fn a_node_whose_client_repeats_an_old_head_denies_no_final_payment() {
    let folder = TempDir::new().unwrap();
    let proposer = Driven::start(folder.path(), "proposer", &[]);
    let old = proposer.make_chain(1).remove(0);
    let url = format!("http://{}", proposer.node.http);
    let node = Driven::start(folder.path(), "node", &["--follow", &url]);
    assert_eq!(node.send(&old), "VALID");
    let lookup = |head: &Value| {
        assert_eq!(node.choose(head, None), "VALID");
        node.node.call("eth_getTransactionReceipt", &json!([B256::ZERO]))
    };
    assert_eq!(lookup(&old).get("result"), Some(&Value::Null));
    let later = proposer.make(&old["blockHash"], 24);
    assert_eq!(proposer.choose(&later, Some(&later)), "VALID");
    retry(|| match lookup(&old) {
        answer if answer["error"]["code"] == -32005 => Ok(()),
        answer => Err(answer.to_string()),
    });
    assert_eq!(node.send(&later), "VALID");
    retry(|| match lookup(&later) {
        answer if answer.get("result") == Some(&Value::Null) => Ok(()),
        answer => Err(answer.to_string()),
    });
}

#[test]
fn the_engine_api_works_while_the_public_port_is_saturated() {
    let folder = TempDir::new().unwrap();
    let options = [
        "--rpc.threads=1",
        "--rpc.max-waiting=1",
        "--rpc.evm-timeout=3600",
        "--rpc.gascap=1000000000000000",
    ];
    let node = Driven::start(folder.path(), "node", &options);
    node.make_chain(1);
    let endless = json!([{"input": "0x5b5f56", "gas": "0xffffffffffffff"}]);
    let (refusals, refused) = std::sync::mpsc::channel();
    // One call runs, one waits, and the third is refused. The others end with the node.
    for _ in 0..3 {
        let body = json!({"jsonrpc": "2.0", "id": 1, "method": "eth_call", "params": endless});
        let body = body.to_string();
        let mut socket = std::net::TcpStream::connect(&node.node.http).unwrap();
        let head = "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
        write!(socket, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        let refusals = refusals.clone();
        thread::spawn(move || refusals.send(BufReader::new(socket).lines().next()));
    }
    refused.recv().unwrap();
    assert_eq!(node.call("eth_call", &json!([{"to": Address::ZERO}])), "0x");
    node.make(&node.hash("latest"), 24);
    assert!(refused.try_recv().is_err(), "the public calls still hold their thread");
}
