//! Finds invoices by their order, their status, a text or their time.

use warpline_money::Status;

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
    /// The first second in which the invoice may have been made, in Unix time.
    pub(crate) from: u64,
    /// The last such second.
    pub(crate) until: u64,
}

impl Default for Filter {
    fn default() -> Self {
        Self { orders: Vec::new(), statuses: Vec::new(), text: None, from: 0, until: u64::MAX }
    }
}

impl Filter {
    /// `text` is the filter's text in lower case.
    fn accepts(&self, record: &Record, text: Option<&str>, now: Now) -> bool {
        (self.orders.is_empty() || record.order_id().is_some_and(|it| self.orders.contains(&it)))
            && (self.statuses.is_empty() || self.statuses.contains(&record.summary(now).status))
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

    /// The paid invoice of the order in a title such as `Refund of order 1042; broken`, which WooCommerce's plugin writes.
    pub(crate) fn order_in(&self, title: &str) -> Result<Option<Record>, StoreError> {
        let mut words =
            title.split_whitespace().skip_while(|it| !it.eq_ignore_ascii_case("order")).skip(1);
        let Some(word) = words.next().map(|it| it.trim_end_matches([';', ',', ':', '.'])) else {
            return Ok(None);
        };
        let filter = Filter {
            orders: vec![word.to_owned(), word.trim_start_matches('#').to_owned()],
            ..Filter::default()
        };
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
