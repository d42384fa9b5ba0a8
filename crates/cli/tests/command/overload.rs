//! Nodes that witnesses or traces overload.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use serde_json::json;

use crate::{
    dev::{ALICE, BOB, Dev},
    inputs::folder,
    mock::{Fault, Mock},
    other_chains::outcome,
    served::{Answer, Served},
};

const WITNESS: &str = "debug_executionWitness";
const BY_HASH: &str = "debug_traceBlockByHash";
const BY_NUMBER: &str = "debug_traceBlockByNumber";
const EACH: &str = "debug_traceTransaction";
const TOO_BIG: (i64, &str) = (-32008, "Response is too big");
const TIMED_OUT: (i64, &str) = (-32002, "request timed out");

/// A node with six blocks of equal gas, each with one payment.
fn node() -> Arc<Dev> {
    let dev = Dev::start(&[]);
    (0..6).for_each(|_| _ = dev.send(json!({"from": ALICE, "to": BOB})));
    Arc::new(dev)
}

/// The node behind a proxy, which answers with the error that `refusal` has for a method and its first parameter.
fn proxied(
    dev: &Arc<Dev>,
    refusal: impl Fn(&str, &str) -> Option<(i64, &'static str)> + Send + Sync + 'static,
) -> Served {
    let dev = Arc::downgrade(dev);
    Served::by(move |method, params| -> Answer {
        match refusal(method, params[0].as_str().unwrap_or_default()) {
            Some((code, message)) => Some(Err((code, message.to_owned()))),
            None => Some(Ok(dev.upgrade()?.answer(method, params).get("result")?.clone())),
        }
    })
}

fn asked(mock: &Mock, line: &str) -> (i32, String) {
    outcome(folder(&[]).path(), &format!("{line} --rpc {}", mock.url))
}

const REPLAY: &str = "replay --blocks 1..=6 --no-cache --repeat 1";

#[test]
fn traces_replace_witnesses_after_one_overload() {
    let dev = node();
    let table = [
        (Fault::Silence, " --rpc-timeout 5", 1),
        (Fault::Status(504), "", 1),
        (Fault::Status(502), "", 1),
        (Fault::Hangup, "", 1),
        (Fault::Truncated, "", 1),
        (Fault::Long, " --rpc-max-mib 1", 1),
        // These name no cause, so they get one retry.
        (Fault::Status(500), "", 2),
        (Fault::Cut, "", 2),
    ];
    for (fault, options, requests) in table {
        let faults = move |it: &[String]| if it == [WITNESS] { fault } else { Fault::None };
        let mock = Mock::faulty(proxied(&dev, |_, _| None), faults);
        let (status, text) = asked(&mock, &format!("{REPLAY}{options}"));
        assert!(
            status == 0 && text.contains("results, verified by receipts root"),
            "{fault:?}: {text}"
        );
        assert_eq!(text.matches("a witness has overloaded the node").count(), 1, "{text}");
        // Four threads fetch, but only one of them probes.
        assert_eq!(mock.calls(WITNESS), requests, "{fault:?}");
    }
}

#[test]
fn one_overload_of_a_node_that_has_sent_witnesses_costs_one_witness() {
    let dev = node();
    let refusal =
        |method: &str, block: &str| (method == WITNESS && block == "0x3").then_some(TIMED_OUT);
    let mock = Mock::start(proxied(&dev, refusal));
    let (status, text) = asked(&mock, &format!("{REPLAY} --fetch-ahead 1"));
    assert!(status == 0 && text.contains("5 verified by state root"), "{text}");
    assert_eq!([WITNESS, BY_HASH].map(|it| mock.calls(it)), [6, 1]);
}

#[test]
fn a_demanded_witness_fails_with_the_reason() {
    let dev = node();
    let mock = Mock::start(proxied(&dev, |method, _| (method == WITNESS).then_some(TIMED_OUT)));
    let (status, text) = asked(&mock, &format!("{REPLAY} --state witness"));
    assert!(status == 2 && text.contains("request timed out (-32002)"), "{text}");
    assert_eq!([WITNESS, BY_HASH].map(|it| mock.calls(it)), [1, 0]);
}

#[test]
fn each_command_names_the_block_once_and_advises_the_debug_api() {
    let dev = node();
    let missing = |method: &str, _: &str| {
        (method == WITNESS || method.contains("trace")).then_some((-32601, "Method not found"))
    };
    let mock = Mock::start(proxied(&dev, missing));
    for line in [
        "replay --no-cache",
        "replay --no-cache --state witness",
        "fetch --no-cache --state witness -o blocks",
        "report --no-cache",
        "report --estimate",
    ] {
        let (status, text) = asked(&mock, &format!("{line} --blocks 1"));
        assert!(status == 2 && text.contains("--http.api eth,debug"), "{line}: {text}");
        assert_eq!(text.matches("block 1: ").count(), 1, "{line}: {text}");
        assert!(
            !text.contains("no transactions") && !text.contains("With --estimate"),
            "{line}: {text}"
        );
        let (_, text) = asked(&mock, &format!("{line} --blocks 9"));
        assert!(text.contains("use --blocks latest"), "{line}: {text}");
    }
}

#[test]
fn single_traces_replace_those_of_a_block() {
    let (dev, missing) = (node(), (-32601, "Method not found"));
    let (replay, estimate) =
        (format!("{REPLAY} --state traces"), "report --estimate --blocks 1..=6");
    for (error, by_number) in [(TOO_BIG, 0), (TIMED_OUT, 0), (missing, 1)] {
        // An estimate traces each transaction twice.
        for (line, each) in [(replay.as_str(), 6), (estimate, 12)] {
            let refusal =
                move |method: &str, _: &str| method.contains("traceBlock").then_some(error);
            let mock = Mock::start(proxied(&dev, refusal));
            let (status, text) = asked(&mock, line);
            assert_eq!(status, 0, "{text}");
            let calls = [BY_HASH, BY_NUMBER, EACH].map(|it| mock.calls(it));
            assert_eq!(calls, [1, by_number, each], "{error:?}: {line}");
        }
    }
}

#[test]
fn a_smaller_block_is_traced_whole_after_a_large_one() {
    let (dev, requests) = (node(), AtomicUsize::new(0));
    dev.send(json!({"from": ALICE, "to": BOB, "data": "0x01020304"}));
    dev.send(json!({"from": ALICE, "to": BOB}));
    let refusal = move |method: &str, _: &str| {
        (method == BY_HASH && requests.fetch_add(1, SeqCst) == 0).then_some(TOO_BIG)
    };
    let mock = Mock::start(proxied(&dev, refusal));
    let line = "replay --blocks 7..=8 --no-cache --repeat 1 --state traces --fetch-ahead 1";
    assert_eq!(asked(&mock, line).0, 0);
    assert_eq!([BY_HASH, EACH].map(|it| mock.calls(it)), [2, 1]);
}

#[test]
fn a_trace_that_is_too_large_names_the_limit() {
    let dev = node();
    let mock = Mock::start(proxied(&dev, |method, _| method.contains("trace").then_some(TOO_BIG)));
    let (status, text) = asked(&mock, &format!("{REPLAY} --state traces"));
    assert!(status == 2 && text.contains("--rpc.max-response-size"), "{text}");
    assert!(!text.contains("debug API"), "{text}");
}

#[test]
fn a_verifier_asks_once_for_each_witness_and_stops_at_old_ones() {
    let dev = node();
    dev.call("anvil_mine", json!([40]));
    let refusal =
        |method: &str, block: &str| (method == WITNESS && block != "0x2").then_some(TIMED_OUT);
    let mock = Mock::start(proxied(&dev, refusal));
    let (status, text) = asked(&mock, "replay --follow --from 1");
    for line in ["1  witness incomplete", "2  verified", "3  witness incomplete", "--state traces"]
    {
        assert!(status == 2 && text.contains(line), "{line}: {text}");
    }
    assert_eq!(mock.calls(WITNESS), 4);
}

#[test]
fn a_verifier_says_once_that_it_waits_and_that_the_node_has_gone_back() {
    let (dev, requests) = (node(), AtomicUsize::new(0));
    let node = Arc::downgrade(&dev);
    // The node is at block 3, fails twice, is at block 1, and then ends the verifier by a missing method.
    let mock = Mock::start(Served::by(move |method, params| match method {
        "eth_blockNumber" => Some(match requests.fetch_add(1, SeqCst) {
            0..4 => Ok(json!("0x3")),
            4..6 => Err((-32000, "starting".to_owned())),
            6..8 => Ok(json!("0x1")),
            _ => Ok(json!("0x4")),
        }),
        WITNESS if params[0] == "0x4" => Some(Err((-32601, "Method not found".to_owned()))),
        _ => Some(Ok(node.upgrade()?.answer(method, params).get("result")?.clone())),
    }));
    let (_, text) = asked(&mock, "replay --follow --from 1");
    for line in ["waits for the node", "answers again, at block 1", "gone back from block 3 to 1"] {
        assert_eq!(text.matches(line).count(), 1, "{line}: {text}");
    }
}

#[test]
fn a_verifier_goes_on_after_a_witness_that_is_too_large() {
    let dev = node();
    // The missing method ends the verifier.
    let refusal = |method: &str, block: &str| match (method, block) {
        (WITNESS, "0x1") => Some(TOO_BIG),
        (WITNESS, "0x3") => Some((-32601, "Method not found")),
        _ => None,
    };
    let (_, text) = asked(&Mock::start(proxied(&dev, refusal)), "replay --follow --from 1");
    assert!(text.contains("1  witness incomplete") && text.contains("2  verified"), "{text}");
}
