//! A shop on a development chain with the peg's contract. A proxy stands between them, and loses messages on demand.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
};

use alloy_primitives::{Address, B256, U256};
use axum::{
    Router,
    http::{StatusCode, Uri},
    routing::post,
};
use bitcoin::{Network, constants::genesis_block, hashes::Hash as _};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::block_in_place;
use warpline_coin::{Accounts, ChainNode, WEI_PER_SAT};
use warpline_contracts::PEG;
use warpline_harness::{Service, free_port, serve, wait_for, wait_until};
use warpline_primitives::Key;
use warpline_regtest::{DevNode, Regtest};
use warpline_till::CoinWallet;

use crate::{TPUB, call, printed, till, upgrade::payer::Payer};

/// What the proxy does with the next transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    LoseRequest,
    LoseAnswer,
    /// The proxy has lost a message, and answers nothing more.
    Struck,
}

pub(super) struct Proxy {
    fault: Fault,
    /// The network whose block the chain names.
    pub(super) network: Network,
}

pub(super) struct World {
    pub(super) payer: Payer,
    pub(super) bitcoin: Regtest,
    pub(super) proxy: Arc<Mutex<Proxy>>,
    /// The proxy, which is also the shop's Esplora server.
    pub(super) url: String,
    folder: TempDir,
}

impl World {
    pub(super) async fn new() -> Self {
        Self::under("osaka").await
    }

    pub(super) async fn under(fork: &str) -> Self {
        let (folder, bitcoin) = (TempDir::new().unwrap(), Regtest::simulate().await.unwrap());
        bitcoin.mine(1);
        let state = folder.path().join("contracts.json");
        fs::write(&state, printed(folder.path(), &["contracts"])).unwrap();
        let state = state.to_str().unwrap();
        let chain = DevNode::spawn(&["--hardfork", fork, "--base-fee", "7", "--load-state", state])
            .unwrap();
        chain.ask("anvil_setCode", &json!([CoinWallet::PEG, PEG.deployed_bytecode]));
        let proxy = Arc::new(Mutex::new(Proxy { fault: Fault::None, network: Network::Regtest }));
        let (shared, node, server) =
            (Arc::clone(&proxy), chain.url().to_owned(), bitcoin.address());
        let rpc = move |body: String| async move {
            match block_in_place(|| shared.lock().unwrap().answer(&node, &body)) {
                Some(answer) => answer.to_string(),
                None => std::future::pending().await,
            }
        };
        let esplora = move |uri: Uri| async move {
            let id = genesis_block(Network::Regtest).block_hash();
            if uri.path() == format!("/block/{id}") {
                return Ok(json!({ "id": id }).to_string());
            }
            let get =
                || ureq::get(format!("http://{server}{uri}")).call()?.body_mut().read_to_string();
            block_in_place(get).map_err(|_| StatusCode::NOT_FOUND)
        };
        let url = serve!(Router::new().route("/", post(rpc)).fallback(esplora));
        let world = Self { payer: Payer::on(chain), bitcoin, proxy, url, folder };
        world.till(&format!("init --network regtest --chain {}", world.url));
        for port in ["9740", "9741"] {
            world.edit(&format!(":{port}\""), &format!(":{}\"", free_port()));
        }
        world.edit(
            "[chain]",
            &format!("[[rates]]\nurl = \"{}/rate\"\npath = \"price\"\n[chain]", world.url),
        );
        world
    }

    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn edit(&self, old: &str, new: &str) {
        let path = self.path().join("till/till.toml");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
    }

    pub(super) fn set_payout(&self) {
        self.edit(
            "network =",
            &format!("payout = \"{TPUB}\"\nesplora = \"{}\"\nnetwork =", self.url),
        );
    }

    pub(super) fn till(&self, line: &str) -> String {
        printed(self.path(), &line.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    pub(super) fn says(&self, line: &str, expected: &str) -> String {
        let printed = self.till(line);
        assert!(printed.contains(expected), "{line}: {printed}");
        printed
    }

    #[track_caller]
    pub(super) fn refuses(&self, line: &str, expected: &str) {
        let output = till(self.path(), &line.split(' ').collect::<Vec<_>>());
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && error.contains(expected), "{line}: {error}");
    }

    pub(super) fn start(&self, line: &str) -> Service {
        let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
        Service::start(command.current_dir(self.path()).args(line.split(' '))).unwrap()
    }

    pub(super) fn serve(&self) -> Service {
        let mut shop = self.start("serve");
        shop.announced("API");
        shop
    }

    /// Kills a command at its first transaction.
    pub(super) fn kill(&self, line: &str, fault: Fault) {
        self.kill_when(fault, || self.start(line));
    }

    /// Kills the program that `start` returns at its next transaction.
    pub(super) fn kill_when(&self, fault: Fault, start: impl FnOnce() -> Service) {
        self.proxy.lock().unwrap().fault = fault;
        let command = start();
        wait_until("a transaction", || self.proxy.lock().unwrap().fault == Fault::Struck);
        drop(command);
        self.proxy.lock().unwrap().fault = Fault::None;
    }

    /// Pays a new invoice of the running shop.
    pub(super) fn sell(&self, sat: u64) {
        let invoice =
            call(self.path(), "/invoices", Some(&json!({ "amount": sat, "currency": "sat" })));
        let path = format!("/invoices/{}", invoice.unwrap()["id"].as_str().unwrap());
        let methods = call(self.path(), &format!("{path}/payment-methods"), None).unwrap();
        let account = methods
            .as_array()
            .unwrap()
            .iter()
            .find_map(|it| it["destination"].as_str()?.parse().ok());
        self.payer.send(account.unwrap(), sat * WEI_PER_SAT, Vec::new());
        wait_for("the payment", || {
            call(self.path(), &path, None).filter(|it| it["status"] == "Settled")
        });
    }

    pub(super) fn account(&self, index: u32) -> Address {
        self.key(index).address
    }

    pub(super) fn key(&self, index: u32) -> Key {
        let words = fs::read_to_string(self.path().join("till/words")).unwrap();
        Accounts::new(&words.parse::<bip39::Mnemonic>().unwrap().to_seed("")).key(index)
    }

    pub(super) fn sat(&self, account: Address) -> Decimal {
        let wei = ChainNode::new(self.payer.chain.url()).funds(account).unwrap();
        Decimal::from_i128_with_scale(wei.to(), 10)
    }

    /// The balance of an account in the books, in satoshis.
    pub(super) fn booked(&self, account: &str) -> Decimal {
        let change = |row: &str| {
            let cells: Vec<_> = row.split(',').collect();
            let sign = i8::from(cells[4] == account) - i8::from(cells[3] == account);
            cells[5].parse::<Decimal>().unwrap() * Decimal::from(sign)
        };
        self.till("books").lines().skip(1).map(change).sum()
    }

    /// Each fee is rounded to a thousandth of a satoshi.
    #[track_caller]
    pub(super) fn assert_books_agree(&self) {
        let coins: Decimal = (0..3).map(|index| self.sat(self.account(index))).sum();
        assert!(
            (self.booked("chain") - coins).abs() < Decimal::new(1, 2),
            "{coins}: {}",
            self.till("books")
        );
    }
}

impl Proxy {
    /// Answers as a chain with a peg does: with its tip, and with the hash of a bitcoin block.
    fn answer(&mut self, node: &str, body: &str) -> Option<Value> {
        let request: Value = serde_json::from_str(body).unwrap();
        if let Value::Array(batch) = request {
            return batch.iter().map(|it| self.answer(node, &it.to_string())).collect();
        }
        let forward = || ureq::post(node).content_type("application/json").send(body).ok();
        let method = request["method"].as_str().unwrap();
        if method == "eth_sendRawTransaction" && self.fault != Fault::None {
            if self.fault == Fault::LoseAnswer {
                forward();
            }
            self.fault = Fault::Struck;
        }
        if self.fault == Fault::Struck {
            return None;
        }
        let mut answer: Value = serde_json::from_reader(forward()?.body_mut().as_reader()).ok()?;
        match method {
            "eth_gasPrice" | "eth_maxPriorityFeePerGas" => {
                answer["result"] = json!(U256::from(500_000))
            }
            "eth_getBlockByNumber" => {
                let hash = genesis_block(self.network).block_hash().to_byte_array();
                answer["result"]["parentBeaconBlockRoot"] = json!(B256::new(hash));
            }
            _ => {}
        }
        Some(answer)
    }
}
