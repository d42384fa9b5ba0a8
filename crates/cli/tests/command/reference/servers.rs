//! The JSON-RPC methods, pages and metrics of running nodes. A node cannot list its methods, so the tests
//! ask it for each name in its sources.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_testkit::{Interface, wait_for};

use super::{literals, repository, texts};
use crate::{
    chain::initialised,
    dev::{ALICE, BOB, Dev},
    node::{Node, page},
    warpline,
};

const PATIENCE: Duration = Duration::from_secs(120);
const METHOD_NOT_FOUND: i64 = -32601;

fn database() -> TempDir {
    initialised(&repository().join("examples/rpc_block"))
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// Returns the body of the answer, unless its status is 4xx. Each line of `headers` ends with CRLF.
fn request(address: &str, route: &str, headers: &str, body: &str) -> Option<String> {
    let mut stream = connect(address);
    let request = format!(
        "{route} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n{headers}\
         Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (!head.starts_with("HTTP/1.1 4")).then(|| body.to_owned())
}

fn call(method: &str, params: Value) -> String {
    json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params }).to_string()
}

/// Sends one short call over a WebSocket, and returns the first answer.
fn ask_by_websocket(address: &str, call: &str) -> String {
    let mut stream = BufReader::new(connect(address));
    let upgrade = "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    stream.get_mut().write_all(upgrade.as_bytes()).unwrap();
    stream.by_ref().lines().map(Result::unwrap).find(String::is_empty).unwrap();
    // RFC 6455, section 5.2: a text frame with a length of 7 bits, and a mask of zeros.
    assert!(call.len() < 126, "{call}");
    let head = [0x81, 0x80 | u8::try_from(call.len()).unwrap(), 0, 0, 0, 0];
    stream.get_mut().write_all(&[&head, call.as_bytes()].concat()).unwrap();
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes).unwrap();
        bytes
    };
    loop {
        let head = read(2);
        let length = match head[1] {
            126 => u16::from_be_bytes(read(2).try_into().unwrap()),
            length => length.into(),
        };
        let payload = read(length.into());
        if head[0] == 0x81 {
            return String::from_utf8(payload).unwrap();
        }
    }
}

/// Adds the methods that a server knows. The calls have invalid parameters, so they change nothing.
fn add_methods(interface: &mut Interface, server: &str, ask: impl Fn(&str) -> String) {
    for method in literals(&["crates/node/src"]) {
        let Some((namespace, name)) = method.split_once('_') else { continue };
        let answer: Value = ask(&call(&method, json!(vec![0; 8]))).parse().unwrap();
        if answer["error"]["code"] != METHOD_NOT_FOUND {
            interface.add(&format!("{server} {namespace}_"), [name]);
        }
    }
}

fn add_pages(interface: &mut Interface, address: &str) {
    let mut paths = literals(&["crates/node/src"]);
    paths.retain(|it| {
        it.starts_with('/') && request(address, &format!("GET {it}"), "", "").is_some()
    });
    interface.add("GET", paths);
}

#[test]
fn the_node_keeps_its_interface() {
    let data = database();
    let secret = data.path().join("secret");
    fs::write(&secret, "07".repeat(32)).unwrap();
    let options = ["--http.api=all", "--authrpc.port=0", "--authrpc.jwtsecret"];
    let mut node = Node::start(data.path(), &[&options[..], &[secret.to_str().unwrap()]].concat());
    let engine = node.announced("authrpc: http://");
    let mut interface = Interface::default();
    add_methods(&mut interface, "http", |call| request(&node.http, "POST /", "", call).unwrap());
    add_methods(&mut interface, "authrpc", |call| {
        request(&engine, "POST /", &crate::consensus::authorization(&[7; 32]), call).unwrap()
    });
    interface.check("node");
}

#[test]
fn the_development_node_keeps_its_interface() {
    let dev = Dev::start(&["--no-mining"]);
    let counter = format!("0x{}", "c0".repeat(20));
    // The code adds one to slot 7, so two calls conflict.
    dev.call("anvil_setCode", json!([counter, "0x60075460010160075500"]));
    let [hash, _] = [ALICE, BOB].map(|sender| {
        dev.call(
            "eth_sendTransaction",
            json!([{ "from": sender, "to": counter, "gas": "0x20000" }]),
        )
    });
    dev.call("evm_mine", json!([]));
    let mut interface = Interface::default();
    for (method, params) in [
        ("warpline_explainBlock", json!(["latest"])),
        ("warpline_explainContract", json!([counter])),
        ("warpline_explainTransaction", json!([hash])),
        ("anvil_nodeInfo", json!([])),
        ("hardhat_metadata", json!([])),
    ] {
        interface.add_json(method, &dev.call(method, params));
    }
    add_methods(&mut interface, "ws", |call| ask_by_websocket(&dev.address, call));
    add_pages(&mut interface, &dev.address);
    interface.check("dev");
}

/// Waits until the nodes have set each metric that the sources define, and returns their pages of metrics.
fn all_metrics(addresses: [&str; 2]) -> String {
    let sources = [texts("crates/node/src", "rs"), texts("cluster/src", "rs")].concat().concat();
    let names = sources.split("&str = \"warpline_").skip(1).filter_map(|it| it.split('"').next());
    let (mut missing, start) = (names.collect::<Vec<_>>(), Instant::now());
    loop {
        let metrics = addresses.map(|address| page(address, "/metrics")).concat();
        missing.retain(|name| !metrics.contains(&format!("# TYPE warpline_{name} ")));
        if missing.is_empty() {
            return metrics;
        }
        assert!(start.elapsed() < PATIENCE, "this test must make the node set {missing:?}");
        thread::sleep(Duration::from_millis(50));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn monitoring_keeps_its_interface() {
    let data = database();
    let cluster = format!("127.0.0.1:{}", warpline_testkit::free_port());
    let options =
        format!("--ws --ws.port 0 --metrics 127.0.0.1:0 --mine 100ms --cluster.listen {cluster}");
    let mut node = Node::start(data.path(), &options.split(' ').collect::<Vec<_>>());
    let (websocket, metrics) = (node.announced("ws: ws://"), node.announced("metrics: http://"));
    warpline().args(["cluster", "init", "--at", &cluster]).assert().success();
    ask_by_websocket(&websocket, &call("eth_subscribe", json!(["newHeads"])));
    let search = call("eth_getLogs", json!([{ "fromBlock": "0x0" }]));
    let batch = format!("[{},{search}]", call("eth_newBlockFilter", json!([])));
    request(&node.http, "POST /", "", &batch).unwrap();

    let folder = tempfile::tempdir().unwrap();
    let world = crate::peg::world::World::new(folder.path()).await;
    world.start_peg("");
    let line = format!("{} --metrics 127.0.0.1:0", world.node_line());
    let command = world.command(&world.program, &line);
    let with_peg = crate::peg::world::Server::start(command, "metrics: http://");

    let mut interface = Interface::default();
    for family in all_metrics([&metrics, &with_peg.url]).split("# TYPE ").skip(1) {
        let (head, samples) = family.split_once('\n').unwrap();
        let (name, kind) = head.split_once(' ').unwrap();
        let labels = samples.split(['{', ',']).filter_map(|label| label.split_once("=\""));
        interface.add(name, labels.map(|(label, _)| format!("{label}=")).chain([kind.to_owned()]));
    }
    add_pages(&mut interface, &metrics);
    let status = wait_for("a final block", || {
        let assert = warpline().args(["cluster", "status", "--json=-", "--at", &cluster]).assert();
        Some(crate::json(&assert)).filter(|status| status["finalized"].is_object())
    });
    interface.add_json("cluster status", &status);
    interface.check("monitoring");
}
