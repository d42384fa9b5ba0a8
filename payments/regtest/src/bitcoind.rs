//! A process of Bitcoin Core on its own network `regtest`.
//!
//! It has no wallet. Its blocks pay to a script that anybody can spend, and payments come from there.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU8, AtomicU32, Ordering},
    thread::sleep,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bitcoin::{
    Address, Amount, BlockHash, Network, OutPoint, ScriptBuf, Transaction, Txid,
    consensus::encode::serialize_hex, script::Builder,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use ureq::Agent;

use crate::{
    chain::{anyone, anyone_witness, payment},
    port::reserve_address,
};

const PASSWORD: &str = "password";
/// The number of blocks after which a reward can be spent, and some more.
const FIRST_BLOCKS: u32 = 110;
/// The time to start the process.
const PATIENCE: Duration = Duration::from_secs(60);
const FEE: Amount = Amount::from_sat(1_000);

#[derive(Debug)]
pub(crate) struct Bitcoind {
    process: Child,
    client: Agent,
    address: SocketAddr,
    coins: Mutex<Coins>,
    /// How often blocks were removed.
    removals: AtomicU8,
    /// The seconds by which the node's clock is ahead of the machine's.
    ahead_s: AtomicU32,
    /// Removed after the process has ended.
    _directory: TempDir,
}

/// Outputs that anybody can spend, and the payments that were made from them.
#[derive(Debug, Default)]
struct Coins {
    free: Vec<(OutPoint, Amount)>,
    paid: HashMap<Txid, (OutPoint, Amount)>,
}

impl Bitcoind {
    /// Starts the program `executable`.
    pub(crate) fn start(executable: &Path) -> io::Result<Self> {
        let directory = tempfile::tempdir()?;
        let address = reserve_address()?;
        let process = Command::new(executable)
            .args(["-regtest", "-server", "-listen=0", "-connect=0", "-dnsseed=0"])
            .args(["-rpcuser=user", "-rpcbind=127.0.0.1", "-rpcallowip=127.0.0.1"])
            .args(["-printtoconsole=0", "-fallbackfee=0.0001", "-txindex=1"])
            // On regtest, each new block would check the index of all blocks. Thousands of blocks need minutes.
            .arg("-checkblockindex=0")
            .arg(format!("-rpcpassword={PASSWORD}"))
            .arg(format!("-rpcport={}", address.port()))
            .arg(format!("-datadir={}", directory.path().display()))
            .stdout(Stdio::null())
            .spawn()?;
        let config = Agent::config_builder().http_status_as_error(false).build();
        let (client, coins) = (config.into(), Mutex::default());
        let (removals, ahead_s) = Default::default();
        let node =
            Self { process, client, address, coins, removals, ahead_s, _directory: directory };
        let start = Instant::now();
        while node.try_call("getblockcount", json!([])).is_none() {
            if start.elapsed() > PATIENCE {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "bitcoind does not answer"));
            }
            sleep(Duration::from_millis(20));
        }
        node.mine(FIRST_BLOCKS);
        node.coins.lock().free = (1..=FIRST_BLOCKS - 100)
            .filter_map(|height| {
                let block = node.call("getblock", json!([node.hash(height), 1]));
                let id = block["tx"][0].as_str()?.parse().ok()?;
                Some((OutPoint::new(id, 0), Amount::from_int_btc(50)))
            })
            .collect();
        Ok(node)
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The whole answer, with `result` and `error`.
    fn ask(&self, method: &str, params: Value) -> Option<Value> {
        let call = json!({ "id": 0, "method": method, "params": params });
        let login = format!("http://user:{PASSWORD}@{}", self.address);
        let mut answer = self.client.post(login).send(call.to_string()).ok()?;
        let text = answer.body_mut().with_config().limit(1 << 30).read_to_string().ok()?;
        serde_json::from_str(&text).ok()
    }

    fn try_call(&self, method: &str, params: Value) -> Option<Value> {
        let answer = self.ask(method, params)?;
        answer["error"].is_null().then(|| answer["result"].clone())
    }

    fn call(&self, method: &str, params: Value) -> Value {
        self.try_call(method, params).unwrap_or_else(|| panic!("bitcoind refuses {method}"))
    }

    fn hash(&self, height: u32) -> BlockHash {
        let hash = self.call("getblockhash", json!([height]));
        hash.as_str().and_then(|hash| hash.parse().ok()).expect("a hash")
    }

    pub(crate) fn height(&self) -> u32 {
        let height = self.call("getblockcount", json!([])).as_u64();
        height.and_then(|height| u32::try_from(height).ok()).expect("a height")
    }

    pub(crate) fn is_pool_empty(&self) -> bool {
        self.call("getrawmempool", json!([])).as_array().is_some_and(Vec::is_empty)
    }

    pub(crate) fn mine(&self, blocks: u32) {
        self.call("generatetoaddress", json!([blocks, self.miner()]));
    }

    pub(crate) fn mine_empty(&self, blocks: u32) {
        for _ in 0..blocks {
            self.call("generateblock", json!([self.miner(), []]));
        }
    }

    /// The address that gets the rewards.
    fn miner(&self) -> String {
        // Bitcoin Core refuses removed blocks, so new ones need another script. At first it is that of
        // `anyone`, which contains the number 1.
        let number = 1 + self.removals.load(Ordering::Relaxed) % 16;
        let recipient = Builder::new().push_int(number.into()).into_script();
        let to = Address::p2wsh(&recipient, Network::Regtest);
        to.to_string()
    }

    pub(crate) fn pay(&self, to: ScriptBuf, amount: Amount) -> Txid {
        let mut coins = self.coins.lock();
        let index = coins.free.iter().position(|(_, value)| *value > amount + FEE);
        let coin = coins.free.remove(index.expect("the payment is below 50 bitcoin"));
        let change = coin.1 - amount - FEE;
        let transaction = payment([coin.0], &anyone_witness(), to, amount, change);
        let id = self.send(&transaction);
        coins.free.insert(0, (OutPoint::new(id, 1), change));
        coins.paid.insert(id, coin);
        id
    }

    pub(crate) fn coins_at(&self, address: &Address) -> Amount {
        let found = self.call("scantxoutset", json!(["start", [format!("addr({address})")]]));
        let bitcoin = found["total_amount"].as_f64().expect("an amount");
        Amount::from_btc(bitcoin).expect("a possible amount")
    }

    pub(crate) fn try_send(&self, transaction: &Transaction) -> Result<Txid, String> {
        let answer = self.ask("sendrawtransaction", json!([serialize_hex(transaction)]));
        let answer = answer.expect("bitcoind answers");
        match answer["error"]["message"].as_str() {
            Some(message) => Err(message.to_owned()),
            None => Ok(transaction.compute_txid()),
        }
    }

    fn send(&self, transaction: &Transaction) -> Txid {
        self.call("sendrawtransaction", json!([serialize_hex(transaction)]));
        transaction.compute_txid()
    }

    /// Replaces a payment by one with a higher fee (BIP 125). `None` pays the coins back to the payer.
    pub(crate) fn replace(&self, id: Txid, to: Option<(ScriptBuf, Amount)>) -> Option<Txid> {
        let mut coins = self.coins.lock();
        let (coin, value) = coins.paid.remove(&id)?;
        let value = value - FEE * 10;
        let (script, amount) = to.unwrap_or((anyone(), value / 2));
        let new = self.send(&payment([coin], &anyone_witness(), script, amount, value - amount));
        coins.free.retain(|(output, _)| output.txid != id);
        coins.free.push((OutPoint::new(new, 1), value - amount));
        coins.paid.insert(new, (coin, value));
        Some(new)
    }

    /// Stops the node's clock `seconds` after its present time.
    pub(crate) fn advance(&self, seconds: u32) {
        let ahead_s = self.ahead_s.fetch_add(seconds, Ordering::Relaxed) + seconds;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        self.call("setmocktime", json!([now + u64::from(ahead_s)]));
    }

    pub(crate) fn remove(&self, blocks: u32) {
        self.removals.fetch_add(1, Ordering::Relaxed);
        let first = self.height() - blocks + 1;
        self.call("invalidateblock", json!([self.hash(first)]));
    }
}

impl Drop for Bitcoind {
    fn drop(&mut self) {
        // The data has no value after the test.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
