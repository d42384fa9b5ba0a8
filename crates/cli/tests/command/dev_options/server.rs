//! The addresses of the node, and what it answers to browsers.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::Shutdown,
    os::unix::net::UnixStream,
};

use serde_json::{Value, json};
use warpline_testkit::harness::Request;

use super::{anvil, refusal};
use crate::dev::Dev;

const CALL: &str = r#"{"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}"#;

/// Returns the whole response, in lower case.
fn request(address: &str, route: &str, (host, origin): (&str, &str), body: &str) -> String {
    let response = Request::new(route, body).host(host).header("Origin", origin).send(address);
    (response.head + &response.body).to_lowercase()
}

const LOCAL: (&str, &str) = ("localhost", "http://localhost:3000");

#[test]
fn the_environment_names_several_addresses() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(".env"), "ANVIL_IP_ADDR=127.0.0.3\n").unwrap();
    let start = |variable: Option<&str>, arguments: &[&str]| {
        let variable = variable.map(|value| ("ANVIL_IP_ADDR", value));
        Dev::start_command(anvil().current_dir(folder.path()).envs(variable).args(arguments))
    };
    assert!(start(None, &[]).address.starts_with("127.0.0.3:"));
    assert!(start(Some("127.0.0.2"), &["--host", "127.0.0.1"]).address.starts_with("127.0.0.1:"));
    let dev = start(Some("127.0.0.2,127.0.0.1,127.0.0.2"), &[]);
    let addresses = dev.printed.rsplit("Listening on ").next().unwrap().trim().split(", ");
    let answers =
        addresses.map(|address| request(address, "POST /", LOCAL, CALL).contains("0x7a69"));
    assert_eq!(answers.collect::<Vec<_>>(), [true, true]);
}

#[test]
fn under_the_name_anvil_the_browser_decides() {
    for (arguments, expected) in [
        (&[][..], Some("*")),
        (&["--allow-origin", "https://app.example"], Some("https://app.example")),
        (&["--no-cors"], None),
    ] {
        let dev = Dev::start_as_anvil(arguments);
        let response =
            request(&dev.address, "POST /", ("node.example", "https://other.example"), CALL);
        let allowed =
            response.lines().find_map(|line| line.strip_prefix("access-control-allow-origin: "));
        assert_eq!((allowed, response.contains("0x7a69")), (expected, true), "{response}");
    }
}

#[test]
fn refusals_advise_only_options_of_the_development_node() {
    let dev = Dev::start(&["--no-cors"]);
    for (names, body, expected) in [
        (("node.example", LOCAL.1), CALL, "--host"),
        ((LOCAL.0, "https://other.example"), CALL, "--allow-origin"),
        (LOCAL, &CALL.replace("chainId", "nothing"), "does not exist"),
        (LOCAL, &CALL.replace("chainId", "subscribe"), "--ipc"),
    ] {
        let response = request(&dev.address, "POST /", names, body);
        assert!(response.contains(expected), "{response}");
        assert!(
            !["--http", "--ws", "access-control"].iter().any(|it| response.contains(it)),
            "{response}"
        );
    }
}

#[test]
fn a_request_may_exceed_the_usual_size() {
    let dev = Dev::start(&["--no-request-size-limit"]);
    let body = CALL.to_owned() + &" ".repeat(16 << 20);
    assert!(request(&dev.address, "POST /", LOCAL, &body).contains("0x7a69"));
}

#[test]
fn the_unix_socket_has_calls_batches_and_subscriptions() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.ipc");
    let ipc = ["--ipc", path.to_str().unwrap()];
    fs::write(&path, "notes").unwrap();
    assert!(refusal(&ipc).contains("another file has this name"));
    assert_eq!(fs::read(&path).unwrap(), b"notes");
    fs::write(&path, "").unwrap();

    let dev = Dev::start_as_anvil(&ipc);
    let mut socket = UnixStream::connect(&path).unwrap();
    let mut lines = BufReader::new(socket.try_clone().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    let call =
        |method, params| json!({"jsonrpc": "2.0", "id": 2, "method": method, "params": params});
    write!(socket, "{:#}", call("eth_subscribe", json!(["newHeads"]))).unwrap();
    let id = next()["result"].clone();
    dev.call("evm_mine", json!([]));
    let head = next()["params"].clone();
    assert_eq!((&head["subscription"], &head["result"]["number"]), (&id, &json!("0x1")));
    writeln!(socket, "no JSON").unwrap();
    assert_eq!(next()["error"]["code"], -32700);
    write!(socket, "{}", call("eth_unsubscribe", json!([id]))).unwrap();
    assert_eq!(next()["result"], true);
    write!(socket, "[{CALL},{CALL}]").unwrap();
    assert_eq!(next()[1]["result"], "0x7a69");
    socket.shutdown(Shutdown::Write).unwrap();
    assert!(lines.next().is_none());

    let _open = UnixStream::connect(&path).unwrap();
    dev.stop();
    assert!(!path.exists());
}

#[test]
fn the_beacon_routes_know_the_first_time_and_the_blocks() {
    let dev = Dev::start_as_anvil(&["--timestamp", "1000"]);
    for (route, status, expected) in [
        ("genesis", "200", r#""genesis_time":"1000""#),
        ("blobs/0", "200", r#""data":[]"#),
        ("blobs/7", "404", "block not found"),
        ("blobs/soon", "400", "invalid block id: soon"),
        ("blobs/0?versioned_hashes=0x1", "400", "invalid versioned hash: 0x1"),
        ("blob_sidecars/0", "410", "deprecated"),
    ] {
        let response = request(&dev.address, &format!("GET /eth/v1/beacon/{route}"), LOCAL, "");
        assert!(&response[9..12] == status && response.contains(expected), "{route}: {response}");
    }
}
