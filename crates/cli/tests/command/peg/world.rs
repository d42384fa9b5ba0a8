//! A peg of version 3 with its sequencer and operators, and all their files in one folder.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use alloy_primitives::U64;
use bitcoin::{Address, Amount, Network, ScriptBuf, XOnlyPublicKey};
use serde_json::{Value, json};
use warpline_federation::{ChainNode, Description};
use warpline_regtest::Regtest;
use warpline_testkit::{Service, free_port, harness::wait_until};

pub(crate) struct World {
    pub(crate) program: PathBuf,
    pub(crate) folder: PathBuf,
    pub(crate) bitcoin: Regtest,
}

/// A running node or operator.
pub(crate) struct Server {
    pub(crate) process: Service,
    pub(crate) url: String,
}

impl Server {
    pub(crate) fn start(mut command: Command, label: &str) -> Self {
        let mut process = Service::start(&mut command).unwrap();
        Self { url: process.announced(label), process }
    }

    pub(crate) fn balance_sat(&self, account: &str) -> u64 {
        ChainNode::new(&self.url).balance(account.parse().unwrap()).unwrap().to_sat()
    }

    pub(crate) fn head(&self) -> u64 {
        ChainNode::new(&self.url).ask::<U64>("eth_blockNumber", json!([])).unwrap().to()
    }

    /// Waits until the node's present head is final. Operators, audits and shops see only final blocks.
    pub(crate) fn await_final(&self) {
        let (head, node) = (self.head(), ChainNode::new(&self.url));
        wait_until("a final block", || node.newest().unwrap().number.to::<u64>() >= head);
    }
}

impl World {
    /// A new bitcoin network, and the program under test.
    pub(crate) async fn new(folder: &Path) -> Self {
        let bitcoin = Regtest::simulate().await.unwrap();
        Self { program: crate::program().into(), folder: folder.into(), bitcoin }
    }

    /// The public key of `NAME.key`, which is made if necessary.
    pub(crate) fn key(&self, name: &str) -> String {
        self.peg(&format!("key {name}.key --checked")).trim().to_owned()
    }

    /// The same key, whose text is that of files and APIs.
    pub(crate) fn plain_key(&self, name: &str) -> XOnlyPublicKey {
        self.key(name);
        let key = warpline_peg_command::read_key(&self.folder.join(format!("{name}.key")));
        key.unwrap().x_only_public_key().0
    }

    /// Writes `peg.toml` and `genesis.json` for the operators `a` and `b`, who must both sign. `more` has
    /// options of `peg init`.
    pub(crate) fn start_peg(&self, more: &str) {
        self.start_peg_of(&["a", "b"], 2, more);
    }

    /// The peg has version 3, and its sequencer signs with `maker.key`.
    pub(crate) fn start_peg_of(&self, operators: &[&str], threshold: usize, more: &str) {
        self.describe(operators, threshold, more);
        self.fund();
    }

    /// Only for tests whose subject is version 2, which no command describes.
    pub(crate) fn start_version_2_of(&self, operators: &[&str], threshold: usize, more: &str) {
        self.describe(operators, threshold, more);
        let newest = self.read("peg.toml").replace("version = 3", "version = 2");
        let lines: Vec<_> = newest.lines().filter(|line| !line.starts_with("salt")).collect();
        self.write("peg.toml", &lines.join("\n"));
        self.fund();
    }

    fn describe(&self, operators: &[&str], threshold: usize, more: &str) {
        let operators: Vec<_> = operators.iter().map(|name| self.key(name)).collect();
        self.peg(&format!(
            "init peg.toml --network regtest --confirmations 1 --chain-id 7001 --operators {} \
             --threshold {threshold} --emergency {} --makers {} {more}",
            operators.join(","),
            self.key("emergency"),
            self.key("maker")
        ));
    }

    fn fund(&self) {
        let description = Description::read(&self.folder.join("peg.toml")).unwrap();
        let treasury = description.peg().treasury_address();
        let reserve = self.bitcoin.pay(&treasury, Amount::from_sat(1_000_000));
        self.bitcoin.mine(1);
        self.peg(&format!("start peg.toml {reserve}:0 {}", self.bitcoin_options()));
        self.write("genesis.json", &self.peg("genesis peg.toml --chain-id 7001"));
    }

    /// Continues in `folder` with the program under test.
    pub(crate) async fn restore(folder: &Path) -> Self {
        let bitcoin = Regtest::restore(&folder.join("bitcoin.blocks")).await.unwrap();
        Self { program: crate::program().into(), folder: folder.into(), bitcoin }
    }

    pub(crate) fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.folder).args(line.split_whitespace());
        command
    }

    /// Runs `warpline peg`, and returns its output.
    pub(crate) fn peg(&self, line: &str) -> String {
        let output = self.command(&self.program, &format!("peg {line}")).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Checks that `warpline peg` fails for this cause, and prints nothing that a script could use.
    #[track_caller]
    pub(crate) fn peg_refuses(&self, line: &str, cause: &str) -> String {
        let output = self.command(&self.program, &format!("peg {line}")).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && output.stdout.is_empty(), "{line}: {error}");
        assert!(error.contains(cause), "{line}: {error}");
        error
    }

    /// Runs `warpline`, and returns its error.
    pub(crate) fn refusal(&self, line: &str) -> String {
        let output = self.command(&self.program, line).output().unwrap();
        assert!(!output.status.success(), "{line}");
        String::from_utf8(output.stderr).unwrap()
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.join(file)).unwrap()
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::write(self.folder.join(file), text).unwrap();
    }

    /// The user's account on the chain.
    pub(crate) fn account(&self) -> String {
        after(&self.peg("key user.key"), "account:")
    }

    pub(crate) fn bitcoin_url(&self) -> String {
        format!("http://{}", self.bitcoin.address())
    }

    /// The file with the bitcoin node's login, which is made if necessary.
    fn login_file(&self) -> &'static str {
        if !self.folder.join("login").exists() {
            self.write("login", "user:password\n");
        }
        "login"
    }

    /// The bitcoin node in the options of `warpline peg`.
    pub(crate) fn bitcoin_options(&self) -> String {
        format!("--bitcoin {} --bitcoin-cookie {}", self.bitcoin_url(), self.login_file())
    }

    /// The description and the bitcoin node in the options of `warpline node`.
    pub(crate) fn peg_options(&self) -> String {
        let url = self.bitcoin_url();
        format!("--peg.config peg.toml --peg.bitcoin {url} --peg.cookie {}", self.login_file())
    }

    /// A node with the database `name`. It makes or follows blocks only if `more` says so.
    pub(crate) fn node_line_of(&self, name: &str, more: &str) -> String {
        let peg = self.peg_options();
        format!("node --chain genesis.json --datadir {name} --http --http.port 0 {peg} {more}")
    }

    pub(crate) fn node_of(&self, name: &str, more: &str) -> Server {
        Server::start(self.command(&self.program, &self.node_line_of(name, more)), "http:")
    }

    /// The only sequencer. The samples with unsigned blocks have no `maker.key`.
    pub(crate) fn node_line(&self) -> String {
        let signs = self.folder.join("maker.key").exists();
        let key = if signs {
            "--peg.maker-key maker.key --peg.alone"
        } else {
            "--beneficiary 0x7171717171717171717171717171717171717171"
        };
        self.node_line_of("node", &format!("--mine 300ms {key}"))
    }

    pub(crate) fn node(&self) -> Server {
        Server::start(self.command(&self.program, &self.node_line()), "http:")
    }

    pub(crate) fn operate_line(&self, name: &str, rpc: &str) -> String {
        let nodes = format!("{} --rpc {rpc}", self.bitcoin_options());
        let own = format!("--key {name}.key --datadir {name} --listen 127.0.0.1:0");
        format!("peg operate peg.toml --turn 300ms {own} {nodes}")
    }

    pub(crate) fn operator(&self, program: &Path, name: &str, node: &Server, more: &str) -> Server {
        let line = format!("{} {more}", self.operate_line(name, &node.url));
        Server::start(self.command(program, &line), "operator:")
    }

    /// Starts the operators `a` and `b`. The first runs `other`.
    pub(crate) fn operators(&self, node: &Server, other: &Path, sweep_every: u32) -> [Server; 2] {
        self.quorum([("a", other), ("b", &self.program)], node, 1, sweep_every)
    }

    /// Starts operators in a ring, where each names the next `peers`. Waits until the node's head is final.
    pub(crate) fn quorum<const N: usize>(
        &self,
        operators: [(&str, &Path); N],
        node: &Server,
        peers: usize,
        sweep_every: u32,
    ) -> [Server; N] {
        let mut ring = operators.map(|_| format!("127.0.0.1:{}", free_port()));
        let started = operators.map(|(name, program)| {
            let line = self.operate_line(name, &node.url).replace("127.0.0.1:0", &ring[0]);
            ring.rotate_left(1);
            let mut command = self.command(program, &format!("{line} --sweep-every {sweep_every}"));
            command.args(ring[..peers].iter().map(|it| format!("--peer=http://{it}")));
            Server::start(command, "operator:")
        });
        node.await_final();
        started
    }

    pub(crate) fn status(&self, operator: &Server) -> Value {
        serde_json::from_str(&self.peg(&format!("status {}", operator.url))).unwrap()
    }

    /// Mines each bitcoin transaction that appears, until `is_done`.
    pub(crate) fn mine_until(&self, what: &str, is_done: impl Fn() -> bool) {
        wait_until(what, || {
            if !self.bitcoin.is_pool_empty() {
                self.bitcoin.mine(1);
            }
            is_done()
        });
    }
}

/// The word after `label`.
pub(crate) fn after(text: &str, label: &str) -> String {
    text.split_once(label).unwrap().1.split_whitespace().next().unwrap().to_owned()
}

/// The bitcoin address that receives the request `id`.
pub(crate) fn wallet(id: u8) -> Address {
    Address::p2wsh(&ScriptBuf::from_bytes(vec![id]), Network::Regtest)
}

/// Different addresses, for a long list of payments.
pub(crate) fn many_wallets(count: u16) -> Vec<Address> {
    let script = |id: u16| ScriptBuf::from_bytes(id.to_be_bytes().into());
    (0..count).map(|id| Address::p2wsh(&script(id), Network::Regtest)).collect()
}

/// The satoshis that all `wallets` have.
pub(crate) fn paid_to(world: &World, wallets: &[Address]) -> u64 {
    let scripts: Vec<_> = wallets.iter().map(Address::script_pubkey).collect();
    let node = warpline_bitcoind::BitcoinNode::new(&world.bitcoin_url(), "user", "password");
    node.scan(&scripts).unwrap().iter().map(|(_, output, _)| output.value.to_sat()).sum()
}

pub(crate) fn address(text: &str) -> Address {
    text.trim().parse::<Address<_>>().unwrap().assume_checked()
}
