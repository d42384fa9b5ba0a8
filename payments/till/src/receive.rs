//! The ways to pay: one module for each [`Method`](crate::options::Method).
//!
//! A way to pay finds payments and reports them to the [ledger](crate::ledger). It imports nothing
//! from the books, the shop or the layers above them. A new one needs:
//!
//! 1. variants of `Method` and `PaymentSource`, and their parts in `ledger/{offers,payments}.rs`;
//! 2. a module here, which reports its payments, and its failures to [`sight`];
//! 3. an offer in `shop/create.rs`, a link in `shop/links.rs`, and a start in `shop/watchers.rs`.

pub(crate) mod bitcoin;
pub(crate) mod coins;
pub(crate) mod issued;
pub(crate) mod lightning;
pub(crate) mod sight;
