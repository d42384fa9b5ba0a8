//! Reads a CSV table of payments, such as salaries, for a bank's payment order. Each column is used, rejected, or reported as unused.

mod columns;
mod spelling;

use std::{collections::BTreeMap, io};

use rust_decimal::Decimal;
use warpline_money::{AmountError, Currency, Price, Unit};

pub use self::columns::ColumnError;
use self::columns::{Column, Columns};
use crate::{
    address::{AddressError, PostalAddress},
    table::{Row, Table, TableError},
    text::{latin, short},
    transfers::{BankTransfer, BankTransfers, Checked, TransferError, check},
};

/// The payments in a table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PaymentList {
    /// The payments.
    pub transfers: BankTransfers,
    /// The headings of the unknown columns that have content. Tell the user that the order lacks them.
    pub unused_columns: Vec<String>,
    /// `Some` if the file is not Unicode, and was read as Windows-1252. It has the names, texts and parts of
    /// addresses that depend on this guess: the number of the row, and the cell as the order has it. Show
    /// them to the user.
    pub guessed_cells: Option<Vec<(usize, String)>>,
}

/// A table of payments has a mistake.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ListError {
    /// The file is no readable table.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The headings have a mistake.
    #[error(transparent)]
    Columns(#[from] ColumnError),
    /// A row has a mistake.
    #[error("row {row}: {problem}")]
    Row {
        /// The number that a spreadsheet shows. The first row has 1.
        row: usize,
        /// The mistake.
        problem: RowError,
    },
    /// The table has only headings.
    #[error("the list contains no transfers")]
    Empty,
}

/// A row of a table of payments has a mistake.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RowError {
    /// The row looks like a payment, but comes before the headings.
    #[error("this row is above the headings: move it down, or delete it")]
    AboveHeadings,
    /// A cell belongs to no column.
    #[error(
        "the cell `{0}` is in a column without a heading. If the cell before it contains the separator, put that cell in quotation marks"
    )]
    Surplus(String),
    /// A comma in an amount can also separate two cells.
    #[error(
        "`{0}` can be one amount or two cells: the comma also separates the columns. Write the amount with a decimal point and no comma, such as 1200.50 or 200.00, or put it in quotation marks"
    )]
    Split(String),
    /// The file is not Unicode, and this name makes no sense in Windows-1252.
    #[error(
        "the file is not UTF-8, and as Windows-1252 the name reads `{0}`: save the file as CSV with UTF-8"
    )]
    Garbled(String),
    /// The column with this name needs a value.
    #[error("the cell in the column `{0}` is empty")]
    Missing(&'static str),
    /// An amount is unreadable, ambiguous or impossible.
    #[error("the amount `{text}`: {problem}")]
    Amount {
        /// The content of the cell.
        text: String,
        /// The mistake.
        problem: AmountError,
    },
    /// The row names another currency than that of the order.
    #[error("the currency is `{found}`, but the order is in {}", expected.code())]
    Currency {
        /// The currency in the row, or in the heading of the amounts.
        found: String,
        /// The currency of the order.
        expected: Currency,
    },
    /// A row with a total disagrees with the payments above it.
    #[error("the total is {found}, but the payments above it add up to {expected}")]
    Total {
        /// The total in the row.
        found: Decimal,
        /// The sum of the payments.
        expected: Decimal,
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
    /// Reads a table (CSV) as spreadsheets save it. It needs the columns `id`, `name`, `account` and `amount`.
    /// It may have `bic`, `text`, `currency`, `street`, `building`, `postcode`, `town` and `country`. A column
    /// whose heading starts with `#` is for the user's notes.
    ///
    /// # Errors
    /// Fails at the first transfer that a bank would refuse or could confuse with another one. Fails also if
    /// a row has another currency, or if an unknown column seems to concern the payments.
    pub fn read(file: &[u8], currency: Currency) -> Result<Self, ListError> {
        let table = Table::read(file, columns::is_known)?;
        let columns = Columns::new(&table.headings.cells)?;
        let mut reader = Reader { table: &table, columns, currency, sum: Decimal::ZERO };
        let (mut list, mut row_by_id) = (Vec::new(), BTreeMap::new());
        let mut guessed_cells = table.has_guesses().then(Vec::new);
        for row in table.rows() {
            let row = row?;
            let row_error = |problem| ListError::Row { row: row.number, problem };
            let Some(transfer) = reader.row(&row).map_err(row_error)? else { continue };
            reader.columns.record_unused(&row.cells, currency)?;
            if let Some(first) = row_by_id.insert(transfer.id.clone(), row.number) {
                return Err(row_error(RowError::Repeated { id: transfer.id, first }));
            }
            if let Some(cells) = guessed_cells.as_mut().filter(|_| table.is_guessed(&row)) {
                cells.extend(reader.guessed_cells(&row));
            }
            reader.sum += transfer.amount;
            list.push(transfer);
        }
        if list.is_empty() {
            return Err(ListError::Empty);
        }
        let unused_columns = reader.columns.unused();
        Ok(Self { transfers: BankTransfers { currency, list }, unused_columns, guessed_cells })
    }
}

struct Reader<'t> {
    table: &'t Table,
    columns: Columns<'t>,
    currency: Currency,
    /// The sum of the payments so far.
    sum: Decimal,
}

impl Reader<'_> {
    /// The payment in a row; `None` for a title, a comment or a total.
    fn row(&self, row: &Row) -> Result<Option<Checked>, RowError> {
        let filled = row.cells.iter().filter(|cell| !cell.is_empty()).count();
        if row.number < self.table.headings.number {
            return if filled < Column::REQUIRED.len() {
                Ok(None)
            } else {
                Err(RowError::AboveHeadings)
            };
        }
        if filled == 1 && row.cells[0].starts_with('#') {
            return Ok(None);
        }
        self.check_separators(row)?;
        let cell = |column| self.columns.cell(&row.cells, column);
        let [id, name, account] = [Column::Id, Column::Name, Column::Account].map(cell);
        let is_total_label =
            |text: &str| matches!(&*columns::normalize(text), "" | "total" | "sum");
        if [id, name, account].into_iter().all(is_total_label) && !cell(Column::Amount).is_empty() {
            let (found, expected) = (self.amount(&row.cells)?, self.sum);
            return if found == expected {
                Ok(None)
            } else {
                Err(RowError::Total { found, expected })
            };
        }
        if let Some(column) = Column::REQUIRED.into_iter().find(|it| cell(*it).is_empty()) {
            return Err(RowError::Missing(column.name()));
        }
        if self.table.is_guessed(row) && spelling::is_garbled(&short(name)) {
            return Err(RowError::Garbled(short(name)));
        }
        let transfer = BankTransfer {
            id: short(id),
            name: short(name),
            account: short(account.trim_start_matches('\'')),
            amount: self.amount(&row.cells)?,
            bic: Some(short(cell(Column::Bic))),
            text: Some(short(cell(Column::Text))),
        };
        let mut transfer = check(transfer, self.currency)?;
        let [street, building, postcode, town, country] = Column::ADDRESS.map(cell);
        transfer.to.address = PostalAddress::from_parts(street, building, postcode, town, country)?;
        Ok(Some(transfer))
    }

    /// The cells of a payment that another encoding would change, transliterated as in the payment order.
    fn guessed_cells(&self, row: &Row) -> impl Iterator<Item = (usize, String)> {
        let columns = [Column::Name, Column::Text].into_iter().chain(Column::ADDRESS);
        let cells = columns.map(|column| self.columns.cell(&row.cells, column));
        cells.filter(|cell| !cell.is_ascii()).map(|cell| (row.number, latin(&short(cell))))
    }

    /// Finds separators within cells. They move the later cells into other columns.
    fn check_separators(&self, row: &Row) -> Result<(), RowError> {
        let (headings, cells) = (&self.table.headings.cells, &row.cells);
        let amount = self.columns.position(Column::Amount).unwrap_or_default();
        // Look for an amount that is split at its comma. Counting the cells would not find it, because a row can leave
        // out its last ones.
        if let Some([whole, next, ..]) = cells.get(amount..)
            && let Some([false, false, ..]) = row.quoted.get(amount..)
            && self.table.separator == b','
            && spelling::is_split_amount(whole, &short(next), self.currency)
        {
            return Err(RowError::Split(short(&format!("{whole},{next}"))));
        }
        let is_digits = |text: &str| text.bytes().all(|it| it.is_ascii_digit() || it == b'.');
        let is_surplus = |(at, cell): &(usize, &String)| {
            // Some programs number the rows in a first column without a heading.
            let is_number = *at == 0 && is_digits(cell);
            !cell.is_empty() && headings.get(*at).is_none_or(|it| it.is_empty() && !is_number)
        };
        match cells.iter().enumerate().find(is_surplus) {
            Some((_, cell)) => Err(RowError::Surplus(short(cell))),
            None => Ok(()),
        }
    }

    fn amount(&self, cells: &[String]) -> Result<Decimal, RowError> {
        let unit = Unit::Currency(self.currency);
        let wrong_currency =
            |found: &str| RowError::Currency { found: short(found), expected: self.currency };
        for named in [self.columns.cell(cells, Column::Currency), self.columns.currency] {
            // Parsing `1 EUR` or `1 €` checks a currency's code or symbol.
            let price = Price::read(&format!("1 {}", short(named)), Some(unit));
            if !price.is_ok_and(|it| it.unit() == unit && it.amount() == Decimal::ONE) {
                return Err(wrong_currency(named));
            }
        }
        let text = short(self.columns.cell(cells, Column::Amount));
        match Price::read(&text, Some(unit)) {
            Ok(price) if price.unit() == unit => Ok(price.amount()),
            Ok(price) => Err(wrong_currency(price.unit().code())),
            Err(problem) => Err(RowError::Amount { text, problem }),
        }
    }
}

impl BankTransfers {
    /// Reads a table as [`PaymentList::read`] does, which also names the rows of mistakes and the unused columns.
    ///
    /// # Errors
    /// Fails at the first transfer that a bank would refuse or could confuse with another one.
    pub fn read(table: &[u8], currency: Currency) -> Result<Self, TransferError> {
        PaymentList::read(table, currency).map(|list| list.transfers).map_err(|error| match error {
            ListError::Empty | ListError::Table(TableError::Empty) => TransferError::Empty,
            ListError::Row { problem: RowError::Transfer(problem), .. } => problem,
            ListError::Row { problem: RowError::Repeated { id, .. }, .. } => {
                TransferError::Repeated(id)
            }
            error => TransferError::Table(io::Error::other(error).into()),
        })
    }
}
