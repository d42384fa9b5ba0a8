//! What a shop needs from a Lightning node.

use std::{future::Future, ops::RangeInclusive, pin::Pin};

use bitcoin::hashes::sha256;
use warpline_money::{Account, Msat};

use crate::LightningRequest;

/// The future that a [`Lightning`] node returns.
pub type Requested =
    Pin<Box<dyn Future<Output = Result<LightningRequest, LightningError>> + Send + 'static>>;

/// Receives Lightning payments, and reports them with [`Shop::receive`](crate::Shop::receive).
///
/// It is a Lightning node, a remote wallet, or a hub that swaps the payments for sidechain coins.
///
/// This trait cannot send money, so the payers' pages can safely use it.
pub trait Lightning: Send + Sync + 'static {
    /// Creates a Lightning invoice.
    fn request(&self, wish: LightningWish) -> Requested;

    /// The bookkeeping account in which received payments end up.
    fn account(&self) -> Account {
        Account::Lightning
    }

    /// An offer that payers can use often, with amounts that they choose (BOLT 12); `None` if the
    /// node cannot receive yet.
    fn offer(&self) -> Option<String>;

    /// The amounts for which an anonymous client gets an invoice now. The range is empty if there
    /// are none.
    fn receivable(&self) -> RangeInclusive<Msat> {
        Msat::new(1)..=Msat::MAX_MONEY
    }

    /// Why the node takes no payments now, as a sentence for the merchant; `None` if it works.
    fn problem(&self) -> Option<String> {
        None
    }

    /// What the merchant should attend to soon, for example capacity that ends. One sentence each.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether payments can arrive while the shop cannot see them. Invoices then wait for `Shop::saw_lightning`.
    fn is_remote(&self) -> bool {
        false
    }

    /// Whether its wallet is known to refuse all payments.
    fn only_receives(&self) -> bool {
        false
    }

    /// When one of its Lightning invoices expires, in Unix seconds. If that is earlier than
    /// requested, the shop requests another one. `None` if the node always uses the requested
    /// expiry.
    fn expires_at(&self, _request: &LightningRequest) -> Option<u64> {
        None
    }
}

/// The parameters of a new Lightning invoice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LightningWish {
    /// The amount to pay.
    pub amount: Msat,
    /// What the payer's wallet shows.
    pub description: Description,
    /// How long the payer can pay, in seconds.
    pub valid_for_s: u32,
    /// Whether an anonymous client has requested it. Such invoices must not exhaust the node's
    /// capacity for the merchant's own sales.
    pub is_public: bool,
}

/// What a payer's wallet shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Description {
    /// A text.
    Text(String),
    /// The hash of a text that the wallet has already.
    Hash(sha256::Hash),
}

/// Why a Lightning node makes no invoice.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the Lightning node makes no invoice: {0}")]
pub struct LightningError(pub String);

/// A payment that a Lightning node has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LightningPayment {
    /// The payment hash.
    pub payment_hash: sha256::Hash,
    /// What the payer has paid.
    pub amount: Msat,
    /// The part of the amount that an LSP kept for opening a channel.
    pub fee: Msat,
}
