//! The wallet page in Chromium, on `warpline peg demo` with Bitcoin Core. The visitor uses only the keyboard.
//!
//! One test has all parts, because the start of a demo takes longer than any of them.

use std::{env, fs, path::Path};

use alloy_primitives::{Address, B256, U256, address};
use alloy_sol_types::{SolCall as _, sol};
use bitcoin::{
    hashes::{Hash as _, sha256},
    secp256k1::{Secp256k1, SecretKey},
};
use serde_json::json;
use warpline_http::Request;
use warpline_lightning::ldk_node::lightning_invoice::{Currency, InvoiceBuilder, PaymentSecret};
use warpline_primitives::Key;
use warpline_testkit::{Browser, wait_for};

use super::visit::{Visit, json_of, sat, wei};
use crate::peg_demo::Demo;

const SWAP: Address = address!("0000000000000000000000000000000053574150");

sol! {
    function lock(bytes32 hash, address claimant, uint256 deadline, uint256 tip);
}

#[test]
#[ignore = "needs chromedriver, zbarimg, ethers and Bitcoin Core"]
fn a_visitor_deposits_pays_and_withdraws_to_the_satoshi() {
    let core = env::var("BITCOIND_EXE").expect("set BITCOIND_EXE=$(dev/install-bitcoind)");
    let visit = Visit::start(Demo::start(&["--bitcoind", &core]));
    visit.choose("Test account 1");
    visit.shows("You have no coins yet");
    reads_amounts(&visit);
    let mut balance = deposits(&visit);
    for payment in [pays_a_friend, pays_the_shop, pays_by_lightning, gets_coins_back, cancels] {
        balance -= payment(&visit);
        visit.has(visit.account(0), balance);
    }
    borrows_and_repays(&visit);
    withdraws_everything(&visit);
    shows_older_activity(&visit);
    // A refusal of the operator is an error in the console too.
    let errors = visit.browser.errors();
    assert!(errors.iter().all(|it| it.contains("status of 400")), "{errors:#?}");
    commands_pay_the_shop_and_by_lightning(&visit);
    shows_the_reserves(&visit);
    a_browser_wallet_pays_once(&visit);
    its_key_reclaims_a_deposit(&visit);
}

fn reads_amounts(visit: &Visit) {
    let cases = json!({
        "1500": 1500, " 1,500 sats ": 1500, "1 500": 1500, "1'500": 1500, "1.500.000": 1_500_000, "１５": 15,
        "0.00000001 BTC": 1, "0,015btc": 1_500_000, ".5 BTC": 50_000_000, "1.500 BTC": 150_000_000,
        "20,999,999.99999999 BTC": 2_099_999_999_999_999_u64, "0.000 015 BTC": 1500,
        "1.500": null, "1,500 BTC": null, "0.5": null, "15,00,0": null, "1 5": null, "1e3": null, "-5": null, "0": null,
        "": null, "5 USD": null, "0.000000001 BTC": null, ".": null,
    });
    let script = format!(
        "return import('./wallet/amounts.mjs').then((it) => Object.fromEntries(Object.keys({cases}).map((text) => {{
            try {{ return [text, Number(it.readAmount(text, it.SAT, [it.SAT, it.BTC]) / it.WEI_PER_SAT)]; }}
            catch {{ return [text, null]; }}
        }})))"
    );
    assert_eq!(visit.browser.run(&script), cases);
}

/// Returns the credit in wei.
fn deposits(visit: &Visit) -> U256 {
    let treasury =
        || json_of(&Request::get(visit.demo.text("/page")).path("/status"))["treasury"].take();
    let before = treasury()["value"].as_u64().unwrap();
    visit.choose("Make your first deposit");
    let announced = wei(&visit.value("Bitcoin fee"));
    visit.choose("Send me 1,000,000");
    visit.shows("Your last deposit has arrived");
    assert_eq!(
        visit.scan().to_lowercase(),
        format!("bitcoin:{}", visit.value("Your bitcoin address"))
    );
    visit.go("home");
    visit.choose("+99");
    let (paid, fee) = (wei(&visit.value("Paid on Bitcoin")), wei(&visit.value("Bitcoin fee")));
    assert!(paid == sat(1_000_000) && fee <= announced, "{paid} {fee} {announced}");
    visit.has(visit.account(0), paid - fee);
    let outpoint: bitcoin::OutPoint = treasury()["outpoint"].as_str().unwrap().parse().unwrap();
    let output = visit.bitcoin("gettxout", json!([outpoint.txid, outpoint.vout]));
    let held = visit.bitcoin_at(output["scriptPubKey"]["address"].as_str().unwrap());
    assert_eq!(sat(held - before), paid - fee);
    paid - fee
}

/// Confirms the payment under review, and returns its network fee, which the review has announced.
fn confirm(visit: &Visit, button: &str, result: &str) -> U256 {
    visit.shows(button);
    let announced = wei(visit.value("Network fee").split_once("at most").unwrap().1);
    visit.choose(button);
    visit.value("Block");
    visit.shows(result);
    let fee = wei(&visit.value("Network fee"));
    assert!(fee > U256::ZERO && fee <= announced, "{fee} {announced}");
    fee
}

/// This and the next four return what the account has spent, by the figures of the page.
fn pays_a_friend(visit: &Visit) -> U256 {
    let friend = visit.account(1);
    let before = visit.funds(friend);
    for (to, amount, cause) in [
        (format!("ethereum:{friend}@1"), "5", "is for the chain 1,"),
        (friend.to_string(), "12.345", "can mean two amounts"),
        (visit.demo.text("/euros/pool").to_owned(), "5", "a payment to it would be lost"),
        (friend.to_string(), "1 BTC", "and you have"),
        (
            visit.demo.text("/market/feed").to_owned(),
            "5",
            "contract refuses this, and names no reason",
        ),
    ] {
        visit.pay(&to, amount);
        visit.shows(cause);
    }
    let set_cap = |wei: &str| {
        visit.browser.run(&format!(
        "return import('./wallet/server.mjs').then(({{ settings }}) => [settings.max_gas_price, settings.max_gas_price = '{wei}'][0])"
    ))
    };
    assert_eq!(set_cap("1"), "50000000");
    visit.pay(&friend.to_string(), "5");
    visit.shows("and this page offers at most");
    set_cap("50000000");
    visit.pay(&friend.to_string(), "12,345");
    visit.shows("Pay now");
    let second_click = "const button = document.querySelector('main form .primary');
        button.dispatchEvent(new MouseEvent('click', { detail: 2, cancelable: true }));
        return button.ariaBusy";
    assert!(visit.browser.run(second_click).is_null());
    let fee = confirm(visit, "Pay now", "−12,345 sat");
    assert_eq!(visit.funds(friend) - before, sat(12_345));
    visit.pay(&friend.to_string(), "0.00012345 btc");
    visit.shows("You paid the same amount to this account");
    sat(12_345) + fee
}

fn pays_the_shop(visit: &Visit) -> U256 {
    for (status, refusal) in [("Settled", "is paid already"), ("Invalid", "is closed")] {
        let link = visit.sample("/invoice", 1_234, "link");
        visit.pay(&link, "");
        visit.shows("Pay now");
        visit.mark(&link, status);
        visit.choose("Pay now");
        visit.shows(refusal);
    }
    let link = visit.sample("/invoice", 4_321, "link");
    visit.pay(&visit.lightning_of(&link), "");
    visit.shows("use the link of the invoice's page");
    visit.pay(&link, "");
    let fee = confirm(visit, "Pay now", "−4,321 sat");
    assert_eq!(visit.paid_to_shop(&link), sat(4_321));
    visit.pay(&link, "");
    visit.shows("This invoice is paid already");
    sat(4_321) + fee
}

fn pays_by_lightning(visit: &Visit) -> U256 {
    let received_msat =
        || visit.demo.faucet("/lightning-balance", &json!({}))["balance_msat"].as_u64().unwrap();
    let (invoice, before) = (visit.sample("/lightning", 2_100, "bolt11"), received_msat());
    visit.pay(&format!("LIGHTNING:{}", invoice.to_uppercase()), "");
    let hub_fee = wei(&visit.value("Hub fee"));
    let fee = confirm(visit, "Pay now", "Paid by Lightning");
    wait_for("the receiver", || (received_msat() == before + 2_100_000).then_some(()));
    visit.pay(&invoice, "");
    visit.shows("You have paid this invoice");
    sat(2_100) + hub_fee + fee
}

/// An invoice of a node to which no route leads.
fn unpayable(seed: u8) -> String {
    let key = SecretKey::from_slice(&[seed; 32]).unwrap();
    let invoice = InvoiceBuilder::new(Currency::Regtest)
        .description("<b>nothing</b>".to_owned())
        .payment_hash(sha256::Hash::hash(&[seed]))
        .payment_secret(PaymentSecret([seed; 32]))
        .current_timestamp()
        .min_final_cltv_expiry_delta(144)
        .amount_milli_satoshis(3_000_000);
    invoice
        .build_signed(|it| Secp256k1::new().sign_ecdsa_recoverable(it, &key))
        .unwrap()
        .to_string()
}

/// Locks 3,000 satoshis for a hub that never answers, until a few seconds from now. Returns the fee.
fn lock_briefly(visit: &Visit, account: usize, hash: B256) -> U256 {
    let key =
        Key::new(visit.demo.text(&format!("/accounts/{account}/private_key")).parse().unwrap());
    // On a slow machine, the deadline passes before a block has the lock.
    let mut fees = U256::ZERO;
    let mut seconds = 1;
    wait_for("a lock", || {
        seconds *= 2;
        let deadline = U256::from(visit.node.newest().unwrap().timestamp.to::<u64>() + seconds);
        let call = lockCall { hash, claimant: Address::repeat_byte(7), deadline, tip: U256::ZERO };
        let sent = visit.node.send(&key, SWAP, sat(3_000), call.abi_encode().into()).ok()?;
        let receipt = wait_for("a block", || visit.node.receipt(sent).unwrap());
        fees += receipt.fee();
        receipt.has_succeeded().then_some(fees)
    })
}

fn gets_coins_back(visit: &Visit) -> U256 {
    let invoice = unpayable(1);
    visit.pay(&invoice, "");
    assert_eq!(visit.value("For"), "<b>nothing</b>");
    let failed = confirm(visit, "Pay now", "the coins are in your account again");
    visit.pay(&invoice, "");
    visit.shows("A payment of this invoice has failed");
    visit.choose("Pay now");
    visit.shows("has failed: ask for a new invoice");
    let locked = lock_briefly(visit, 0, B256::repeat_byte(9));
    visit.come_back();
    visit.choose("Take the coins back");
    failed + locked + confirm(visit, "Take them back", "+3,000 sat")
}

/// No operator accepts a request with so low a fee.
fn cancels(visit: &Visit) -> U256 {
    let [key, rpc] = ["/accounts/0/key_file", "/rpc"].map(|it| visit.demo.text(it));
    let to = crate::peg::world::wallet(0);
    let line = format!("withdraw peg.toml {to} 30000 --max-fee 1 --key {key} --rpc {rpc}");
    assert!(visit.command(&line).status.success());
    visit.shows("Waits for the operators");
    visit.browser.run(
        "window.working = fetch;
        window.fetch = (url, ...rest) => url.startsWith('requests/') ? Promise.reject() : working(url, ...rest);
        return import('./wallet/state.mjs').then(({ state, refresh }) => refresh().then(() => {
            state.session.requests.clear();
            state.session.tokens = [];
            return refresh();
        }))",
    );
    visit.shows("Test euro");
    visit.choose("State unknown");
    assert!(!visit.browser.wait_for("The operator has not said").contains("Cancel the withdrawal"));
    visit.browser.run("window.fetch = working");
    visit.shows("A withdrawal needs a fee of");
    let requested = wei(&visit.value("Network fee"));
    visit.choose("Cancel the withdrawal");
    requested + confirm(visit, "Cancel it", "+30,000 sat")
}

/// The first page of the history has 20 blocks.
fn shows_older_activity(visit: &Visit) {
    for _ in 0..6 {
        visit.demo.faucet("/coins", &json!({ "account": visit.account(0), "amount_sat": 1 }));
    }
    // The page shows these payments when they are final.
    visit.has(visit.account(0), visit.funds(visit.account(0)));
    visit.come_back();
    assert!(!visit.browser.wait_for("Show older").contains("+99"));
    visit.choose("Show older");
    visit.shows("+99");
}

fn borrows_and_repays(visit: &Visit) {
    let before = visit.funds(visit.account(0));
    visit.go("borrow");
    visit.enter("Amount to borrow", "200");
    visit.browser.press(Browser::ENTER);
    visit.choose("Borrow now");
    visit.shows("You owe");
    assert_eq!(
        [visit.value("Collateral"), visit.value("In your account")],
        ["500,000\u{a0}sat", "300.00\u{a0}USD"]
    );
    visit.go("home");
    visit.shows("Your debt");
    visit.go("borrow");
    visit.shows("You owe");
    visit.choose("Everything");
    visit.choose("Review the repayment");
    visit.choose("Repay now");
    visit.shows("You have no loan");
    assert!(before - visit.funds(visit.account(0)) < sat(100));
}

fn withdraws_everything(visit: &Visit) {
    let (address, account) = (visit.sample("/address", 0, "address"), visit.account(0));
    let (before, on_bitcoin) = (visit.funds(account), visit.bitcoin_at(&address));
    visit.go("withdraw");
    visit.enter("Bitcoin address", &address);
    visit.choose("Everything");
    visit.browser.wait_until("return document.querySelector('.amount input').value !== ''");
    visit.choose("Review");
    let least = wei(&visit.value("Arrives on Bitcoin"));
    let fee = confirm(visit, "Withdraw now", "Withdrawn");
    let [arrived, bitcoin_fee] =
        ["Arrived on Bitcoin", "Bitcoin fee"].map(|it| wei(&visit.value(it)));
    assert!(arrived >= least);
    assert_eq!(sat(visit.bitcoin_at(&address) - on_bitcoin), arrived);
    assert!(visit.bitcoin("gettxout", json!([visit.value("Bitcoin transaction"), 2])).is_object());
    visit.has(account, before - arrived - bitcoin_fee - fee);
    assert!(visit.funds(account) < sat(50));
}

fn shows_the_reserves(visit: &Visit) {
    let status = json_of(&Request::get(visit.demo.text("/page")).path("/status"));
    visit.go("reserves");
    visit.shows("2 of 3 operators");
    visit.shows("Fully backed");
    let shown = ["In the treasury", "Owed to users"].map(|it| wei(&visit.value(it)));
    assert_eq!(
        shown,
        [&status["treasury"]["value"], &status["owed"]].map(|it| sat(it.as_u64().unwrap()))
    );
    assert_eq!(visit.value("Hash of the anchored block"), status["last_anchor"]["hash"]);
    let [warning, details] = ["#content > .live", "main"].map(|part| {
        visit
            .browser
            .run(&format!(
                "return import('./wallet/state.mjs').then(({{ state, redraw }}) => {{
                state.status.stalled = 'check them and --peer';
                redraw();
                return document.querySelector('{part}').textContent;
            }})"
            ))
            .to_string()
    });
    assert!(warning.contains("payments wait") && !warning.contains("--peer"), "{warning}");
    assert!(details.contains("send this text to the operator"), "{details}");
}

fn commands_pay_the_shop_and_by_lightning(visit: &Visit) {
    let [key, rpc, hub] = ["/accounts/2/key_file", "/rpc", "/hub"].map(|it| visit.demo.text(it));
    let pay = |to: &str| {
        let output =
            visit.command(&format!("pay peg.toml {to} --key {key} --rpc {rpc} --hub {hub}"));
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let (link, invoice) =
        (visit.sample("/invoice", 1_234, "link"), visit.sample("/lightning", 1_000, "bolt11"));
    assert!(pay(&link).starts_with("paid 1234 satoshis"));
    assert_eq!(visit.paid_to_shop(&link), sat(1_234));
    let first = pay(&invoice);
    assert!(first.starts_with("paid 1000 satoshis by Lightning"), "{first}");
    let before = visit.funds(visit.account(2));
    assert_eq!(pay(&invoice).lines().next(), first.lines().next());
    assert_eq!(visit.funds(visit.account(2)), before);

    lock_briefly(visit, 2, sha256::Hash::hash(&[2]).to_byte_array().into());
    let said = pay(&unpayable(2));
    assert!(said.contains("the coins are in your account again"), "{said}");
    assert!(before - visit.funds(visit.account(2)) < sat(100));
}

/// The wallet of ethers pays a request of the second account.
fn a_browser_wallet_pays_once(visit: &Visit) {
    let (account, friend) = (Key::new(B256::with_last_byte(6)).address, visit.account(1));
    visit.demo.faucet("/coins", &json!({ "account": account, "amount_sat": 50_000 }));
    visit.go("account");
    visit.choose("Test account 2");
    visit.shows("Activity");
    visit.go("request");
    visit.choose("Create the request");
    visit.shows("Waiting for the payment");
    visit.demo.faucet("/coins", &json!({ "account": friend, "amount_sat": 1 }));
    visit.browser.run("window.isOld = true; location.reload()");
    visit.browser.wait_until("return !window.isOld");
    visit.shows("Check whether one is for this request");
    let before = visit.funds(friend);
    visit.go("request");
    visit.enter("Amount", "777");
    visit.enter("Note", "Tea & 100% cake?");
    visit.browser.press(Browser::ENTER);
    let link = visit.value("Link");
    assert_eq!(visit.scan(), link);
    visit.demo.faucet("/coins", &json!({ "account": friend, "amount_sat": 777 }));
    visit.shows("Check whether one is for this request");
    let before = before + sat(777);
    visit.go("account");
    visit.choose("Wallet of ethers");
    visit.shows("Activity");
    visit.has(account, sat(50_000));

    visit.browser.open(&link);
    assert_eq!(visit.value("For"), "Tea & 100% cake?");
    for (mishap, result) in [
        ("decline", "You have declined"),
        ("lose", "lost its connection"),
        ("", "since this review"),
    ] {
        visit.browser.run(&format!("window.mishap = '{mishap}'"));
        visit.choose("Pay now");
        visit.shows(result);
    }
    visit.go("home");
    visit.shows("−777 sat");
    let asked = link.split_once("value=").unwrap().1.split('%').next().unwrap();
    assert_eq!((visit.funds(friend) - before).to_string(), asked);
    assert_eq!((visit.funds(friend) - before) / wei("0.001"), U256::from(777_000));
    assert_eq!(visit.node.transactions_of(account, "pending").unwrap(), 1);
    let switch = |wallet| {
        visit.go("account");
        visit.choose(wallet);
        visit.shows("Activity");
    };
    switch("Test account 2");
    visit.go("request");
    visit.choose("Tea & 100% cake?");
    visit.shows("This request is paid");
    visit.look("request");
    switch("Wallet of ethers");
}

/// The wallet's public key is odd, and no sweep takes so small a deposit.
fn its_key_reclaims_a_deposit(visit: &Visit) {
    visit.go("deposit");
    visit.choose("Show my deposit address");
    let address = visit.value("Your bitcoin address");
    visit.demo.faucet("/bitcoin", &json!({ "address": address, "amount_sat": 15_000 }));
    visit.shows("15,000 sat will not arrive");
    visit.go("home");
    visit.choose("Will not arrive: take it back");
    visit.shows("A deposit must have 20000 to");
    let (payment, to) = (visit.value("Payment"), crate::peg::world::wallet(1).to_string());
    let line = visit
        .value("Take a deposit back")
        .replace("warpline peg ", "")
        .replace("TRANSACTION:OUTPUT", &payment);
    let line = line.replace("ADDRESS", &to).replace("URL", visit.demo.text("/bitcoin"));
    visit.browser.open("about:blank");
    fs::write(Path::new(visit.demo.text("/folder")).join("my.key"), format!("0x{:064}", 6))
        .unwrap();
    let mine = |blocks: u16| {
        visit
            .bitcoin("generatetoaddress", json!([blocks, crate::peg::world::wallet(2).to_string()]))
    };
    mine(2_016);
    let output = visit.command(&format!("{line} --fee-rate 2"));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    mine(1);
    assert!((14_000..15_000).contains(&visit.bitcoin_at(&to)));
}
