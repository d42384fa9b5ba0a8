//! Orders channels from a provider (LSPS2, bLIP 52), and stays connected to it.

use std::{
    collections::HashMap,
    net::ToSocketAddrs as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use ldk_node::{
    Node, NodeError,
    lightning_invoice::{Bolt11Invoice, Bolt11InvoiceDescription},
    lightning_liquidity::lsps0::ser::LSPSDateTime,
};
use parking_lot::Mutex;
use warpline_money::Msat;

use crate::{chain::now, options::ProviderOptions};

/// The validity of an offer that bLIP 52 recommends at least, in seconds.
const USUAL_OFFER_S: u64 = 600;

/// The ends of the offers that the node has taken.
///
/// An invoice must not outlive its offer, but LDK Node does not return `valid_until`. Its log shows each
/// message that it sends, so the value comes from there.
#[derive(Default)]
pub(crate) struct Offers {
    /// The number of orders under way.
    ordering: AtomicUsize,
    /// The earliest end in Unix seconds, by the amount of the order in millisatoshis.
    ends: Mutex<HashMap<u64, u64>>,
}

impl Offers {
    /// Whether the log can contain an order now.
    pub(crate) fn is_ordering(&self) -> bool {
        self.ordering.load(Relaxed) > 0
    }

    /// Notes the end of the offer if this line of the log shows an order.
    pub(crate) fn read(&self, line: &str) {
        if !line.starts_with("Enqueueing message") || !line.contains("lsps2.buy") {
            return;
        }
        let member = |name: &str| {
            let (_, rest) = line.split_once(&format!(r#"\"{name}\":\""#))?;
            Some(rest.split_once('\\')?.0)
        };
        let amount = member("payment_size_msat").and_then(|it| it.parse().ok());
        let end = member("valid_until").and_then(|it| it.parse::<LSPSDateTime>().ok());
        if let Some((amount, end)) = amount.zip(end) {
            let end = u64::try_from(end.0.timestamp()).unwrap_or(0);
            self.ends.lock().entry(amount).and_modify(|it| *it = end.min(*it)).or_insert(end);
        }
    }
}

/// The node's side of its dealings with a provider.
pub(crate) struct Supplier {
    options: ProviderOptions,
    offers: Arc<Offers>,
    /// Why the last order has failed.
    refusal: Mutex<Option<String>>,
    /// Why the last connection has failed.
    absence: Mutex<Option<String>>,
}

impl Supplier {
    pub(crate) fn new(options: ProviderOptions, offers: Arc<Offers>) -> Self {
        Self { options, offers, refusal: Mutex::default(), absence: Mutex::default() }
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.absence.lock().is_some()
    }

    /// What has gone wrong with the provider lately. One sentence each.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let refusal = self.refusal.lock().clone();
        let refusal = refusal.map(|it| format!("The last order of a channel has failed: {it}."));
        self.absence.lock().clone().into_iter().chain(refusal).collect()
    }

    /// Orders a channel. Returns the invoice whose payment opens it, and the end of the offer in Unix
    /// seconds.
    pub(crate) fn order(
        &self,
        node: &Node,
        amount: Msat,
        description: &Bolt11InvoiceDescription,
        valid_for_s: u32,
    ) -> Result<(Bolt11Invoice, u64), String> {
        let (offers, limit) = (&self.offers, max_fee(amount, self.options.max_fee_ppm));
        offers.ordering.fetch_add(1, Relaxed);
        let payments = node.bolt11_payment();
        let invoice = payments.receive_via_jit_channel(
            amount.get(),
            description,
            valid_for_s,
            Some(limit.get()),
        );
        let mut ends = offers.ends.lock();
        let end = ends.get(&amount.get()).copied().unwrap_or_else(|| now() + USUAL_OFFER_S);
        // Another order under way may have the same amount.
        ends.retain(|_, end| *end > now());
        if offers.ordering.fetch_sub(1, Relaxed) == 1 {
            ends.clear();
        }
        drop(ends);
        let ordered = match invoice {
            Ok(_) if end <= now() => Err("the provider's offer has expired".to_owned()),
            Ok(invoice) => Ok((invoice, end)),
            Err(NodeError::LiquidityFeeTooHigh) => Err(format!(
                "the provider wants more than {limit} of a payment of {amount}, which is the limit \
                 (`max_provider_fee_percent`)"
            )),
            Err(NodeError::LiquidityRequestFailed) => Err(format!(
                "the provider sells no channel for a payment of {amount}. Check its smallest and \
                 largest payment, and `provider_token`"
            )),
            Err(error) => Err(format!("the provider does not answer ({error})")),
        };
        *self.refusal.lock() = ordered.as_ref().err().cloned();
        ordered
    }

    /// Connects to the provider if necessary, and returns whether the node is connected.
    pub(crate) fn connect(&self, node: &Node) -> bool {
        let ProviderOptions { node: id, address, .. } = &self.options;
        let peer = node.list_peers().into_iter().find(|it| it.node_id == *id);
        let is_connected = peer.as_ref().is_some_and(|it| it.is_connected) || {
            // LDK never replaces the stored address of a peer, and would try it for ever.
            if peer.is_some_and(|it| it.address != *address) {
                let _ = node.disconnect(*id);
            }
            // LDK tries only the first address of a name.
            let mut found = address.to_socket_addrs().into_iter().flatten();
            let has_channel = node.list_channels().iter().any(|it| it.counterparty_node_id == *id);
            found.any(|it| node.connect(*id, it.into(), false).is_ok())
                && node.connect(*id, address.clone(), has_channel).is_ok()
        };
        let absence = || format!("The Lightning node cannot reach its provider at {address}.");
        *self.absence.lock() = (!is_connected).then(absence);
        is_connected
    }
}

/// The highest fee for a channel that a payment of `amount` opens.
fn max_fee(amount: Msat, ppm: Option<u32>) -> Msat {
    let part = |ppm: u32| {
        let part = u128::from(amount.get()) * u128::from(ppm) / 1_000_000;
        Msat::new(u64::try_from(part).unwrap_or(u64::MAX))
    };
    // A channel costs a transaction, whatever its size. So small payments get a larger share.
    ppm.map_or_else(|| part(20_000).max(Msat::from_sat(5_000)).min(part(100_000)), part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_for_the_fee_follows_the_amount() {
        for (sat, ppm, limit) in [
            (25_000, None, 2_500),
            (100_000, None, 5_000),
            (1_000_000, None, 20_000),
            (25_000, Some(500_000), 12_500),
            (25_000, Some(0), 0),
        ] {
            assert_eq!(max_fee(Msat::from_sat(sat), ppm), Msat::from_sat(limit));
        }
    }
}
