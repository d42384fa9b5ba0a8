//! `/ready` and `eth_syncing` of real processes.

use std::{fs, io::Write as _, path::Path, process::Command};

use serde_json::{Value, json};
use warpline_testkit::{
    harness::{Request, Response, retry},
    sample,
};

use crate::{
    node::{Node, page},
    upgrade_node::{read_json, run},
};

/// A node with a metrics server.
pub(crate) struct Watched {
    pub(crate) node: Node,
    metrics: String,
}

impl Watched {
    pub(crate) fn start(data: &Path, arguments: &[&str]) -> Self {
        Self::start_with(Command::new(crate::program()), data, arguments)
    }

    pub(crate) fn start_with(program: Command, data: &Path, arguments: &[&str]) -> Self {
        let arguments = [&["--metrics", "127.0.0.1:0"], arguments].concat();
        let mut node = Node::start_with(program, data, &arguments);
        node.child.drain_stderr();
        Self { metrics: node.announced("metrics: http://"), node }
    }

    pub(crate) fn readiness(&self) -> Response {
        Request::get("/ready").send(&self.metrics)
    }

    /// Waits for these answers of `/ready` and `eth_syncing`, and returns the latter.
    pub(crate) fn await_state(&self, status: u16, text: &str, is_syncing: bool) -> Value {
        retry(|| {
            let Response { status: found, body, .. } = self.readiness();
            let syncing = self.node.call("eth_syncing", &json!([]))["result"].take();
            let fits = found == status && body.contains(text) && (syncing != false) == is_syncing;
            if fits { Ok(syncing) } else { Err(format!("{body} eth_syncing: {syncing}")) }
        })
    }

    /// Waits until `/metrics` has this text.
    pub(crate) fn await_metric(&self, text: &str) {
        retry(|| match page(&self.metrics, "/metrics") {
            metrics if metrics.contains(text) => Ok(()),
            metrics => Err(metrics),
        });
    }

    pub(crate) fn await_ready(&self) {
        self.await_state(200, "ready: head", false);
    }

    pub(crate) fn await_syncing(&self, reason: &str) -> Value {
        self.await_state(503, reason, true)
    }
}

#[test]
fn a_node_is_ready_only_after_a_complete_import() {
    let sample = sample("420feae/node");
    let blocks = fs::read(sample.path().join("chain.rlp")).unwrap();
    run(sample.path(), "init genesis.json --datadir new").success();
    let import = |blocks: &[u8]| {
        let mut watched = Watched::start(&sample.path().join("new"), &["--import", "-"]);
        watched.await_syncing("an import is running");
        watched.node.child.stdin.take().unwrap().write_all(blocks).unwrap();
        watched
    };
    let failed = import(&blocks[..blocks.len() - 1]);
    let progress = failed.await_syncing("failed");
    assert_eq!(progress["startingBlock"], "0x0");
    assert_eq!(progress["currentBlock"], failed.node.call("eth_blockNumber", &json!([]))["result"]);
    assert!(page(&failed.metrics, "/metrics").contains("\nwarpline_ready 0\n"));
    drop(failed);
    let complete = import(&blocks);
    complete.await_ready();
    assert!(page(&complete.metrics, "/metrics").contains("\nwarpline_ready 1\n"));
}

#[test]
fn a_maker_whose_clock_is_behind_its_head_is_not_ready() {
    let sample = sample("420feae/node");
    let folder = sample.path();
    let mut genesis = read_json(&folder.join("genesis.json"));
    genesis["timestamp"] = json!("0xffffffff");
    genesis["config"]["equalTimestamps"] = json!(false);
    fs::write(folder.join("future.json"), genesis.to_string()).unwrap();
    run(folder, "init future.json --datadir future").success();
    Watched::start(&folder.join("future"), &["--mine", "1s"]).await_state(503, "the clock", false);
}

#[test]
#[cfg(all(unix, feature = "rpc"))]
fn a_follower_is_not_ready_while_its_upstream_node_hangs() {
    let sample = sample("420feae/node");
    let follow = |name: &str, upstream: &Watched| {
        run(sample.path(), &format!("init genesis.json --datadir {name}")).success();
        let url = format!("http://{}", upstream.node.http);
        Watched::start(&sample.path().join(name), &["--follow", &url])
    };
    let upstream = Watched::start(&sample.path().join("data"), &[]);
    let head = upstream.node.call("eth_blockNumber", &json!([]))["result"].take();
    let follower = follow("first", &upstream);
    follower.await_ready();
    upstream.node.child.signal("STOP");
    let progress = follower.await_syncing("upstream node");
    assert_eq!([&progress["currentBlock"], &progress["highestBlock"]], [&head; 2]);
    let indirect = follow("second", &follower);
    indirect.await_syncing("the upstream node is syncing");
    upstream.node.child.signal("CONT");
    follower.await_ready();
}
