//! A blocking client for the JSON-RPC of Bitcoin Core.
//!
//! `state` reads headers and the sync state, `fees` reads fee estimates and mempool entries, and
//! `scan` queries the UTXO set.

mod fees;
mod scan;
mod state;

use std::{fmt, io, path::PathBuf, sync::Arc, time::Duration};

use bitcoin::{
    Amount, Block, BlockHash, OutPoint, ScriptBuf, Transaction, TxOut, Txid,
    consensus::encode::{deserialize_hex, serialize_hex},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use warpline_http::{Answer, Failure, Fault, Header, Rpc, Settings};
use warpline_input::{Secret, SecretError};

pub use self::{fees::MempoolEntry, state::NodeState};

/// The most calls in one JSON-RPC batch.
const MAX_BATCH: usize = 500;
/// The size limit of a response. A block has at most 8 million hexadecimal digits.
const MAX_RESPONSE_BYTES: u64 = 1 << 30;
/// The error of Bitcoin Core for unknown transactions and blocks.
const NOT_FOUND: i64 = -5;
/// The error of Bitcoin Core for heights above the newest block.
const OUT_OF_RANGE: i64 = -8;

/// How to log in to a node.
#[derive(Clone)]
enum Login {
    Password(Secret),
    /// Bitcoin Core writes a new password into this file at every start.
    Cookie(PathBuf),
}

/// A connection to a bitcoin node. Cheap to clone.
#[derive(Clone)]
pub struct BitcoinNode {
    rpc: Rpc,
    /// For calls that take minutes.
    long_timeout_rpc: Arc<Rpc>,
    login: Login,
}

impl fmt::Debug for BitcoinNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BitcoinNode").field("rpc", &self.rpc).finish_non_exhaustive()
    }
}

/// A bitcoin node does not answer as expected.
#[derive(Debug, thiserror::Error)]
pub enum BitcoinNodeError {
    /// There is no answer.
    #[error("the bitcoin node at {url} does not answer: {failure}")]
    Connection {
        /// The URL of the node, without its secrets.
        url: Arc<str>,
        /// The reason.
        failure: Failure,
    },
    /// The node refuses the password.
    #[error("the bitcoin node at {url} refuses the user name or password")]
    Login {
        /// The URL of the node, without its secrets.
        url: Arc<str>,
    },
    /// The file with the password cannot be read.
    #[error("cannot read {}, so the bitcoin node may be stopped: {source}", .path.display())]
    Cookie {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The node reports an error.
    #[error("the bitcoin node refuses {method}: {message}")]
    Refused {
        /// The method.
        method: &'static str,
        /// The code of Bitcoin Core.
        code: i64,
        /// The message of the node.
        message: String,
    },
    /// The node is still loading its mempool.
    #[error("the bitcoin node has just started")]
    Starting,
    /// The answer is not what Bitcoin Core would send.
    #[error("the answer of the bitcoin node to {0} does not have the format of Bitcoin Core")]
    Format(&'static str),
}

#[derive(Deserialize)]
struct ChainInfo {
    blocks: u32,
    bestblockhash: BlockHash,
}

impl BitcoinNode {
    /// A node at `url`, with a user name and password.
    pub fn new(url: &str, user: &str, password: &str) -> Self {
        Self::with_login(url, Login::Password(Secret::new(format!("{user}:{password}"))))
    }

    /// A node at `url` that has written its password into the file `.cookie` of its data folder.
    /// Any other file with the line `USER:PASSWORD` works too.
    pub fn with_cookie(url: &str, cookie: PathBuf) -> Self {
        Self::with_login(url, Login::Cookie(cookie))
    }

    fn with_login(url: &str, login: Login) -> Self {
        let defaults = Settings::within(Duration::from_secs(60));
        let settings = Settings { max_bytes: MAX_RESPONSE_BYTES, batch: MAX_BATCH, ..defaults };
        let hour = Duration::from_secs(3_600);
        let long_timeout_rpc = Settings { timeout: hour, deadline: hour, ..settings };
        // Bitcoin Core 32 serves 16 connections at once, and counts idle ones. A URL with TLS is that of a
        // proxy, where a new connection would cost a handshake.
        let reuse = if url.starts_with("https:") { "keep-alive" } else { "close" };
        let rpc = |settings| {
            Rpc::new(url, settings).always_batch().header(Header::new("connection", reuse))
        };
        Self { rpc: rpc(settings), long_timeout_rpc: Arc::new(rpc(long_timeout_rpc)), login }
    }

    /// The height and the hash of the newest block.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn best_block(&self) -> Result<(u32, BlockHash), BitcoinNodeError> {
        let info: ChainInfo = self.call("getblockchaininfo", json!([]))?;
        Ok((info.blocks, info.bestblockhash))
    }

    /// The hash of the block at a height; `None` above the newest block.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn block_hash(&self, height: u32) -> Result<Option<BlockHash>, BitcoinNodeError> {
        match self.call("getblockhash", json!([height])) {
            Err(BitcoinNodeError::Refused { code: OUT_OF_RANGE, .. }) => Ok(None),
            hash => hash.map(Some),
        }
    }

    /// The block at a height.
    ///
    /// # Errors
    /// Fails if the node does not answer or has no such block.
    pub fn block_at(&self, height: u32) -> Result<Block, BitcoinNodeError> {
        let hash: BlockHash = self.call("getblockhash", json!([height]))?;
        let block: String = self.call("getblock", json!([hash, 0]))?;
        deserialize_hex(&block).map_err(|_| BitcoinNodeError::Format("getblock"))
    }

    /// The outputs that a transaction in the block at `height` spends, in the order of its inputs.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if the block does not contain the transaction.
    pub fn spent_outputs(&self, height: u32, id: Txid) -> Result<Vec<TxOut>, BitcoinNodeError> {
        const METHOD: &str = "getblock";
        let hash: BlockHash = self.call("getblockhash", json!([height]))?;
        let block: Value = self.call(METHOD, json!([hash, 3]))?;
        let id = id.to_string();
        let mut transactions = block["tx"].as_array().into_iter().flatten();
        let found = transactions.find(|it| it["txid"] == id.as_str());
        let inputs = found.and_then(|it| it["vin"].as_array()).into_iter().flatten();
        let outputs: Option<Vec<_>> = inputs.map(|input| parse_output(&input["prevout"])).collect();
        outputs.filter(|it| !it.is_empty()).ok_or(BitcoinNodeError::Format(METHOD))
    }

    /// Confirmed UTXOs with their number of confirmations. `None` stands for an output that is
    /// unknown, spent in a block, or an immature coinbase output.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn unspent(
        &self,
        outpoints: &[OutPoint],
    ) -> Result<Vec<Option<(TxOut, u32)>>, BitcoinNodeError> {
        const METHOD: &str = "gettxout";
        let mut outputs = Vec::with_capacity(outpoints.len());
        for outpoints in outpoints.chunks(MAX_BATCH) {
            let calls = outpoints.iter().map(|it| json!([it.txid, it.vout, false]));
            for response in self.batch(METHOD, calls)? {
                outputs.push(parse_unspent(&parse_response(METHOD, response)?)?);
            }
        }
        Ok(outputs)
    }

    /// Sends a transaction to the network.
    ///
    /// # Errors
    /// Fails if the node does not answer or refuses the transaction.
    pub fn send(&self, transaction: &Transaction) -> Result<Txid, BitcoinNodeError> {
        self.call("sendrawtransaction", json!([serialize_hex(transaction)]))
    }

    /// The identifiers of the transactions in the mempool.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if it has just started and still reads them.
    pub fn pool(&self) -> Result<Vec<Txid>, BitcoinNodeError> {
        let info: Value = self.call("getmempoolinfo", json!([]))?;
        if info["loaded"] == false {
            return Err(BitcoinNodeError::Starting);
        }
        self.call("getrawmempool", json!([]))
    }

    /// Fetches mempool transactions. The result omits those that have left the mempool.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn transactions(&self, ids: &[Txid]) -> Result<Vec<Transaction>, BitcoinNodeError> {
        const METHOD: &str = "getrawtransaction";
        let mut transactions = Vec::with_capacity(ids.len());
        for ids in ids.chunks(MAX_BATCH) {
            let calls = ids.iter().map(|id| json!([id, 0]));
            for response in self.batch(METHOD, calls)? {
                match parse_response::<String>(METHOD, response) {
                    Err(BitcoinNodeError::Refused { code: NOT_FOUND, .. }) => {}
                    hex => transactions.push(
                        deserialize_hex(&hex?).map_err(|_| BitcoinNodeError::Format(METHOD))?,
                    ),
                }
            }
        }
        Ok(transactions)
    }

    /// Calls a method of the node.
    ///
    /// # Errors
    /// Fails if the node does not answer or reports an error.
    pub fn call<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: Value,
    ) -> Result<T, BitcoinNodeError> {
        let response = self.batch(method, std::iter::once(params))?;
        parse_response(method, response.into_iter().next().ok_or(BitcoinNodeError::Format(method))?)
    }

    fn batch(
        &self,
        method: &'static str,
        params: impl Iterator<Item = Value>,
    ) -> Result<Vec<Answer>, BitcoinNodeError> {
        let params: Vec<_> = params.collect();
        let calls: Vec<_> = params.iter().map(|params| (method, params)).collect();
        self.rpc
            .clone()
            .header(Header::basic(self.login()?.expose()))
            .send(&calls)
            .map_err(transport_error)
    }

    fn login(&self) -> Result<Secret, BitcoinNodeError> {
        match &self.login {
            Login::Password(login) => Ok(login.clone()),
            Login::Cookie(path) => Secret::read(path).map_err(|error| {
                let source = match error {
                    SecretError::Missing => io::ErrorKind::NotFound.into(),
                    SecretError::Unreadable { cause, .. } => cause,
                    SecretError::Empty(_) => io::Error::other("the file is empty"),
                };
                BitcoinNodeError::Cookie { path: path.clone(), source }
            }),
        }
    }
}

/// An answer of `gettxout`. Only `null` says that the output is unknown or spent, so an unreadable one is an error.
fn parse_unspent(answer: &Value) -> Result<Option<(TxOut, u32)>, BitcoinNodeError> {
    #[derive(Deserialize)]
    struct Depth {
        confirmations: u32,
        coinbase: bool,
    }
    if answer.is_null() {
        return Ok(None);
    }
    let (Some(output), Ok(depth)) = (parse_output(answer), Depth::deserialize(answer)) else {
        return Err(BitcoinNodeError::Format("gettxout"));
    };
    let needed = if depth.coinbase { 100 } else { 1 };
    Ok((depth.confirmations >= needed).then_some((output, depth.confirmations)))
}

/// An output as Bitcoin Core describes it. Its amounts have eight decimals, which `f64` can represent.
fn parse_output(json: &Value) -> Option<TxOut> {
    Some(TxOut {
        value: Amount::from_btc(json["value"].as_f64()?).ok()?,
        script_pubkey: ScriptBuf::from_hex(json["scriptPubKey"]["hex"].as_str()?).ok()?,
    })
}

fn transport_error(error: warpline_http::Error) -> BitcoinNodeError {
    let url = error.url.into();
    match error.failure {
        // Bitcoin Core rejects credentials without a response body. A reason comes from a reverse
        // proxy or a provider, and the user should see it.
        Failure::Status { status: 401 | 403, reason, .. } if reason.is_empty() => {
            BitcoinNodeError::Login { url }
        }
        failure => BitcoinNodeError::Connection { url, failure },
    }
}

fn parse_response<T: DeserializeOwned>(
    method: &'static str,
    response: Answer,
) -> Result<T, BitcoinNodeError> {
    let refused = |Fault { code, message, .. }| BitcoinNodeError::Refused { method, code, message };
    serde_json::from_str(response.map_err(refused)?.get())
        .map_err(|_| BitcoinNodeError::Format(method))
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Read as _, Write as _},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[test]
    fn an_unreadable_output_is_not_spent() {
        let whole = json!({ "value": 1.0, "scriptPubKey": { "hex": "51" }, "confirmations": 3, "coinbase": false });
        assert_eq!(parse_unspent(&whole).unwrap().unwrap().1, 3);
        assert_eq!(parse_unspent(&Value::Null).unwrap(), None);
        let mut immature = whole.clone();
        immature["coinbase"] = json!(true);
        assert_eq!(parse_unspent(&immature).unwrap(), None);
        for member in ["value", "scriptPubKey", "confirmations", "coinbase"] {
            let mut answer = whole.clone();
            answer.as_object_mut().unwrap().remove(member);
            assert!(parse_unspent(&answer).is_err(), "{member}");
        }
    }

    /// Answers the only request of `call` with `result`, and returns the connection too.
    fn answered<T: Send + 'static>(
        result: &Value,
        call: impl FnOnce(&BitcoinNode) -> T + Send + 'static,
    ) -> (T, BitcoinNode, BufReader<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node =
            BitcoinNode::new(&format!("http://{}", listener.local_addr().unwrap()), "a", "b");
        let caller = node.clone();
        let call = std::thread::spawn(move || call(&caller));
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        reader.by_ref().lines().find(|line| line.as_ref().unwrap().is_empty());
        let request: Value =
            serde_json::Deserializer::from_reader(&mut reader).into_iter().next().unwrap().unwrap();
        let body = json!([{ "id": request[0]["id"], "result": result }]).to_string();
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        (call.join().unwrap(), node, reader)
    }

    #[test]
    fn a_call_leaves_no_connection_open() {
        let (count, node, mut reader) =
            answered(&json!(7), |node| node.call::<u32>("getblockcount", json!([])));
        assert_eq!(count.unwrap(), 7);
        assert_eq!(reader.read(&mut [0]).unwrap(), 0, "the client closes the connection");
        drop(node);
    }

    #[test]
    fn an_unreadable_answer_does_not_mean_that_nothing_spends_an_output() {
        let spender = |result: &Value| {
            answered(result, |node| node.mempool_spender(bitcoin::OutPoint::null())).0
        };
        let unspent = json!({ "txid": "00".repeat(32), "vout": 0 });
        assert_eq!(spender(&json!([unspent])).unwrap(), None);
        for result in [
            Value::Null,
            json!([]),
            json!([null]),
            json!([unspent, unspent]),
            json!([{ "spendingtxid": "beef" }]),
            unspent.clone(),
        ] {
            let found = spender(&result);
            assert!(matches!(found, Err(BitcoinNodeError::Format(_))), "{result}: {found:?}");
        }
    }
}
