//! A client for the HTTP API of Esplora, as Blockstream's and mempool's electrs serve it.

use std::{
    fmt,
    net::IpAddr,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use axum::http::Uri;
use bitcoin::{
    Address, Amount, BlockHash, CompactTarget, OutPoint, ScriptBuf, TxMerkleNode, TxOut, Txid,
    block::{Header, Version},
    consensus::encode::{deserialize_hex, serialize_hex},
    hashes::{Hash as _, sha256},
};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use warpline_http::{Client, Failure, Lookup, Reach, Request, Route, Settings, shown};

use super::{
    HistoryTx, InBlock, ServerPause, SourceError, Unspent, failover::RouteHealth,
    proof::MerkleBranch, routes::esplora as routes,
};

/// The confirmed transactions on one page of a history.
const PAGE: usize = 25;
/// The transactions on one page of mempool over an Electrum server, as home nodes run it.
const SHORT_PAGE: usize = 10;
/// The limit for the pages of one address's history. A longer history is an error.
const MAX_PAGES: usize = 40;
/// The delay between the requests of a UTXO scan on a remote server.
const SCAN_DELAY: Duration = Duration::from_secs(1);

/// A server that speaks Esplora's protocol. Cheap to clone.
#[derive(Clone)]
pub struct Esplora {
    client: Client,
    url: Arc<str>,
    requests: Arc<AtomicU64>,
    pub(super) health: RouteHealth,
}

impl fmt::Debug for Esplora {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Esplora").field("url", &self.name()).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct Transaction {
    txid: Txid,
    vin: Vec<Input>,
    vout: Vec<Output>,
    status: Confirmation,
}

#[derive(Deserialize)]
struct Input {
    txid: Txid,
    vout: u32,
}

#[derive(Deserialize)]
struct Output {
    scriptpubkey: ScriptBuf,
    value: u64,
}

#[derive(Deserialize)]
struct Confirmation {
    block_height: Option<u32>,
    block_time: Option<u64>,
    block_hash: Option<BlockHash>,
}

#[derive(Deserialize)]
struct Spender {
    spent: bool,
    txid: Option<Txid>,
}

#[derive(Deserialize)]
struct Utxo {
    txid: Txid,
    vout: u32,
    value: u64,
    status: Confirmation,
}

#[derive(Deserialize)]
struct Block {
    version: i32,
    /// The genesis block has none.
    previousblockhash: Option<BlockHash>,
    merkle_root: TxMerkleNode,
    timestamp: u32,
    bits: u32,
    nonce: u32,
}

impl From<Block> for Header {
    fn from(block: Block) -> Self {
        Self {
            version: Version::from_consensus(block.version),
            prev_blockhash: block.previousblockhash.unwrap_or_else(BlockHash::all_zeros),
            merkle_root: block.merkle_root,
            time: block.timestamp,
            bits: CompactTarget::from_consensus(block.bits),
            nonce: block.nonce,
        }
    }
}

impl From<Transaction> for HistoryTx {
    fn from(Transaction { txid, vin, vout, status }: Transaction) -> Self {
        let output = |it: Output| TxOut {
            value: Amount::from_sat(it.value),
            script_pubkey: it.scriptpubkey,
        };
        Self {
            txid,
            inputs: vin.iter().map(|it| OutPoint::new(it.txid, it.vout)).collect(),
            outputs: vout.into_iter().map(output).collect(),
            block: status.block_height.map(|height| InBlock {
                height,
                time: status.block_time.unwrap_or(u64::MAX),
                hash: status.block_hash,
            }),
        }
    }
}

impl Esplora {
    /// A server at `url`, for example `https://mempool.space/signet/api`.
    pub fn new(url: &str) -> Self {
        // One retry covers a transient failure. After two failures, the caller backs off or fails
        // over.
        let settings = Settings {
            reach: Reach::Redirected,
            retries: 1,
            first_delay: Duration::from_millis(250),
            ..Settings::within(Duration::from_secs(10))
        };
        Self {
            client: Client::new(settings),
            url: url.into(),
            requests: Arc::default(),
            health: RouteHealth::default(),
        }
    }

    pub(super) fn name(&self) -> String {
        shown(&self.url)
    }

    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    fn send(&self, request: Request, path: &str) -> Result<Vec<u8>, SourceError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let response = self.client.fetch(&request.path(path));
        response
            .map(|response| response.body)
            .map_err(|error| match error.failure {
                Failure::Status { status: 400 | 413 | 422, .. } | Failure::TooLong { .. } => {
                    SourceError::Refused { url: error.url, reason: error.failure.to_string() }
                }
                _ => error.into(),
            })
            .inspect_err(|it| ServerPause(&self.url).note(it.retry_after()))
    }

    pub(super) fn read(&self, path: &str) -> Result<Vec<u8>, SourceError> {
        match ServerPause(&self.url).rest() {
            Some(rest) => Err(SourceError::Paused { url: self.name(), rest }),
            None => self.send(Request::get(&self.url), path),
        }
    }

    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, SourceError> {
        let body = self.read(path)?;
        serde_json::from_slice(&body).map_err(|_| SourceError::Format { url: self.name() })
    }

    /// Gets the JSON of a route, and records the result.
    fn ask<T: DeserializeOwned>(
        &self,
        route: Route,
        values: &[&dyn fmt::Display],
    ) -> Result<T, SourceError> {
        self.health.record(&self.name(), route, || self.get(&path(route, values)))
    }

    /// Gets the text of a route.
    fn text<T>(
        &self,
        route: Route,
        value: &dyn fmt::Display,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, SourceError> {
        let body = self.read(&path(route, &[value]))?;
        parse(String::from_utf8_lossy(&body).trim())
            .ok_or_else(|| SourceError::Format { url: self.name() })
    }

    pub(super) fn block_hash(&self, height: u32) -> Result<BlockHash, SourceError> {
        let request = || self.text(routes::BLOCK_HASH, &height, |hash| hash.parse().ok());
        // The server can lack any other block, which says nothing about the route.
        match height {
            0 => self.health.record(&self.name(), routes::BLOCK_HASH, request),
            _ => request(),
        }
    }

    pub(super) fn height(&self) -> Result<u32, SourceError> {
        self.ask(routes::TIP, &[])
    }

    pub(super) fn has_block(&self, hash: BlockHash) -> Result<bool, SourceError> {
        match self.get::<IgnoredAny>(&path(routes::BLOCK, &[&hash])) {
            // A server that lacks the route answers the same, but also for its own first block.
            Err(SourceError::Unreachable(error)) if error.failure.status() == Some(404) => {
                self.ask::<IgnoredAny>(routes::BLOCK, &[&self.block_hash(0)?]).map(|_| false)
            }
            response => response.map(|_| true),
        }
    }

    pub(super) fn transaction(&self, txid: Txid) -> Result<bitcoin::Transaction, SourceError> {
        let parse = |hex: &str| {
            let found = deserialize_hex::<bitcoin::Transaction>(hex).ok();
            found.filter(|transaction| transaction.compute_txid() == txid)
        };
        let route = routes::RAW_TRANSACTION;
        self.health.record(&self.name(), route, || self.text(route, &txid, parse))
    }

    pub(super) fn merkle_branch(&self, txid: Txid) -> Result<MerkleBranch, SourceError> {
        self.ask(routes::MERKLE_PROOF, &[&txid])
    }

    pub(super) fn headers(&self, heights: RangeInclusive<u32>) -> Result<Vec<Header>, SourceError> {
        let mut missing = heights.rev().peekable();
        let mut headers = Vec::new();
        // A page has ten blocks or more, from the named height downwards.
        while let Some(newest) = missing.peek() {
            let page: Vec<Block> = self.ask(routes::HEADERS, &[newest])?;
            if page.is_empty() {
                break;
            }
            headers
                .extend(page.into_iter().zip(&mut missing).map(|(block, _)| Header::from(block)));
        }
        headers.reverse();
        Ok(headers)
    }

    pub(super) fn is_used(&self, address: &Address) -> Result<bool, SourceError> {
        Ok(!self.ask::<Vec<IgnoredAny>>(routes::HISTORY, &[address])?.is_empty())
    }

    pub(super) fn history(
        &self,
        address: &Address,
        after: u32,
    ) -> Result<Vec<HistoryTx>, SourceError> {
        let first = path(routes::HISTORY, &[address]);
        // A failure can be due to this address, so it is not recorded for the route.
        let mut page: Vec<Transaction> = self.get(&first)?;
        let has_short_pages = page.len() == SHORT_PAGE;
        let mut found = Vec::<HistoryTx>::new();
        for _ in 0..MAX_PAGES {
            // A server that does not know `after_txid` repeats the first page.
            page.retain(|listed| found.iter().all(|known| known.txid != listed.txid));
            // The newest come first. On the first page of mempool's electrs, unconfirmed
            // transactions displace confirmed ones.
            let oldest = page.iter().rev().find_map(|it| Some((it.txid, it.status.block_height?)));
            let last = page.last().map(|listed| listed.txid);
            let is_full = page.len() >= if has_short_pages { SHORT_PAGE } else { PAGE };
            let is_recent =
                |listed: &HistoryTx| listed.block.is_none_or(|block| block.height > after);
            found.extend(page.into_iter().map(HistoryTx::from).filter(is_recent));
            if !is_full || oldest.is_some_and(|(_, height)| height <= after) {
                return Ok(found);
            }
            page = match (last.filter(|_| has_short_pages), oldest) {
                (Some(last), _) => self.get(&format!("{first}?after_txid={last}"))?,
                (None, Some((txid, _))) => self.ask(routes::OLDER_HISTORY, &[address, &txid])?,
                (None, None) => self.get(&format!("{first}/chain"))?,
            };
        }
        let reason = format!("the address has more than {} transactions", found.len());
        Err(SourceError::Refused { url: self.name(), reason })
    }

    /// The transaction that spends `output`. The outputs of an unknown transaction have none.
    pub(super) fn spender(&self, output: OutPoint) -> Result<Lookup<Txid>, SourceError> {
        let txid = match self.ask(routes::SPENDER, &[&output.txid, &output.vout])? {
            Spender { spent: false, .. } => return Ok(Lookup::Absent(())),
            Spender { txid: None, .. } => return Ok(Lookup::Unknown),
            Spender { txid: Some(txid), .. } => txid,
        };
        // An id alone must not cancel a payment.
        let spender: Transaction = self.ask(routes::TRANSACTION, &[&txid])?;
        let has_input = HistoryTx::from(spender).inputs.contains(&output);
        Ok(if has_input { Lookup::Found(txid) } else { Lookup::Unknown })
    }

    pub(super) fn unspent(&self, scripts: &[ScriptBuf]) -> Result<Vec<Unspent>, SourceError> {
        let mut unspent = Vec::new();
        for script in scripts {
            let hash = sha256::Hash::hash(script.as_bytes());
            let utxos: Vec<Utxo> = self.ask(routes::UNSPENT, &[&hash])?;
            unspent.extend(utxos.into_iter().map(|it| Unspent {
                outpoint: OutPoint::new(it.txid, it.vout),
                output: TxOut { value: Amount::from_sat(it.value), script_pubkey: script.clone() },
                height: it.status.block_height,
            }));
            if !self.is_on_this_machine() {
                thread::sleep(SCAN_DELAY);
            }
        }
        Ok(unspent)
    }

    fn is_on_this_machine(&self) -> bool {
        let uri = self.url.parse::<Uri>().unwrap_or_default();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
    }

    pub(super) fn broadcast(&self, transaction: &bitcoin::Transaction) -> Result<(), SourceError> {
        self.send(
            Request::new("POST", &self.url).body(serialize_hex(transaction)),
            routes::BROADCAST.name,
        )
        .map(drop)
    }
}

/// The path of `route`, with `values` in place of its segments in braces.
fn path(route: Route, values: &[&dyn fmt::Display]) -> String {
    let mut values = values.iter();
    let fill = |segment: &str| {
        let value = if segment.starts_with('{') { values.next() } else { None };
        value.map_or_else(|| segment.to_owned(), ToString::to_string)
    };
    route.name.split('/').map(fill).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_of_mainnet_gives_its_header() {
        let block = serde_json::json!({
            "height": 840_000,
            "version": 710_926_336,
            "timestamp": 1_713_571_767,
            "bits": 386_089_497,
            "nonce": 3_932_395_645_u32,
            "merkle_root": "031b417c3a1828ddf3d6527fc210daafcc9218e81f98257f88d4d43bd7a5894f",
            "previousblockhash": "0000000000000000000172014ba58d66455762add0512355ad651207918494ab",
        });
        let header = Header::from(serde_json::from_value::<Block>(block).unwrap());
        let hash = "0000000000000000000320283a032748cef8227873ff4872689bf23f1cda83a5";
        assert_eq!(header.block_hash().to_string(), hash);
    }
}
