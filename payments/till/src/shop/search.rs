//! Finds invoices by their order, their status, a text or their time.

use warpline_money::{Price, Status};

use super::Shop;
use crate::{
    Record,
    ledger::{
        Now,
        index::search::{self, Candidates},
        record,
    },
    store::StoreError,
};

/// How many invoices with the same order number `order_in` considers. Each checkout attempt can
/// make one.
const MAX_ATTEMPTS: usize = 100;

/// What an invoice must match. An empty list accepts every invoice, and so does the default.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    pub(crate) orders: Vec<String>,
    pub(crate) statuses: Vec<Status>,
    /// A prefix of a searchable text of the invoice, such as its order number or address. Case and
    /// outer spaces do not count.
    pub(crate) text: Option<String>,
    /// The exact price. An amount of bitcoin also matches the converted price.
    pub(crate) price: Option<Price>,
    /// The first second in which the invoice may have been made, in Unix time.
    pub(crate) from: u64,
    /// The last such second.
    pub(crate) until: u64,
}

impl Default for Filter {
    fn default() -> Self {
        Self {
            orders: Vec::new(),
            statuses: Vec::new(),
            text: None,
            price: None,
            from: 0,
            until: u64::MAX,
        }
    }
}

impl Filter {
    /// This filter, for the invoices with exactly this price.
    pub(crate) fn with_price(&self, price: Price) -> Self {
        // The index has the price and its bitcoin as texts.
        let amount = price.in_bitcoin().map_or(price.amount(), |it| it.in_bitcoin());
        Self { text: Some(amount.normalize().to_string()), price: Some(price), ..self.clone() }
    }

    /// `text` is the filter's text in lower case.
    fn accepts(&self, record: &Record, text: Option<&str>, now: Now) -> bool {
        (self.orders.is_empty() || record.order_id().is_some_and(|it| self.orders.contains(&it)))
            && (self.statuses.is_empty() || self.statuses.contains(&record.summary(now).status))
            && self.price.is_none_or(|price| match price.in_bitcoin() {
                Some(amount) => amount == record.invoice.terms.amount,
                None => price == record.price,
            })
            && text.is_none_or(|text| search::has_text(record, text))
    }
}

impl Shop {
    /// Returns up to `take` invoices that match, the newest first, after the first `skip` of them.
    pub(crate) fn search(
        &self,
        filter: &Filter,
        skip: usize,
        take: usize,
    ) -> Result<Vec<Record>, StoreError> {
        self.find(filter, (skip, take), false)
    }

    /// Like [`search`](Self::search), among the invoices with [money](Record::unassigned_amount)
    /// that the merchant has yet to keep or refund.
    pub(crate) fn undecided(
        &self,
        filter: &Filter,
        skip: usize,
        take: usize,
    ) -> Result<Vec<Record>, StoreError> {
        self.find(filter, (skip, take), true)
    }

    /// The paid invoice of the order in a title such as `Refund of order 1042; broken`, in any language. The reason after
    /// the semicolon does not count. Of several order numbers, the longest wins, and then the last.
    pub(crate) fn order_in(&self, title: &str) -> Result<Option<Record>, StoreError> {
        let has_digit = |text: &&str| text.contains(|it: char| it.is_ascii_digit());
        let subject = title.split([';', '；']).find(has_digit).unwrap_or(title);
        // Some scripts put no spaces around a number.
        let words =
            subject.split_whitespace().chain(subject.split(|it: char| !it.is_ascii_graphic()));
        let mut words: Vec<_> = words
            .flat_map(|it| {
                let bare = it.trim_matches(|it: char| !it.is_alphanumeric());
                [
                    it.trim_end_matches([';', ',', ':', '.']),
                    bare,
                    bare.rsplit(['#', ':']).next().unwrap_or(bare),
                ]
            })
            .filter(|it| !it.is_empty())
            .collect();
        words.sort_by_key(|it| it.len());
        words.dedup();
        words.iter().rev().find_map(|it| self.paid_invoice_of(it).transpose()).transpose()
    }

    /// The invoice of an order that has the most money left.
    pub(crate) fn paid_invoice_of(&self, order: &str) -> Result<Option<Record>, StoreError> {
        let filter = Filter { orders: vec![order.to_owned()], ..Filter::default() };
        let paid = self
            .search(&filter, 0, MAX_ATTEMPTS)?
            .into_iter()
            .filter(|it| it.has_payments() && it.remittance.is_none());
        Ok(paid.max_by_key(|it| it.total_received().minus(it.assigned.refunded)))
    }

    fn find(
        &self,
        filter: &Filter,
        (mut skip, take): (usize, usize),
        is_undecided: bool,
    ) -> Result<Vec<Record>, StoreError> {
        let (now, read) = (self.now(), self.store().read()?);
        let text = filter.text.as_ref().map(|text| text.trim().to_lowercase());
        let candidates = match &text {
            _ if !filter.orders.is_empty() => Candidates::of_orders(&filter.orders),
            Some(text) => Candidates::with_text(text),
            None if is_undecided => Candidates::with_unassigned_amount(),
            None if !filter.statuses.is_empty() => Candidates::with_statuses(&filter.statuses, now),
            None => Candidates::ALL,
        };
        let mut found = Vec::new();
        candidates.each(&read, filter.from..=filter.until, |id| {
            let record = record::skip_damaged(record::get(&read, id))?;
            let record = record.filter(|it| !is_undecided || it.unassigned_amount(now).is_some());
            match record.filter(|it| filter.accepts(it, text.as_deref(), now)) {
                Some(_) if skip > 0 => skip -= 1,
                record => found.extend(record.filter(|_| take > 0)),
            }
            Ok(found.len() < take)
        })?;
        Ok(found)
    }
}
