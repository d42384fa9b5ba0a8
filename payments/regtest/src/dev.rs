//! A Warpline chain for tests: `warpline dev`.

use std::{
    io::{self, BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use serde_json::{Value, json};

/// A running development node. Its first accounts have coins. It is killed when it is dropped.
#[derive(Debug)]
pub struct DevNode {
    child: Child,
    url: String,
}

impl DevNode {
    /// Starts the program `warpline` from the test's Cargo target directory, or the program that `WARPLINE` names, with
    /// more options of `warpline dev`.
    ///
    /// # Errors
    /// Fails if the program is missing, or if the node does not start.
    pub fn spawn(options: &[&str]) -> io::Result<Self> {
        let missing =
            "the program `warpline` is missing: run `cargo build -p warpline`, or set WARPLINE";
        let program = program()?.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, missing))?;
        let mut command = Command::new(program);
        let command = command.args(["dev", "--port", "0"]).args(options);
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut node = Self { child, url: String::new() };
        let mut lines = BufReader::new(output).lines();
        for line in lines.by_ref() {
            let line = line?;
            if let Some(address) = line.strip_prefix("Listening on ") {
                let address = address.rsplit(' ').next().unwrap_or(address);
                node.url = format!("http://{address}");
                // The node prints its blocks, and a full pipe would stop it.
                std::thread::spawn(move || lines.for_each(drop));
                return Ok(node);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    /// The address of the JSON-RPC.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Calls a method of the node.
    ///
    /// # Panics
    /// If the node does not answer, or reports an error.
    pub fn ask(&self, method: &str, params: &Value) -> Value {
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let request = ureq::post(&self.url).header("content-type", "application/json");
        let response = request.send(body.to_string()).map_err(|error| error.to_string());
        let response =
            response.and_then(|mut it| it.body_mut().read_to_string().map_err(|it| it.to_string()));
        let response =
            response.and_then(|it| serde_json::from_str(&it).map_err(|it| it.to_string()));
        let mut response: Value = response.unwrap_or_else(|error| panic!("{method}: {error}"));
        assert!(response.get("error").is_none(), "{method}: {response}");
        response["result"].take()
    }

    /// Deploys a contract from the node's first account, and returns its address. `code` is its creation code
    /// with the arguments, in hexadecimal digits.
    ///
    /// # Panics
    /// If the node refuses it.
    pub fn deploy(&self, code: &str) -> String {
        let first = self.ask("eth_accounts", &json!([]))[0].take();
        let sent = self.ask("eth_sendTransaction", &json!([{ "from": first, "data": code }]));
        let receipt = self.ask("eth_getTransactionReceipt", &json!([sent]));
        assert_eq!(receipt["status"], "0x1", "the code fails");
        receipt["contractAddress"].as_str().unwrap_or_default().to_owned()
    }
}

fn program() -> io::Result<Option<PathBuf>> {
    if let Some(path) = std::env::var_os("WARPLINE") {
        return Ok(Some(path.into()));
    }
    let test = std::env::current_exe()?;
    // Cargo puts programs into the profile's folder, and tests somewhere below it.
    Ok(test.ancestors().map(|folder| folder.join("warpline")).find(|path| path.is_file()))
}

impl Drop for DevNode {
    fn drop(&mut self) {
        // `kill` fails if the node has stopped already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
