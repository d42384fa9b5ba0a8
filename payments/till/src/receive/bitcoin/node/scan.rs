//! Finds payments in blocks that the watcher has not read, by a scan of the node's UTXO set.
//!
//! These are pruned blocks, and the blocks from before the node became the source. A scan takes minutes
//! on the main network, and misses the payments that the merchant has spent.

use std::{
    collections::HashMap,
    ops::{Bound, Range},
    time::Duration,
};

use bitcoin::{OutPoint, ScriptBuf, TxOut};
use redb::{ReadTransaction, ReadableTable as _, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_http::Lookup;
use warpline_money::PaymentState;

use super::{Node, POLL_INTERVAL, Watcher};
use crate::{
    InvoiceId,
    ledger::{record, settings, stand_in},
    receive::bitcoin::{
        WatchContext, WatchError,
        proofs::is_confirmed,
        rules::{self, Arrival, Deposit, Report},
    },
    sources::routes::node as routes,
    store::StoreError,
};

const KEY: &str = "scan of old addresses";
/// The addresses of one scan for old invoices. It bounds the size of the request.
const SCRIPTS_AT_ONCE: usize = 25_000;
/// The time between a failed scan for old invoices and the next one.
const RETRY_DELAY: Duration = Duration::from_secs(60);

type Utxo = (OutPoint, TxOut, u32);
type Invoices = HashMap<ScriptBuf, InvoiceId>;

/// How far the scan for old invoices has come. A database without it needs that scan.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Progress {
    /// The last scanned script.
    cursor: ScriptBuf,
    is_done: bool,
}

/// Makes the next watcher with a node scan all addresses.
pub(in crate::receive::bitcoin) fn demand_scan(
    transaction: &WriteTransaction,
) -> Result<(), StoreError> {
    settings::set(transaction, KEY, &Progress::default())
}

/// Scans the addresses of all invoices once. Servers or an earlier release can have missed a late
/// payment. This runs beside the watcher, so that new payments need not wait.
pub(super) async fn old_invoices(watch: WatchContext<'_>, node: &Node) {
    let warning = "The shop has not looked for late payments to its old invoices";
    loop {
        match scan_next(watch, node).await {
            Ok(true) => return watch.watcher_status.set_warning(warning.to_owned(), None),
            Ok(false) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => {
                watch.watcher_status.set_warning(warning.to_owned(), Some(error.to_string()));
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Scans the next addresses. Returns whether all are done.
async fn scan_next(watch: WatchContext<'_>, node: &Node) -> Result<bool, WatchError> {
    let ledger = watch.ledger;
    let progress: Progress = settings::read(&ledger.store.read()?, KEY)?.unwrap_or_default();
    if progress.is_done {
        return Ok(true);
    }
    let invoices = invoices_after(&ledger.store.read()?, &progress.cursor, SCRIPTS_AT_ONCE)?;
    let mut reports = Vec::new();
    if !invoices.is_empty() {
        // A node of another network, or one that lacks blocks, would find nothing.
        if watch.watcher_status.allows_sales(ledger.steady()) != Some(true) {
            return Ok(false);
        }
        let mut utxos = node.scan(invoices.keys().cloned().collect()).await?;
        // The watcher reads the newer blocks.
        utxos.retain(|&(.., height)| height <= ledger.height());
        let mut missed = Vec::new();
        for (outpoint, output, height) in utxos {
            let Some(&id) = invoices.get(&output.script_pubkey) else { continue };
            let record = stand_in::read(&ledger.store.read()?, id, ledger.now())?;
            // Payments from before an invoice belong to something else.
            if record.is_some_and(|record| {
                height > record.created_tip && !is_confirmed(&record, outpoint)
            }) {
                missed.push((outpoint, output, height));
            }
        }
        reports = node.reports(missed, &invoices).await?;
    }
    let is_done = invoices.len() < SCRIPTS_AT_ONCE;
    let cursor = invoices.into_keys().max().unwrap_or_default();
    let book = move |transaction: &WriteTransaction, now| {
        settings::set(transaction, KEY, &Progress { cursor, is_done })?;
        rules::apply(transaction, reports, now)
    };
    ledger.write_and_notify(book).await?;
    Ok(is_done)
}

impl Node {
    async fn scan(&self, scripts: Vec<ScriptBuf>) -> Result<Vec<Utxo>, WatchError> {
        self.query(&[routes::SCAN], move |node| node.scan(&scripts)).await
    }

    /// The reports about those `utxos` that pay `invoices`.
    async fn reports(
        &self,
        utxos: Vec<Utxo>,
        invoices: &Invoices,
    ) -> Result<Vec<Report>, WatchError> {
        let mut reports = Vec::new();
        for (outpoint, output, height) in utxos {
            let Some(&invoice) = invoices.get(&output.script_pubkey) else { continue };
            let (_, time) = self.block_at(height).await?;
            let state = PaymentState::InBlock(height);
            reports.push((
                Deposit::new(invoice, (outpoint, output.value), &[], state),
                Arrival::by(time),
            ));
        }
        Ok(reports)
    }
}

impl Watcher<'_> {
    /// Finds the payments of pruned blocks.
    pub(super) async fn scan_pruned_range(&mut self, pruned: Range<u32>) -> Result<(), WatchError> {
        let invoices = invoices_after(&self.ledger.store.read()?, &ScriptBuf::new(), usize::MAX)?;
        let scripts = invoices.keys().chain(self.lookahead.keys()).cloned().collect();
        let mut utxos = self.node.scan(scripts).await?;
        utxos.retain(|(.., height)| pruned.contains(height));
        self.skip_used(utxos.iter().map(|(_, output, _)| &output.script_pubkey).collect()).await?;
        let mut reports = self.node.reports(utxos, &invoices).await?;
        let deposits = rules::deposits(&self.ledger.store.read()?)?;
        let mut replaced = Vec::new();
        for old in deposits.iter().filter(|old| old.state == PaymentState::Unconfirmed) {
            let replacement = self.scanned_replacement(old, &reports).await;
            replaced.extend(old.missing(replacement, self.ledger.now().time));
        }
        reports.extend(replaced);
        let first = pruned.start;
        let last = pruned.end - 1;
        let (hash, _) = self.node.block_at(last).await?;
        self.add_block(last, hash, reports).await?;
        self.watch.watcher_status.warn(format!(
            "The bitcoin node has pruned the blocks {first} to {last} before the shop could read them. The shop \
             has found the payments in them that your wallet has not spent yet. Check the other invoices of that \
             time in your wallet."
        ));
        Ok(())
    }

    /// A scan shows no inputs. So a confirmed payment to the same invoice counts as the replacement of
    /// `old`, if the node has neither the output of `old` nor all its coins.
    async fn scanned_replacement(&self, old: &Deposit, found: &[Report]) -> Lookup<bitcoin::Txid> {
        let Some((new, _)) = found.iter().find(|(new, _)| new.invoice == old.invoice) else {
            return Lookup::Unknown;
        };
        let output = old.output;
        let inputs = old.inputs.clone();
        let is_replaced = self.node.query(&[routes::OUTPUT], move |node| {
            let is_spent = |found, &input| node.is_unspent(input).map(|is_free| found || !is_free);
            Ok(!node.is_unspent(output)? && inputs.iter().try_fold(false, is_spent)?)
        });
        match is_replaced.await {
            Ok(true) if new.output != output => Lookup::Found(new.output.txid),
            _ => Lookup::Unknown,
        }
    }
}

/// The invoices of the first `max` scripts after `cursor`.
fn invoices_after(
    read: &ReadTransaction,
    cursor: &ScriptBuf,
    max: usize,
) -> Result<Invoices, StoreError> {
    let scripts = read.open_table(record::SCRIPTS)?;
    let later = scripts.range((Bound::Excluded(cursor.as_bytes()), Bound::Unbounded))?;
    let entries = later.take(max).map(|entry| {
        let (script, id) = entry?;
        Ok((ScriptBuf::from_bytes(script.value().to_vec()), InvoiceId(id.value())))
    });
    entries.collect()
}
