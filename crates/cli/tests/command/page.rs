//! The page of a development node, in headless Chromium.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, hex};
use serde_json::{Value, json};

use crate::dev::{ALICE, BOB, Dev};

mod names;

/// The time to start, and to show a change.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// A browser that chromedriver controls (WebDriver, W3C).
pub(crate) struct Browser {
    driver: Child,
    address: String,
    session: String,
}

impl Browser {
    /// Starts a browser of this width in pixels.
    pub(crate) fn start(width: u32) -> Self {
        warpline_testkit::set_deadline();
        let port = warpline_testkit::free_port();
        let mut driver = Command::new("chromedriver");
        let driver = driver.arg(format!("--port={port}")).stdout(Stdio::null()).spawn();
        let driver = driver.expect("chromedriver is installed");
        let size = format!("--window-size={width},900");
        // Chromium refuses to run as root with its sandbox.
        let options = ["--headless", "--disable-gpu", "--no-sandbox", &size];
        let wanted = json!({ "capabilities": { "alwaysMatch": {
            "browserName": "chrome", "goog:chromeOptions": { "args": options },
        } } });
        let mut browser =
            Self { driver, address: format!("127.0.0.1:{port}"), session: String::new() };
        let start = Instant::now();
        while browser.session.is_empty() {
            assert!(start.elapsed() < PATIENCE, "chromedriver does not answer");
            thread::sleep(Duration::from_millis(50));
            if let Ok(answer) = browser.send("POST", "/session", &wanted) {
                browser.session = format!("/session/{}", answer["sessionId"].as_str().unwrap());
            }
        }
        browser
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> io::Result<Value> {
        let (mut stream, body) = (TcpStream::connect(&self.address)?, body.to_string());
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        )?;
        // chromedriver does not close the connection.
        stream.set_read_timeout(Some(PATIENCE))?;
        let (mut reader, mut length, mut line) = (BufReader::new(stream), 0, String::new());
        while line != "\r\n" {
            line.clear();
            reader.read_line(&mut line)?;
            if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().map_err(io::Error::other)?;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let mut answer: Value = serde_json::from_slice(&body)?;
        Ok(answer["value"].take())
    }

    pub(crate) fn open(&self, url: &str) {
        self.send("POST", &format!("{}/url", self.session), &json!({ "url": url })).unwrap();
    }

    pub(crate) fn run(&self, script: &str) -> Value {
        let script = json!({ "script": script, "args": [] });
        self.send("POST", &format!("{}/execute/sync", self.session), &script).unwrap()
    }

    /// Waits until the page shows a text, and returns all its text.
    pub(crate) fn wait_for(&self, text: &str) -> String {
        let start = Instant::now();
        loop {
            let shown = self.run("return document.body.innerText");
            let shown = shown.as_str().unwrap_or_default();
            if shown.contains(text) {
                return shown.to_owned();
            }
            assert!(start.elapsed() < PATIENCE, "no {text:?} in\n{shown}");
            thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // This ends the browser. chromedriver alone would leave it running.
        let _ = self.send("DELETE", &self.session, &json!({}));
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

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
    assert!(text.contains("increment()") && text.contains("Core 2"), "{text}");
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
