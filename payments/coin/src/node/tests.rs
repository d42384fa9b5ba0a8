use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    sync::{
        Arc,
        mpsc::{self, Receiver},
    },
    thread,
};

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{ChainNode, ChainNodeError, USUAL_CAP};

const HEADER_METHOD: &str = "eth_getHeaderAndWithdrawals";
const BLOCK_METHOD: &str = "eth_getBlockByNumber";

/// A node that answers [`HEADER_METHOD`] with `status` and the members of `response`. The channel has the requested methods.
fn node(status: u16, response: Value) -> (ChainNode, Receiver<Value>) {
    node_with(move |call| match call["method"] == HEADER_METHOD {
        true => (status, response.clone()),
        false => (200, json!({ "result": call["params"] })),
    })
}

fn node_with(
    respond: impl Fn(&Value) -> (u16, Value) + Send + 'static,
) -> (ChainNode, Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = ChainNode::new(&listener.local_addr().unwrap().to_string());
    let (sender, methods) = mpsc::channel();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut head) = (BufReader::new(stream.unwrap()), String::new());
            while stream.read_line(&mut head).unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.unwrap().parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            let call: Value = serde_json::from_slice(&body).unwrap();
            let (status, mut answer) = respond(&call);
            answer["id"] = call["id"].clone();
            sender.send(call["method"].clone()).unwrap();
            write!(stream.get_mut(), "HTTP/1.1 {status} It\r\nconnection: close\r\n\r\n{answer}")
                .unwrap();
        }
    });
    (node, methods)
}

fn header(node: &ChainNode) -> Option<Value> {
    node.headers(&[json!("0x7")]).unwrap().pop().unwrap()
}

#[test]
fn a_node_with_headers_is_not_asked_for_whole_blocks() {
    for result in [Some(json!("header")), None] {
        let (node, methods) = node(200, json!({ "result": result }));
        assert_eq!(header(&node), result);
        assert_eq!(methods.try_iter().collect::<Vec<_>>(), [HEADER_METHOD]);
    }
}

#[test]
fn a_node_that_refuses_headers_is_asked_for_them_once() {
    let unknown = json!({ "error": { "code": -32601, "message": "Method not found" } });
    for (status, answer) in [(200, unknown.clone()), (400, unknown), (403, json!({}))] {
        let (node, methods) = node(status, answer);
        for node in [node.clone(), node] {
            assert_eq!(header(&node), Some(json!(["0x7", false])), "{status}");
        }
        assert_eq!(
            methods.try_iter().collect::<Vec<_>>(),
            [HEADER_METHOD, BLOCK_METHOD, BLOCK_METHOD],
            "{status}"
        );
    }
}

#[test]
fn only_false_means_that_a_node_has_all_blocks() {
    for (result, expected) in [
        (json!(false), Some(false)),
        (json!(true), Some(true)),
        (json!({ "currentBlock": "0x1", "highestBlock": "0x9" }), Some(true)),
        (Value::Null, None),
        (json!("false"), None),
        (json!(0), None),
    ] {
        let answer = json!({ "result": result });
        let (node, _methods) = node_with(move |_| (200, answer.clone()));
        assert_eq!(node.is_syncing().ok(), expected, "{result}");
    }
}

#[test]
fn the_error_of_a_syncing_node_is_no_rejection() {
    let message =
        "this node is catching up, and has reached block 7. Ask again later, or ask another node";
    // A contract can revert with the same words.
    for (code, is_rejection) in [(-32005, false), (3, true)] {
        let (node, _methods) = node(200, json!({ "error": { "code": code, "message": message } }));
        let error = node.ask::<Value>(HEADER_METHOD, json!([])).unwrap_err();
        assert_eq!(matches!(error, ChainNodeError::Refused { .. }), is_rejection, "{error}");
    }
}

#[test]
fn a_peg_keeps_its_safeguards_behind_a_proxy_that_refuses_certificates() {
    let unknown = json!({ "error": { "code": -32601, "message": "Method not found" } });
    for (status, refusal) in [(200, unknown), (403, json!({}))] {
        for (code, tag, price) in [("0x60", "finalized", USUAL_CAP), ("0x", "latest", u128::MAX)] {
            let refusal = refusal.clone();
            let (node, _methods) = node_with(move |call| match call["method"] == "eth_getCode" {
                true => (200, json!({ "result": code })),
                false => (status, refusal.clone()),
            });
            assert_eq!(node.settled_tag().unwrap(), tag);
            assert_eq!(node.cap_gas_price(u128::MAX).unwrap(), price);
        }
    }
}

#[test]
fn a_node_is_checked_before_the_first_request_and_after_an_outage() {
    let chain = Arc::new(Mutex::new(Some("0x1")));
    let served = Arc::clone(&chain);
    let (node, methods) = node_with(move |_| match *served.lock() {
        Some(id) => (200, json!({ "result": id })),
        None => (502, json!({})),
    });
    let node = node.only_if(|node| match node.chain_id()? {
        7 => Ok(()),
        _ => Err("another chain".into()),
    });
    let is_unverified = || matches!(node.gas_price(), Err(ChainNodeError::Unverified(_)));
    assert!(is_unverified());
    *chain.lock() = Some("0x7");
    node.gas_price().unwrap();
    node.gas_price().unwrap();
    let asked: Vec<_> = methods.try_iter().collect();
    assert_eq!(asked, ["eth_chainId", "eth_chainId", "eth_gasPrice", "eth_gasPrice"]);

    *chain.lock() = None;
    assert!(matches!(node.gas_price(), Err(ChainNodeError::Connection { .. })));
    *chain.lock() = Some("0x1");
    assert!(is_unverified());
}
