//! A shop that takes bitcoin.
//!
//! [`Shop`] makes invoices and records payments. Payers see [`pages::routes`], and the API client
//! uses [`api::routes`]. The merchant logs in to [`office::routes`]. [`Sources::watch`] reports payments on
//! the bitcoin network, and a [`Lightning`] node reports its own. [`watch_coins`] reports payments
//! on a Warpline chain, and [`follow_issued`] those with stablecoins.
//!
//! Bitcoin payments go to the merchant's own wallet, of which the shop knows only the public key. A
//! [`Cashier`] sends refunds and payments from a Lightning [`Wallet`], and coins from a
//! [`CoinWallet`].
//!
//! # Layers
//!
//! Each row imports only the rows below it. The layers below `shop` take the `Ledger`, a handle for
//! the store, the clock and the notifiers, and never the [`Shop`].
//!
//! | Module | Task |
//! |---|---|
//! | `web` | HTTP: `pages` for payers, `api` for programs, `office` for the merchant, the paywall `gate` |
//! | `cashier` | sends refunds and payouts |
//! | `shop` | settings, new invoices, search, API keys, users, health; starts the watchers |
//! | `books`, `sponsor` | bank statements; gas for the transfers that payers sign |
//! | `receive` | the payment methods: `bitcoin`, `lightning`, `coins`, and stablecoins in `issued` |
//! | `ledger` | invoices, transfers, remittances, the journal, the audit log, webhooks and indexes |
//! | `store`, others | the database; clock, identifiers, rates, bitcoin sources, the screening policy |
//!
//! # Rules
//!
//! [`store`] lists the invariants of the database, and `ledger.rs` those of invoices and transfers.
//!
//! - **Watchers only report.** `receive/bitcoin/rules.rs` applies the same rules to all bitcoin
//!   sources.
//! - **Only the cashier sends refunds and payouts,** from the Lightning wallet or the shop's
//!   sidechain account. The payers' pages have no access to it (`docs/design/money.md#the-cashier`).
//! - **A guard precedes each back-office page.** A new page joins the routes of its role in
//!   `web/office.rs` (`docs/design/shop.md#the-back-office`).
//! - **Everything that needs the owner** joins the list in `shop/concerns.rs`.
//! - **The first timely payment of an invoice without an amount becomes its price**
//!   (`ledger/top_up.rs`).
//! - **The indexes follow from the records.** No key depends on the clock or the chain tip
//!   (`ledger/index.rs`).
//! - **Exports read only the [`journal`].** Its stablecoins follow from the chain's logs, and their sum must equal the
//!   balance on the chain (`docs/design/tokens.md#stablecoins`).
//! - **Errors for payers have codes** (`problem.rs`), which the pages translate.

mod books;
mod cashier;
mod clock;
mod destination;
pub mod http;
mod id;
pub mod intents;
mod ledger;
pub mod node_routes;
mod options;
mod policy;
mod problem;
mod rates;
mod receive;
mod shop;
mod sources;
pub mod sponsor;
pub mod store;
mod waiting;
mod wallet;
mod web;

pub use cashier::{Cashier, CoinError, CoinWallet, PaymentOptions, Preview, RefundOptions};
pub use clock::Clock;
pub use id::{InvalidId, InvoiceId, QuoteId, RefundKey, TransferId};
pub use ledger::audit::{AuditError, InvalidSeal, Seal, check as check_audit_log};
pub use ledger::errors::{CashierError, CreateError, Returns};
pub use ledger::idempotency::Once;
pub use ledger::journal;
pub use ledger::offers::{Account as CoinAccount, IssuedOffer, LightningRequest};
pub use ledger::record::Record;
pub use ledger::remittances::{
    BankPayout, BankReceiver, Fee, Partner, Quote, QuoteError, Receiver, Remittance,
    RemittanceConfig,
};
pub use ledger::transfers::{Background, PegRequest, Transfer, TransferKind};
pub use ledger::webhooks::SHOP_ID;
pub use options::InvoiceOptions;
pub use policy::Policy;
pub use problem::{Payee, Problem};
pub use rates::{MarketRate, RateSource, Rates, RatesError};
pub use receive::bitcoin::{Payout, PayoutError};
pub use receive::coins::CoinPayout;
pub use receive::issued::IssuedMoney;
pub use receive::lightning::{
    Description, Lightning, LightningError, LightningPayment, LightningWish, Requested,
};
pub use receive::watcher_status::Health;
pub use shop::keys::{KeyInfo, OWN_KEY_LABEL, Permission, UnknownPermission};
pub use shop::quarantine::{ConfirmError, Confirmation, Doubt, Unconfirmed, UnconfirmedKey};
pub use shop::users::{Role, UserError, Users};
pub use shop::{
    AmountRefusal, Links, NewInvoice, NextNumbers, Restored, Shop, ShopConfig, follow_issued,
    open_store, watch_coins, watch_node,
};
pub use sources::{
    BitcoinNode, BitcoinNodeError, Electrum, Esplora, OtherNetwork, SourceError, Sources, Unspent,
};
pub use sources::{FeeEstimates, Probe, ServerPause, routes};
pub use wallet::{Attempt, Balance, Later, Order, Outcome, Wallet};
pub use web::gate::attached::{AttachedPayments, Cost};
pub use web::{api, connections::Connections, gate, office, pages};
pub use {
    receive::issued::IssuedCost,
    wallet::Claim,
    web::gate::attached::{Authorisation, Bill, Held, Hold, Meter, Unpaid},
};
