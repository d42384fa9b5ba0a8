//! Finds the invoices that can match a search. The caller checks each of them.
//!
//! A key consists of a [`Kind`], a search term, a zero byte, the invoice's time of creation, and
//! its identifier. So the invoices with one term are sorted by creation, like the table `TIMELINE`.
//! No key depends on the clock or on the bitcoin tip, because both change without a write to each
//! invoice, and can go back.

use std::{collections::BTreeSet, ops::RangeInclusive};

use redb::{ReadTransaction, TableDefinition, WriteTransaction};
use serde_json::Value;
use warpline_money::{Payment, PaymentState, Status, Terms};

use crate::{
    InvoiceId, Record,
    ledger::{Now, payments, record::TIMELINE},
    store::StoreError,
};

const KEYS: TableDefinition<'_, &[u8], ()> = TableDefinition::new("index: invoices");
/// About this many keys take as long to read as one invoice.
const KEYS_PER_INVOICE: usize = 64;

/// The time at which an invoice was made, and its identifier.
type TimelineKey = (u64, u128);

/// What the term of a key is. The numbers are stored.
#[derive(Clone, Copy)]
enum Kind {
    /// The order number in lower case.
    Order = 0,
    /// Another text that a person has chosen, in lower case.
    Word = 1,
    /// An identifier, an address or an amount, in lower case.
    Code = 2,
    /// The eventual status: after the expiry, and with all mined payments fully confirmed.
    Outcome = 3,
    /// The last second in which the invoice can be new.
    Expiry = 4,
    /// The height of the bitcoin block from which all payments are final.
    Height = 5,
    /// An empty term for the invoices that end with [money](Record::unassigned_amount) that the
    /// merchant has neither kept nor refunded.
    Open = 6,
}

impl Kind {
    /// The start of the keys whose term starts with `term`.
    fn start(self, term: &[u8]) -> Vec<u8> {
        // The start of a code is selective enough, and a Lightning invoice has hundreds of characters.
        let max = if matches!(self, Self::Code) { 20 } else { 128 };
        [&[self as u8], &term[..term.len().min(max)]].concat()
    }

    fn key(self, term: &[u8], (time, id): TimelineKey) -> Vec<u8> {
        [&self.start(term)[..], &[0], &time.to_be_bytes(), &id.to_be_bytes()].concat()
    }
}

fn timeline_key(key: &[u8]) -> TimelineKey {
    let (rest, id) = key.split_last_chunk().unwrap_or((&[], &[0; 16]));
    (u64::from_be_bytes(*rest.last_chunk().unwrap_or(&[0; 8])), u128::from_be_bytes(*id))
}

/// The texts that a prefix search matches, in lower case.
fn texts(record: &Record) -> impl Iterator<Item = (Kind, String)> {
    let email = record.metadata.get("buyerEmail").and_then(Value::as_str).map(str::to_owned);
    let words = email.into_iter().chain(record.options.search_terms.iter().cloned());
    let has_price = !record.awaits_amount();
    let own = [
        Some(record.id.to_string()),
        has_price.then(|| record.price.amount().to_string()),
        (has_price && record.has_bitcoin_price())
            .then(|| payments::in_bitcoin(record.invoice.terms.amount)),
        record.address.as_ref().map(|address| address.assume_checked_ref().to_string()),
        record.account.as_ref().map(|account| account.address.to_string()),
    ];
    let requests = record.requests.iter();
    let codes = (own.into_iter().flatten())
        .chain(requests.flat_map(|it| [it.bolt11.clone(), it.payment_hash.to_string()]))
        .chain(record.offers.iter().map(|offer| offer.address.to_string()))
        .chain(record.invoice.payments.iter().map(|it| payments::payment_id(&it.source)));
    (record.order_id().into_iter().map(|it| (Kind::Order, it)))
        .chain(words.map(|it| (Kind::Word, it)))
        .chain(codes.map(|it| (Kind::Code, it)))
        .map(|(kind, text)| (kind, text.to_lowercase()))
}

/// Whether one of the invoice's texts starts with `text`, which is in lower case.
pub(crate) fn has_text(record: &Record, text: &str) -> bool {
    texts(record).any(|(_, it)| it.starts_with(text))
}

const fn outcome(status: Status) -> &'static [u8] {
    match status {
        Status::New => b"n",
        Status::Processing => b"p",
        Status::Settled => b"s",
        Status::Expired => b"e",
        Status::Invalid => b"i",
    }
}

fn keys(record: &Record) -> BTreeSet<Vec<u8>> {
    let invoice = &record.invoice;
    let terms = invoice.terms;
    let timeline_key = (terms.created_at, record.id.0);
    let mut keys: BTreeSet<_> =
        texts(record).map(|(kind, it)| kind.key(it.as_bytes(), timeline_key)).collect();
    let status = invoice.summary(u64::MAX, u32::MAX).status;
    keys.insert(Kind::Outcome.key(outcome(status), timeline_key));
    if status != Status::Settled {
        let end = if record.awaits_final_poll() { u64::MAX } else { terms.last_second() };
        keys.insert(Kind::Expiry.key(&end.to_be_bytes(), timeline_key));
    }
    keys.extend(
        record
            .unassigned_amount(Now { time: u64::MAX, tip: u32::MAX })
            .map(|_| Kind::Open.key(&[], timeline_key)),
    );
    let final_from = |payment: &Payment| {
        let PaymentState::InBlock(height) = payment.state else { return None };
        // A payment above the price can need more confirmations than the invoice.
        let needed = terms.confirmations.max(Terms::new(payment.amount, 0, 0).confirmations);
        Some(u64::from(height) + u64::from(needed) - 1)
    };
    let height = invoice.payments.iter().filter_map(final_from).max();
    keys.extend(height.map(|height| Kind::Height.key(&height.to_be_bytes(), timeline_key)));
    keys
}

/// Replaces the keys of an `old` invoice with those of the `new` ones.
pub(super) fn replace(
    transaction: &WriteTransaction,
    old: Option<&Record>,
    new: &[Record],
) -> Result<(), StoreError> {
    let old = old.map(keys).unwrap_or_default();
    let new: BTreeSet<_> = new.iter().flat_map(keys).collect();
    let mut table = transaction.open_table(KEYS)?;
    for key in old.difference(&new) {
        table.remove(&key[..])?;
    }
    for key in new.difference(&old) {
        table.insert(&key[..], ())?;
    }
    Ok(())
}

pub(super) fn create_table(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(KEYS)?;
    Ok(())
}

/// A contiguous range of index keys.
enum KeyRange {
    Term(Kind, Vec<u8>),
    /// The terms that start with a text.
    Prefix(Kind, String),
    /// The numbers from this one on.
    From(Kind, u64),
}

impl KeyRange {
    /// The invoices in this range. Only a `Term` range is sorted by time and limited to `period`.
    fn timeline_keys(
        &self,
        read: &ReadTransaction,
        period: &RangeInclusive<u64>,
    ) -> Result<impl DoubleEndedIterator<Item = Result<TimelineKey, StoreError>> + use<>, StoreError>
    {
        let (first, last) = match self {
            Self::Term(kind, term) => {
                (kind.key(term, (*period.start(), 0)), kind.key(term, (*period.end(), u128::MAX)))
            }
            // UTF-8 never contains 0xff, so this bound follows all keys with the prefix.
            Self::Prefix(kind, text) => {
                (kind.start(text.as_bytes()), [kind.start(text.as_bytes()), vec![0xff]].concat())
            }
            Self::From(kind, number) => (kind.start(&number.to_be_bytes()), vec![*kind as u8 + 1]),
        };
        let keys = read.open_table(KEYS)?.range_owned(&first[..]..=&last[..])?;
        Ok(keys.map(|entry| Ok(timeline_key(entry?.0.value()))))
    }
}

/// The invoices with a payment that is in a block, and not final at the height `tip`.
pub(super) fn confirming(read: &ReadTransaction, tip: u32) -> Result<Vec<InvoiceId>, StoreError> {
    let timeline_keys =
        KeyRange::From(Kind::Height, u64::from(tip) + 1).timeline_keys(read, &(0..=u64::MAX))?;
    timeline_keys.map(|timeline_key| Ok(InvoiceId(timeline_key?.1))).collect()
}

/// A set of invoices that contains all matches of a search.
pub(crate) struct Candidates(Option<Vec<KeyRange>>);

impl Candidates {
    pub(crate) const ALL: Self = Self(None);

    pub(crate) fn of_orders(orders: &[String]) -> Self {
        let span = |order: &String| KeyRange::Term(Kind::Order, order.to_lowercase().into_bytes());
        Self(Some(orders.iter().map(span).collect()))
    }

    /// `text` is in lower case.
    pub(crate) fn with_text(text: &str) -> Self {
        let spans =
            [Kind::Order, Kind::Word, Kind::Code].map(|it| KeyRange::Prefix(it, text.to_owned()));
        Self(Some(spans.into()))
    }

    pub(crate) fn with_unassigned_amount() -> Self {
        Self(Some(vec![KeyRange::Term(Kind::Open, Vec::new())]))
    }

    pub(crate) fn with_statuses(statuses: &[Status], now: Now) -> Self {
        let mut spans = Vec::new();
        for &status in statuses {
            spans.push(KeyRange::Term(Kind::Outcome, outcome(status).to_vec()));
            match status {
                Status::New => spans.push(KeyRange::From(Kind::Expiry, now.time)),
                Status::Processing => {
                    spans.push(KeyRange::From(Kind::Height, u64::from(now.tip) + 1))
                }
                Status::Settled | Status::Expired | Status::Invalid => {}
            }
        }
        Self(Some(spans))
    }

    /// Visits the candidates created in `period`, the newest first, while `visit` returns `true`.
    /// It may also visit other invoices of the period.
    pub(crate) fn each(
        &self,
        read: &ReadTransaction,
        period: RangeInclusive<u64>,
        mut visit: impl FnMut(InvoiceId) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        if period.is_empty() {
            return Ok(());
        }
        let timeline = (*period.start(), 0)..=(*period.end(), u128::MAX);
        let timeline = read.open_table(TIMELINE)?.range_owned(timeline)?;
        let mut timeline = timeline.rev().map(|entry| Ok::<_, StoreError>(entry?.0.value()));
        let spans = match self.0.as_deref() {
            None => return walk(timeline, visit),
            Some([term @ KeyRange::Term(..)]) => {
                return walk(term.timeline_keys(read, &period)?.rev(), visit);
            }
            Some(spans) => spans.iter().map(|span| span.timeline_keys(read, &period)),
        };
        // These keys are not sorted by time, so the newest match is known only after reading them
        // all. That is slow for a common prefix such as `b`, where scanning the newest invoices
        // fills a page at once. So the index scan and the timeline scan are interleaved, and the
        // first to finish ends the search.
        let (mut found, mut visited) = (BTreeSet::new(), None);
        let keys = spans.collect::<Result<Vec<_>, _>>()?.into_iter().flatten();
        for (count, timeline_key) in (1_usize..).zip(keys) {
            found.extend(Some(timeline_key?).filter(|(time, _)| period.contains(time)));
            if count.is_multiple_of(KEYS_PER_INVOICE) {
                visited = timeline.next().transpose()?;
                if !visited.map_or(Ok(false), |(_, id)| visit(InvoiceId(id)))? {
                    return Ok(());
                }
            }
        }
        let rest = found.into_iter().rev().filter(|&it| visited.is_none_or(|last| it < last));
        walk(rest.map(Ok), visit)
    }
}

fn walk(
    timeline_keys: impl Iterator<Item = Result<TimelineKey, StoreError>>,
    mut visit: impl FnMut(InvoiceId) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    for timeline_key in timeline_keys {
        if !visit(InvoiceId(timeline_key?.1))? {
            break;
        }
    }
    Ok(())
}
