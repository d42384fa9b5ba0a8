//! What a follower gets from its sequencer, and when it must not follow.

use std::{fs, thread, time::UNIX_EPOCH};

use alloy_primitives::U64;
use serde_json::{Value, json};

use super::{World, payer, payment};
use crate::{
    stdout,
    upgrade_node::{read_json, result, run},
};

#[test]
fn a_follower_waits_for_the_next_block_and_gets_its_access_list() {
    let world = World::new();
    let genesis =
        run(world.path(), &format!("genesis --chain-id 7 --fund {}=100", payer().address));
    fs::write(world.path().join("genesis.json"), stdout(&genesis.success())).unwrap();
    world.set_config("blockAccessListsTime", json!(0));
    let sequencer = world.start("primary", "--mine auto");
    let await_first = || sequencer.node.call("eth_awaitRawBlockRange", &json!(["0x1", "0x10"]));
    assert_eq!(await_first()["result"]["blocks"], json!([]));
    let range = thread::scope(|scope| {
        scope.spawn(|| sequencer.pay(0));
        let mut ranges = std::iter::repeat_with(|| await_first()["result"].take());
        ranges.find(|range| range["blocks"] != json!([])).unwrap()
    });
    let list: alloy_primitives::Bytes =
        serde_json::from_value(range["accessLists"][0].clone()).unwrap();
    let block = result(&sequencer.node, "eth_getBlockByNumber", &json!(["0x1", false]));
    assert_eq!(block["blockAccessListHash"], json!(alloy_primitives::keccak256(list)));
    let follower = world.start("follower", &format!("--follow {}", sequencer.url()));
    assert_eq!(follower.pay(1), sequencer.receipt(1));
}

#[test]
fn a_follower_knows_the_transaction_that_it_has_forwarded() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine 60m");
    let follower = world.start("follower", &format!("--follow {}", sequencer.url()));
    follower.await_ready();
    let hash = json!(payment(0).hash);
    assert_eq!(follower.send(0)["result"], hash);
    let found = follower.node.call("eth_getTransactionByHash", &json!([hash]))["result"].take();
    assert_eq!((&found["hash"], &found["blockNumber"]), (&hash, &Value::Null));
}

#[test]
fn a_follower_stops_before_a_fork_that_it_lacks_and_then_takes_the_new_file() {
    let world = World::new();
    let path = world.path().join("genesis.json");
    let old_file = read_json(&path);
    let sequencer = world.start("primary", "--mine auto");
    let before = sequencer.pay(0);
    drop(sequencer);
    let fork_time = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    world.set_config("baseFeeSchedule", json!({fork_time.to_string(): {"floor": 1}}));
    let new_file = read_json(&path);
    let sequencer = world.start("primary", "--mine auto");
    thread::sleep(std::time::Duration::from_secs(2));
    let after = sequencer.pay(1);

    fs::write(&path, old_file.to_string()).unwrap();
    let following = format!("--follow {}", sequencer.url());
    let follower = world.start("follower", &following);
    follower.await_syncing(&format!("other rules from time {fork_time} on"));
    assert_eq!(follower.receipt(0), before);
    let lookup = follower.node.call("eth_getBlockByNumber", &json!([U64::from(2), false]));
    assert!(lookup["error"].is_object(), "{lookup}");
    drop(follower);
    fs::write(&path, new_file.to_string()).unwrap();
    assert_eq!(world.start("follower", &following).receipt(1), after);
}

#[test]
fn a_node_that_has_missed_a_fork_names_the_block_to_rewind_to() {
    let world = World::new();
    let sequencer = world.start("primary", "--mine auto");
    sequencer.pay(0);
    let fork_time = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    thread::sleep(std::time::Duration::from_secs(2));
    sequencer.pay(1);
    drop(sequencer);
    world.set_config("baseFeeSchedule", json!({fork_time.to_string(): {"floor": 1}}));
    world.refuses("init genesis.json --datadir primary", "`warpline db rewind 1`");
    run(world.path(), "db rewind 1 --yes --datadir primary").success();
    world.start("primary", "--mine auto").pay(1);
}
