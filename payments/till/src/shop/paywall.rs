//! What a shop and the payment methods of its paywall know about each other.

use std::sync::{Arc, Weak};

use warpline_money::{Currency, Rate};

use super::Shop;
use crate::AttachedPayments;

impl Shop {
    /// Adds the warning of `payments` to the shop's health, while they exist.
    pub(crate) fn watch_paywall(&self, payments: &Arc<dyn AttachedPayments>) {
        let mut all = self.inner.paywalls.lock();
        all.retain(|it| it.upgrade().is_some_and(|it| !Arc::ptr_eq(&it, payments)));
        all.push(Arc::downgrade(payments));
    }

    pub(super) fn paywall_warnings(&self) -> Vec<String> {
        let all = self.inner.paywalls.lock();
        all.iter().filter_map(Weak::upgrade).filter_map(|it| it.warning()).collect()
    }

    /// The newest rate that the books have seen, of any age. This asks no source.
    pub(crate) fn last_rate(&self, currency: Currency) -> Option<Rate> {
        self.inner.noted_rate.lock().map(|(_, rate)| rate).filter(|it| it.currency == currency)
    }
}
