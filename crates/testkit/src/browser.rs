//! Headless Chromium, for the tests of web pages.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

/// The time to start, and to show a change.
const PATIENCE: Duration = Duration::from_secs(30);

/// A browser that chromedriver controls (WebDriver, W3C). Its methods block, and panic after a failure.
#[derive(Debug)]
pub struct Browser {
    driver: Child,
    address: String,
    session: String,
}

impl Browser {
    /// Starts a browser of this width in pixels.
    pub fn start(width: u32) -> Self {
        crate::set_deadline();
        let port = crate::free_port();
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
                let id = answer["sessionId"].as_str().expect("Chromium starts");
                browser.session = format!("/session/{}", id);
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

    /// Loads a page.
    pub fn open(&self, url: &str) {
        self.send("POST", &format!("{}/url", self.session), &json!({ "url": url }))
            .expect("the browser answers");
    }

    /// Runs JavaScript in the page, and returns its result.
    pub fn run(&self, script: &str) -> Value {
        let script = json!({ "script": script, "args": [] });
        self.send("POST", &format!("{}/execute/sync", self.session), &script)
            .expect("the browser answers")
    }

    /// A picture of the page: PNG in base64.
    pub fn screenshot(&self) -> String {
        let picture = self.send("GET", &format!("{}/screenshot", self.session), &json!({}));
        picture
            .ok()
            .and_then(|it| Some(it.as_str()?.to_owned()))
            .expect("the browser sends a picture")
    }

    /// Waits until the page shows a text, and returns all its text.
    pub fn wait_for(&self, text: &str) -> String {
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
