//! A shop that takes issued money of a real chain, `warpline dev`, and is killed. Without that program, the test prints
//! a line and does nothing.

use std::{fs, path::Path};

use alloy_primitives::{Address, B256, U256, b256};
use alloy_sol_types::SolCall;
use serde_json::{Value, json};
use warpline_coin::{ChainNode, issued::IssuedMoney};
use warpline_contracts::issued_money;
use warpline_harness::wait_until;
use warpline_primitives::Key;
use warpline_regtest::DevNode;

use crate::{Serving, TIMEOUT, call, free_port, kills, printed, till};

/// The keys of the node's first accounts.
const ISSUER: B256 = b256!("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80");
const PAYER: B256 = b256!("0x59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d");
/// The merchant's own account.
const RECEIVER: Address = Address::repeat_byte(0x55);

struct Chain {
    node: ChainNode,
    token: Address,
}

impl Chain {
    /// Creates money, of which the payer has 1,000 euros.
    fn new(dev: &DevNode) -> Self {
        let token = dev.deploy(&issued_money("Test Euro", "TEUR", 2, false).to_string());
        let chain = Self { node: ChainNode::new(dev.url()), token: token.parse().unwrap() };
        let payer = Key::new(PAYER).address;
        for account in [payer, RECEIVER] {
            chain.send(ISSUER, &IssuedMoney::allowCall { account });
        }
        chain.send(ISSUER, &IssuedMoney::issueCall { to: payer, amount: U256::from(100_000) });
        chain
    }

    fn send(&self, from: B256, call: &impl SolCall) {
        let input = call.abi_encode().into();
        let sent = self.node.send(&Key::new(from), self.token, U256::ZERO, input).unwrap();
        assert!(self.node.wait(sent, TIMEOUT).unwrap().unwrap().has_succeeded());
    }

    /// Sets up a shop that takes only this money.
    fn init(&self, directory: &Path) {
        printed(directory, &["init", "--network", "regtest", "--chain", self.node.url()]);
        let settings = directory.join("till/till.toml");
        let mut text = fs::read_to_string(&settings).unwrap();
        for port in ["9740", "9741"] {
            text = text.replace(&format!(":{port}"), &format!(":{}", free_port()));
        }
        text = text.replace("coins = true", "coins = false");
        text += &format!(
            "[[chain.tokens]]\naddress = \"{}\"\ncurrency = \"EUR\"\nreceiver = \"{RECEIVER}\"\n",
            self.token
        );
        // Without a source of its own, a shop may ask public servers.
        text += "[[rates]]\nurl = \"http://127.0.0.1:1\"\npath = \"{CODE}\"\n";
        fs::write(settings, text).unwrap();
    }
}

/// The payment method of an invoice.
fn method(directory: &Path, invoice: &Value) -> Option<Value> {
    let path = format!("/invoices/{}/payment-methods", invoice["id"].as_str()?);
    let methods = call(directory, &path, None)?;
    assert_eq!(methods.as_array().unwrap().len(), 1, "{methods}");
    Some(methods[0].clone())
}

#[test]
fn a_killed_shop_loses_and_repeats_no_issued_money() {
    let dev = DevNode::spawn(&[]).unwrap();
    let chain = Chain::new(&dev);
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    chain.init(directory);
    let settings = directory.join("till/till.toml");
    let text = fs::read_to_string(&settings).unwrap();
    fs::write(&settings, text.replace("id = 31337", "id = 31338")).unwrap();
    let refused = till(directory, &["serve"]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(error.contains("has the chain 31337"), "{error}");
    fs::write(&settings, text).unwrap();
    let mut invoices = Vec::new();
    for kill in 0..kills(4) {
        let shop = Serving::start(directory);
        let body = json!({ "amount": "12.50", "currency": "EUR" });
        let invoice = call(directory, "/invoices", Some(&body)).unwrap();
        let method = method(directory, &invoice).unwrap();
        let to = method["destination"].as_str().unwrap().parse().unwrap();
        invoices.push(invoice);
        // The shop is killed before, while or after it records the payment.
        let shop = if kill % 2 == 0 { Some(shop) } else { None };
        chain.send(PAYER, &IssuedMoney::transferCall { to, amount: U256::from(1_250) });
        std::thread::sleep(std::time::Duration::from_millis(37 * (kill % 7)));
        drop(shop);
    }
    let _shop = Serving::start(directory);
    for invoice in &invoices {
        let path = format!("/invoices/{}", invoice["id"].as_str().unwrap());
        wait_until("paid", || {
            call(directory, &path, None).is_some_and(|it| it["status"] == "Settled")
        });
        let method = method(directory, invoice).unwrap();
        assert_eq!(method["payments"].as_array().unwrap().len(), 1, "{method}");
        assert_eq!(method["paymentMethodPaid"], "12.50");
    }
    let sum = U256::from(1_250 * invoices.len());
    let sum = alloy_primitives::utils::format_units(sum, 2).unwrap();
    let token = chain.token.to_string();
    let books = printed(directory, &["books"]);
    assert_eq!(books.matches(",customers,issued money,,12.50,EUR").count(), invoices.len());
    let books = ["books", "--format", "camt.053", "--token", &token];
    assert!(printed(directory, &books).contains(&format!(">{sum}</Amt>")));

    let report = ["report", &token, "--chain", dev.url()];
    let events = printed(directory, &report);
    assert_eq!(events.matches(",transfer,").count(), invoices.len(), "{events}");
    assert!(events.contains(",issue,") && events.ends_with(",12.50\n"), "{events}");
    let balances = printed(directory, &[&report[..], &["--balances"]].concat());
    assert!(balances.contains(&format!("3,{RECEIVER},true,false,{sum}\n")), "{balances}");
    // After the first block, there were the issuer and no money.
    let first = printed(directory, &[&report[..], &["--balances", "--block", "1"]].concat());
    assert_eq!(first.lines().count(), 2, "{first}");
}
