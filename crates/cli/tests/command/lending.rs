//! The page of `examples/lending` in headless Chromium, with a market on a development node.

use std::{
    io::BufRead as _,
    process::{Command, Stdio},
};

use alloy_primitives::{hex, keccak256};
use serde_json::{Value, json};
use warpline_testkit::{
    Browser,
    harness::{Process, Wait},
};

use crate::dev::Dev;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/lending");

/// A development node, and the program that creates the market and serves the page.
struct Example {
    _program: Process,
    dev: Dev,
}

/// Opens the page of a new market in a browser of this width in pixels.
fn open(width: u32) -> (Browser, Example) {
    let browser = Browser::start(width);
    let dev = Dev::start(&[]);
    let rpc = format!("http://{}", dev.address);
    let mut command = Command::new("node");
    command.args([&format!("{FOLDER}/start.mjs"), "--port", "0", "--rpc", &rpc]);
    let mut program = Process::spawn(command.stdout(Stdio::piped()));
    let mut lines = program.take_stdout().lines();
    let example = Example { _program: program, dev };
    let url = lines.find_map(|line| Some(line.unwrap().strip_prefix("Open ")?.to_owned()));
    browser.open(&url.expect("the market is there"));
    browser.wait_for("You have no loan.");
    (browser, example)
}

/// Repeats a script until it returns true, because the page accepts one action at a time.
fn until(browser: &Browser, script: &str) {
    Wait { timeout_s: 30, ..Wait::BLOCKING }.retry(|| match browser.run(script) {
        Value::Bool(true) => Ok(()),
        _ => Err(format!("{script}: {}", browser.wait_for(""))),
    });
}

fn submit(browser: &Browser, action: &str, amount: &str) {
    until(
        browser,
        &format!(
            "const form = document.querySelector('[data-action={action}]');
             const input = form.querySelector('input');
             if (input.disabled) return false;
             input.value = '{amount}';
             form.requestSubmit();
             return true"
        ),
    );
}

fn choose_account(browser: &Browser, index: usize) {
    browser.run(&format!(
        "const accounts = document.getElementById('accounts');
         accounts.selectedIndex = {index};
         accounts.dispatchEvent(new Event('change'))"
    ));
}

#[test]
#[ignore = "needs chromedriver and Node.js"]
fn a_loan_is_liquidated_after_the_price_has_fallen() {
    let (browser, _example) = open(400);
    submit(&browser, "borrow", "1");
    browser.wait_for("The loan would be more than 60 %");
    for unclear in ["1,5", "1.500"] {
        submit(&browser, "add", unclear);
        browser.wait_for("Please enter an amount");
        browser.run("document.getElementById('status').textContent = ''");
    }
    submit(&browser, "remove", "5");
    browser.wait_for("This is more than there is.");
    submit(&browser, "add", "1");
    browser.wait_for("You can borrow up to 60,000 USD.");
    submit(&browser, "borrow", "50000");
    browser.wait_for("If bitcoin falls by 33 % to 66,666 USD, anyone can liquidate this loan.");
    let overflow =
        "return document.documentElement.scrollWidth - document.documentElement.clientWidth";
    assert_eq!(browser.run(overflow), 0);

    submit(&browser, "report", "60000");
    browser.wait_for("Anyone can liquidate this loan now.");
    choose_account(&browser, 1);
    browser.wait_for("You have no loan.");
    // The new loan, and the first loan of the example.
    for left in [1, 0] {
        until(
            &browser,
            "const button = document.querySelector('#loans button:enabled');
             button?.click();
             return button != null",
        );
        until(
            &browser,
            &format!("return document.querySelectorAll('#loans button').length == {left}"),
        );
    }
    choose_account(&browser, 0);
    let text = browser.wait_for("You can borrow up to 4,");
    // The debt and 5 % of it, at the new price.
    assert!(text.contains("0.125 BTC") || text.contains("0.12499"), "{text}");
}

#[test]
#[ignore = "needs chromedriver and Node.js"]
fn a_wallet_can_borrow_and_repay() {
    let (browser, example) = open(1_000);
    // A wallet with one of the node's accounts.
    browser.run(&format!(
        "window.ethereum = {{
             asked: [],
             async request({{ method, params = [] }}) {{
                 this.asked.push(method);
                 if (method == 'eth_chainId' && this.isElsewhere) return '0x1';
                 const body = JSON.stringify({{ jsonrpc: '2.0', id: 1, method, params }});
                 const headers = {{ 'content-type': 'application/json' }};
                 const answer = await fetch('http://{}', {{ method: 'POST', headers, body }});
                 const {{ result }} = await answer.json();
                 return method == 'eth_requestAccounts' ? [result[3]] : result;
             }},
         }};
         document.getElementById('connect').click()",
        example.dev.address
    ));
    until(&browser, "return document.getElementById('accounts').length == 1");
    browser.run("ethereum.isElsewhere = true");
    submit(&browser, "add", "2");
    browser.wait_for("Your wallet is on another chain.");
    browser.run("ethereum.isElsewhere = false");
    submit(&browser, "add", "2");
    browser.wait_for("You can borrow up to 120,000 USD.");
    submit(&browser, "borrow", "100000");
    browser.wait_for("If bitcoin falls by 33 %");
    // Everything, as the buttons above the fields say.
    for (action, then) in [("repay", "You can borrow up to"), ("remove", "You have no loan.")] {
        until(&browser, "return document.querySelector('main input:disabled') == null");
        browser.run(&format!("document.querySelector('[data-action={action}] .most').click()"));
        browser.run(&format!("document.querySelector('[data-action={action}]').requestSubmit()"));
        browser.wait_for(then);
    }
    let sent = "return ethereum.asked.filter((it) => it == 'eth_sendTransaction').length";
    assert_eq!(browser.run(sent), 5);
}

#[test]
#[ignore = "needs chromedriver and Node.js"]
fn the_page_reads_logs_in_parts_and_shows_errors() {
    let (browser, mut example) = open(1_000);
    browser.wait_for("55,000 USD on 1 BTC");
    // The node seems to have a limit of three blocks.
    browser.run(
        "const direct = fetch;
         window.fetch = async (url, options) => {
             const { method, params: [filter] } = JSON.parse(options.body);
             if (method != 'eth_getLogs') return direct(url, options);
             if (!window.hasNoLogs && filter.toBlock - filter.fromBlock < 3) return direct(url, options);
             return Response.json({ error: { code: -32602, message: 'query exceeds max block range' } });
         };
         window.hasNoLogs = true",
    );
    submit(&browser, "add", "1");
    submit(&browser, "borrow", "50000");
    browser.wait_for("If bitcoin falls by 33 %");
    browser.wait_for("The page is not up to date. query exceeds");
    example.dev.call("anvil_mine", json!(["0x14"]));
    browser.run("window.hasNoLogs = false");
    choose_account(&browser, 0);
    browser.wait_for("You: 50,000 USD on 1 BTC");

    drop(std::mem::replace(&mut example.dev, Dev::start(&[])));
    browser.open(browser.run("return location.href").as_str().unwrap());
    browser.wait_for("The node does not answer");
}

#[test]
fn a_long_range_is_searched_only_for_rare_logs() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(&["--datadir", folder.path().to_str().unwrap()]);
    let from = dev.call("eth_accounts", json!([]))[0].clone();
    // Each of these creations logs the topic 1.
    let logs = [(); 6]
        .map(|()| dev.send(json!({ "from": from, "data": "0x60015f5fa1" }))["logs"][0].clone());
    dev.stop();
    let node = crate::node::Node::start(folder.path(), &["--rpc.max-blocks-per-filter", "3"]);
    let search = |address: Value, topics: &Value| {
        node.call(
            "eth_getLogs",
            &json!([{ "fromBlock": "0x0", "address": address, "topics": topics }]),
        )
    };
    let addresses = |count| logs.iter().take(count).map(|it| it["address"].clone()).collect();
    assert_eq!(search(addresses(3), &json!([]))["result"], json!(logs[..3]));
    for (count, topics) in [(0, &json!([])), (4, &json!([])), (1, &logs[0]["topics"])] {
        assert_eq!(search(addresses(count), topics)["error"]["code"], -32602, "{count}");
    }
}

#[test]
fn the_example_calls_existing_functions() {
    let script = std::fs::read_to_string(format!("{FOLDER}/chain.mjs")).unwrap();
    let hashes = script.lines().filter_map(|line| {
        let (name, hash) = line.trim().strip_prefix('"')?.split_once("\": \"0x")?;
        Some((name, hash.strip_suffix("\",")?))
    });
    let mut count = 0;
    for (name, hash) in hashes {
        assert!(hex::encode(keccak256(name)).starts_with(hash), "{name}");
        count += 1;
    }
    assert!(count > 20, "{count}");
}
