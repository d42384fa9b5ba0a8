//! Buys JIT channels from a Lightning service provider (LSPS2, bLIP 52), and stays connected to it.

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

use crate::{clock::now, options::Provider};

/// The validity of an offer that bLIP 52 recommends at least, in seconds.
const DEFAULT_OFFER_VALIDITY_S: u64 = 600;

/// The expiry times of the LSP's fee offers (`opening_fee_params`) that the node has accepted.
///
/// An invoice must not outlive its offer, but LDK Node does not return `valid_until`. Its log shows each
/// message that it sends, so the value comes from there.
#[derive(Default)]
pub(crate) struct FeeOfferExpiries {
    /// The number of purchases in progress.
    pending_orders: AtomicUsize,
    /// The earliest expiry in Unix seconds, by the payment size in millisatoshis.
    expiries: Mutex<HashMap<u64, u64>>,
}

impl FeeOfferExpiries {
    /// Whether the log can contain an `lsps2.buy` request now.
    pub(crate) fn is_ordering(&self) -> bool {
        self.pending_orders.load(Relaxed) > 0
    }

    /// Records the offer's expiry if this line of LDK's log shows an `lsps2.buy` request.
    pub(crate) fn read(&self, line: &str) {
        if !line.starts_with("Enqueueing message") || !line.contains("lsps2.buy") {
            return;
        }
        let member = |name: &str| {
            let (_, rest) = line.split_once(&format!(r#"\"{name}\":\""#))?;
            Some(rest.split_once('\\')?.0)
        };
        let amount = member("payment_size_msat").and_then(|it| it.parse().ok());
        let expires_at = member("valid_until").and_then(|it| it.parse::<LSPSDateTime>().ok());
        if let Some((amount, expires_at)) = amount.zip(expires_at) {
            let expires_at = u64::try_from(expires_at.0.timestamp()).unwrap_or(0);
            self.expiries
                .lock()
                .entry(amount)
                .and_modify(|it| *it = expires_at.min(*it))
                .or_insert(expires_at);
        }
    }
}

pub(crate) struct LspClient {
    options: Provider,
    fee_offers: Arc<FeeOfferExpiries>,
    /// Why the last order has failed.
    order_error: Mutex<Option<String>>,
    /// Why the last connection has failed.
    connection_error: Mutex<Option<String>>,
}

impl LspClient {
    pub(crate) fn new(options: Provider, fee_offers: Arc<FeeOfferExpiries>) -> Self {
        Self {
            options,
            fee_offers,
            order_error: Mutex::default(),
            connection_error: Mutex::default(),
        }
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.connection_error.lock().is_some()
    }

    /// What has gone wrong with the provider lately. One sentence each.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let order_error = self.order_error.lock().clone();
        let order_error =
            order_error.map(|it| format!("The last order of a channel has failed: {it}."));
        self.connection_error.lock().clone().into_iter().chain(order_error).collect()
    }

    /// Buys a JIT channel. Returns the invoice whose payment opens it, and the expiry of the fee
    /// offer in Unix seconds.
    pub(crate) fn order(
        &self,
        node: &Node,
        amount: Msat,
        description: &Bolt11InvoiceDescription,
        valid_for_s: u32,
    ) -> Result<(Bolt11Invoice, u64), String> {
        let (fee_offers, limit) = (&self.fee_offers, max_fee(amount, self.options.max_fee_ppm));
        fee_offers.pending_orders.fetch_add(1, Relaxed);
        let payments = node.bolt11_payment();
        let invoice = payments.receive_via_jit_channel(
            amount.get(),
            description,
            valid_for_s,
            Some(limit.get()),
        );
        let mut expiries = fee_offers.expiries.lock();
        let expires_at = expiries
            .get(&amount.get())
            .copied()
            .unwrap_or_else(|| now() + DEFAULT_OFFER_VALIDITY_S);
        // Keep the entry, because a concurrent purchase may have the same amount.
        expiries.retain(|_, expires_at| *expires_at > now());
        if fee_offers.pending_orders.fetch_sub(1, Relaxed) == 1 {
            expiries.clear();
        }
        drop(expiries);
        let ordered = match invoice {
            Ok(_) if expires_at <= now() => Err("the provider's offer has expired".to_owned()),
            Ok(invoice) => Ok((invoice, expires_at)),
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
        *self.order_error.lock() = ordered.as_ref().err().cloned();
        ordered
    }

    /// Connects to the provider if necessary, and returns whether the node is connected.
    pub(crate) fn connect(&self, node: &Node) -> bool {
        let Provider { node: id, address, .. } = &self.options;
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
        let connection_error =
            || format!("The Lightning node cannot reach its provider at {address}.");
        *self.connection_error.lock() = (!is_connected).then(connection_error);
        is_connected
    }
}

/// The highest fee for a channel that a payment of `amount` opens.
fn max_fee(amount: Msat, ppm: Option<u32>) -> Msat {
    let proportional = |ppm: u32| {
        let proportional = u128::from(amount.get()) * u128::from(ppm) / 1_000_000;
        Msat::new(u64::try_from(proportional).unwrap_or(u64::MAX))
    };
    // A channel costs a transaction, whatever its size. So the limit is a larger percentage of a small payment.
    ppm.map_or_else(
        || proportional(20_000).max(Msat::from_sat(5_000)).min(proportional(100_000)),
        proportional,
    )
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
