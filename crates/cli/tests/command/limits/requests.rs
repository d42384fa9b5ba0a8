//! The memory that a node needs for one request, beyond the limits and just within them.

use std::{
    env, fs,
    io::{BufRead as _, BufReader, Write as _},
    process::Stdio,
};

use alloy_primitives::hex;
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use warpline_limits::JsonLimit;
use warpline_testkit::harness::{Http, Process, Ws};

use super::capped;
use crate::dev::ALICE;

/// The memory that a request may take in addition to ten times its size.
const ALLOWANCE_BYTES: usize = 32 << 20;

#[derive(Clone, Copy, Debug)]
enum Transport {
    Http,
    WebSocket,
}

const TRANSPORTS: [Transport; 2] = [Transport::Http, Transport::WebSocket];

struct Node {
    child: Process,
    address: String,
}

impl Node {
    fn start() -> Self {
        let arguments = ["dev", "-p", "0"];
        let child = Process::spawn(capped(4096).args(arguments).stdout(Stdio::piped()));
        let mut node = Self { child, address: String::new() };
        let mut lines = BufReader::new(node.child.stdout.as_mut().unwrap()).lines();
        let address = lines.find_map(|it| Some(it.unwrap().strip_prefix("Listening on ")?.into()));
        node.address = address.unwrap();
        // The first calls load code and start threads.
        for transport in TRANSPORTS {
            assert_eq!(node.ask(transport, &call("eth_call", "[{}]"))["result"], "0x");
        }
        node
    }

    fn ask(&self, transport: Transport, body: &str) -> Value {
        match transport {
            Transport::Http => Http::connect(&self.address).post(body).json(),
            Transport::WebSocket => {
                let mut ws = Ws::connect(&self.address);
                ws.try_send(body).unwrap();
                ws.receive()
            }
        }
    }

    /// Returns the answer, and the bytes by which the peak exceeds the earlier resident memory.
    fn measure(&self, transport: Transport, body: &str) -> (Value, usize) {
        let bytes = |name| {
            let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
            let kib = status.split_whitespace().skip_while(|word| *word != name).nth(1);
            kib.unwrap().parse::<usize>().unwrap() << 10
        };
        let before = bytes("VmRSS:");
        (self.ask(transport, body), bytes("VmHWM:").saturating_sub(before))
    }
}

fn call(method: &str, params: &str) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":7,"method":"{method}","params":{params}}}"#)
}

/// Joins copies of `item` with commas. Each `#` becomes 40 digits that differ between the copies.
fn items(item: &str, count: usize) -> String {
    if !item.contains('#') {
        return format!("{item},").repeat(count - 1) + item;
    }
    let items = (0..count).map(|index| item.replace('#', &format!("f{index:039x}")));
    items.collect::<Vec<_>>().join(",")
}

#[test]
fn requests_beyond_a_limit_are_refused_with_little_memory() {
    let objects = items(r#"{"":0}"#, 1_000_000);
    let quoted = format!("[\"{}\"]", "\x7f".repeat(7_000_000));
    for (body, id, code) in [
        (call("eth_getLogs", &format!(r#"[{{"topics":[[{objects}]]}}]"#)), json!(7), -32007),
        (format!(r#"{{"id":[{objects}]}}"#), Value::Null, -32007),
        (call("eth_getLogs", &quoted), json!(7), -32007),
        (format!("[{}]", items("0", 7_000_000)), Value::Null, -32010),
    ] {
        for transport in TRANSPORTS {
            let (answer, bytes) = Node::start().measure(transport, &body);
            println!("{transport:?}: {} MiB for {answer}", bytes >> 20);
            assert_eq!((&answer["id"], &answer["error"]["code"]), (&id, &json!(code)));
            assert!(answer["error"].to_string().contains("limit"));
            assert!(bytes < body.len() + ALLOWANCE_BYTES);
        }
    }
}

/// Replaces `@` with as many items as the limit allows in `bytes`, and with spaces.
fn densest(limit: JsonLimit, params: &str, item: &str, bytes: usize) -> String {
    let all = items(item, bytes / (items(item, 1).len() + 1));
    let with = |count: usize| {
        let items = &all[..count * (items(item, 1).len() + 1) - 1];
        params.replace('@', &(items.to_owned() + &" ".repeat(bytes - items.len())))
    };
    let (mut count, mut beyond) = (1, bytes / (items(item, 1).len() + 1));
    while beyond - count > 1 + count / 100 {
        let middle = count.midpoint(beyond);
        match limit.check(call("", &with(middle)).as_bytes()) {
            Ok(()) => count = middle,
            Err(_) => beyond = middle,
        }
    }
    with(count)
}

/// `WARPLINE_REQUEST_KIB` sets the size of the requests.
#[test]
fn requests_within_the_limits_take_at_most_ten_times_their_size() {
    let size = env::var("WARPLINE_REQUEST_KIB").map_or(2048, |kib| kib.parse().unwrap()) << 10;
    let (request, costly) = (JsonLimit::REQUEST, JsonLimit::COSTLY);
    let typed = format!(r#"["{ALICE}",{{"types":{{}},"primaryType":"A","message":[@]}}]"#);
    // An invalid last argument ends a call after parsing.
    let shapes = [
        (request, "eth_getLogs", r#"[{"topics":[[@]]}]"#, r#"{"":0}"#),
        (request, "eth_getLogs", r#"[{"topics":[[@]]}]"#, "null"),
        (request, "eth_call", r#"[{"more":[@]},false]"#, "[[[0]]]"),
        (request, "eth_call", "[{@},false]", r#""":0"#),
        (request, "eth_getProof", &format!(r#"["{ALICE}",[@]]"#), r#""""#),
        (costly, "anvil_reorg", "[0,[@]]", "[{},0]"),
        (costly, "eth_call", "[{},null,{@},false]", r#""0x#":{}"#),
        (costly, "eth_simulateV1", r#"[{"blockStateCalls":[{"calls":[@]}]},false]"#, "{}"),
        (costly, "eth_simulateV1", r#"[{"blockStateCalls":[@]},false]"#, "[]"),
        (costly, "trace_call", "[{},[@],false]", "0"),
        (costly, "debug_traceCall", r#"[{},null,{"tracerConfig":[@]}]"#, r#"{"":0}"#),
        (costly, "eth_signTypedData_v4", &typed, "0"),
    ];
    let shapes =
        shapes.map(|(limit, name, params, item)| call(name, &densest(limit, params, item, size)));
    let text = call("eth_getLogs", &format!("[\"\\n{}\"]", " ".repeat(size)));
    let mut excess = 0;
    for (body, transport) in shapes.iter().chain([&text]).zip(TRANSPORTS.into_iter().cycle()) {
        let (answer, bytes) = Node::start().measure(transport, body);
        println!("{:>4} MiB for {}", bytes >> 20, &body[33..110]);
        assert!(answer["id"] == 7 && !answer.to_string().contains("JSON values"), "{answer}");
        excess = excess.max(bytes.saturating_sub(10 * size));
    }
    assert!(excess < ALLOWANCE_BYTES, "{excess} bytes");
}

#[test]
fn costly_and_packed_arguments_have_their_own_limits() {
    let node = Node::start();
    let objects = items("{}", 20_000);
    let mut dump = GzEncoder::new(Vec::new(), Compression::fast());
    (0..257).for_each(|_| dump.write_all(&vec![b' '; 1 << 20]).unwrap());
    let values = "too many JSON values";
    for (method, params, expected) in [
        ("eth_simulateV1", format!(r#"[{{"blockStateCalls":[{objects}]}}]"#), values),
        ("eth_signTypedData_v4", format!(r#"["{ALICE}","[{objects}]"]"#), values),
        ("anvil_loadState", format!(r#"["0x{}"]"#, hex::encode(dump.finish().unwrap())), "256 MiB"),
    ] {
        let (answer, bytes) = node.measure(Transport::Http, &call(method, &params));
        assert!(answer["error"].to_string().contains(expected), "{answer}");
        assert!(bytes < 200 << 20, "{method}: {bytes} bytes");
    }
}

#[test]
fn large_ordinary_requests_are_answered() {
    let node = Node::start();
    let word = format!(r#""0x{}#""#, "0".repeat(24));
    let addresses = items(r#"{"address":"0x#","storageKeys":[]}"#, 12_000);
    let slots = items(&format!("{word}:{word}"), 40_000);
    for params in [
        format!(r#"[{{"accessList":[{addresses}]}}]"#),
        format!(r#"[{{}},"latest",{{{}}}]"#, items(r#""0x#":{"balance":"0x1"}"#, 6_000)),
        format!(r#"[{{}},"latest",{{"{ALICE}":{{"stateDiff":{{{slots}}}}}}}]"#),
    ] {
        let answer = node.ask(Transport::WebSocket, &call("eth_call", &params));
        assert_eq!(answer["result"], "0x", "{answer}");
    }
    let batch = items(&call("eth_call", r#"[{"to":"0x#","input":"0x"},"latest"]"#), 1000);
    assert_eq!(node.ask(Transport::Http, &format!("[{batch}]"))[999]["result"], "0x");
}

#[test]
fn unknown_members_are_errors_only_in_overrides() {
    let node = Node::start();
    for (method, params, code) in [
        ("eth_call", r#"[{"a":1},{"blockNumber":"0x0","a":1}]"#, None),
        ("eth_getLogs", r#"[{"a":1}]"#, None),
        ("trace_filter", r#"[{"a":1}]"#, None),
        (
            "debug_traceCall",
            r#"[{},null,{"tracer":"callTracer","tracerConfig":{"a":1},"a":1}]"#,
            None,
        ),
        ("eth_simulateV1", r#"[{"blockStateCalls":[{"a":1}],"a":1}]"#, None),
        ("eth_call", r#"[{},null,{"0x#":{"a":1}}]"#, Some(-32602)),
        ("eth_call", r#"[{},null,null,{"a":1}]"#, Some(-32602)),
    ] {
        let answer = node.ask(Transport::Http, &call(method, &items(params, 1)));
        assert_eq!(answer["error"]["code"].as_i64(), code, "{params}: {answer}");
    }
}
