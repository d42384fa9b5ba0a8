//! Tries a Nostr Wallet Connect (NIP-47) wallet with an unpaid invoice before a shop relies on it.

use std::sync::Arc;

use bitcoin::Network;
use ldk_node::lightning_invoice::Bolt11Invoice;
use serde_json::{Value, json};
use warpline_http::{Lookup, Route};
use warpline_money::Msat;

use super::{
    CallError, Relays, WalletAddress,
    entries::{hash_of, settlement_of},
    methods::{LIST_TRANSACTIONS, LOOKUP_INVOICE, MAKE_INVOICE},
    reconciling::probe_invoice_params,
};

impl WalletAddress {
    /// Returns a warning if the test could not run, or has found that payments may need manual confirmation. This
    /// blocks.
    ///
    /// # Errors
    /// Says why a shop on `network` cannot use the wallet.
    pub fn test(self, network: Network) -> Result<Option<String>, String> {
        let relays = Arc::new(Relays::new(self));
        probe_wallet(network, |method, params| Ok(relays.call(method.name, &params)?.0)).unwrap_or_else(|error| {
            Ok(Some(format!("the wallet is untested, because {error}. Look at the shop's concerns after its start")))
        })
    }
}

/// The outer error is a failed call, and the inner one an unusable wallet. `Some` is a warning.
fn probe_wallet(
    network: Network,
    call: impl Fn(Route, Value) -> Result<Value, CallError>,
) -> Result<Result<Option<String>, String>, CallError> {
    let created = call(MAKE_INVOICE, probe_invoice_params(Msat::from_sat(1_000)))?;
    let invoice = match created["invoice"].as_str().unwrap_or_default().parse::<Bolt11Invoice>() {
        Ok(it) if it.currency() == network.into() => it,
        Ok(it) => {
            return Ok(Err(format!(
                "the wallet is on the network {}, and the shop on {network}. Check --network",
                it.network()
            )));
        }
        Err(error) => {
            return Ok(Err(format!(
                "the wallet's invoice is unreadable ({error}). Use another wallet"
            )));
        }
    };
    let hash = *invoice.payment_hash();
    let found = call(LOOKUP_INVOICE, json!({"payment_hash": hash}))?;
    let list = call(LIST_TRANSACTIONS, json!({"type": "incoming", "unpaid": false, "limit": 20}))
        .unwrap_or_default();
    let entries = list["transactions"].as_array();
    let listed = entries.into_iter().flatten().filter(|it| hash_of(it) == Some(hash));
    if listed.chain([&found]).any(|entry| matches!(settlement_of(entry), Lookup::Found(_))) {
        return Ok(Err("the wallet reports an unpaid test invoice as paid, so the shop cannot trust it. Use another wallet: see docs/shop/own-wallet.md".to_owned()));
    }
    if settlement_of(&found) == Lookup::Unknown {
        return Ok(Err("the wallet's answer to `lookup_invoice` does not tell whether an invoice is paid. Use another wallet: see docs/shop/own-wallet.md".to_owned()));
    }
    let warning = "this connection cannot list transactions, so you may have to confirm each payment by hand. Allow `list_transactions`, which LNbits calls \"history\"";
    Ok(Ok((entries.is_none() && !found["state"].is_string()).then(|| warning.to_owned())))
}
