//! The settings of a shop, and the parameters of a new invoice.

use bitcoin::{
    Address, Network,
    hashes::{Hash as _, sha256},
};
use redb::WriteTransaction;
use serde_json::{Map, Value, json};
use warpline_money::{Msat, Price, TransferStep, Unit};

use crate::{
    CoinPayout, InvoiceOptions, IssuedMoney, Once, Payout, Policy, Quote, RemittanceConfig, Shop,
    TransferKind,
    ledger::{audit, settings, transfers},
    receive::issued::ViewKeys,
    sponsor::Sponsor,
    store::StoreError,
};

const AUDITED_SETTINGS: &str = "settings in the audit log";

/// The settings of a shop.
#[derive(Clone, Debug)]
pub struct ShopConfig {
    /// The name that payers see.
    pub name: String,
    /// The address of the payers' pages, without a slash at the end.
    pub public_url: String,
    /// The currency of the point of sale.
    pub currency: Unit,
    /// The bitcoin network.
    pub network: Network,
    /// Where bitcoin payments go; `None` for a shop that takes only Lightning payments.
    pub payout: Option<Payout>,
    /// Where the coins of a Warpline chain go; `None` for a shop that does not take them.
    pub coins: Option<CoinPayout>,
    /// The stablecoins that the shop accepts.
    pub issued: Vec<IssuedMoney>,
    /// The settings for remittances, in which the shop forwards customers' money; `None` disables
    /// them.
    pub remittances: Option<RemittanceConfig>,
    /// How long an invoice is valid if its request does not say so, in seconds.
    pub valid_for_s: u64,
    /// Smaller amounts can only be paid by Lightning, if there is a node. Their fee on the bitcoin
    /// network would be a large part of the price.
    pub min_bitcoin: Msat,
    /// The AML screening of outgoing money; `None` allows all payments.
    pub policy: Option<Policy>,
    /// Whether webhooks can go to private addresses, such as a shop system on the same machine.
    pub has_private_webhooks: bool,
    /// Pays the gas for token transfers that payers have signed (EIP-3009).
    pub sponsor: Option<Sponsor>,
    /// The entries of [`issued`](Self::issued) that are confidential pools, with the keys that read them.
    pub view_keys: ViewKeys,
}

impl ShopConfig {
    /// A shop that takes only Lightning payments.
    pub fn new(network: Network, public_url: &str) -> Self {
        Self {
            name: "Shop".to_owned(),
            public_url: public_url.trim_end_matches('/').to_owned(),
            currency: Unit::Satoshi,
            network,
            payout: None,
            coins: None,
            issued: Vec::new(),
            remittances: None,
            valid_for_s: 900,
            min_bitcoin: Msat::from_sat(20_000),
            policy: None,
            has_private_webhooks: false,
            sponsor: None,
            view_keys: Vec::new(),
        }
    }

    /// The settings that decide where money goes, for the audit log.
    pub(super) fn describe(&self) -> Value {
        json!({
            "name": self.name,
            "network": self.network.to_string(),
            "payout": self.payout.as_ref().map(ToString::to_string),
            "issuedMoney": self.issued.iter().map(|it| it.receiver).collect::<Vec<_>>(),
            "chain": self.coins.as_ref().map(|it| it.chain_id),
            "policy": self.policy.as_ref().map(Policy::source),
            "publicUrl": self.public_url,
        })
    }
}

impl Shop {
    /// Records the settings in the audit log, if they have changed since the last start.
    pub(super) async fn audit_settings_change(&self) -> Result<(), StoreError> {
        let (mut settings, now) = (self.config().describe(), self.now().time);
        let policy = self.config().policy.as_ref().map(Policy::shown);
        let note = move |transaction: &WriteTransaction| {
            let old: Option<Value> = settings::get(transaction, AUDITED_SETTINGS)?;
            if old.as_ref() == Some(&settings) {
                return Ok(());
            }
            settings::set(transaction, AUDITED_SETTINGS, &settings)?;
            let is_other = |name| old.as_ref().is_some_and(|old| old[name] != settings[name]);
            // Cancel unsent withdrawals to the merchant: they name the old wallet, or were screened
            // by the old policy.
            for kind in [TransferKind::Sweep, TransferKind::PegOut] {
                if (is_other("payout") || is_other("policy"))
                    && let Some(planned) = transfers::withdrawals::planned(transaction, kind)?
                {
                    let cancel = TransferStep::Cancel { at: now };
                    transfers::step(transaction, planned.id, now, cancel)?;
                }
            }
            settings["policy"] = json!(policy);
            // The wallet's xpub would show each reader of the log all payments of the merchant.
            let hash = |payout: &str| format!("sha256:{}", sha256::Hash::hash(payout.as_bytes()));
            settings["payout"] = json!(settings["payout"].as_str().map(hash));
            audit::append(transaction, now, "settings changed", settings)
        };
        self.store().write(note).await
    }
}

/// The parameters of a new invoice.
#[derive(Clone, Debug)]
pub struct NewInvoice {
    /// The price.
    pub price: Price,
    /// How long the payer can pay it, in seconds; `None` for the shop's default.
    pub valid_for_s: Option<u64>,
    /// What the API client adds, for example `orderId`.
    pub metadata: Map<String, Value>,
    /// Where the payer goes after paying.
    pub redirect_url: Option<String>,
    /// Whether an anonymous client has asked for the invoice. It can only be paid by Lightning, so
    /// that anonymous clients do not use up the addresses of the merchant's wallet.
    pub is_public: bool,
    /// The BOLT 11 description hash, if the payer's wallet already has the description, as with
    /// LNURL.
    pub description_hash: Option<sha256::Hash>,
    /// The quote that the customer has taken. Its amount and its rate count.
    pub quote: Option<Quote>,
    /// The idempotency key. A retry returns the first invoice.
    pub once: Option<Once>,
    /// Other terms, or fewer payment methods.
    pub options: InvoiceOptions,
}

impl NewInvoice {
    /// An invoice with default options.
    pub fn new(price: Price) -> Self {
        Self {
            price,
            valid_for_s: None,
            metadata: Map::new(),
            redirect_url: None,
            is_public: false,
            description_hash: None,
            quote: None,
            once: None,
            options: InvoiceOptions::default(),
        }
    }
}

impl Payout {
    /// Returns an address that no invoice has, and reserves it.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn unused_address(&self, shop: &Shop) -> Result<Address, StoreError> {
        Ok(self.address(shop.store().write(settings::next_address).await?))
    }
}
