//! Reads a list of payments, such as salaries, for a bank's payment order.

mod likeness;

use std::collections::BTreeMap;

use rust_decimal::Decimal;
use warpline_input::table::{Encoding, Layout, Row, TableError, UnusedColumn};
use warpline_money::{AmountError, Currency, Price, Unit};

use crate::{
    address::{AddressError, PostalAddress},
    text::{garbled_word, short},
    transfers::{BankTransfer, BankTransfers, Checked, TransferError, check},
};

const COLUMNS: &[&[&str]] = &[
    &["id", "endtoendid"],
    &["name"],
    &["account", "iban", "accountnumber"],
    &["amount"],
    &["currency", "ccy", "currencycode"],
    &["bic", "swift", "bicswift", "swiftbic", "swiftcode"],
    &["text"],
    &["street"],
    &["building", "buildingnumber", "housenumber"],
    &["postcode", "postalcode", "zip", "zipcode"],
    &["town", "city"],
    &["country", "countrycode"],
];
const REQUIRED: [&str; 4] = ["id", "name", "account", "amount"];

/// The payments in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PaymentList {
    /// The payments.
    pub transfers: BankTransfers,
    /// The unknown columns that have content. Tell the user that the order lacks them.
    pub unused_columns: Vec<UnusedColumn>,
}

/// A list of payments has a mistake.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    /// The file has a mistake that any list can have.
    #[error(transparent)]
    Table(#[from] TableError),
    /// A row is no payment that banks accept.
    #[error("row {row}: {problem}")]
    Row {
        /// The number that a spreadsheet shows. The first row has 1.
        row: usize,
        /// The mistake.
        problem: RowError,
    },
    /// The list has only headings.
    #[error("the list contains no transfers")]
    Empty,
}

/// A row is no payment that banks accept.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// A program has opened the list with a wrong encoding, and saved it again.
    #[error(
        "`{found}` looks like `{meant}` after a program has used a wrong encoding: correct the letters"
    )]
    Garbled {
        /// The word in the cell.
        found: String,
        /// The word that it probably was.
        meant: String,
    },
    /// A cell is no number, or has a word that is no currency.
    #[error("the amount `{text}` is no sum in {}: write only its number, such as `{example}`", currency.code())]
    Unreadable {
        /// The content of the cell.
        text: String,
        /// The currency of the order.
        currency: Currency,
        /// An amount with the decimals of that currency.
        example: Decimal,
    },
    /// An amount is ambiguous or impossible.
    #[error("the amount `{text}`: {problem}")]
    Amount {
        /// The content of the cell.
        text: String,
        /// The mistake.
        problem: AmountError,
    },
    /// The row names another currency than that of the order.
    #[error(
        "the currency is `{found}`, but the order is in {}. Make one list for each currency, and name it with --currency",
        expected.code()
    )]
    Currency {
        /// The currency in the row, or in the heading of the amounts.
        found: String,
        /// The currency of the order.
        expected: Currency,
    },
    /// An earlier row has the same identifier.
    #[error("row {first} has the identifier `{id}` too: a transfer could be made twice")]
    Repeated {
        /// The identifier.
        id: String,
        /// The number of the earlier row.
        first: usize,
    },
    /// Banks do not accept the postal address.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// Banks do not accept the payment.
    #[error(transparent)]
    Transfer(#[from] TransferError),
}

impl PaymentList {
    /// Reads a [list](warpline_input::table) with the columns `id`, `name`, `account` and `amount`. It may have `bic`,
    /// `text`, `currency`, `street`, `building`, `postcode`, `town` and `country`.
    ///
    /// # Errors
    /// Fails at the first transfer that a bank would refuse or could confuse with another one. Fails also if
    /// a row has another currency, or if an unknown column seems to concern the payments.
    pub fn read(
        file: &[u8],
        encoding: Option<&'static Encoding>,
        currency: Currency,
    ) -> Result<Self, ListError> {
        let unit = Unit::Currency(currency);
        let layout = Layout {
            columns: COLUMNS,
            required: &REQUIRED,
            account: "account",
            amount: "amount",
            has_decimals: unit.decimals() > 0,
            is_unit: &|word| {
                let one = Price::read(&format!("1 {}", short(word)), Some(unit));
                one.is_ok() || !word.contains(char::is_alphanumeric)
            },
            is_payment: likeness::is_payment,
        };
        let mut list = Vec::new();
        let mut row_by_id = BTreeMap::new();
        let mut sum = Decimal::ZERO;
        let unused_columns = layout.read(file, encoding, |row| {
            let row_error = |problem| ListError::Row { row: row.number, problem };
            let amount = amount(row, currency).map_err(row_error)?;
            if row.is_total {
                return Ok(row.check_total(amount, sum)?);
            }
            let transfer = transfer(row, amount, currency).map_err(row_error)?;
            row.refuse_unknown(|cell| {
                Currency::from_code(cell).is_some_and(|code| code != currency)
            })?;
            if let Some(first) = row_by_id.insert(transfer.id.clone(), row.number) {
                return Err(row_error(RowError::Repeated { id: transfer.id, first }));
            }
            sum += transfer.amount;
            list.push(transfer);
            Ok(())
        })?;
        if list.is_empty() {
            return Err(ListError::Empty);
        }
        Ok(Self { transfers: BankTransfers { currency, list }, unused_columns })
    }
}

fn transfer(row: &Row<'_>, amount: Decimal, currency: Currency) -> Result<Checked, RowError> {
    let cell = |column| short(row.cell(column));
    let [name, text, street, town] = ["name", "text", "street", "town"].map(cell);
    if let Some((found, meant)) =
        [&name, &text, &street, &town].into_iter().find_map(|cell| garbled_word(cell))
    {
        return Err(RowError::Garbled { found, meant });
    }
    let transfer = BankTransfer {
        id: cell("id"),
        name,
        account: short(row.cell("account").trim_start_matches('\'')),
        amount,
        bic: Some(cell("bic")),
        text: Some(text),
    };
    let mut transfer = check(transfer, currency)?;
    let [building, postcode, country] = ["building", "postcode", "country"].map(cell);
    transfer.to.address =
        PostalAddress::from_parts(&street, &building, &postcode, &town, &country)?;
    Ok(transfer)
}

fn amount(row: &Row<'_>, currency: Currency) -> Result<Decimal, RowError> {
    let unit = Unit::Currency(currency);
    let wrong_currency =
        |found: &str| RowError::Currency { found: short(found), expected: currency };
    for named in [row.cell("currency"), row.unit()].into_iter().filter(|named| !named.is_empty()) {
        // Parsing `1 EUR` or `1 €` checks a currency's code or symbol.
        let one = Price::read(&format!("1 {}", short(named)), Some(unit));
        if !one.is_ok_and(|one| one.unit() == unit && one.amount() == Decimal::ONE) {
            return Err(wrong_currency(named));
        }
    }
    let text = short(row.cell("amount"));
    match Price::read(&text, Some(unit)) {
        Ok(price) if price.unit() == unit => Ok(price.amount()),
        Ok(price) => Err(wrong_currency(price.unit().code())),
        // These errors propose bitcoin, which no bank sends.
        Err(AmountError::Format(_) | AmountError::UnknownUnit(_)) => {
            let mut example = Decimal::from(1200);
            example.rescale(unit.decimals());
            Err(RowError::Unreadable { text, currency, example })
        }
        Err(problem) => Err(RowError::Amount { text, problem }),
    }
}
