//! Records what the watchers report, by the same rules for every source.
//!
//! - A payment that spends an input of an earlier one replaces it (RBF), and inherits its time. So
//!   a payer can bump the fee after the expiry, and the amount never counts twice.
//! - If the address was not polled since the expiry, the arrival time of a payment is unknown. It
//!   counts as timely, unless a node knows the time or more than a day has passed (`docs/design/shop.md#finding-payments`).

use std::collections::BTreeMap;

use bitcoin::{BlockHash, OutPoint, Txid, hashes::Hash as _};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_http::Lookup;
use warpline_money::{Msat, Payment, PaymentSource, PaymentState};

use crate::{
    InvoiceId, Record,
    ledger::{Now, record},
    store::{self, StoreError},
};

/// The deepest reorg that the shop follows, in blocks.
pub(super) const MAX_DEPTH: u32 = 144;
/// Bitcoin Core drops a transaction from its mempool after this many seconds.
const MEMPOOL_EXPIRY_S: u64 = 14 * 24 * 3_600;
/// If the address was not polled since the invoice's expiry, a payment of unknown arrival time
/// counts as timely for this long after the expiry.
pub(super) const UNKNOWN_TIME_GRACE_S: u64 = 24 * 3_600;

const NAME: &str = "deposits";
/// The outputs that pay invoices, while their state can change.
pub(super) const DEPOSITS: TableDefinition<'_, [u8; 36], &[u8]> = TableDefinition::new(NAME);

/// An output that pays an invoice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deposit {
    pub(super) output: OutPoint,
    pub(super) amount: Msat,
    pub(super) invoice: InvoiceId,
    pub(super) state: PaymentState,
    /// The outpoints that its transaction spends; empty if they are unknown.
    pub(super) inputs: Vec<OutPoint>,
    /// The outpoints that its unconfirmed ancestors spend, each with that ancestor. Only a node names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) ancestors: Vec<(OutPoint, Txid)>,
    /// The hash of its block, if a server has named it. Another hash at that height proves a reorganisation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) block: Option<BlockHash>,
    /// When the shop first saw it, in Unix seconds.
    seen_at: u64,
    /// Whether a replacement has inherited its time. Only one replacement may.
    has_replacement: bool,
}

/// What a source knows about the time of a payment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    /// The payment existed at this time, in Unix seconds.
    pub(super) by: u64,
    /// Since this time, the source would have noticed the payment at once.
    pub(super) watched_since: u64,
}

impl Arrival {
    pub(super) const UNKNOWN: Self = Self::by(u64::MAX);

    pub(super) const fn by(time: u64) -> Self {
        Self { by: time, watched_since: u64::MAX }
    }

    /// The time that counts for the invoice, in Unix seconds.
    fn time(self, record: &Record, now: u64) -> u64 {
        let (terms, time) = (record.invoice.terms, self.by.min(now));
        let is_in_doubt = record.is_end_unseen
            && self.watched_since > terms.created_at
            && time <= terms.last_second().saturating_add(UNKNOWN_TIME_GRACE_S);
        if is_in_doubt { time.min(terms.last_second()) } else { time }
    }
}

/// The state of a deposit, as a source sees it.
pub(super) type Report = (Deposit, Arrival);

impl Deposit {
    pub(super) fn new(
        invoice: InvoiceId,
        (output, amount): (OutPoint, bitcoin::Amount),
        inputs: &[OutPoint],
        state: PaymentState,
    ) -> Self {
        // All coinbase transactions have the null outpoint, which is no conflict.
        let inputs = inputs.iter().copied().filter(|it| !it.is_null()).collect();
        Self {
            output,
            amount: amount.into(),
            invoice,
            state,
            inputs,
            ancestors: Vec::new(),
            block: None,
            seen_at: 0,
            has_replacement: false,
        }
    }

    /// The report for a deposit that is neither in a block nor in the mempool. `replacement` is the
    /// search for a transaction that has taken its coins. Without one, a miner can still confirm it.
    pub(super) fn missing(&self, replacement: Lookup<Txid>, now: u64) -> Option<Report> {
        let is_gone = match replacement {
            Lookup::Found(_) => true,
            // Mempools have dropped it by now. If it confirms all the same, it keeps its time.
            Lookup::Absent(()) => now.saturating_sub(self.seen_at) > MEMPOOL_EXPIRY_S,
            Lookup::Unknown => false,
        };
        self.moved(if is_gone { PaymentState::Gone } else { PaymentState::Unconfirmed })
    }

    /// The report of a new state; `None` if the state is the old one.
    pub(super) fn moved(&self, state: PaymentState) -> Option<Report> {
        (state != self.state)
            .then(|| (Self { state, block: None, ..self.clone() }, Arrival::UNKNOWN))
    }

    /// Whether a `report` about the same output changes nothing.
    pub(super) fn agrees_with(&self, report: &Self) -> bool {
        let has_other_block = self.block.zip(report.block).is_some_and(|(old, new)| old != new);
        self.state == report.state
            && self.amount == report.amount
            && self.inputs == report.inputs
            && !has_other_block
    }

    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.output.txid != other.output.txid
            && self.inputs.iter().any(|input| other.inputs.contains(input))
    }

    const fn source(&self) -> PaymentSource {
        PaymentSource::Bitcoin(self.output)
    }
}

/// All deposits whose state can change.
pub(super) fn deposits(read: &ReadTransaction) -> Result<Vec<Deposit>, StoreError> {
    decode_all(&read.open_table(DEPOSITS)?)
}

fn decode_all(
    deposits: &impl ReadableTable<[u8; 36], &'static [u8]>,
) -> Result<Vec<Deposit>, StoreError> {
    deposits.iter()?.map(|entry| store::decode(entry?.1.value(), NAME)).collect()
}

fn key(output: OutPoint) -> [u8; 36] {
    let mut key = [0; 36];
    key[..32].copy_from_slice(output.txid.as_byte_array());
    key[32..].copy_from_slice(&output.vout.to_be_bytes());
    key
}

/// Records the reports of one poll. Each invoice changes once, so no notification shows a payment
/// beside its replacement. Returns these invoices.
pub(super) fn apply(
    transaction: &WriteTransaction,
    reports: Vec<Report>,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    if reports.is_empty() {
        return Ok(Vec::new());
    }
    let mut by_invoice = BTreeMap::<u128, (Vec<Deposit>, Vec<Report>)>::new();
    for report in reports {
        by_invoice.entry(report.0.invoice.0).or_default().1.push(report);
    }
    for deposit in decode_all(&transaction.open_table(DEPOSITS)?)? {
        by_invoice.entry(deposit.invoice.0).and_modify(|(known, _)| known.push(deposit));
    }
    let mut changed = Vec::new();
    for (id, (mut known, reports)) in by_invoice {
        let id = InvoiceId(id);
        record::update(transaction, id, now, |record| change(record, &mut known, reports, now))?;
        let mut table = transaction.open_table(DEPOSITS)?;
        for deposit in &known {
            store::put(&mut table, NAME, key(deposit.output), deposit)?;
        }
        changed.push(id);
    }
    Ok(changed)
}

/// Applies reports to an invoice and to its `known` deposits.
fn change(record: &mut Record, known: &mut Vec<Deposit>, reports: Vec<Report>, now: Now) {
    let before = record.clone();
    let mut arrivals = BTreeMap::new();
    for (report, arrival) in reports {
        if report.state != PaymentState::Gone {
            arrivals.insert(report.output.txid, arrival);
        }
        match known.iter_mut().find(|it| it.output == report.output) {
            Some(old) => {
                old.state = report.state;
                old.block = report.block;
                // A server can overstate an unconfirmed payment. The proof brings the true amount.
                old.amount = report.amount;
                if !report.inputs.is_empty() {
                    old.inputs = report.inputs;
                }
                if !report.ancestors.is_empty() {
                    old.ancestors = report.ancestors;
                }
            }
            None => known.push(Deposit { seen_at: now.time, ..report }),
        }
    }
    // Of two conflicting transactions, the confirmed one wins, or else the one in this poll.
    let rank = |it: &Deposit| match it.state {
        PaymentState::Gone => 0,
        PaymentState::Unconfirmed => 1 + u8::from(arrivals.contains_key(&it.output.txid)),
        _ => 3 + u8::from(arrivals.contains_key(&it.output.txid)),
    };
    let all = known.clone();
    for deposit in known.iter_mut() {
        if all
            .iter()
            .any(|conflict| conflict.conflicts_with(deposit) && rank(conflict) > rank(deposit))
        {
            deposit.state = PaymentState::Gone;
        }
    }
    let mut times = BTreeMap::new();
    for (&txid, arrival) in &arrivals {
        let own = arrival.time(&before, now.time);
        let inherited = inherited_time(&before, known, txid, now);
        times.insert(txid, inherited.map_or(own, |time| time.min(own)));
    }
    for deposit in known.iter() {
        let Deposit { amount, state, output, .. } = *deposit;
        // Keep the first recorded time, because a block's timestamp can precede its transactions.
        let first = payment(&before, deposit).map(|it| it.received_at);
        let received_at = first.or(times.get(&output.txid).copied()).unwrap_or(now.time);
        let source = deposit.source();
        record.invoice.record(Payment { source, amount, fee: Msat::ZERO, received_at, state });
    }
}

fn payment<'r>(record: &'r Record, deposit: &Deposit) -> Option<&'r Payment> {
    record.invoice.payments.iter().find(|it| it.source == deposit.source())
}

/// The arrival time that `replacement` inherits, if it is new and replaces earlier payments.
fn inherited_time(
    before: &Record,
    known: &mut [Deposit],
    replacement: Txid,
    now: Now,
) -> Option<u64> {
    let outputs: Vec<_> =
        known.iter().filter(|it| it.output.txid == replacement).cloned().collect();
    let is_new = |it: &&Deposit| it.state != PaymentState::Gone && payment(before, it).is_none();
    let new = outputs.first().filter(is_new)?;
    let is_replaced = |it: &Deposit| {
        // If the payer has replaced the old payment's parent transaction, the two payments share no
        // input. So a payment that vanishes in this poll counts as replaced too.
        let was_present = payment(before, it).is_some_and(|it| it.state != PaymentState::Gone);
        it.state == PaymentState::Gone
            && !it.has_replacement
            && (it.conflicts_with(new) || was_present)
    };
    let replaced = known.iter().filter(|it| is_replaced(it));
    let replaced: Vec<_> = replaced.filter_map(|it| payment(before, it)).collect();
    let time = replaced.iter().map(|it| it.received_at).max()?;
    // A larger replacement inherits the time only if the invoice was fully paid. Otherwise a payer
    // could lock in the exchange rate with a few timely satoshis, and pay the rest much later.
    let is_no_larger = outputs.iter().map(|it| it.amount).sum::<Msat>()
        <= replaced.iter().map(|it| it.amount).sum();
    let gone = replaced.iter().filter(|it| it.state == PaymentState::Gone);
    let was_paid = before.summary(now).due <= gone.map(|it| it.amount).sum();
    if !is_no_larger && !was_paid {
        return None;
    }
    known.iter_mut().filter(|it| is_replaced(it)).for_each(|it| it.has_replacement = true);
    Some(time)
}

/// Takes back the confirmations of the blocks above `height`.
pub(super) fn revert(
    transaction: &WriteTransaction,
    height: u32,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut all = decode_all(&transaction.open_table(DEPOSITS)?)?;
    all.retain(|it| matches!(it.state, PaymentState::InBlock(block) if block > height));
    let reports = all.iter().filter_map(|it| it.moved(PaymentState::Unconfirmed));
    apply(transaction, reports.collect(), now)
}

/// Forgets the deposits that are deep in the chain, or long gone.
pub(super) fn prune(transaction: &WriteTransaction, now: Now) -> Result<(), StoreError> {
    let is_kept = |deposit: Deposit| match deposit.state {
        PaymentState::InBlock(height) => now.tip.saturating_sub(height) < MAX_DEPTH,
        PaymentState::Gone => now.time.saturating_sub(deposit.seen_at) < 2 * MEMPOOL_EXPIRY_S,
        _ => true,
    };
    let mut deposits = transaction.open_table(DEPOSITS)?;
    Ok(deposits.retain(|_, deposit| store::decode(deposit, NAME).map_or(true, is_kept))?)
}
