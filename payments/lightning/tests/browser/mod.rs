//! Headless Chromium, controlled by chromedriver (WebDriver, W3C).

use std::{
    io::Write as _,
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{process, task::spawn_blocking, time::sleep};

/// The time to start, and to show a change.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct Browser {
    driver: Child,
    session: String,
}

impl Browser {
    /// Starts a browser.
    pub(crate) async fn start() -> Self {
        let scanner = process::Command::new("zbarimg").arg("--version").output().await;
        scanner.expect("zbarimg is installed");
        let port = warpline_testkit::free_port();
        let driver = Command::new("chromedriver")
            .arg(format!("--port={port}"))
            .stdout(Stdio::null())
            .spawn()
            .expect("chromedriver is installed");
        let server = format!("http://127.0.0.1:{port}/session");
        let mut options = vec!["--headless", "--disable-gpu", "--window-size=420,900"];
        // Chromium refuses to run as root with its sandbox.
        if is_root() {
            options.push("--no-sandbox");
        }
        let capabilities = json!({ "capabilities": { "alwaysMatch": {
            "browserName": "chrome", "goog:chromeOptions": { "args": options },
        } } });
        let start = async {
            loop {
                let answer = call(&server, Some(&capabilities)).await;
                if let Some(id) = answer.and_then(|it| Some(it["sessionId"].as_str()?.to_owned())) {
                    return id;
                }
                sleep(Duration::from_millis(50)).await;
            }
        };
        let id = tokio::time::timeout(PATIENCE, start).await.expect("chromedriver answers");
        Self { driver, session: format!("{server}/{id}") }
    }

    pub(crate) async fn open(&self, url: &str) {
        call(&format!("{}/url", self.session), Some(&json!({ "url": url }))).await.unwrap();
    }

    /// Reads the QR code in a picture of the page.
    pub(crate) async fn scan(&self) -> String {
        let picture = call(&format!("{}/screenshot", self.session), None).await.unwrap();
        let mut file = tempfile::Builder::new().suffix(".png").tempfile().unwrap();
        let base64 = base64::engine::general_purpose::STANDARD;
        let picture = base64::Engine::decode(&base64, picture.as_str().unwrap()).unwrap();
        file.write_all(&picture).unwrap();
        let scan = process::Command::new("zbarimg").args(["-q", "--raw"]).arg(file.path()).output();
        let text = String::from_utf8(scan.await.unwrap().stdout).unwrap();
        text.trim().to_owned()
    }

    /// Waits until the page shows a text.
    pub(crate) async fn until_text(&self, text: &str) {
        let script = json!({ "script": "return document.body.innerText", "args": [] });
        let wait = async {
            loop {
                let shown = call(&format!("{}/execute/sync", self.session), Some(&script)).await;
                if shown.is_some_and(|shown| shown.as_str().is_some_and(|it| it.contains(text))) {
                    return;
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, wait).await.expect("the page changes");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let config = ureq::Agent::config_builder().timeout_global(Some(PATIENCE)).build();
        // This ends the browser. chromedriver alone would leave it running.
        let _ = ureq::Agent::from(config).delete(&self.session).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

fn is_root() -> bool {
    Command::new("id").arg("-u").output().is_ok_and(|output| output.stdout == b"0\n")
}

/// Sends a command, and returns its value.
async fn call(url: &str, body: Option<&Value>) -> Option<Value> {
    let (url, body) = (url.to_owned(), body.map(Value::to_string));
    let answer = spawn_blocking(move || {
        let answer = match body {
            Some(body) => ureq::post(&url).header("content-type", "application/json").send(body),
            None => ureq::get(&url).call(),
        };
        answer.ok()?.body_mut().read_to_string().ok()
    });
    let answer: Value = serde_json::from_str(&answer.await.unwrap()?).ok()?;
    Some(answer["value"].clone())
}
