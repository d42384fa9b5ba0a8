//! Operators with their nodes on a bitcoin network for tests.

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_consensus::Header;
use alloy_primitives::{Address, B256};
use axum::{Json, Router, routing::post};
use bitcoin::{
    Amount, Network, OutPoint, Txid,
    key::{Keypair, Secp256k1, XOnlyPublicKey},
};
use serde_json::{json, value::RawValue};
use tempfile::TempDir;
use tokio::{sync::oneshot, task::JoinHandle};
use warpline_bitcoind::BitcoinNode;
use warpline_chain::{CreditSource as _, Credits};
use warpline_engine::EngineConfig;
use warpline_federation::{
    AddressBook, ChainNode, Description, FirstTreasury, Follower, Notice, Operator, OperatorError,
    PEG_ADDRESS, Peers, PegConfig, routes,
};
use warpline_node::{
    Chain, ChainOptions, ChainSource, Mining, SequencerConfig,
    config::{HttpConfig, Namespace, RpcConfig},
    service::{self, ServiceConfig},
};
use warpline_peg::{Group, Limits, Peg, Terms, Version};
use warpline_primitives::Key;
use warpline_regtest::Regtest;
use warpline_replay::{JsonRpc, RpcAnswer, RpcRequest, TransportError};
use warpline_storage::Database;
use warpline_testkit::harness::eventually;

/// The time for anything that must happen.
const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const CONFIRMATIONS: u32 = 6;
const RESERVE: Amount = Amount::from_sat(1_000_000);

pub(crate) fn key(byte: u8) -> Keypair {
    Keypair::from_seckey_slice(&Secp256k1::new(), &[byte; 32]).unwrap()
}

pub(crate) fn public(byte: u8) -> XOnlyPublicKey {
    key(byte).x_only_public_key().0
}

pub(crate) const fn sat(amount: u64) -> Amount {
    Amount::from_sat(amount)
}

/// An account on the chain.
pub(crate) fn account(byte: u8) -> Key {
    Key::new([byte; 32].into())
}

pub(crate) struct World {
    pub(crate) bitcoin: Regtest,
    pub(crate) description: Description,
    pub(crate) peg: Peg,
    pub(crate) nodes: Vec<ChainNode>,
    pub(crate) operators: Vec<Arc<Operator>>,
    /// For each operator, the others.
    pub(crate) peers: Vec<Peers>,
    /// Where the operators answer.
    urls: Vec<String>,
    services: Vec<(oneshot::Sender<()>, JoinHandle<()>)>,
    servers: Vec<JoinHandle<()>>,
    folder: TempDir,
}

impl World {
    /// Starts three nodes and `count` operators. The first node makes the blocks, and `threshold` operators must sign.
    pub(crate) async fn new(threshold: usize, count: u8) -> Self {
        warpline_testkit::set_deadline();
        Self::on(Regtest::start().await.unwrap(), threshold, count).await
    }

    /// The same on a given bitcoin network.
    pub(crate) async fn on(bitcoin: Regtest, threshold: usize, count: u8) -> Self {
        Self::described(bitcoin, threshold, count, Version::V1).await
    }

    /// The same with this version of the peg.
    pub(crate) async fn described(
        bitcoin: Regtest,
        threshold: usize,
        count: u8,
        version: Version,
    ) -> Self {
        warpline_testkit::set_deadline();
        let config = PegConfig {
            network: Network::Regtest,
            confirmations: CONFIRMATIONS,
            operators: Group::new(threshold, (1..=count).map(public).collect()).unwrap(),
            emergency: Group::new(1, vec![public(100)]).unwrap(),
            treasury: None,
        };
        let description = Description::new(config, version);
        let peg = description.peg();
        let paid = bitcoin.pay(&peg.treasury_address(), RESERVE);
        bitcoin.mine(1);
        let output = OutPoint::new(paid, 0);
        let height = bitcoin.height();
        let description =
            description.with_treasury(FirstTreasury { output, value: RESERVE, height });
        let folder = tempfile::tempdir().unwrap();
        let mut world = Self {
            bitcoin,
            description,
            peg,
            nodes: Vec::new(),
            operators: Vec::new(),
            peers: Vec::new(),
            urls: Vec::new(),
            services: Vec::new(),
            servers: Vec::new(),
            folder,
        };
        for _ in 0..3 {
            world.start_node().await;
        }
        let mut urls = Vec::new();
        for number in 1..=count {
            let operator = world.operator(number);
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            urls.push(format!("http://{}", listener.local_addr().unwrap()));
            let routes = routes(Arc::clone(&operator));
            world
                .servers
                .push(tokio::spawn(async { axum::serve(listener, routes).await.unwrap() }));
            world.operators.push(operator);
        }
        let others = |own: &String| urls.iter().filter(|it| *it != own).cloned().collect();
        world.peers = urls.iter().map(|own| Peers::new(others(own))).collect();
        world.urls = urls;
        world
    }

    pub(crate) fn bitcoind(&self) -> BitcoinNode {
        BitcoinNode::new(&format!("http://{}", self.bitcoin.address()), "user", "password")
    }

    /// Opens the history in a file of its own.
    pub(crate) fn follower(&self, name: &str) -> Arc<Follower> {
        let path = self.folder.path().join(name);
        Arc::new(Follower::open(&self.description, self.bitcoind(), &path).unwrap())
    }

    /// The first node makes blocks, and the others follow it.
    async fn start_node(&mut self) {
        let number = self.nodes.len();
        let genesis = self.description.genesis(7_001).to_string().into_bytes();
        let genesis = ChainSource::Json(genesis).genesis_block().unwrap();
        let database = Database::in_memory(&genesis).unwrap();
        let engine = EngineConfig::with_threads(1);
        let mut chain = Chain::in_database(database, engine, ChainOptions::default()).unwrap();
        let credits = self.follower(&format!("node-{number}"));
        credits.follow().unwrap();
        chain.bind_peg(credits).unwrap();
        let mining = Mining::Interval(Duration::from_millis(100));
        let config = ServiceConfig {
            rpc: RpcConfig {
                http: HttpConfig {
                    enabled: true,
                    port: 0,
                    api: vec![Namespace::Eth, Namespace::Debug],
                    ..HttpConfig::default()
                },
                ..RpcConfig::default()
            },
            sequencer: (number == 0).then(|| SequencerConfig { mining, ..Default::default() }),
            follow: self.nodes.first().map(|it| Arc::new(Remote(it.url().to_owned())) as _),
            min_tip: 500_000,
            ..ServiceConfig::default()
        };
        let (stop, stopped) = oneshot::channel();
        let (started, address) = oneshot::channel();
        let service = tokio::spawn(async move {
            let started = |listening: service::Listening| started.send(listening.http).unwrap();
            let stopped = async { _ = stopped.await };
            service::run(chain, config, started, stopped).await.unwrap();
        });
        let address: SocketAddr = address.await.unwrap().unwrap();
        self.nodes.push(ChainNode::new(&format!("http://{address}")));
        self.services.push((stop, service));
    }

    /// An operator with the same files as before, if it existed.
    pub(crate) fn operator(&self, number: u8) -> Arc<Operator> {
        let bitcoin = self.follower(&format!("operator-{number}"));
        let addresses = self.folder.path().join(format!("addresses-{number}"));
        let addresses = AddressBook::open(&addresses).unwrap();
        let node = self.nodes[usize::from(number) % self.nodes.len()].clone();
        Arc::new(Operator::new(key(number), bitcoin, node, addresses, Limits::default()))
    }

    /// Runs a function of a node's client, which waits for answers, outside of the test's thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        run: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        tokio::task::spawn_blocking(run).await.unwrap()
    }

    /// The terms of the address for an account. The owner has the key 50.
    pub(crate) fn terms(&self, recipient: Address) -> Terms {
        Terms { recipient: recipient.into(), owner: public(50) }
    }

    /// Pays to the address for an account. All operators know its terms.
    pub(crate) async fn peg_in(&self, recipient: Address, amount: Amount) {
        let terms = self.terms(recipient);
        for operator in &self.operators {
            let operator = Arc::clone(operator);
            self.run(move || operator.notice(&Notice { terms, paid: None }).unwrap().0).await;
        }
        self.bitcoin.pay(&self.peg.address(&terms), amount);
    }

    /// Asks for bitcoin, and waits until the chain has the request.
    pub(crate) async fn withdraw(
        &self,
        from: u8,
        to: &bitcoin::Address,
        amount: Amount,
        max_fee: Amount,
    ) {
        let node = self.nodes[1].clone();
        let call = ChainNode::withdrawal(to, amount, max_fee);
        let sent = self
            .run(move || node.send(&account(from), PEG_ADDRESS, call.value, call.input).unwrap());
        self.succeeds(sent.await).await;
    }

    /// Lets an operator propose a sweep.
    pub(crate) async fn try_sweep(&self, operator: usize) -> Result<Option<Txid>, OperatorError> {
        let (peers, operator) =
            (self.peers[operator].clone(), Arc::clone(&self.operators[operator]));
        let start = Instant::now();
        // On a slow machine, a signer's node can lack the newest block. The next turn would try again.
        let lags = |error: &OperatorError| error.to_string().contains("unknown here or too old");
        let propose = move || loop {
            match operator.propose_sweep(&peers) {
                Err(error) if lags(&error) && start.elapsed() < TIMEOUT => {}
                result => return result,
            }
        };
        self.run(propose).await
    }

    /// Lets an operator propose a sweep. Returns whether there was something to do.
    pub(crate) async fn sweep(&self, operator: usize) -> bool {
        self.try_sweep(operator).await.unwrap().is_some()
    }

    /// Lets the first operator ask a liar before the others, who signs nothing but has the second operator's name.
    pub(crate) async fn add_liar(&mut self) {
        let (operator, zeros) = (public(2), |bytes: usize| "00".repeat(bytes));
        let sweep = json!({ "operator": operator, "signatures": [zeros(64), zeros(64)] });
        let acceptance = json!({ "operator": operator, "signature": format!("0x{}", zeros(65)) });
        let routes = Router::new()
            .route("/sweeps", post(async || Json(sweep)))
            .route("/acceptances", post(async || Json(acceptance)));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let liar = format!("http://{}", listener.local_addr().unwrap());
        self.servers.push(tokio::spawn(async { axum::serve(listener, routes).await.unwrap() }));
        self.peers[0] = Peers::new([vec![liar], self.urls[1..].to_vec()].concat());
    }

    /// Ends an operator's server.
    pub(crate) fn stop_operator(&self, operator: usize) {
        self.servers[operator].abort();
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The credits of the block after `parent`, by a history of its own.
    pub(crate) async fn next_credits(&self, parent: &Header) -> Credits {
        let (follower, parent) = (self.follower("fresh"), parent.clone());
        let credits = self.run(move || {
            follower.update().unwrap();
            follower.next(&parent)
        });
        let credits = credits.await;
        std::fs::remove_file(self.path("fresh")).unwrap();
        credits
    }

    /// Waits until all nodes have a block with the credits up to this bitcoin block.
    pub(crate) async fn names(&self, up_to: B256) {
        for node in self.nodes.clone() {
            let named = move || node.newest().unwrap().parent_beacon_block_root == up_to;
            self.until("the chain names a bitcoin block", named).await;
        }
    }

    /// Lets an operator propose an acceptance, and waits until the chain has it.
    pub(crate) async fn accept(&self, operator: usize) -> bool {
        let (peers, operator) =
            (self.peers[operator].clone(), Arc::clone(&self.operators[operator]));
        let sent = self.run(move || operator.propose_acceptance(&peers).unwrap()).await;
        if let Some(transaction) = sent {
            self.succeeds(transaction).await;
        }
        sent.is_some()
    }

    /// Waits until a transaction has succeeded, and is final on all nodes. Operators read only final blocks.
    pub(crate) async fn succeeds(&self, transaction: B256) {
        for node in self.nodes.clone() {
            self.until("a transaction succeeds", move || {
                node.receipt(transaction).unwrap().is_some_and(|receipt| {
                    assert!(receipt.has_succeeded(), "{transaction}");
                    receipt.block_number <= node.newest().unwrap().number
                })
            })
            .await;
        }
    }

    /// The number of the last bitcoin block with credits, and the sum of all credits, by a history of its own.
    pub(crate) async fn credits(&self) -> (B256, Amount) {
        let credits = self.next_credits(&Header::default()).await;
        let sum: u64 = credits.withdrawals.iter().map(|it| it.amount).sum();
        (credits.up_to, Amount::from_sat(sum / 10))
    }

    /// Waits until all nodes agree on a balance.
    pub(crate) async fn has(&self, account: Address, amount: Amount) {
        for node in self.nodes.clone() {
            let what = format!("the balance is {amount}");
            self.until(&what, move || node.balance(account).unwrap() == amount).await;
        }
    }

    /// Waits until `condition` is true.
    pub(crate) async fn until(
        &self,
        what: &str,
        condition: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        let condition = Arc::new(condition);
        let poll = || {
            let condition = Arc::clone(&condition);
            self.run(move || condition())
        };
        eventually!(what, poll().await, timeout_s = TIMEOUT.as_secs(), interval_ms = 50);
    }

    /// Stops all nodes, which fails if one has failed. Checks that the treasury covers what the chain owes.
    pub(crate) async fn stop(self) {
        let peers = self.peers.first().filter(|_| self.operators.len() > 1).cloned();
        if let Some(peers) = peers {
            let answers = self.run(move || peers.status()).await;
            for status in answers.into_iter().flatten() {
                let (owed, held) = (&status["owed"], &status["treasury"]["value"]);
                assert!(owed.as_u64().unwrap() <= held.as_u64().unwrap(), "{status}");
            }
        }
        for server in self.servers {
            server.abort();
        }
        for (stop, service) in self.services.into_iter().rev() {
            stop.send(()).unwrap();
            service.await.unwrap();
        }
    }
}

/// A connection to a node.
struct Remote(String);

impl JsonRpc for Remote {
    fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
        let ask = |request: &RpcRequest| {
            let call = serde_json::json!({
                "jsonrpc": "2.0", "id": 1, "method": request.method, "params": request.params,
            });
            let answer =
                ureq::post(&self.0).content_type("application/json").send(call.to_string());
            let text = answer?.body_mut().read_to_string()?;
            let answer: serde_json::Value = serde_json::from_str(&text)?;
            if !answer["error"].is_null() {
                return Err(answer["error"].to_string().into());
            }
            Ok(Ok(RawValue::from_string(answer["result"].to_string())?))
        };
        requests.iter().map(ask).collect()
    }
}
