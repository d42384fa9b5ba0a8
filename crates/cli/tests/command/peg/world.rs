//! A node and two operators, with all their files in one folder.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use warpline_federation::ChainNode;
use warpline_regtest::Regtest;
use warpline_testkit::{Service, wait_for};

pub(super) struct World {
    pub(super) program: PathBuf,
    pub(super) folder: PathBuf,
    pub(super) bitcoin: Regtest,
}

/// A running node or operator.
pub(super) struct Server {
    pub(super) process: Service,
    pub(super) url: String,
}

impl Server {
    fn start(mut command: Command, label: &str) -> Self {
        let mut process = Service::start(&mut command).unwrap();
        Self { url: process.announced(label), process }
    }

    pub(super) fn balance_sat(&self, account: &str) -> u64 {
        ChainNode::new(&self.url).balance(account.parse().unwrap()).unwrap().to_sat()
    }
}

impl World {
    /// Continues in `folder` with the program under test.
    pub(super) async fn restore(folder: &Path) -> Self {
        let bitcoin = Regtest::restore(&folder.join("bitcoin.blocks")).await.unwrap();
        Self { program: crate::program().into(), folder: folder.into(), bitcoin }
    }

    fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.folder).args(line.split_whitespace());
        command
    }

    /// Runs `warpline peg`, and returns its output.
    pub(super) fn peg(&self, line: &str) -> String {
        let output = self.command(&self.program, &format!("peg {line}")).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs `warpline`, and returns its error.
    pub(super) fn refusal(&self, line: &str) -> String {
        let output = self.command(&self.program, line).output().unwrap();
        assert!(!output.status.success(), "{line}");
        String::from_utf8(output.stderr).unwrap()
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.join(file)).unwrap()
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.folder.join(file), text).unwrap();
    }

    /// The user's account on the chain.
    pub(super) fn account(&self) -> String {
        after(&self.peg("key user.key"), "account:")
    }

    pub(super) fn bitcoin_url(&self) -> String {
        format!("http://user:password@{}", self.bitcoin.address())
    }

    pub(super) fn node_line(&self) -> String {
        let peg = format!("--peg.config peg.toml --peg.bitcoin {}", self.bitcoin_url());
        format!("node --chain genesis.json --datadir node --http --http.port 0 --mine 300ms {peg}")
    }

    pub(super) fn node(&self) -> Server {
        Server::start(self.command(&self.program, &self.node_line()), "http:")
    }

    pub(super) fn operate_line(&self, name: &str, rpc: &str) -> String {
        let nodes = format!("--bitcoin {} --rpc {rpc}", self.bitcoin_url());
        let own = format!("--key {name}.key --datadir {name} --listen 127.0.0.1:0");
        format!("peg operate peg.toml --turn 300ms {own} {nodes}")
    }

    pub(super) fn operator(&self, program: &Path, name: &str, node: &Server, more: &str) -> Server {
        let line = format!("{} {more}", self.operate_line(name, &node.url));
        Server::start(self.command(program, &line), "operator:")
    }

    /// Starts both operators. The first runs `other`, and signs the proposals of the second.
    pub(super) fn operators(&self, node: &Server, other: &Path, sweep_every: u32) -> [Server; 2] {
        let a = self.operator(other, "a", node, "");
        let more = format!("--peer {} --sweep-every {sweep_every}", a.url);
        [a, self.operator(&self.program, "b", node, &more)]
    }

    pub(super) fn status(&self, operator: &Server) -> Value {
        serde_json::from_str(&self.peg(&format!("status {}", operator.url))).unwrap()
    }

    /// Mines each bitcoin transaction that appears, until `is_done`.
    pub(super) fn mine_until(&self, what: &str, is_done: impl Fn() -> bool) {
        wait_for(what, || {
            if !self.bitcoin.is_pool_empty() {
                self.bitcoin.mine(1);
            }
            is_done().then_some(())
        });
    }
}

/// The word after `label`.
pub(super) fn after(text: &str, label: &str) -> String {
    text.split_once(label).unwrap().1.split_whitespace().next().unwrap().to_owned()
}
