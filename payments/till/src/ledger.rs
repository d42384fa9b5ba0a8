//! The records of a shop, and the rules for changing them. It imports only the store and the helpers.
//!
//! [`record`], [`transfers`], [`remittances`], [`audit`] and [`webhooks`] import each other, because
//! one transaction contains a change and all that follows from it.

pub(crate) mod audit;
pub mod journal;
pub(crate) mod offers;
pub(crate) mod once;
pub(crate) mod payments;
pub(crate) mod record;
pub(crate) mod remittances;
pub(crate) mod settings;
pub(crate) mod statement;
pub(crate) mod transfers;
pub(crate) mod webhooks;

pub(crate) use self::{
    audit::Cause,
    once::Seen,
    record::Now,
    transfers::{Outgoing, TransferOptions},
};
