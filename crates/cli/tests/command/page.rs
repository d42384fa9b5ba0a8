//! The page of a development node, in headless Chromium.

use alloy_primitives::{Address, hex};
use serde_json::json;
use warpline_testkit::Browser;

use crate::dev::{ALICE, BOB, Dev};

mod names;
mod waits;

/// The name that a hostile token says.
const HOSTILE: &str = "<img src=x onerror=document.title=1>";

/// Code that returns [`HOSTILE`] for `name()`, and adds one to slot 7 for any other call.
fn token() -> String {
    let mut answer =
        [[0; 31].as_slice(), &[32], &[0; 31], &[u8::try_from(HOSTILE.len()).unwrap()]].concat();
    answer.extend(HOSTILE.as_bytes());
    answer.resize(answer.len().next_multiple_of(32), 0);
    // For `name()`, copies the answer from behind the code. Otherwise increments slot 7.
    let code = hex!("5f3560e01c6306fdde0314601857600754600101600755005b600060235f3960005ff3");
    let mut code = code.to_vec();
    let length = u8::try_from(answer.len()).unwrap();
    (code[26], code[32]) = (length, length);
    hex::encode_prefixed([code, answer].concat())
}

#[test]
#[ignore = "needs chromedriver"]
fn the_page_says_why_a_block_was_not_faster() {
    let browser = Browser::start(400);
    let dev = Dev::start(&[]);
    let token_address = Address::repeat_byte(0xc0);
    dev.call("anvil_setCode", json!([token_address, token()]));
    dev.call("evm_setAutomine", json!([false]));
    for sender in [ALICE, BOB] {
        let call = json!([{ "from": sender, "to": token_address, "gas": "0x20000", "data": "0xd09de08a" }]);
        dev.call("eth_sendTransaction", call);
    }
    dev.call("evm_mine", json!([]));

    browser.open(&format!("http://{}/", dev.address));
    let text = browser.wait_for("2 transactions");
    assert!(text.contains("1 of 2 transactions waited for an earlier one"), "{text}");
    assert!(text.contains(&format!("{HOSTILE} slot 7")), "{text}");
    assert!(text.contains("Calls only add or subtract") && text.contains("Core 2"), "{text}");
    // The name stayed a text, and nothing is wider than a phone.
    assert_eq!(browser.run("return document.querySelectorAll('img').length"), 1);
    assert_eq!(browser.run("return document.title"), "Warpline");
    let overflow =
        "return document.documentElement.scrollWidth - document.documentElement.clientWidth";
    assert_eq!(browser.run(overflow), 0);

    // The pages of a transaction, an account and a block.
    browser.run("document.querySelector('a[href^=\"#/tx\"]').click()");
    let text = browser.wait_for("succeeded");
    assert!(text.contains("increment()") && text.contains("slot 7"), "{text}");
    assert_eq!(browser.run(overflow), 0);
    browser.open(&format!("http://{}/#/address/{ALICE}", dev.address));
    assert!(browser.wait_for("Last transactions").contains("Nonce"));
    browser.open(&format!("http://{}/#/address/{token_address}", dev.address));
    let text = browser.wait_for("Calls by different users");
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("name() 0x06fdde03 never conflict"), "{text}");
    assert!(words.contains("fallback conflict increments slot 7"), "{text}");
    assert_eq!(browser.run(overflow), 0);
    browser.open(&format!("http://{}/#/block/99", dev.address));
    browser.wait_for("There is no block 99");

    // New blocks appear by themselves.
    browser.open(&format!("http://{}/#/", dev.address));
    browser.wait_for("block 1");
    dev.call("evm_setAutomine", json!([true]));
    dev.send(json!({ "from": ALICE, "to": BOB, "value": "0x1" }));
    browser.wait_for("A single transaction cannot run in parallel");
}
