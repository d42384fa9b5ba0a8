//! The audit log: each movement of money, and each decision by a person or by the
//! [policy](crate::Policy).
//!
//! Each entry is a line of JSON, written in the same transaction as its event. A [`Seal`] covers
//! all earlier entries. The machine's owner can rewrite the log, but it then contradicts the seals
//! that auditors have kept (`docs/design/money.md#the-audit-log`).

mod check;
mod export;

use std::{fmt, str::FromStr};

use bitcoin::hashes::{Hash as _, sha256};
use jiff::Timestamp;
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use serde_json::{Map, Value, json};
use warpline_money::{Change, Decision, Msat, TransferState, TransferStep, Verdict};

pub use self::check::{AuditError, check};
pub(crate) use self::export::{Format, Selection, escape_formula};
use super::{PullTerms, TransferOptions, payments::payment_id, record};
use crate::{Background, Problem, Record, Transfer, store::StoreError};

/// The hash of the seal after an entry, and the entry.
type Stored = ([u8; 32], &'static [u8]);
const ENTRIES: TableDefinition<'_, u64, Stored> = TableDefinition::new("audit log");

/// The length of the audit log, and the head of its hash chain.
///
/// The text form is `LENGTH-HASH`. An empty log has the zero hash. The next hash is the SHA-256 of
/// two concatenated hex strings: the previous hash, and the entry's SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The number of entries.
    pub entries: u64,
    hash: sha256::Hash,
}

impl Seal {
    /// The seal of an empty log.
    fn empty() -> Self {
        Self { entries: 0, hash: sha256::Hash::all_zeros() }
    }

    /// The seal after another entry.
    fn after(self, entry: sha256::Hash) -> Self {
        let hash = sha256::Hash::hash(format!("{}{entry}", self.hash).as_bytes());
        Self { entries: self.entries + 1, hash }
    }
}

impl fmt::Display for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.entries, self.hash)
    }
}

/// A text is not a seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a seal is a number, a hyphen and 64 hexadecimal digits")]
pub struct InvalidSeal;

impl FromStr for Seal {
    type Err = InvalidSeal;

    fn from_str(text: &str) -> Result<Self, InvalidSeal> {
        let (entries, hash) = text.trim().split_once('-').ok_or(InvalidSeal)?;
        let entries = entries.parse().map_err(|_| InvalidSeal)?;
        Ok(Self { entries, hash: hash.parse().map_err(|_| InvalidSeal)? })
    }
}

/// Who has caused a change, and why.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cause {
    /// The name of a person, or `policy`.
    pub(crate) by: Option<String>,
    /// The label of the key in the request.
    pub(crate) key: Option<String>,
    pub(crate) reason: Option<String>,
    /// If a transfer fails, the reason as a code that pages can translate.
    pub(crate) problem: Option<Problem>,
}

impl Cause {
    pub(crate) fn problem(problem: Problem) -> Self {
        Self { problem: Some(problem), ..Self::default() }
    }

    /// A request with a key of the API.
    pub(crate) fn key(label: &str) -> Self {
        Self { key: Some(label.to_owned()), ..Self::default() }
    }
}

/// Adds an entry at the time `now`, in Unix seconds. Fields without a value are left out.
pub(crate) fn append(
    transaction: &WriteTransaction,
    now: u64,
    event: &str,
    details: Value,
) -> Result<(), StoreError> {
    let mut entries = transaction.open_table(ENTRIES)?;
    let seal = newest(&entries)?;
    let mut line = Map::new();
    line.insert("entry".to_owned(), json!(seal.entries + 1));
    line.insert("event".to_owned(), json!(event));
    line.insert("time".to_owned(), json!(time(now)));
    if let Value::Object(details) = details {
        line.extend(details.into_iter().filter(|(_, value)| !value.is_null()));
    }
    let line = Value::Object(line).to_string();
    let seal = seal.after(sha256::Hash::hash(line.as_bytes()));
    let replaced = entries.insert(seal.entries, (seal.hash.to_byte_array(), line.as_bytes()))?;
    assert!(replaced.is_none(), "the audit log is append-only");
    Ok(())
}

/// Rebuilds a seal from the key and hash of a table row.
fn stored(entries: u64, hash: [u8; 32]) -> Seal {
    Seal { entries, hash: sha256::Hash::from_byte_array(hash) }
}

fn time(unix_s: u64) -> String {
    let time = i64::try_from(unix_s).ok().and_then(|time| Timestamp::from_second(time).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

/// The number of satoshis, as in the books.
pub(crate) fn satoshis(amount: Msat) -> String {
    amount.to_string().trim_end_matches(" sat").to_owned()
}

/// Records a state transition of an outgoing transfer, or its creation if `step` is `None`.
pub(crate) fn transfer(
    transaction: &WriteTransaction,
    now: u64,
    transfer: &Transfer,
    step: Option<&TransferStep>,
    cause: Cause,
) -> Result<(), StoreError> {
    let fee = match transfer.state {
        TransferState::Sent { fee, .. } => Some(satoshis(fee)),
        _ => None,
    };
    let invoice = match transfer.invoice() {
        Some(invoice) => record::get_in(transaction, invoice)?,
        None => None,
    };
    let Background { metadata, receiver, .. } = &transfer.background;
    let is_new = step.is_none();
    let PullTerms { name, price, needs_approval, .. } = match is_new {
        true => TransferOptions::of(transaction, transfer.id)?.pull,
        false => PullTerms::default(),
    };
    let has_receiver_details =
        matches!(step, Some(TransferStep::Name { .. })) || (is_new && !receiver.is_empty());
    let details = json!({
        "by": cause.by,
        "metadata": (is_new && !metadata.is_empty()).then_some(metadata),
        "fee": fee,
        "invoice": transfer.invoice(),
        "key": cause.key.or_else(|| is_new.then(|| transfer.ordered_by.clone())),
        "name": Some(name).filter(|name| !name.is_empty()),
        "needsApproval": needs_approval.then_some(true),
        "order": invoice.as_ref().and_then(Record::order_id),
        "price": price,
        "proof": transfer.state.proof().map(|proof| proof.to_string()),
        "receiver": has_receiver_details.then_some(receiver),
        "reason": cause.reason.as_deref().or(transfer.state.reason()),
        "satoshis": satoshis(transfer.amount),
        "to": transfer.state.receiver(),
        "transfer": transfer.id,
    });
    let event = format!("{} {}", transfer.kind.name(), step.map_or("ordered", event_verb));
    append(transaction, now, &event, details)
}

/// The verb that names a step in the audit log.
const fn event_verb(step: &TransferStep) -> &'static str {
    match step {
        TransferStep::Name { .. } => "claimed",
        TransferStep::Judge { verdict: Verdict::Allow, .. } => "allowed",
        TransferStep::Judge { verdict: Verdict::Hold { .. }, .. } => "held",
        TransferStep::Judge { verdict: Verdict::Refuse { .. }, .. } => "refused",
        TransferStep::Release => "released",
        TransferStep::Refuse { .. } | TransferStep::Fail { .. } => "failed",
        TransferStep::LeaveToMerchant { .. } => "left to the merchant",
        TransferStep::Send { .. } => "started",
        TransferStep::PaidByHand { .. }
        | TransferStep::PaidByBank { .. }
        | TransferStep::Succeed { .. } => "sent",
        TransferStep::Return { .. } => "returned",
        TransferStep::Cancel { .. } | TransferStep::Withdraw { .. } => "cancelled",
    }
}

/// Records a final payment to an invoice. Other changes of an invoice need no entry, because they
/// follow from its payments and the time.
pub(crate) fn received(
    transaction: &WriteTransaction,
    now: u64,
    record: &Record,
    change: &Change,
) -> Result<(), StoreError> {
    let Change::PaymentSettled { source, is_late } = change else { return Ok(()) };
    let payment = record.invoice.payments.iter().find(|it| it.source == *source);
    let Some(payment) = payment else { return Ok(()) };
    let details = json!({
        "metadata": record.metadata,
        "fee": satoshis(payment.fee),
        "invoice": record.id,
        "late": is_late.then_some(true),
        "order": record.order_id(),
        "price": record.price.to_string(),
        "proof": payment_id(source),
        "satoshis": satoshis(payment.amount),
    });
    append(transaction, now, "customer's payment received", details)
}

/// Records that a person or a program has decided about an invoice.
pub(crate) fn decided(
    transaction: &WriteTransaction,
    now: u64,
    record: &Record,
    decision: Decision,
    key: &str,
) -> Result<(), StoreError> {
    let event = match decision {
        Decision::Settled => "invoice marked as settled",
        Decision::Invalid => "invoice marked as invalid",
    };
    let details = json!({ "invoice": record.id, "key": key, "order": record.order_id() });
    append(transaction, now, event, details)
}

/// Creates the table, so that readers find it.
pub(crate) fn create_table(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(ENTRIES)?;
    Ok(())
}

/// The seal of the whole log.
pub(crate) fn seal(read: &ReadTransaction) -> Result<Seal, StoreError> {
    newest(&read.open_table(ENTRIES)?)
}

/// Reads up to `take` entries, the newest first, after the first `skip` of them.
pub(crate) fn latest(
    read: &ReadTransaction,
    skip: usize,
    take: usize,
) -> Result<Vec<Map<String, Value>>, StoreError> {
    let entries = read.open_table(ENTRIES)?;
    let last = newest(&entries)?.entries.saturating_sub(skip as u64);
    let entries = entries.range(..=last)?.rev().take(take);
    entries.map(|entry| crate::store::decode(entry?.1.value().1, "audit log")).collect()
}

/// The seal after the last entry.
fn newest(entries: &impl ReadableTable<u64, Stored>) -> Result<Seal, StoreError> {
    let newest = entries.last()?;
    Ok(newest.map_or(Seal::empty(), |(number, entry)| stored(number.value(), entry.value().0)))
}
