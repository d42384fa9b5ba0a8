//! `warpline replay --follow`, behind a proxy that can spoil the node's answers.

use std::{
    io::{BufRead as _, BufReader, Lines},
    path::Path,
    process::{ChildStdout, Command, Stdio},
    sync::Arc,
};

use serde_json::{Value, json};
use warpline_testkit::harness::Process;

use crate::{
    dev::{ALICE, BOB, Dev, ETHER},
    inputs::folder,
    mock::Mock,
    served::Served,
};

struct Verifier(Process, Lines<BufReader<ChildStdout>>);

impl Verifier {
    fn start(
        dev: &Arc<Dev>,
        folder: &Path,
        spoil: impl Fn(&str, &mut Value) + Send + Sync + 'static,
    ) -> Self {
        let dev = Arc::downgrade(dev);
        let proxy = Mock::start(Served::by(move |method, params| {
            let mut result = dev.upgrade()?.answer(method, params).get("result")?.clone();
            spoil(method, &mut result);
            Some(Ok(result))
        }));
        let mut command = Command::new(crate::program());
        command
            .current_dir(folder)
            .args(["replay", "--follow", "--from", "1", "--rpc", &proxy.url])
            .stdout(Stdio::piped());
        let mut child = Process::spawn(&mut command);
        let lines = child.take_stdout().lines();
        let mut verifier = Self(child, lines);
        verifier.says("Not checked: the chain before block 1");
        verifier
    }

    fn says(&mut self, text: &str) {
        let line = self.1.next().unwrap().unwrap();
        assert!(line.contains(text), "{line}");
    }

    fn stop(mut self) -> Option<i32> {
        self.0.stop("TERM").code()
    }
}

#[test]
fn a_verifier_follows_restarts_and_reorganisations() {
    let (dev, folder) = (Arc::new(Dev::start(&[])), folder(&[]));
    let mut verifier = Verifier::start(&dev, folder.path(), |_, _| {});
    dev.send(json!({"from": ALICE, "to": BOB}));
    let snapshot = dev.call("evm_snapshot", json!([]));
    dev.send(json!({"from": ALICE, "to": BOB}));
    ["1  verified", "2  verified"].into_iter().for_each(|it| verifier.says(it));
    assert_eq!(verifier.stop(), Some(0));
    dev.call("evm_revert", json!([snapshot]));
    dev.send(json!({"from": BOB, "to": ALICE}));
    dev.send(json!({"from": BOB, "to": ALICE}));
    let mut verifier = Verifier::start(&dev, folder.path(), |_, _| {});
    ["2  reorganisation", "2  verified", "3  verified"]
        .into_iter()
        .for_each(|it| verifier.says(it));
    verifier.stop();
    let other = Arc::new(Dev::start(&["--timestamp", "1"]));
    other.call("evm_mine", json!([]));
    assert_eq!(Verifier::start(&other, folder.path(), |_, _| {}).0.wait().unwrap().code(), Some(2));
}

#[test]
fn an_incomplete_witness_makes_no_block_invalid() {
    let (dev, folder) = (Arc::new(Dev::start(&[])), folder(&[]));
    dev.send(json!({"from": ALICE, "to": BOB, "value": ETHER}));
    let mut verifier = Verifier::start(&dev, folder.path(), |method, result| {
        if method.starts_with("debug_executionWitness") {
            result["state"].as_array_mut().unwrap().retain(|it| it.as_str().unwrap().len() > 400);
        }
    });
    verifier.says("1  witness incomplete");
    assert_eq!(verifier.stop(), Some(1));
    let mut verifier = Verifier::start(&dev, folder.path(), |_, _| {});
    verifier.says("1  verified");
    assert_eq!(verifier.stop(), Some(0));
}

#[test]
fn a_wrong_state_root_makes_a_block_invalid() {
    let (dev, folder) = (Arc::new(Dev::start(&[])), folder(&[]));
    dev.send(json!({"from": ALICE, "to": BOB}));
    let mut block: alloy_consensus::Block<warpline_primitives::Transaction> = {
        let raw: alloy_primitives::Bytes =
            serde_json::from_value(dev.call("debug_getRawBlock", json!(["0x1"]))).unwrap();
        alloy_rlp::decode_exact(raw).unwrap()
    };
    let old = [block.header.state_root, block.header.hash_slow()];
    block.header.state_root.0[0] ^= 1;
    let new = [block.header.state_root, block.header.hash_slow()];
    let mut verifier = Verifier::start(&dev, folder.path(), move |_, result| {
        let replace = |text: String, at: usize| {
            text.replace(&format!("{:x}", old[at]), &format!("{:x}", new[at]))
        };
        *result = serde_json::from_str(&(0..2).fold(result.to_string(), replace)).unwrap();
    });
    verifier.says("1  invalid");
}

#[test]
fn the_position_keeps_its_interface() {
    let (dev, folder, mut interface) =
        (Arc::new(Dev::start(&[])), folder(&[]), warpline_testkit::Interface::default());
    dev.send(json!({"from": ALICE, "to": BOB}));
    let mut verifier = Verifier::start(&dev, folder.path(), |_, _| {});
    verifier.says("1  verified");
    verifier.stop();
    let mut file: Value =
        serde_json::from_slice(&std::fs::read(folder.path().join("warpline-follow.json")).unwrap())
            .unwrap();
    // Its keys are block numbers.
    file["position"]["hashes"].take();
    interface.add_json(file["schema"].as_str().unwrap(), &file);
    interface.check("reports/follow");
}
