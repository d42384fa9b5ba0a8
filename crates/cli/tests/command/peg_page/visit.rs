//! A visitor of the wallet page, and the other places at which a test compares its amounts.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
    time::Duration,
};

use alloy_primitives::{Address, U256, utils::parse_units};
use serde_json::{Value, json};
use warpline_coin::ChainNode;
use warpline_http::{Client, Header, Request, Settings};
use warpline_testkit::{Browser, wait_for};

use crate::peg_demo::Demo;

const ETHERS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../dev/tools/node_modules/ethers/dist/ethers.umd.min.js"
);

pub(super) struct Visit {
    pub(super) browser: Browser,
    pub(super) demo: Demo,
    pub(super) node: ChainNode,
}

/// The wei in a text such as `about 1,000.5 sat`.
pub(super) fn wei(text: &str) -> U256 {
    let number: String = text.chars().filter(|it| it.is_ascii_digit() || *it == '.').collect();
    parse_units(&number, 10).expect(text).into()
}

pub(super) fn sat(amount: u64) -> U256 {
    wei(&amount.to_string())
}

pub(super) fn json_of(request: &Request) -> Value {
    let answer = Client::new(Settings::within(Duration::from_mins(2))).fetch(request).unwrap();
    serde_json::from_slice(&answer.body).unwrap()
}

impl Visit {
    /// Opens the page on a phone that has the wallet of `wallet.js`.
    pub(super) fn start(demo: Demo) -> Self {
        let browser = Browser::start(800);
        browser.set_viewport(360, 740);
        let ethers = fs::read_to_string(ETHERS).expect("run dev/install-tools");
        let source = format!("{ethers}\n{{{}}}", include_str!("wallet.js"));
        browser.devtools("Page.addScriptToEvaluateOnNewDocument", &json!({ "source": source }));
        browser.open(demo.text("/page"));
        Self { browser, node: ChainNode::new(demo.text("/rpc")), demo }
    }

    pub(super) fn account(&self, index: usize) -> Address {
        self.demo.text(&format!("/accounts/{index}/address")).parse().unwrap()
    }

    pub(super) fn funds(&self, account: Address) -> U256 {
        self.node.funds(account).unwrap()
    }

    /// Waits until the page shows `text`, and checks that it fits the phone.
    #[track_caller]
    pub(super) fn shows(&self, text: &str) {
        self.browser.wait_for(
            &text
                .replace(" sat", "\u{a0}sat")
                .replace(" USD", "\u{a0}USD")
                .replace(" EUR", "\u{a0}EUR"),
        );
        assert_eq!(self.browser.run("return document.documentElement.scrollWidth"), 360, "{text}");
    }

    pub(super) fn look(&self, name: &str) {
        self.browser.look(&format!("wallet-{name}"));
        self.browser.set_viewport(360, 740);
    }

    /// Waits until one row of the page has all these texts.
    #[track_caller]
    pub(super) fn has_row(&self, texts: &[&str]) {
        self.browser.wait_until(&format!(
            "return [...document.querySelectorAll('.row')]
                .some((row) => {}.every((text) => row.textContent.replaceAll('\u{a0}', ' ').includes(text)))",
            json!(texts)
        ));
    }

    /// The Lightning invoice of the shop's invoice at `link`.
    pub(super) fn lightning_of(&self, link: &str) -> String {
        let request = Request::get(link).path("/request");
        wait_for("a Lightning invoice", || {
            json_of(&request)["lightning"].as_str().map(str::to_owned)
        })
    }

    /// Opens a view, as its link in the menu does.
    pub(super) fn go(&self, view: &str) {
        let script =
            "const done = new Promise((it) => addEventListener('hashchange', it, { once: true }));
            if (location.hash === VIEW) dispatchEvent(new HashChangeEvent('hashchange'));
            location.hash = VIEW;
            return done.then(() => true)";
        assert_eq!(self.browser.run(&script.replace("VIEW", &format!("'#{view}'"))), true);
    }

    /// Loads the page again, in a browser that has forgotten everything but the choice of the wallet.
    pub(super) fn come_back(&self) {
        self.browser.run(
            "Object.keys(localStorage).filter((it) => !it.endsWith('wallet')).forEach((it) => localStorage.removeItem(it))",
        );
        self.browser.open("about:blank");
        self.browser.open(self.demo.text("/page"));
    }

    /// Reaches a control with Tab, and presses Enter.
    pub(super) fn choose(&self, label: &str) {
        self.shows(label);
        self.browser.tab_to(label);
        self.browser.press(Browser::ENTER);
    }

    /// Reaches a field with Tab, and pastes `text` in place of its content.
    pub(super) fn enter(&self, label: &str, text: &str) {
        self.shows(label);
        self.browser.tab_to(label);
        self.browser.press_with(Browser::CONTROL, "a");
        self.browser.devtools("Input.insertText", &json!({ "text": text }));
    }

    /// Asks for the review of a payment.
    pub(super) fn pay(&self, to: &str, amount: &str) {
        self.go("pay");
        self.enter("To", to);
        self.enter("Amount", amount);
        self.browser.press(Browser::ENTER);
    }

    /// The value beside or below a label.
    pub(super) fn value(&self, label: &str) -> String {
        let script = format!(
            "return [...document.querySelectorAll('dt, .copyable .label')]
                .find((it) => it.textContent === {})?.nextElementSibling.textContent",
            json!(label)
        );
        self.browser.wait_until(&script).as_str().unwrap().to_owned()
    }

    /// Waits until the page shows this balance, and checks it on the chain.
    #[track_caller]
    pub(super) fn has(&self, account: Address, expected: U256) {
        self.go("home");
        let shown = "document.getElementById('balance').textContent.replaceAll(',', '')";
        assert_eq!(self.funds(account), expected);
        self.browser.wait_until(&format!("return {shown} === '{}'", expected / sat(1)));
    }

    /// The text of the page's QR code, as zbar reads it.
    pub(super) fn scan(&self) -> String {
        let file = Path::new(self.demo.text("/folder")).join("page.png");
        self.browser.save_screenshot(&file);
        let mut command = Command::new("zbarimg");
        let output = command
            .args(["--quiet", "--raw", "--nodbus", "-Sdisable", "-Sqrcode.enable"])
            .arg(file)
            .output();
        String::from_utf8(output.expect("zbarimg is installed").stdout).unwrap().trim().to_owned()
    }

    /// Asks Bitcoin Core.
    pub(super) fn bitcoin(&self, method: &str, params: Value) -> Value {
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let answer = json_of(&Request::post(self.demo.text("/bitcoin"), call.to_string()));
        assert!(answer["error"].is_null(), "{method}: {answer}");
        answer["result"].clone()
    }

    /// The satoshis that Bitcoin Core finds at an address.
    pub(super) fn bitcoin_at(&self, address: &str) -> u64 {
        let found = self.bitcoin("scantxoutset", json!(["start", [format!("addr({address})")]]));
        bitcoin::Amount::from_btc(found["total_amount"].as_f64().unwrap()).unwrap().to_sat()
    }

    /// Lets the shop set the status of the invoice at `link`.
    pub(super) fn mark(&self, link: &str, status: &str) {
        let key = Header::new("authorization", &format!("token {}", self.demo.text("/shop/key")));
        let path = format!("/stores/till/invoices/{}/status", link.rsplit('/').next().unwrap());
        let body = json!({ "status": status }).to_string();
        let request = Request::post(self.demo.text("/shop/api"), body).path(&path).header(key);
        assert_eq!(json_of(&request)["status"], status);
    }

    /// Waits until the shop has settled the invoice at `link`, and returns the wei that it has recorded.
    pub(super) fn paid_to_shop(&self, link: &str) -> U256 {
        let ask = |end: &str| {
            let key =
                Header::new("authorization", &format!("token {}", self.demo.text("/shop/key")));
            let path = format!("/stores/till/invoices/{}{end}", link.rsplit('/').next().unwrap());
            json_of(&Request::get(self.demo.text("/shop/api")).path(&path).header(key))
        };
        wait_for("the shop", || (ask("")["status"] == "Settled").then_some(()));
        let methods = ask("/payment-methods");
        let payments =
            methods.as_array().unwrap().iter().flat_map(|it| it["payments"].as_array().unwrap());
        payments
            .map(|it| parse_units(it["value"].as_str().unwrap(), 18).unwrap().get_absolute())
            .sum()
    }

    /// A member of the faucet's answer, once the faucet has one.
    pub(super) fn sample(&self, route: &str, amount_sat: u64, member: &str) -> String {
        let body = if amount_sat > 0 { json!({ "amount_sat": amount_sat }) } else { json!({}) };
        wait_for(route, || self.demo.faucet(route, &body)[member].as_str().map(str::to_owned))
    }

    /// Runs `warpline peg LINE` in the demo's folder.
    pub(super) fn command(&self, line: &str) -> Output {
        let mut command = Command::new(crate::program());
        command
            .arg("peg")
            .args(line.split(' '))
            .current_dir(self.demo.text("/folder"))
            .output()
            .unwrap()
    }
}
