//! The lists that `peg payout` and `peg emergency` refuse, and their comparison with the audit.

use bitcoin::Amount;
use serde_json::Value;
use warpline_testkit::harness::wait_until;

use super::world::{World, address, wallet};

const FRIEND: &str = "0xfB6916095ca1df60bB79Ce92cE3Ea74c37c5d359";

fn payout_line(world: &World) -> String {
    let bitcoin = world.bitcoin_options();
    format!("payout peg.toml --signers operators --to {} --fee-rate 1 {bitcoin}", wallet(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_repeated_or_unnamed_list_pays_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    world.start_peg("");
    let payout = payout_line(&world);
    let emergency =
        payout.replace("payout", "emergency").replace("--signers operators", "--key emergency.key");
    let ann = wallet(1).to_string();
    let unnamed = "names the columns address, satoshis";
    for (list, cause) in [
        ("", "the file is empty"),
        ("address,satoshis\n,\n", "has no payment"),
        ("address,satoshis\n@,5000\n@,5000", "row 3 repeats row 2"),
        ("address,satoshis\n@,5000\n@,6000", "row 3 repeats row 2"),
        (&format!("address,satoshis\n@,5000\n{},5000", ann.to_uppercase()), "row 3 repeats row 2"),
        ("@,5000", unnamed),
        ("address,account_no,owed\n@,40017,5000", unnamed),
        ("address,EUR\n@,5000", unnamed),
        ("address,satoshis,Satoshis\n@,5000,6000", "have the same meaning"),
        (&format!("address,satoshis,account\n@,5000,{}", FRIEND.replace("69", "96")), "EIP-55"),
    ] {
        world.write("list", &list.replace('@', &ann));
        for line in [&payout, &emergency] {
            world.peg_refuses(&format!("{line} --payments list"), cause);
        }
    }
    world.peg_refuses(&payout, "--payments");
    world.peg_refuses(&format!("{payout} --payments list --whole-treasury"), "cannot be used with");
    assert_eq!(world.peg(&format!("{payout} --whole-treasury")).lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_must_pay_what_the_audit_of_the_final_block_owes() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    world.start_peg("");
    let node = world.node();
    let account = world.account();
    let audit = format!("audit peg.toml --rpc {} {}", node.url, world.bitcoin_options());
    let operators = world.operators(&node, &world.program, 1);
    // The genesis block is final without a certificate, but an audit needs one as soon as a later block exists.
    wait_until("the first block", || node.head() > 0);
    node.await_final();
    world.peg(&format!("{audit} --json early"));
    let line = format!("address peg.toml {account} --key user.key --operator {}", operators[0].url);
    world.bitcoin.pay(&address(&world.peg(&line)), Amount::from_sat(300_000));
    world.mine_until("the credit", || node.balance_sat(&account) > 0);
    world.peg(&format!("pay peg.toml {FRIEND} 100000 --key user.key --rpc {}", node.url));
    node.await_final();
    drop(operators);
    world.peg(&format!("{audit} --json final"));
    world.peg(&format!("{audit} --json anchor --anchor"));
    let report: Value = world.read("final").parse().unwrap();
    let owed_sat = report["balances"]["owed_sat"].as_u64().unwrap();
    let rest_sat = owed_sat - 100_000;
    let mut unproven: Value = world.read("anchor").parse().unwrap();
    unproven["final_block"] = Value::Null;
    world.write("unproven", &unproven.to_string());

    let payout = format!("{} --payments list", payout_line(&world));
    let write_list = |friend_sat: u64, rest_sat: u64| {
        let rows = format!("{},{friend_sat},{FRIEND}\n{},{rest_sat},", wallet(1), wallet(2));
        world.write("list", &format!("address,satoshis,account\n{rows}"));
    };
    for (friend_sat, rest_sat, more, cause) in [
        (100_000, rest_sat, "", "add --audit"),
        (100_000, rest_sat, "--audit early", "audit this peg again"),
        (100_000, rest_sat, "--audit anchor", "lacks the final payments"),
        (100_000, rest_sat, "--audit unproven", "names no final block"),
        (100_000, rest_sat + 1, "--audit final", "correct the list"),
        (100_001, rest_sat - 1, "--audit final", "remaining claim is 100000"),
        (1_000, rest_sat, "--audit final", "`--unclaimed 99000`"),
        (1_000, rest_sat, "--audit final --unclaimed 100000", "`--unclaimed 99000`"),
    ] {
        write_list(friend_sat, rest_sat);
        world.peg_refuses(&format!("{payout} {more}"), cause);
    }
    world.peg(&format!("{payout} --audit final --unclaimed 99000"));
    write_list(100_000, rest_sat);
    let compared = world.peg(&format!("{payout} --audit final"));
    assert_eq!(compared, world.peg(&format!("{payout} --unaudited")));
}
