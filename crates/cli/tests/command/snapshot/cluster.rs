//! A machine of a cluster that starts from a snapshot.

use serde_json::Value;
use warpline_testkit::{
    free_port,
    harness::{retry, wait_until},
};

use super::{BLOCK, Node, assert_refused, init_line, output, send_next, short_chain};
use crate::{cluster::outcome, upgrade_node::run};

#[test]
fn a_member_from_a_snapshot_joins_votes_and_leads() {
    let folder = short_chain();
    let folder = folder.path();
    let [first, second, third] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let member = |name, at: &str, mine: &str| {
        Node::start(
            folder,
            name,
            &format!("--chain genesis.json --mine {mine} --cluster.listen {at}"),
        )
    };
    let try_order =
        |order: &str, at: &str| outcome(order, &run(folder, &format!("cluster {order} --at {at}")));
    // An election can interrupt an order.
    let order = |order: &str, at: &str| retry(|| try_order(order, at));
    // The founder's only note of its position in the log is older than all blocks of the snapshot.
    let old = member("old", &first, "5ms");
    order("init", &first);
    old.hash(BLOCK);
    old.process.stop();
    let old = member("old", &first, "200ms");
    let hash = old.hash(BLOCK);
    output(folder, "db snapshot file --block 300 --datadir old");
    output(folder, &init_line("new", "file", &hash));
    let new = member("new", &second, "200ms");
    order(&format!("add {second}"), &first);

    // With two voters, each block needs the new one.
    let receipt = send_next(folder, &new);
    assert_eq!(receipt["status"], "0x1");
    let status = || serde_json::from_str::<Value>(&order("status --json -", &second)).unwrap();
    // An election can also take the lead away again.
    let lead = |then: String| {
        retry(|| {
            run(folder, &format!("cluster handover {second} --at {second}"));
            let status = status();
            (status["leader"] == status["id"]).then_some(()).ok_or_else(|| status.to_string())?;
            try_order(&then, &second)
        })
    };
    // The leader lacks block 1, so an empty machine gets it from the other member.
    let empty = member("empty", &third, "200ms");
    lead(format!("add {third}"));
    assert_eq!((empty.hash(1), empty.hash(BLOCK)), (old.hash(1), hash));
    lead(format!("remove {first}"));
    lead(format!("remove {third}"));
    drop((old, new, empty));

    let new = member("new", &second, "200ms");
    let head = new.head() + 2;
    wait_until("a final block", || status()["finalized"]["number"].as_u64() >= Some(head));
    assert_eq!(status()["fence"], Value::Null);
    let _late = member("late", &third, "200ms");
    order("status", &third);
    assert_refused(folder, &format!("cluster add {third} --at {second}"), "from a snapshot");
}
