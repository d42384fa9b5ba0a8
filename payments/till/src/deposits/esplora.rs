//! Finds payments with a server that speaks Esplora's protocol. So a shop works without a bitcoin
//! node, but the server sees its addresses, and can hide payments from it.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use bitcoin::{Address, Amount, BlockHash, OutPoint, ScriptBuf, Txid};
use serde::{Deserialize, de::DeserializeOwned};
use warpline_http::{Client, Reach, Request, Response, Settings, compat, shown};
use warpline_money::{Msat, PaymentState, Status};

use super::{Deposit, WatchError, deposits, report};
use crate::{InvoiceId, Record, Shop, record, store::StoreError};

/// The seconds between two looks at an invoice that a payer can pay.
const OPEN_S: u64 = 10;
/// The seconds between two looks at other invoices, for late payments.
const ENDED_S: u64 = 600;
/// Invoices that are older than this many seconds are not looked at.
const MAX_AGE_S: u64 = 7 * 24 * 3_600;
/// Public servers refuse clients that ask more often.
const PAUSE: Duration = Duration::from_millis(100);

/// A server that speaks Esplora's protocol. Cheap to clone.
#[derive(Clone)]
pub struct Esplora {
    client: Client,
    url: Arc<str>,
}

impl fmt::Debug for Esplora {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Esplora").field("url", &shown(&self.url)).finish_non_exhaustive()
    }
}

/// An Esplora server does not answer as expected.
#[derive(Debug, thiserror::Error)]
pub enum EsploraError {
    /// There is no answer, or an error.
    #[error("{url} does not answer: {}", compat::message(source))]
    Connection {
        /// The URL of the server, without its secrets.
        url: String,
        /// The reason.
        // With `r#`, thiserror does not report the reason a second time.
        #[deprecated(note = "the type belongs to ureq: use the message of the error")]
        r#source: Box<compat::Error>,
    },
    /// The answer is not in Esplora's format.
    #[error("the answer of {url} is incomprehensible")]
    Format {
        /// The URL of the server, without its secrets.
        url: String,
    },
}

#[derive(Deserialize)]
struct Transaction {
    txid: Txid,
    vout: Vec<Output>,
    status: Confirmation,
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
}

impl Esplora {
    /// A server at `url`, for example `https://mempool.space/signet/api`.
    pub fn new(url: &str) -> Self {
        let settings =
            Settings { reach: Reach::Redirected, ..Settings::within(Duration::from_secs(20)) };
        Self { client: Client::new(settings), url: url.into() }
    }

    fn get(&self, path: &str) -> Result<Response, warpline_http::Error> {
        self.client.fetch(&Request::get(&self.url).path(path))
    }

    fn read<T: DeserializeOwned>(
        &self,
        answer: Result<Response, warpline_http::Error>,
    ) -> Result<T, EsploraError> {
        let answer = answer.map_err(|error| EsploraError::Connection {
            url: error.url,
            source: compat::error(error.failure),
        })?;
        serde_json::from_slice(&answer.body)
            .map_err(|_| EsploraError::Format { url: shown(&self.url) })
    }

    pub(crate) fn height(&self) -> Result<u32, EsploraError> {
        self.read(self.get("/blocks/tip/height"))
    }

    /// Whether the server knows this block.
    pub(crate) fn has_block(&self, hash: BlockHash) -> Result<bool, EsploraError> {
        match self.get(&format!("/block/{hash}")) {
            Err(error) if error.failure.status() == Some(404) => Ok(false),
            answer => Ok(self.read::<serde_json::Value>(answer)?["id"] == hash.to_string()),
        }
    }

    /// The newest payments to an address that are in blocks.
    pub(crate) fn confirmed(&self, address: &Address) -> Result<Vec<(Txid, Msat)>, EsploraError> {
        let (mut found, script) = (Vec::new(), address.script_pubkey());
        for Transaction { txid, vout, status } in self.transactions(address)? {
            let outputs =
                vout.iter().filter(|it| it.scriptpubkey == script && status.block_height.is_some());
            found.extend(outputs.map(|it| (txid, Msat::from_sat(it.value))));
        }
        Ok(found)
    }

    /// The state of a transaction.
    fn state(&self, transaction: Txid) -> Result<PaymentState, EsploraError> {
        match self.get(&format!("/tx/{transaction}/status")) {
            Err(error) if error.failure.status() == Some(404) => Ok(PaymentState::Gone),
            answer => {
                let status: Confirmation = self.read(answer)?;
                Ok(status.block_height.map_or(PaymentState::Unconfirmed, PaymentState::InBlock))
            }
        }
    }

    fn transactions(&self, address: &Address) -> Result<Vec<Transaction>, EsploraError> {
        self.read(self.get(&format!("/address/{address}/txs")))
    }
}

/// Looks at the addresses of recent invoices.
pub(super) struct Watcher {
    pub(super) shop: Shop,
    pub(super) server: Esplora,
    /// When each invoice was looked at.
    pub(super) looked: HashMap<InvoiceId, u64>,
}

impl Watcher {
    /// Looks at all invoices whose turn it is.
    pub(super) async fn look(&mut self) -> Result<(), WatchError> {
        let server = self.server.clone();
        let tip = tokio::task::spawn_blocking(move || server.height()).await??;
        if tip != self.shop.height() {
            self.shop.follow_bitcoin(tip, |_, _| Ok(Vec::new())).await?;
        }
        let now = self.shop.now().time;
        let recent = record::since(&self.shop.store().read()?, now.saturating_sub(MAX_AGE_S))?;
        self.looked.retain(|id, _| recent.iter().any(|record| record.id == *id));
        let is_open = |record: &Record| {
            matches!(self.shop.summary(record).status, Status::New | Status::Processing)
        };
        // The newest open invoices come first, because their payers are waiting.
        let (open, ended): (Vec<_>, Vec<_>) = recent.into_iter().rev().partition(is_open);
        let open = open.into_iter().map(|record| (record, OPEN_S));
        for (record, interval) in open.chain(ended.into_iter().map(|record| (record, ENDED_S))) {
            let last = self.looked.get(&record.id).copied().unwrap_or_default();
            if record.address.is_some() && now.saturating_sub(last) >= interval {
                self.looked.insert(record.id, now);
                // The server may refuse one address, but the others have payers too.
                if let Err(error) = self.look_at(&record, tip).await {
                    tracing::warn!(%error, invoice = %record.id, "cannot see the payments of an invoice");
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn look_at(&self, record: &Record, tip: u32) -> Result<(), WatchError> {
        let Some(address) = record.address.clone() else { return Ok(()) };
        let (address, server) = (address.assume_checked(), self.server.clone());
        let script = address.script_pubkey();
        let found = tokio::task::spawn_blocking(move || server.transactions(&address)).await??;
        let invoice = record.id;
        let mut seen = Vec::new();
        let is_old = |it: &Transaction| {
            it.status.block_height.is_some_and(|height| height <= record.created_tip)
        };
        for Transaction { txid, vout, status } in found.into_iter().filter(|it| !is_old(it)) {
            let state =
                status.block_height.map_or(PaymentState::Unconfirmed, PaymentState::InBlock);
            let time = status.block_time.unwrap_or(u64::MAX);
            for (index, output) in (0..).zip(vout).filter(|(_, it)| it.scriptpubkey == script) {
                let amount = Amount::from_sat(output.value).into();
                let output = OutPoint::new(txid, index);
                seen.push((Deposit { output, amount, invoice, state }, time));
            }
        }
        // The server lists only the newest transactions. An unknown transaction was replaced.
        let known = deposits(&self.shop.store().read()?)?;
        for deposit in known.into_iter().filter(|deposit| deposit.invoice == invoice) {
            if !seen.iter().any(|(it, _)| it.output == deposit.output) {
                let (server, txid) = (self.server.clone(), deposit.output.txid);
                let state = tokio::task::spawn_blocking(move || server.state(txid)).await??;
                seen.push((Deposit { state, ..deposit }, u64::MAX));
            }
        }
        let is_new = |(deposit, _): &(Deposit, u64)| {
            let payments = &record.invoice.payments;
            let source = warpline_money::PaymentSource::Bitcoin(deposit.output);
            !payments.iter().any(|it| it.source == source && it.state == deposit.state)
        };
        seen.retain(is_new);
        if seen.is_empty() {
            return Ok(());
        }
        let change = move |transaction: &redb::WriteTransaction, now: record::Now| {
            for (deposit, time) in seen {
                // A shop that was offline sees a payment later than it was made.
                let now = record::Now { time: now.time.min(time), ..now };
                report(transaction, deposit, now)?;
            }
            Ok::<_, StoreError>(vec![invoice])
        };
        Ok(self.shop.follow_bitcoin(tip, change).await?)
    }
}
