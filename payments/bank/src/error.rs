//! Why a file of a bank is refused, and the limits for such files.

use std::io;

use quick_xml::DeError;
use rust_decimal::Decimal;
use warpline_limits::DecodeError;
use warpline_money::Currency;

/// The largest file in bytes. It has room for about 200,000 entries. The unpacked files of a ZIP archive
/// have this limit together.
pub const MAX_FILE: usize = 256 << 20;
/// The largest number of files in a ZIP archive.
pub(crate) const MAX_MEMBERS: usize = 10_000;

/// A statement is unreadable.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file is larger than [`MAX_FILE`].
    #[error("the file has {0} bytes, more than {MAX_FILE}: ask the bank for shorter periods")]
    TooLarge(usize),
    /// The file declares an encoding with this unknown name.
    #[error("the encoding `{0}` is unknown: get the file from the bank as UTF-8")]
    Encoding(String),
    /// Some bytes do not belong to the file's encoding.
    #[error("{0}, or get it from the bank again")]
    Text(#[from] DecodeError),
    /// The file is damaged, or has another format.
    #[error(
        "this is no bank statement (camt.052, camt.053, camt.054) or status report (pain.002): {0}"
    )]
    Format(#[from] DeError),
    /// The currency of the account is unknown.
    #[error("statement `{statement}` has the unknown currency `{code}`")]
    Currency {
        /// The identifier of the statement.
        statement: String,
        /// The code in the file.
        code: String,
    },
    /// An amount is impossible.
    #[error("statement `{statement}` contains a wrong amount in {}: `{amount}`", currency.code())]
    Amount {
        /// The identifier of the statement.
        statement: String,
        /// The amount with its currency, as in the file.
        amount: String,
        /// The currency of the account.
        currency: Currency,
    },
}

/// A file of a bank is unreadable.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// A statement or a status report is unreadable.
    #[error("{0}")]
    Document(ReadError),
    /// A file in a ZIP archive is unreadable.
    #[error("`{name}` in the ZIP archive: {problem}")]
    Member {
        /// The name of the file in the archive.
        name: String,
        /// The reason.
        problem: ReadError,
    },
    /// A ZIP archive is damaged or encrypted, or has an unknown compression.
    #[error(
        "the ZIP archive is unreadable ({0}): unpack it yourself, or get it from the bank again"
    )]
    Archive(io::Error),
    /// A ZIP archive has too many files, or they are too large.
    #[error(
        "the ZIP archive has more than {MAX_MEMBERS} files, or more than {MAX_FILE} unpacked bytes: ask the bank for shorter periods"
    )]
    ArchiveTooLarge,
    /// A ZIP archive contains no XML.
    #[error(
        "the ZIP archive contains no XML file: ask the bank for statements in the format camt.053"
    )]
    NoDocument,
}

/// A statement contradicts itself. So entries can be missing or wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// The entries do not lead from the opening balance to the closing balance.
    #[error(
        "statement `{statement}` does not add up: its entries lead to {found}, but its closing balance is {closing}. Get the file from the bank again"
    )]
    Sum {
        /// The identifier of the statement.
        statement: String,
        /// The opening balance with all entries.
        found: Decimal,
        /// The closing balance.
        closing: Decimal,
    },
    /// A balance or an entry is no amount in the currency of the account.
    #[error(
        "statement `{statement}` contains the amount `{amount}`, but the currency of its account is {}. Get the file from the bank again", currency.code()
    )]
    Currency {
        /// The identifier of the statement.
        statement: String,
        /// The amount with its currency, as in the file.
        amount: String,
        /// The currency of the account.
        currency: Currency,
    },
}
