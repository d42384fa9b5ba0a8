//! A shop that takes bitcoin.
//!
//! [`Shop`] makes invoices and records payments. Payers see [`pages::routes`], and the shop's
//! software uses [`api::routes`]. [`watch`] reports payments on the bitcoin network, and a
//! [`Lightning`] node reports its own. [`watch_coins`] reports payments on a Warpline chain, and
//! [`follow_issued`] those with issued money.
//!
//! Bitcoin payments go to the merchant's own wallet, of which the shop knows only the public key. A
//! [`Cashier`] sends refunds and payments from a Lightning [`Wallet`], and coins from a [`CoinWallet`].

pub mod api;
mod attached;
mod audit;
mod books;
mod cashier;
mod clock;
mod coin_wallet;
mod coins;
mod deposits;
mod destination;
pub mod gate;
pub mod http;
mod id;
mod issued;
pub mod journal;
mod keys;
mod lightning;
mod limit;
mod links;
mod lnurl;
mod once;
mod options;
pub mod pages;
mod payout;
mod policy;
mod rates;
mod record;
mod remittances;
mod shop;
mod sight;
mod sources;
pub mod store;
mod transfers;
mod waiting;
mod wallet;
mod webhooks;

pub use attached::{AttachedPayments, Cost, Taken};
pub use audit::{AuditError, InvalidSeal, Seal, check as check_audit_log};
pub use cashier::{Background, Cashier, CashierError, Preview};
pub use clock::Clock;
pub use coin_wallet::{CoinError, CoinWallet, PegRequest};
pub use coins::{Account as CoinAccount, CoinPayout, watch as watch_coins};
pub use deposits::watch;
pub use id::{InvalidId, InvoiceId, QuoteId, RefundKey, TransferId};
pub use issued::{IssuedMoney, IssuedOffer, Returns, follow as follow_issued};
pub use keys::{KeyInfo, Permission, UnknownPermission};
pub use lightning::{
    Description, Lightning, LightningError, LightningPayment, LightningWish, Requested,
};
pub use links::Links;
pub use once::Once;
pub use payout::{Payout, PayoutError};
pub use policy::Policy;
pub use rates::{MarketRate, RateFeed, RateSource, Rates, RatesError};
pub use record::{LightningRequest, Record};
pub use remittances::{
    BankPayout, BankReceiver, Fee, Partner, Quote, QuoteError, Receiver, Remittance,
    RemittanceConfig,
};
pub use shop::{
    CreateError, NewInvoice, NextNumbers, Restored, SHOP_ID, Shop, ShopConfig, open_store,
};
pub use sight::Health;
pub use sources::{
    BitcoinNode, BitcoinNodeError, BitcoinSource, Electrum, Esplora, EsploraError, OtherNetwork,
    SourceError, Sources, Unspent,
};
pub use transfers::{Purpose, Transfer};
pub use wallet::{Attempt, Balance, Later, Order, Outcome, Wallet};
