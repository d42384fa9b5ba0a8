//! Amounts, prices and invoices.
//!
//! This crate has no clock, disk or network. The status of an invoice is a function of its terms, its
//! payments and the time. So a page, an API and a notification that use the same invoice cannot
//! disagree.
//!
//! ```
//! use warpline_money::{Invoice, Msat, Payment, PaymentSource, PaymentState, Status, Terms};
//!
//! let terms = Terms::new(Msat::from_sat(5_000), 1_700_000_000, 900);
//! let mut invoice = Invoice::new(terms);
//! assert_eq!(invoice.summary(1_700_000_010, 0).status, Status::New);
//!
//! invoice.record(Payment {
//!     source: PaymentSource::Lightning("00".repeat(32).parse().unwrap()),
//!     amount: Msat::from_sat(5_000),
//!     fee: Msat::ZERO,
//!     received_at: 1_700_000_020,
//!     state: PaymentState::Final,
//! });
//! assert_eq!(invoice.summary(1_700_000_021, 0).status, Status::Settled);
//! ```
//!
//! # Rules
//!
//! - An invoice has no stored status (`invoice`).
//! - Recording a payment is idempotent. Its source identifies it, such as an outpoint or a payment
//!   hash.
//! - The shop starts an outgoing payment only from the state [`TransferState::Allowed`]
//!   (`transfer`).
//! - Bookings are double-entry, so all accounts add up to zero (`ledger`).

mod amount;
mod change;
mod invoice;
mod issued;
mod ledger;
mod proof;
mod rate;
mod remittance;
mod transfer;

pub use iso_currency::Currency;

pub use amount::{AmountError, Msat, Price, Unit, fine::FinePrice};
pub use change::{Change, Moment, changes};
pub use invoice::{
    Decision, Invoice, Payment, PaymentSource, PaymentState, Status, Summary, Terms,
};
pub use issued::IssuedAmount;
pub use ledger::{Account, Booking, balance};
pub use proof::{Proof, Rail};
pub use rate::{Rate, RateError, SourcePrice, median};
pub use remittance::{Margin, MarginError, Split};
pub use transfer::{
    MAX_FLIGHT_S, Refund, RefundError, RefundWish, TransferState, TransferStep, Verdict,
};
