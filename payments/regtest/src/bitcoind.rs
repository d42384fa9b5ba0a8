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
    chain::{anyone_can_spend, anyone_can_spend_witness, payment},
    port::reserve_address,
};

const PASSWORD: &str = "password";
/// The initial blocks: 100 for coinbase maturity, and 10 whose rewards fund payments.
const INITIAL_BLOCKS: u32 = 110;
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const FEE: Amount = Amount::from_sat(1_000);

#[derive(Debug)]
pub(crate) struct Bitcoind {
    process: Child,
    client: Agent,
    address: SocketAddr,
    coins: Mutex<Coins>,
    /// The number of `invalidateblock` calls.
    reorgs: AtomicU8,
    /// The seconds by which the node's clock is ahead of the machine's.
    clock_offset_s: AtomicU32,
    /// Removed after the process has ended.
    _directory: TempDir,
}

/// Outputs that anybody can spend, and the payments that were made from them.
#[derive(Debug, Default)]
struct Coins {
    unspent: Vec<(OutPoint, Amount)>,
    input_by_payment: HashMap<Txid, (OutPoint, Amount)>,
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
            // By default, a regtest node checks its whole block index after each block, so mining thousands of blocks
            // would take minutes.
            .arg("-checkblockindex=0")
            .arg(format!("-rpcpassword={PASSWORD}"))
            .arg(format!("-rpcport={}", address.port()))
            .arg(format!("-datadir={}", directory.path().display()))
            .stdout(Stdio::null())
            .spawn()?;
        let config = Agent::config_builder().http_status_as_error(false).build();
        let (client, coins) = (config.into(), Mutex::default());
        let (reorgs, clock_offset_s) = Default::default();
        let node =
            Self { process, client, address, coins, reorgs, clock_offset_s, _directory: directory };
        let start = Instant::now();
        while node.try_call("getblockcount", json!([])).is_none() {
            if start.elapsed() > STARTUP_TIMEOUT {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "bitcoind does not answer"));
            }
            sleep(Duration::from_millis(20));
        }
        node.mine(INITIAL_BLOCKS);
        node.coins.lock().unspent = (1..=INITIAL_BLOCKS - 100)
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

    /// The whole JSON-RPC response, with `result` and `error`.
    fn request(&self, method: &str, params: Value) -> Option<Value> {
        let call = json!({ "id": 0, "method": method, "params": params });
        let url = format!("http://user:{PASSWORD}@{}", self.address);
        let mut response = self.client.post(url).send(call.to_string()).ok()?;
        let text = response.body_mut().with_config().limit(1 << 30).read_to_string().ok()?;
        serde_json::from_str(&text).ok()
    }

    fn try_call(&self, method: &str, params: Value) -> Option<Value> {
        let response = self.request(method, params)?;
        response["error"].is_null().then(|| response["result"].clone())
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
        // A new block must differ from an invalidated one, or Bitcoin Core rejects it. So each
        // reorg changes the coinbase script. The first script is `OP_1`, as in `anyone_can_spend`.
        let number = 1 + self.reorgs.load(Ordering::Relaxed) % 16;
        let recipient = Builder::new().push_int(number.into()).into_script();
        let to = Address::p2wsh(&recipient, Network::Regtest);
        to.to_string()
    }

    pub(crate) fn pay(&self, to: ScriptBuf, amount: Amount) -> Txid {
        let mut coins = self.coins.lock();
        let index = coins.unspent.iter().position(|(_, value)| *value > amount + FEE);
        let coin = coins.unspent.remove(index.expect("the payment is below 50 bitcoin"));
        let change = coin.1 - amount - FEE;
        let transaction = payment([coin.0], &anyone_can_spend_witness(), to, amount, change);
        let id = self.send(&transaction);
        coins.unspent.insert(0, (OutPoint::new(id, 1), change));
        coins.input_by_payment.insert(id, coin);
        id
    }

    pub(crate) fn coins_at(&self, address: &Address) -> Amount {
        let found = self.call("scantxoutset", json!(["start", [format!("addr({address})")]]));
        let bitcoin = found["total_amount"].as_f64().expect("an amount");
        Amount::from_btc(bitcoin).expect("a possible amount")
    }

    pub(crate) fn try_send(&self, transaction: &Transaction) -> Result<Txid, String> {
        let response = self.request("sendrawtransaction", json!([serialize_hex(transaction)]));
        let response = response.expect("bitcoind answers");
        match response["error"]["message"].as_str() {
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
        let (coin, value) = coins.input_by_payment.remove(&id)?;
        let value = value - FEE * 10;
        let (script, amount) = to.unwrap_or((anyone_can_spend(), value / 2));
        let new = self.send(&payment(
            [coin],
            &anyone_can_spend_witness(),
            script,
            amount,
            value - amount,
        ));
        coins.unspent.retain(|(output, _)| output.txid != id);
        coins.unspent.push((OutPoint::new(new, 1), value - amount));
        coins.input_by_payment.insert(new, (coin, value));
        Some(new)
    }

    /// Advances the node's mock time, which then stands still.
    pub(crate) fn advance(&self, seconds: u32) {
        let clock_offset_s = self.clock_offset_s.fetch_add(seconds, Ordering::Relaxed) + seconds;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        self.call("setmocktime", json!([now + u64::from(clock_offset_s)]));
    }

    /// Disconnects the newest blocks, for a reorg.
    pub(crate) fn remove(&self, blocks: u32) {
        self.reorgs.fetch_add(1, Ordering::Relaxed);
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
