//! The payment methods: one module for each [`Method`](crate::options::Method).
//!
//! A *watcher* is the task that polls one method for incoming payments. A method reports its
//! payments to the [ledger](crate::ledger). It imports nothing from the books, the shop or the
//! layers above them. ARCHITECTURE.md has the recipe for a new one.

pub(crate) mod bitcoin;
pub(crate) mod coins;
pub(crate) mod issued;
mod lag;
pub(crate) mod lightning;
pub(crate) mod watcher_status;
