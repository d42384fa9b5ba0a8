//! The development node loses no event and no blob.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use warpline_testkit::harness::Request;

use crate::{
    dev::{ALICE, BOB, Dev},
    dev_methods::with_blob,
};

/// Polls until a log arrives, and returns the member `removed` of all changes.
fn changes(dev: &Dev, filter: &Value) -> Vec<bool> {
    let mut all = Vec::new();
    while !all.contains(&false) {
        all.extend(
            dev.call("eth_getFilterChanges", json!([filter]))
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["removed"] == true),
        );
    }
    all
}

#[test]
fn a_filter_reports_a_block_that_is_mined_again() {
    let dev = Dev::start(&[]);
    dev.call("anvil_setCode", json!([BOB, "0x5f5fa0"]));
    dev.call("anvil_setBlockTimestampInterval", json!([1]));
    dev.call("evm_mine", json!([]));
    let filter = dev.call("eth_newFilter", json!([{}]));
    for (expected, empty_blocks) in
        [(&[false][..], 0), (&[true, false], 0), (&[true, false], 300), (&[false], 0)]
    {
        let snapshot = dev.call("evm_snapshot", json!([]));
        dev.send(json!({"from": ALICE, "to": BOB}));
        dev.call("anvil_mine", json!([empty_blocks]));
        assert_eq!(changes(&dev, &filter), expected);
        dev.call("evm_revert", json!([snapshot]));
    }
}

#[test]
fn a_filter_has_all_transactions_even_after_their_revert() {
    let dev = Dev::start(&[]);
    let (filter, snapshot) = (
        dev.call("eth_newPendingTransactionFilter", json!([true])),
        dev.call("evm_snapshot", json!([])),
    );
    let sent: Vec<_> = (0..1100)
        .map(|_| dev.call("eth_sendTransaction", json!([{"from": ALICE, "to": BOB}])))
        .collect();
    dev.call("evm_revert", json!([snapshot]));
    let found = dev.call("eth_getFilterChanges", json!([filter]));
    assert!(found.as_array().unwrap().iter().map(|it| &it["hash"]).eq(&sent));
    assert_eq!(dev.call("eth_getFilterChanges", json!([filter])), json!([]));
    assert_eq!(dev.call("debug_traceBlockByNumber", json!(["0x0"])), json!([]));
}

#[test]
fn blobs_survive_restarts_and_their_loss_is_an_error() {
    let (transaction, hash) = with_blob(ALICE, ("cellProofs", 128));
    let beacon = |dev: &Dev| Request::get("/eth/v1/beacon/blobs/1").send(&dev.address);
    for option in ["--state", "--datadir"] {
        let folder = tempfile::tempdir().unwrap();
        let start = || Dev::start(&[option, folder.path().to_str().unwrap()]);
        let mut dev = start();
        let sent = dev.send(transaction.clone())["transactionHash"].clone();
        for _ in 0..2 {
            dev.stop();
            dev = start();
            assert!(
                beacon(&dev).body.contains(transaction["blobs"][0].as_str().unwrap()),
                "{option}"
            );
            assert!(
                dev.call("anvil_getBlobsByTransactionHash", json!([sent])) == transaction["blobs"]
            );
        }
        if option == "--datadir" {
            let file = folder.path().join(format!("blobs/{hash}/{}", sent.as_str().unwrap()));
            fs::write(&file, [&[1], &fs::read(&file).unwrap()[1..]].concat()).unwrap();
            assert_eq!(beacon(&dev).status, 500);
            fs::remove_file(file).unwrap();
            assert_eq!(beacon(&dev).status, 404);
        }
    }
}

#[test]
#[ignore = "needs anvil, Python and libfaketime"]
fn clients_see_the_events_and_blobs_of_anvil() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/differential/events.py");
    let output = Command::new("python3")
        .arg("-B")
        .arg(script)
        .arg(crate::tools::foundry("anvil"))
        .arg(crate::program())
        .arg("0..2")
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}
