//! A running `warpline node`, and requests to it.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};

/// A running node. Dropping it kills the process.
pub(crate) struct Node {
    pub(crate) child: Child,
    output: BufReader<ChildStdout>,
    /// Address and port of its HTTP server.
    pub(crate) http: String,
}

impl Node {
    /// Starts a node on the database in `data`. Its standard input is a pipe, for `--import -`.
    pub(crate) fn start(data: &Path, arguments: &[&str]) -> Self {
        let mut child = Command::new(crate::program())
            .args(["node", "--http", "--http.port", "0", "--datadir"])
            .arg(data)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut node = Self { child, output, http: String::new() };
        node.http = node.announced("http: http://");
        node
    }

    /// The next address that it prints, without the given prefix.
    pub(crate) fn announced(&mut self, before: &str) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        let address = line.trim().strip_prefix(before).unwrap_or_else(|| panic!("{line:?}"));
        address.to_owned()
    }

    pub(crate) fn call(&self, method: &str, params: &Value) -> Value {
        let body =
            json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).to_string();
        let (_, answer) = request(&self.http, "POST / HTTP/1.1", &body);
        serde_json::from_str(&answer).unwrap_or_else(|error| panic!("{error}: {answer}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The body of the page at `path`.
pub(crate) fn page(address: &str, path: &str) -> String {
    let (head, body) = request(address, &format!("GET {path} HTTP/1.1"), "");
    assert!(head.starts_with("HTTP/1.1 200 "), "{path}: {head}");
    body
}

/// Sends a request and returns the head and the body of the answer.
pub(crate) fn request(address: &str, line: &str, body: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_mins(2))).unwrap();
    let length = body.len();
    let head = "Host: localhost\r\nContent-Type: application/json\r\nConnection: close";
    write!(stream, "{line}\r\n{head}\r\nContent-Length: {length}\r\n\r\n{body}").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}
