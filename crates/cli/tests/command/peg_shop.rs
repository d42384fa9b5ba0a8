//! A shop takes its coins to bitcoin through a peg with real operators.

use bitcoin::Amount;
use warpline_testkit::harness::wait_until;

use crate::peg::world::{World, address, after};

const TPUB: &str = "tpubDC5FSnBiZDMmhiuCmWAYsLwgLYrrT9rAqvTySfuCCrgsWz8wxMXUS9Tb9iVMvcRbvFcAHGkMD5Kx8koh4GquNGNTfohfk7pgjhaPCdXpoba";
const WORDS: &str = "test test test test test test test test test test test junk";
/// The first account of these words.
const ACCOUNT: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_withdraws_its_coins_to_its_wallet() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    let till = |line: &str| {
        let output = world.command(&world.program, &format!("till {line}")).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    world.start_peg("");
    world.key("user");
    let node = world.node();
    let [_a, b] = world.operators(&node, &world.program, 1);
    let deposit =
        world.peg(&format!("address peg.toml {ACCOUNT} --key user.key --operator {}", b.url));
    world.bitcoin.pay(&address(&deposit), Amount::from_sat(300_000));
    world.mine_until("the deposit", || node.balance_sat(ACCOUNT) > 0);
    node.await_final();

    let nodes = format!(
        "--chain {} --node {} --node-login user:password",
        node.url,
        world.bitcoin.address()
    );
    let wallet = address(&after(
        &till(&format!("init --network regtest --payout {TPUB} {nodes}")),
        "first address:",
    ));
    let rates = format!("[[rates]]\nurl = \"{}\"\npath = \"price\"\n", node.url);
    world.write("till/till.toml", &(world.read("till/till.toml") + &rates));
    world.write("till/words", WORDS);
    till("withdraw");
    world.bitcoin.mine(1);
    world.mine_until("the payment", || world.bitcoin.coins_at(&wallet) > Amount::ZERO);
    wait_until("the shop to see it", || till("transfers").contains("paid to"));

    let books = till("books");
    let booked = |accounts| after(&books, accounts).trim_end_matches(',').parse::<u64>().unwrap();
    let paid = world.bitcoin.coins_at(&wallet).to_sat();
    assert_eq!(booked(",chain,wallet,") - booked(",wallet,fees,"), paid, "{books}");
    assert!(paid > 294_000 && node.balance_sat(ACCOUNT) < 60, "{books}");
}
