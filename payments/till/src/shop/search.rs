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

/// What an invoice must match. An empty list accepts every invoice, and so does the default.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    pub(crate) orders: Vec<String>,
    pub(crate) statuses: Vec<Status>,
    /// The start of one of the invoice's terms. Case and outer spaces do not count.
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
        self.find(filter, (skip, take), None)
    }

    /// The same among the invoices that have [failed](search::has_failed), and for which `also` is true.
    pub(crate) fn search_where(
        &self,
        filter: &Filter,
        skip: usize,
        take: usize,
        also: impl Fn(&Record) -> bool,
    ) -> Result<Vec<Record>, StoreError> {
        self.find(filter, (skip, take), Some(&|it| search::has_failed(it) && also(it)))
    }

    /// `of_failed` accepts only invoices that have [failed](search::has_failed).
    fn find(
        &self,
        filter: &Filter,
        (mut skip, take): (usize, usize),
        of_failed: Option<&dyn Fn(&Record) -> bool>,
    ) -> Result<Vec<Record>, StoreError> {
        let (now, read) = (self.now(), self.store().read()?);
        let text = filter.text.as_ref().map(|text| text.trim().to_lowercase());
        let candidates = match &text {
            _ if !filter.orders.is_empty() => Candidates::of_orders(&filter.orders),
            Some(text) => Candidates::with_text(text),
            None if of_failed.is_some() => Candidates::failed(),
            None if !filter.statuses.is_empty() => Candidates::with_statuses(&filter.statuses, now),
            None => Candidates::ALL,
        };
        let mut found = Vec::new();
        candidates.each(&read, filter.from..=filter.until, |id| {
            let record = record::readable(record::get(&read, id))?;
            let record = record.filter(|it| of_failed.is_none_or(|also| also(it)));
            match record.filter(|it| filter.accepts(it, text.as_deref(), now)) {
                Some(_) if skip > 0 => skip -= 1,
                record => found.extend(record.filter(|_| take > 0)),
            }
            Ok(found.len() < take)
        })?;
        Ok(found)
    }

    /// Visits the invoices that were made since a time in Unix seconds, the oldest first.
    pub(crate) fn each_since(
        &self,
        since_s: u64,
        visit: impl FnMut(Record),
    ) -> Result<(), StoreError> {
        record::each_since(&self.store().read()?, since_s, visit)
    }
}
