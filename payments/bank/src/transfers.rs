//! Payments to bank accounts.

use std::collections::BTreeSet;

use rust_decimal::Decimal;
use warpline_money::{AmountError, Currency, Unit};

use crate::{
    account::{AccountError, BankAccount, Number},
    text::{MAX_ID_CHARS, MAX_TEXT_CHARS, has_latin_spelling, is_allowed, latin, validate_amount},
};

/// A payment to a bank account, as people write it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BankTransfer {
    /// What identifies the payment. It was never used before.
    pub id: String,
    /// The receiver's name.
    pub name: String,
    /// The IBAN or another number of the account.
    pub account: String,
    /// The amount.
    pub amount: Decimal,
    /// The BIC of the receiver's bank.
    pub bic: Option<String>,
    /// What the receiver reads.
    pub text: Option<String>,
}

/// A payment that banks accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checked {
    pub(crate) id: String,
    pub(crate) to: BankAccount,
    pub(crate) amount: Decimal,
    pub(crate) text: String,
}

/// A list of transfers has a mistake.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A transfer has a wrong receiver.
    #[error("transfer `{id}`: {problem}")]
    Account {
        /// The identifier of the transfer.
        id: String,
        /// The mistake.
        problem: AccountError,
    },
    /// A transfer has an impossible amount.
    #[error("transfer `{id}`: {problem}")]
    Amount {
        /// The identifier of the transfer.
        id: String,
        /// The mistake.
        problem: AmountError,
    },
    /// Banks do not forward the identifier of a transfer unchanged.
    #[error(
        "the identifier `{0}` must have 1 to {MAX_ID_CHARS} characters: letters without accents, digits, `-`, `.` and `:`"
    )]
    Id(String),
    /// Two transfers have the same identifier.
    #[error("the list contains the identifier `{0}` twice: a transfer could be made twice")]
    Repeated(String),
    /// The text for the receiver is too long.
    #[error("transfer `{0}`: its text has more than {MAX_TEXT_CHARS} characters")]
    Text(String),
    /// The text for the receiver has letters of another script.
    #[error(
        "transfer `{0}`: its text has no safe spelling in Latin letters: write it with the letters A to Z"
    )]
    TextSpelling(String),
    /// The list contains no transfers.
    #[error("the list contains no transfers")]
    Empty,
}

pub(crate) fn check(transfer: BankTransfer, currency: Currency) -> Result<Checked, TransferError> {
    let BankTransfer { id, name, account, amount, bic, text } = transfer;
    // Banks use the slash as a separator in references.
    let is_id = |it| is_allowed(it) && !matches!(it, ' ' | '/');
    if !(1..=MAX_ID_CHARS).contains(&id.len()) || !id.chars().all(is_id) {
        return Err(TransferError::Id(id));
    }
    let text = text.unwrap_or_default();
    if !has_latin_spelling(&text) {
        return Err(TransferError::TextSpelling(id));
    }
    let text = latin(&text);
    if text.len() > MAX_TEXT_CHARS {
        return Err(TransferError::Text(id));
    }
    let (unit, max) = (Unit::Currency(currency), Unit::Currency(currency).decimals());
    let amount = match validate_amount(amount, currency) {
        Ok(amount) if amount.is_zero() => Err(AmountError::NotPositive),
        // Refuse surplus decimals even if they are zeros, because in some countries 1.000 means a thousand.
        Ok(_) if amount.scale() > max => Err(AmountError::Decimals { unit, max }),
        amount => amount,
    };
    let to = match BankAccount::new(&name, &account, bic.as_deref()) {
        Ok(BankAccount { number: Number::Other(number), .. }) if currency == Currency::EUR => {
            Err(AccountError::Iban(number))
        }
        to => to,
    };
    Ok(Checked {
        to: to.map_err(|problem| TransferError::Account { id: id.clone(), problem })?,
        amount: amount.map_err(|problem| TransferError::Amount { id: id.clone(), problem })?,
        id,
        text,
    })
}

/// Payments in one currency, each with its own identifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BankTransfers {
    pub(crate) currency: Currency,
    pub(crate) list: Vec<Checked>,
}

impl BankTransfers {
    /// Checks a list of transfers.
    ///
    /// # Errors
    /// Fails at the first transfer that a bank would refuse or could confuse with another one.
    pub fn new(
        transfers: impl IntoIterator<Item = BankTransfer>,
        currency: Currency,
    ) -> Result<Self, TransferError> {
        let mut ids = BTreeSet::new();
        let mut list = Vec::new();
        for transfer in transfers {
            let transfer = check(transfer, currency)?;
            if !ids.insert(transfer.id.clone()) {
                return Err(TransferError::Repeated(transfer.id));
            }
            list.push(transfer);
        }
        if list.is_empty() { Err(TransferError::Empty) } else { Ok(Self { currency, list }) }
    }

    /// The sum of all transfers.
    pub fn total(&self) -> Decimal {
        self.list.iter().map(|transfer| transfer.amount).sum()
    }

    /// The identifier and the amount of each transfer.
    pub fn amounts(&self) -> impl ExactSizeIterator<Item = (&str, Decimal)> {
        self.list.iter().map(|transfer| (transfer.id.as_str(), transfer.amount))
    }
}
