//! A shop without Lightning sends its coins, withdraws them, and claims vouchers.

mod old_folder;
mod outbox;
mod world;

use std::fs;

use alloy_primitives::Address;
use alloy_sol_types::{SolCall as _, sol};
use bitcoin::{Amount, Network};
use rust_decimal::Decimal;
use serde_json::json;
use warpline_coin::WEI_PER_SAT;
use warpline_contracts::{CHANNELS_ADDRESS, PEG};
use warpline_harness::{Fault, Service, free_port, wait_for, wait_until};
use warpline_till::{CoinWallet, Payout};

use self::world::World;
use crate::{TPUB, call, upgrade::payer::PRICE_MSAT};

sol! {
    function accept(uint64[] ids, bytes[] signatures) external;
}

const ANA: Address = Address::repeat_byte(0xab);

fn word_after(text: &str, label: &str) -> String {
    text.split_once(label).unwrap().1.split([' ', '`']).next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_is_in_time_and_in_the_books_if_the_clock_of_the_chain_is_ahead() {
    let world = World::new().await;
    let _shop = world.serve();
    world.payer.chain.ask("evm_increaseTime", &json!([24 * 3_600]));
    world.sell(1_000_000);
    world.says("books --format camt.053 --currency EUR --rate 81250", ">812.50<");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_pays_accounts_with_the_coins_of_open_invoices() {
    let world = World::new().await;
    let _shop = world.serve();
    world.sell(8_000);
    world.sell(9_000);
    for (sat, to, reason) in [
        (17_001, ANA.to_string(), "the shop has 17000 sat"),
        (16_999, ANA.to_string(), "must also cover the fee"),
        (5, ANA.to_string().replacen('B', "C", 1), "typing error"),
        (5, Address::ZERO.to_string(), "nobody has its key"),
        (5, Address::repeat_byte(0xfd).to_string(), "sub-address"),
        (5, world.account(0).to_string(), "the shop's own"),
        (5, CHANNELS_ADDRESS.to_string(), "nothing was sent"),
        (5, "lnbcrt1".to_owned(), "pays only accounts"),
    ] {
        world.refuses(&format!("send {sat} sat {to} --yes"), reason);
    }
    let send =
        || world.says(&format!("send 5000 sat {ANA} --yes --again"), "Sent. The fee was 1.05");
    std::thread::scope(|scope| drop([scope.spawn(send), scope.spawn(send)]));
    world.refuses(&format!("send 5000 sat {ANA:#x} --yes"), "add --again");
    world.refuses(&format!("send 0.00005 BTC {ANA} --yes"), "add --again");
    // An account that the shop has emptied still takes payments.
    world.payer.send(world.account(1), 1_000 * WEI_PER_SAT, Vec::new());
    world.till(&format!("send 7500 sat {ANA} --yes"));
    assert_eq!(world.sat(ANA), 17_500.into());
    assert_eq!([1, 2].map(|index| world.sat(world.account(index))), [Decimal::ZERO; 2]);
    assert_eq!(world.booked("customers"), (-18_000).into());
    world.assert_books_agree();
}

#[tokio::test(flavor = "multi_thread")]
async fn under_amsterdam_a_shop_collects_pays_a_new_account_and_withdraws() {
    let world = World::under("amsterdam").await;
    world.set_payout();
    let shop = world.serve();
    world.sell(80_000);
    world.sell(90_000);
    world.says(&format!("send 5000 sat {ANA} --yes"), "Sent. The fee was 10.23");
    world.says(&format!("send 5000 sat {ANA} --yes --again"), "Sent. The fee was 1.05");
    assert_eq!(world.sat(ANA), 10_000.into());
    drop(shop);
    let id = word_after(&world.says("withdraw", "Request 0 waits"), "--cancel ");
    for _ in 0..2 {
        world.says(&format!("transfers --cancel {id}"), "has its coins again");
    }
    assert!(world.sat(world.account(0)) > 159_900.into());
    assert_eq!(world.booked("customers"), (-170_000).into());
    world.assert_books_agree();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_refund_a_top_up_and_approve_a_claim() {
    let world = World::new().await;
    let _shop = world.serve();
    let ask = |path: &str, body| call(world.path(), path, Option::as_ref(&body)).unwrap();
    let id = |path: &str, body| ask(path, Some(body))["id"].as_str().unwrap().to_owned();
    let invoice = format!("/invoices/{}", id("/invoices", json!({ "metadata": { "orderId": 7 } })));
    let link = &ask(&format!("{invoice}/payment-methods"), None)[0]["paymentLink"];
    assert_eq!(*link, format!("ethereum:{}@31337", world.account(1)));
    world.payer.send(world.account(1), 8_000 * WEI_PER_SAT, Vec::new());
    let paid = wait_for("the payment", || {
        Some(ask(&invoice, None)).filter(|it| it["status"] == "Settled")
    });
    assert_eq!(paid["amount"], "8000");
    world.says("refund 7 1000 sat", "1000 sat");
    world.refuses("refund 7 1000 sat", "add --again");
    world.says("refund 7 1000 sat --again", "1000 sat");
    world.says("refund 7", "6000 sat");
    world.assert_books_agree();

    let pull = json!({ "name": "Order 8\u{1b}[2J", "amount": 500, "currency": "SATS" });
    let pull = id("/pull-payments", pull);
    id(&format!("/pull-payments/{pull}/payouts"), json!({ "destination": ANA }));
    world.says("transfers", r#"500 sat  "Order 8\u{1b}[2J"  held on its way to 0xabab"#);
    world.says(&format!("transfers --release {pull} --name Ana --reason ours"), "your own wallet");
    world.till(&format!("send 500 sat {ANA} --yes"));
    world.till(&format!("transfers --paid {pull}"));
    assert_eq!([world.booked("customers"), world.booked("others")], [-7_500, 0].map(Decimal::from));
    world.assert_books_agree();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_whose_fee_has_become_too_low_is_replaced() {
    let world = World::new().await;
    world.payer.send(world.account(0), 20_000 * WEI_PER_SAT, Vec::new());
    let (chain, send) = (&world.payer.chain, format!("send 5000 sat {ANA} --yes"));
    chain.ask("evm_setAutomine", &json!([false]));
    world.kill(&send, Fault::LostAnswer);
    let _shop = world.serve();
    wait_until("the payment", || {
        chain.ask("anvil_setNextBlockBaseFeePerGas", &json!(["0x10000"]));
        chain.ask("evm_mine", &json!([]));
        world.till("transfers").contains("paid to")
    });
    world.says(&send, "Sent.");
    assert_eq!(world.sat(ANA), 5_000.into());
    let payout = call(world.path(), "/payouts", None).unwrap()[0].take();
    let proof = &payout["paymentProof"];
    assert_eq!(
        [&payout["payoutMethodId"], &proof["proofType"]],
        ["BTC-WARPLINE", "WarplineTransaction"]
    );
    let hash = format!("0x{}", proof["id"].as_str().unwrap());
    assert_eq!(chain.ask("eth_getTransactionReceipt", &json!([hash]))["status"], "0x1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_command_sends_nothing_twice() {
    for fault in [Fault::LostRequest, Fault::LostAnswer] {
        let world = World::new().await;
        let shop = world.serve();
        world.sell(100_000);
        drop(shop);
        // The first kill meets the move from the invoice's account, and the second one the payment.
        let send = format!("send 5000 sat {ANA} --yes --again");
        for paid in [5_000, 10_000] {
            world.kill(&send, fault.clone());
            world.says(&send, "makes no second one");
            assert_eq!(world.sat(ANA), paid.into(), "{fault:?}");
        }
        world.set_payout();
        world.kill("withdraw", fault.clone());
        let id = word_after(&world.says("withdraw", "Request 0 waits"), "--cancel ");
        assert_eq!(world.sat(CoinWallet::PEG), 89_946.into());
        world.assert_books_agree();
        world.kill(&format!("transfers --cancel {id}"), fault.clone());
        world.says("withdraw", "Request 1 waits");
        assert_eq!(world.sat(CoinWallet::PEG), world.booked("wallet"));
        assert_eq!(world.booked("others"), 10_000.into());
        world.assert_books_agree();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_interrupted_payment_does_not_pass_for_a_new_one() {
    let world = World::new().await;
    world.payer.send(world.account(0), 20_000 * WEI_PER_SAT, Vec::new());
    let send = format!("send 5000 sat {ANA} --yes");
    world.kill(&send, Fault::LostAnswer);
    let mut files = std::fs::read_dir(world.path().join("till")).unwrap().map(Result::unwrap);
    let file = files.find(|it| it.file_name().to_string_lossy().starts_with("send-")).unwrap();
    std::fs::File::open(file.path()).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    world.refuses(&send, "For a new payment, run the command with --again");
    world.refuses(&send, "nothing was sent");
    assert_eq!(world.sat(ANA), 5_000.into());
    world.says(&format!("{send} --again"), "Sent.");
    assert_eq!(world.sat(ANA), 10_000.into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_is_checked_before_coins_leave() {
    let world = World::new().await;
    world.payer.send(world.account(0), 5_500 * WEI_PER_SAT, Vec::new());
    world.refuses("withdraw", "set `payout`");
    world.set_payout();
    let set_code =
        |code: &str| world.payer.chain.ask("anvil_setCode", &json!([CoinWallet::PEG, code]));
    for (code, reason) in [("0x", "has no peg"), ("0x00", "does not know the peg's contract")] {
        set_code(code);
        world.refuses("withdraw", reason);
    }
    set_code(&PEG.deployed_bytecode.to_string());
    world.plan.lock().unwrap().network = Network::Bitcoin;
    world.refuses("withdraw", "no block of the shop's bitcoin network");
    world.plan.lock().unwrap().network = Network::Regtest;
    world.edit("id = 31337", "id = 7");
    world.refuses("withdraw", "has the chain 31337");
    world.edit("id = 7", "id = 31337");
    world.refuses("withdraw", "at least 5546 sat");
    world.edit("[chain]", "[policy]\nask = \"false\"\n[chain]\nmax_withdrawal_fee_sat = 900");
    world.refuses("withdraw", "your policy holds");
    world.refuses(&format!("send 5 sat {ANA} --yes"), "your policy holds");
    assert_eq!(world.sat(world.account(0)), 5_500.into());

    let transfers = world.till("transfers");
    let id = word_after(transfers.lines().find(|it| it.contains("bcrt1")).unwrap(), "");
    world.till(&format!("transfers --release {id} --name Ana --reason ours"));
    world.says("withdraw", "less a fee of at most 900 sat");
    world.assert_books_agree();
    let _shop = world.serve();
    world.refuses("withdraw", "stop that shop first");
    world.says(&format!("transfers --cancel {id}"), "has its coins again");
    assert_eq!([world.sat(CoinWallet::PEG), world.booked("wallet")], [Decimal::ZERO; 2]);
    world.assert_books_agree();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_withdrawal_leaves_in_parts_and_ends_with_its_bitcoin() {
    let world = World::new().await;
    world.set_payout();
    world.payer.send(world.account(0), 150_000_000 * WEI_PER_SAT, Vec::new());
    let id = word_after(&world.says("withdraw", "only 1 BTC a day"), "--cancel ");
    world.says("withdraw", "makes no new one");
    // The contract has no operators here, so it needs no signatures.
    world.payer.send(
        CoinWallet::PEG,
        0,
        acceptCall { ids: vec![0], signatures: Vec::new() }.abi_encode(),
    );
    world.refuses(&format!("transfers --cancel {id}"), "have accepted");
    let to = Payout::parse(TPUB, Network::Regtest).unwrap().address(0);
    for (sat, state) in [(1_000, "have accepted request 0"), (99_999_700, "paid to bcrt1")] {
        world.bitcoin.pay(&to, Amount::from_sat(sat));
        world.bitcoin.mine(1);
        world.says("transfers", state);
    }
    assert_eq!(world.booked("wallet"), 99_999_700.into());
    world.says("withdraw", "Request 1 waits");
    world.assert_books_agree();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_goes_on_if_the_node_has_forgotten_its_receipt() {
    let world = World::new().await;
    world.set_payout();
    let shop = world.serve();
    world.sell(100_000);
    drop(shop);
    world.proxy.fail("eth_getTransactionReceipt", Fault::Forgotten);
    let id = word_after(&world.says("withdraw", "Request 0 waits"), "--cancel ");
    world.says(&format!("transfers --cancel {id}"), "has its coins again");
    assert!(!world.till("books").contains("difference"));
    world.assert_books_agree();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_starts_without_a_route_and_names_it() {
    let world = World::new().await;
    world.proxy.fail("eth_estimateGas", Fault::Missing);
    let _shop = world.serve();
    world.sell(5_000);
    let concerns = || call(world.path(), "/concerns", None).unwrap().to_string();
    wait_until("a concern", || concerns().contains("fails at `eth_estimateGas`"));
    assert!(concerns().contains("Without it, no new transaction is sent"), "{}", concerns());
}

fn gate(world: &World) -> Service {
    let World { url, esplora, .. } = world;
    let port = free_port();
    let mut gate = world.start(&format!(
        "gate --price 5sat --upstream {esplora} --listen 127.0.0.1:{port} --chain {url}"
    ));
    gate.announced("gate");
    gate
}

#[tokio::test(flavor = "multi_thread")]
async fn each_voucher_is_claimed_booked_and_withdrawn_once() {
    sell_for_vouchers(World::new().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn vouchers_work_under_amsterdam() {
    sell_for_vouchers(World::under("amsterdam").await);
}

fn sell_for_vouchers(mut world: World) {
    world.payer.seller = world.account(0);
    let (payer, claim) = (&world.payer, format!("claim --chain {}", world.url));
    payer.deposit(&payer.seller.to_string());
    let assert_claimed = |count: u64| {
        world.says(&claim, "nothing to claim");
        assert_eq!(payer.seller_msat(), count * PRICE_MSAT);
        assert_eq!(-world.booked("customers"), (count * 5).into());
    };
    let sell = |number| {
        let mut gate = gate(&world);
        payer.buy(&mut gate, number);
        gate
    };
    let running = sell(1);
    world.says(&claim, "Vouchers over 5 sat went to");
    assert_claimed(1);
    drop(running);

    // After SIGTERM, a watcher's copy has the last voucher.
    sell(2).stop();
    fs::copy(world.path().join("till/claims.json"), world.path().join("till/copy.json")).unwrap();
    world.says(&format!("{claim} till/copy.json"), "claimed in the transaction");
    assert_claimed(2);

    // After SIGKILL, only the database has it.
    drop(sell(3));
    world.kill(&claim, Fault::LostAnswer);
    assert_claimed(3);

    drop(sell(4));
    let without_gate = world.serve();
    world.says(&claim, "Vouchers over 5 sat");
    assert_claimed(4);
    drop(without_gate);

    drop(sell(5));
    world.set_payout();
    world.says("withdraw", "Vouchers over 5 sat");
    assert_eq!((payer.seller_msat(), world.booked("customers")), (0, (-25).into()));
    world.assert_books_agree();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_shop_skips_accounts_and_recovers_their_coins() {
    let world = World::new().await;
    world.set_payout();
    let shop = world.serve();
    world.till("backup shop.zip");
    world.sell(50_000);
    drop(shop);
    fs::rename(world.path().join("till/words"), world.path().join("paper")).unwrap();
    fs::remove_dir_all(world.path().join("till")).unwrap();
    world.says("restore shop.zip --words paper", "till recover");
    let shop = world.serve();
    world.sell(40_000);
    assert_eq!(
        [1, 501].map(|index| world.sat(world.account(index))),
        [50_000, 40_000].map(Into::into)
    );
    drop(shop);
    world.says("recover", "has collected: 1");
    assert_eq!([1, 501].map(|index| world.sat(world.account(index))), [Decimal::ZERO; 2]);
    assert!(world.sat(CoinWallet::PEG) > 89_900.into());
    world.assert_books_agree();
}
