//! A shop that has a hub in place of a Lightning node.

use std::fs;

use bitcoin::Amount;
use serde_json::json;
use warpline_coin::{Accounts, wei};
use warpline_regtest::{DevNode, Regtest};

use crate::{Serving, call, init};

#[tokio::test(flavor = "multi_thread")]
async fn the_first_answer_has_the_balance_even_if_the_hub_is_away() {
    let (dev, bitcoin) = (DevNode::spawn(&[]).unwrap(), Regtest::start().await.unwrap());
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    init(directory, &bitcoin, &["--chain", dev.url(), "--lightning-hub", "http://127.0.0.1:1"]);
    let words = fs::read_to_string(directory.join("till/words")).unwrap();
    let seed = words.trim().parse::<bip39::Mnemonic>().unwrap().to_seed("");
    let account = Accounts::new(&seed).key(0).address;
    dev.ask("anvil_setBalance", &json!([account, wei(Amount::from_sat(70_000))]));
    let _shop = Serving::start(directory);
    assert_eq!(call(directory, "/lightning/BTC/balance", None).unwrap()["total"], "70000000");
}
