//! A running `warpline node`, and requests to it.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{ChildStdout, Command, Stdio},
};

use serde_json::Value;
use warpline_testkit::harness::{Process, Request};

/// A running node. Dropping it kills the process.
pub(crate) struct Node {
    pub(crate) child: Process,
    output: BufReader<ChildStdout>,
    /// Address and port of its HTTP server.
    pub(crate) http: String,
}

impl Node {
    /// Starts a node on the database in `data`. Its standard input is a pipe, for `--import -`.
    pub(crate) fn start(data: &Path, arguments: &[&str]) -> Self {
        Self::start_with(Command::new(crate::program()), data, arguments)
    }

    /// As [`start`](Self::start). `program` must pass its further arguments to `warpline`.
    pub(crate) fn start_with(mut program: Command, data: &Path, arguments: &[&str]) -> Self {
        let mut child = Process::spawn(
            program
                .args(["node", "--http", "--http.port", "0", "--datadir"])
                .arg(data)
                .args(arguments)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped()),
        );
        let output = child.take_stdout();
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
        Request::rpc(method, params).send(&self.http).json()
    }
}

/// The body of the page at `path`.
pub(crate) fn page(address: &str, path: &str) -> String {
    let response = Request::get(path).send(address);
    assert_eq!(response.status, 200, "{path}: {}", response.head);
    response.body
}
