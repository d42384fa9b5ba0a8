//! The journal: each movement of money, written once in the transaction of its cause (`docs/design/money.md#the-journal`).
//!
//! No entry ever changes. A later entry reverses it, values it, or says which sale it completes. The public functions
//! book the movements on a sidechain that follow from no invoice.

mod calendar;
mod entry;
mod lines;
mod reading;
mod sale;
mod tables;
mod writing;

pub use self::lines::{record_gas, record_vouchers};
pub(crate) use self::{
    entry::{Amount, Entry, Movement, Role, Source, Tag, TokenAccount, Valuation},
    lines::{Kind, LINES, Line, in_msat, in_wei},
    reading::Journal,
    sale::Sale,
    tables::{Book, State, create_tables},
    writing::Writer,
};
