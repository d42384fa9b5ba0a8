//! Files of ISO 20022, which banks and accounting programs exchange.
//!
//! [`Statement`] writes the movements of a shop's bitcoin as a bank statement. [`PaymentList`] reads a table of
//! payments, and [`BankTransfers`] writes an order for them. [`BankFiles`] reads the bank's answers, and finds
//! the payments in them. This crate has no clock, disk or network.
//! An *order* is a `pain.001` message, and a *block* is one `PmtInf` in it. A payment that is wrongly
//! reported as unpaid gets paid twice, so the reconciliation reports each uncertain match.
//!
//! ```
//! use warpline_bank::{BankAccount, Currency, PaymentList};
//!
//! let list = b"id,name,account,amount\nsalary-1,Ana,GB33BUKB20201555555555,12.50";
//! let transfers = PaymentList::read(list, None, Currency::EUR)?.transfers;
//! let shop = BankAccount::new("Shop", "DE89 3704 0044 0532 0130 00", None)?;
//! let mut order = Vec::new();
//! let id = transfers.order_id(&shop, None);
//! transfers.write(&id, &shop, "2026-01-02T08:00:00Z".parse()?, "2026-01-05".parse()?, &mut order)?;
//! assert!(String::from_utf8(order)?.contains("<InstdAmt Ccy=\"EUR\">12.50</InstdAmt>"));
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! ```

mod account;
mod address;
mod check;
mod document;
mod error;
mod files;
mod format;
mod list;
mod order;
mod read;
mod sepa;
mod statement;
mod status;
mod tally;
mod text;
mod transfers;
mod xml;

pub use warpline_money::Currency;

pub use account::{AccountError, BankAccount};
pub use address::{AddressError, PostalAddress};
pub use check::{Finding, Findings, Note, Ordered, Outcome, Refusal};
pub use error::{Defect, FileError, MAX_FILE, ReadError};
pub use files::BankFiles;
pub use list::{ListError, PaymentList, RowError};
pub use order::MissingAddress;
pub use read::{BankStatement, Movement};
pub use statement::{BookingDays, Entry, Kind, Statement};
pub use tally::Sighting;
pub use text::latin;
pub use transfers::{BankTransfer, BankTransfers, TransferError};
pub use xml::WriteError;
