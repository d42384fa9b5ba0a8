//! The waits in a large block, and the ways to a transaction's page.

use alloy_primitives::Address;
use serde_json::json;
use warpline_testkit::Browser;

use crate::dev::Dev;

fn search(browser: &Browser, text: &str) {
    let form = "document.getElementById('search')";
    browser.run(&format!("{form}.query.value = {}; {form}.requestSubmit()", json!(text)));
}

#[test]
#[ignore = "needs chromedriver"]
fn a_transaction_after_the_first_page_names_all_its_waits() {
    let browser = Browser::start(400);
    let dev = Dev::start(&["--accounts", "204"]);
    let counters = Address::repeat_byte(0xc0);
    // Writes the slot with the length of the input. Without an input, it copies the slots 1 and 2.
    dev.call(
        "anvil_setCode",
        json!([counters, "0x36601157600154600355600254600455005b6001365500"]),
    );
    dev.call("evm_setAutomine", json!([false]));
    let accounts = dev.call("eth_accounts", json!([]));
    let send = |sender: usize, to: Address, data: &str| {
        let call = json!([{ "from": accounts[sender], "to": to, "gas": "0x80000", "data": data }]);
        dev.call("eth_sendTransaction", call).as_str().unwrap().to_owned()
    };
    for sender in 0..201 {
        send(sender, Address::repeat_byte(0xd0), "0x");
    }
    send(201, counters, "0x00");
    send(202, counters, "0x0000");
    let reader = send(203, counters, "0x");

    browser.open(&format!("http://{}/", dev.address));
    search(&browser, &reader[2..]);
    browser.wait_for("waits for a block");
    dev.call("evm_mine", json!([]));
    let text = browser.wait_for("succeeded");
    assert!(text.contains("for 201: ") && text.contains("for 202: "), "{text}");
    browser.look("explorer-transaction");

    let hash = dev.call("eth_getBlockByNumber", json!(["0x1", false]))["hash"].take();
    for text in ["latest", "Block #1", hash.as_str().unwrap()] {
        search(&browser, "nonsense");
        browser.wait_for("is no block number, hash or address");
        search(&browser, text);
        browser.wait_for("1 of 204 transactions waited");
    }
    browser.click("Later");
    assert!(browser.wait_for("Page 2 of 2").contains("for 201: "));
    browser.look("explorer-block");
    browser.click("Only the 1 that waited");
    browser.wait_for("Page 1 of 1");
    assert_eq!(browser.run("return document.querySelectorAll('a.mono[href^=\"#/tx\"]').length"), 1);
}
