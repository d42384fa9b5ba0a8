//! Stablecoins in Chromium: payments without coins, debts, and the private balance.

use std::{fs, path::Path, process::Command};

use alloy_primitives::{Address, B256, U256};
use serde_json::{Value, json};
use warpline_coin::issued::IssuedMoney::accountOfCall;
use warpline_http::{Header, Request};
use warpline_primitives::Key;
use warpline_testkit::{Browser, wait_for};

use super::visit::{Visit, json_of};
use crate::peg_demo::Demo;

#[test]
#[ignore = "needs chromedriver and ethers"]
fn a_visitor_pays_with_euros_in_public_and_in_private() {
    let visit = Visit::start(Demo::start(&[]));
    let own = Key::new(B256::with_last_byte(6)).address;
    visit.choose("Test account 3");
    visit.choose("Test euro");
    for (contract, advice) in [("pool", "use Private"), ("token", "their own account")] {
        visit.enter("Amount", "1");
        visit.enter("To", visit.demo.text(&format!("/euros/{contract}")));
        visit.browser.press(Browser::ENTER);
        visit.shows(advice);
    }
    visit.send(&own.to_string(), "Amount", "€400");
    visit.shows("Paid to 0x");
    visit.shows("−400.00 EUR");
    keeps_the_gas_to_repay(&visit);
    super::liquidation::leaves_a_trace_and_no_dust(&visit);
    pays_without_coins(&visit, own);
    let link = pays_in_private(&visit, own);
    the_auditor_agrees_with_the_books(&visit, own);
    a_salary_is_no_refund(&visit, own, &link);
    no_hidden_amount_is_public(&visit);
    shows_older_movements(&visit, own);
    let errors = visit.browser.errors();
    assert!(errors.iter().all(|it| it.contains("status of 422")), "{errors:#?}");
}

impl Visit {
    pub(super) fn send(&self, to: &str, label: &str, amount: &str) {
        self.enter(label, amount);
        self.enter("To", to);
        self.browser.press(Browser::ENTER);
        self.choose("Pay now");
    }

    fn invoice(&self, euros: &str) -> String {
        let request = Request::post(
            self.demo.text("/shop/api"),
            json!({ "amount": euros, "currency": "EUR" }).to_string(),
        );
        let key = Header::new("authorization", &format!("token {}", self.demo.text("/shop/key")));
        json_of(&request.path("/stores/till/invoices").header(key))["checkoutLink"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    fn cents(&self, owner: Address) -> u64 {
        let token = self.demo.text("/euros/token").parse().unwrap();
        self.node
            .view(token, &accountOfCall { owner }, self.node.newest().unwrap().hash)
            .unwrap()
            .balance
            .to()
    }

    pub(super) fn has_in_private(&self, euros: &str) {
        self.browser.wait_until(&format!(
            "return document.getElementById('private')?.textContent === '{euros}\u{a0}EUR'"
        ));
    }

    /// Runs `warpline LINE` in the demo's folder. `RPC` stands for the option with its node.
    fn warpline(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(crate::program());
        command.args(line.replace("RPC", &format!("--rpc={}", self.demo.text("/rpc"))).split(' '));
        let output = command
            .env("WARPLINE_POOL", self.demo.text("/euros/pool"))
            .current_dir(self.demo.text("/folder"))
            .output()
            .unwrap();
        let [out, error] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        if output.status.success() { Ok(out) } else { Err(error) }
    }
}

fn keeps_the_gas_to_repay(visit: &Visit) {
    visit.go("borrow");
    visit.enter("Amount to borrow", "200");
    visit.browser.press(Browser::ENTER);
    visit.choose("Borrow now");
    visit.shows("You owe");
    visit.go("home");
    ["Your debt", "300.00 USD", "+200.00 USD"].iter().for_each(|it| visit.shows(it));
    let almost_all = visit.funds(visit.account(2)) / super::visit::sat(1) - U256::from(10);
    visit.pay(&visit.account(1).to_string(), &almost_all.to_string());
    visit.shows("repay your loan");
    visit.choose("Everything");
    visit.browser.wait_until(&format!(
        "return document.querySelector('.amount input').value !== '{almost_all}'"
    ));
    ["Review", "Pay now"].iter().for_each(|it| visit.choose(it));
    visit.value("Block");
    visit.go("borrow");
    ["Everything", "Review the repayment", "Repay now"].iter().for_each(|it| visit.choose(it));
    visit.shows("You have no loan");
    visit.go("home");
    visit.has_row(&["Repaid", "−200.00 USD"]);
}

fn pays_without_coins(visit: &Visit, own: Address) {
    for (euros, result) in [("400.01", "too little of this money"), ("12.50", "Receipt")] {
        visit.browser.open(&format!("{}?method=EUR-WARPLINE", visit.invoice(euros)));
        visit.choose("Pay without a network fee");
        visit.shows("Add this chain to your wallet, and choose it: 7001");
        visit.browser.run("window.chains.set('0x1b59', '')");
        visit.choose("Pay without a network fee");
        visit.shows(result);
    }
    visit.come_back();
    visit.go("account");
    visit.choose("Wallet of ethers");
    visit.shows("387.50 EUR");
    let cancelled = visit.invoice("1.00");
    visit.pay(&cancelled, "");
    visit.shows("Latest movements");
    visit.choose("Review");
    visit.shows("Pay now");
    visit.mark(&cancelled, "Invalid");
    visit.choose("Pay now");
    visit.shows("This invoice is closed");
    let link = visit.invoice("7.50");
    visit.pay(&link, "");
    visit.shows("Latest movements");
    ["Review", "Pay now", "Done"].iter().for_each(|it| visit.choose(it));
    assert_eq!(visit.paid_to_shop(&link), U256::from(7_500_000_000_000_000_000_u64));
    assert_eq!((visit.cents(own), visit.funds(own)), (38_000, U256::ZERO));
    visit.go("home");
    for row in [["From 0x", "+400.00 EUR"], ["To 0x", "−12.50 EUR"], ["To ", "−7.50 EUR"]] {
        visit.has_row(&row);
    }
    visit.choose("−7.50");
    assert_eq!(visit.value("Network fee"), "paid by somebody else");
    visit.look("sponsored");
}

fn pays_in_private(visit: &Visit, own: Address) -> String {
    visit.demo.faucet("/coins", &json!({ "account": own, "amount_sat": 5_000 }));
    visit.go("private");
    ["Unlock", "Set up", "Confirm"].iter().for_each(|it| visit.choose(it));
    visit.enter("Amount to move", "300");
    ["Make private", "Confirm"].iter().for_each(|it| visit.choose(it));
    visit.has_in_private("300.00");
    visit.warpline("confidential register --key keys/account-2.key RPC").unwrap();
    visit.send(&visit.account(1).to_string(), "Amount to pay", "123.45");
    visit.has_in_private("176.55");
    let link = visit.invoice("43.21");
    visit.send(&link, "Amount to pay", "");
    visit.has_in_private("133.34");
    assert_eq!(visit.paid_to_shop(&link), U256::from(4_321 * 10_u128.pow(16)));

    let folder = Path::new(visit.demo.text("/folder"));
    let salaries = |euros| {
        fs::write(folder.join("list.csv"), format!("account;amount\n{own};{euros}\n")).unwrap();
        visit.warpline("confidential pay-list list.csv --run May --key keys/account-2.key RPC")
    };
    assert!(salaries("200").unwrap_err().contains("your private balance is 123.45 EUR"));
    assert!(salaries("77,77").unwrap().contains("rows paid now: 1"));
    assert!(salaries("77,77").unwrap().contains("rows paid now: 0"));
    assert!(salaries("7").unwrap_err().contains("this run has paid 77.77 EUR"));

    visit.come_back();
    visit.shows("Activity");
    visit.go("private");
    visit.choose("Unlock");
    visit.shows("+77.77 EUR");
    // The available money would do, so a wallet that saved this step would betray that.
    visit.enter("Amount to move", "1");
    visit.choose("Make public");
    visit.shows("Collect what you have received");
    visit.choose("Back");
    visit.enter("Amount to move", "200");
    ["Make public", "Confirm"].iter().for_each(|it| visit.choose(it));
    visit.has_in_private("11.11");
    assert_eq!(visit.cents(own), 28_000);
    visit.go("home");
    for row in
        [["Made private", "−300.00 EUR"], ["Made public", "+200.00 EUR"], ["From 0x", "Private"]]
    {
        visit.has_row(&row);
    }
    visit.look("home");
    fs::write(folder.join("own.key"), B256::with_last_byte(6).to_string()).unwrap();
    assert_eq!(visit.warpline("confidential balance --key own.key RPC").unwrap(), "11.11 EUR\n");
    link
}

/// The events fill a page of the history, while the coins have not moved.
fn shows_older_movements(visit: &Visit, own: Address) {
    for _ in 0..21 {
        visit.demo.faucet("/dollars", &json!({ "account": own }));
    }
    visit.come_back();
    visit.has_row(&["From 0x", "+100.00 USD"]);
    assert!(!visit.browser.wait_for("Show older").contains("Made public"));
    visit.choose("Show older");
    visit.has_row(&["Made public", "+200.00 EUR"]);
    visit.go("account");
    visit.shows("Your backup is the seed phrase");
    visit.look("account");
}

fn a_salary_is_no_refund(visit: &Visit, own: Address, link: &str) {
    let refund = format!("till refund --directory shop {}", link.rsplit('/').next().unwrap());
    let (Ok(request) | Err(request)) = visit.warpline(&format!("{refund} 3.21 EUR"));
    assert!(request.contains(&format!("3.21 EUR to {own}")), "{request}");
    for action in ["pay-list list.csv --run June".to_owned(), format!("pay {own} 3.21")] {
        visit.warpline(&format!("confidential {action} --key keys/merchant.key RPC")).unwrap();
    }
    wait_for("the refund", || {
        visit
            .warpline("till books --directory shop")
            .ok()
            .filter(|it| it.contains("customers,,3.21"))
    });
    let (Ok(advice) | Err(advice)) = visit.warpline(&refund);
    assert!(
        advice.contains(&format!("40.00 EUR to {own} with `warpline confidential pay")),
        "{advice}"
    );
}

fn the_auditor_agrees_with_the_books(visit: &Visit, own: Address) {
    let report = visit.warpline("confidential audit keys/auditor.key RPC").unwrap();
    for row in
        [format!("{own},11.11\n"), format!("{},45.68\n", visit.account(1)), ",43.21\n".to_owned()]
    {
        assert!(report.contains(&row), "{report}");
    }
    assert!(
        visit
            .warpline("confidential audit keys/merchant.view RPC")
            .unwrap_err()
            .contains("not the key")
    );
    let books = visit.warpline("till books --directory shop").unwrap();
    let sales = Vec::from_iter(
        books
            .lines()
            .filter_map(|it| it.split_once("customers,issued money,,")?.1.split(',').next()),
    );
    assert_eq!(sales, ["12.50", "7.50", "43.21"], "{books}");
}

/// A follower executes the chain again, and offers its traces.
fn no_hidden_amount_is_public(visit: &Visit) {
    let (folder, port) = (Path::new(visit.demo.text("/folder")), warpline_testkit::free_port());
    let line = format!(
        "node --chain genesis.json --datadir follower --follow {} --peg.config peg.toml --peg.bitcoin {} --peg.cookie bitcoin/login --http --http.port {port} --http.api eth,debug",
        visit.demo.text("/rpc"),
        visit.demo.text("/bitcoin_url")
    );
    let _follower = Follower(
        Command::new(crate::program()).args(line.split(' ')).current_dir(folder).spawn().unwrap(),
    );
    let (node, last) = (
        warpline_coin::ChainNode::new(&format!("http://127.0.0.1:{port}")),
        visit.node.newest().unwrap(),
    );
    wait_for("the follower", || {
        node.block(last.number.to()).ok()?.filter(|it| it.hash == last.hash)
    });
    let mut public = fs::read_to_string(folder.join("logs/node.log")).unwrap();
    for log in node
        .logs(visit.demo.text("/euros/pool").parse().unwrap(), &json!([]), 0..=last.number.to())
        .unwrap()
    {
        let tracer = json!({ "tracer": "callTracer", "tracerConfig": { "withLog": true } });
        let calls: Value =
            node.ask("debug_traceTransaction", json!([log.transaction_hash, tracer])).unwrap();
        assert!(calls["error"].is_null() && calls.to_string().contains("0000005a4b\""), "{calls}");
        public += &calls.to_string();
        if calls["input"].as_str().unwrap().len() == 2 + 2 * (4 + 6 * 32 + 1_440) {
            visit
                .warpline(&format!(
                    "replay --repeat 1 --no-cache --rpc {} --blocks {}",
                    node.url(),
                    log.block_number
                ))
                .unwrap();
        }
    }
    let shows = |cents: u64| {
        [format!("{cents:016x}"), format!("{:016x}", cents.swap_bytes())]
            .iter()
            .any(|it| public.contains(it))
    };
    assert_eq!(
        [30_000, 12_345, 4_321, 7_777, 17_655, 1_111].map(shows),
        [true, false, false, false, false, false]
    );
}

struct Follower(std::process::Child);

impl Drop for Follower {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}
