//! A shop on a development chain with the peg's contract. A proxy stands between them, and loses messages on demand.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use bitcoin::{Network, constants::genesis_block, hashes::Hash as _};
use rust_decimal::Decimal;
use serde_json::json;
use tempfile::TempDir;
use warpline_coin::{Accounts, ChainNode, WEI_PER_SAT};
use warpline_contracts::PEG_V1;
use warpline_harness::{Call, Fault, FaultyProxy, Service, free_port, wait_for, wait_until};
use warpline_primitives::Key;
use warpline_regtest::{DevNode, Regtest};
use warpline_till::CoinWallet;

use crate::{TPUB, call, printed, upgrade::payer::Payer};

/// What the proxy does, beyond answering as a chain with a peg.
pub(super) struct Plan {
    /// The fault of the next transaction.
    next: Option<Fault>,
    /// Whether the proxy has lost a message, and answers nothing more.
    has_struck: bool,
    /// The network whose block the chain names.
    pub(super) network: Network,
}

pub(super) struct World {
    pub(super) payer: Payer,
    pub(super) bitcoin: Regtest,
    pub(super) plan: Arc<Mutex<Plan>>,
    pub(super) proxy: FaultyProxy,
    /// The URL of the proxy.
    pub(super) url: String,
    /// The URL of the shop's Esplora server.
    pub(super) esplora: String,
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
        chain.ask("anvil_setCode", &json!([CoinWallet::PEG, PEG_V1.deployed_bytecode]));
        let plan =
            Arc::new(Mutex::new(Plan { next: None, has_struck: false, network: Network::Regtest }));
        let proxy = FaultyProxy::http(chain.url());
        let shared = Arc::clone(&plan);
        proxy.inject(move |call| shared.lock().unwrap().fault_of(call));
        let esplora = format!("http://{}", bitcoin.address());
        let url = proxy.url();
        let world = Self { payer: Payer::on(chain), bitcoin, plan, proxy, url, esplora, folder };
        world.till(&format!("init --network regtest --chain {}", world.url));
        for port in ["9740", "9741"] {
            world.edit(&format!(":{port}\""), &format!(":{}\"", free_port()));
        }
        world.edit(
            "[chain]",
            &format!("[[rates]]\nurl = \"{}/rate\"\npath = \"price\"\n[chain]", world.esplora),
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
            &format!("payout = \"{TPUB}\"\nesplora = \"{}\"\nnetwork =", self.esplora),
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
        crate::refuses(self.path(), line, expected);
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
        let arrives = matches!(fault, Fault::LostAnswer);
        self.plan.lock().unwrap().next = Some(fault);
        let command = start();
        wait_until("a transaction", || self.plan.lock().unwrap().has_struck);
        if arrives {
            // The proxy passes the transaction on after it has chosen the fault.
            let mut sent =
                self.proxy.calls().into_iter().filter(|call| call.is("eth_sendRawTransaction"));
            let encoded = sent.rfind(|call| call.params[0] != "0x").unwrap().params[0].take();
            let hash = keccak256(serde_json::from_value::<Bytes>(encoded).unwrap());
            let chain = &self.payer.chain;
            wait_until("its arrival", || {
                chain.ask("eth_getTransactionByHash", &json!([hash])).is_object()
            });
        }
        drop(command);
        self.plan.lock().unwrap().has_struck = false;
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

impl Plan {
    /// Answers as a chain with a peg does: with its tip, and with the hash of a bitcoin block.
    fn fault_of(&mut self, call: &Call) -> Option<Fault> {
        // A shop tries the route with empty bytes.
        let is_transaction = call.is("eth_sendRawTransaction") && call.params[0] != "0x";
        if let Some(fault) = self.next.take_if(|_| is_transaction) {
            self.has_struck = true;
            return Some(fault);
        }
        let hash = B256::new(genesis_block(self.network).block_hash().to_byte_array());
        match call.route.as_str() {
            _ if self.has_struck => Some(Fault::LostRequest),
            "eth_gasPrice" | "eth_maxPriorityFeePerGas" => {
                Some(Fault::changed(|answer| answer["result"] = json!(U256::from(500_000))))
            }
            "eth_getBlockByNumber" => Some(Fault::changed(move |answer| {
                if let Some(root) = answer.pointer_mut("/result/parentBeaconBlockRoot") {
                    *root = json!(hash);
                }
            })),
            _ => None,
        }
    }
}
