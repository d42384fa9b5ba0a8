//! The columns of a table of payments.

use std::collections::{BTreeMap, BTreeSet};

use warpline_money::Currency;

use crate::text::short;

/// Parts of headings that can change the receiver, the amount or the day. An unknown column with one of them is refused.
const PAYMENT_KEYWORDS: [&str; 22] = [
    "account",
    "address",
    "amount",
    "betrag",
    "bic",
    "bonus",
    "charge",
    "currenc",
    "date",
    "deduct",
    "due",
    "execut",
    "fee",
    "iban",
    "paid",
    "pay",
    "purpose",
    "ref",
    "remittance",
    "status",
    "swift",
    "urgent",
];

/// The headings of a table of payments have a mistake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ColumnError {
    /// A necessary column is missing.
    #[error(
        "the list needs the columns id, name, account and amount, but `{column}` is not among its headings: {found}"
    )]
    Missing {
        /// The name of the column.
        column: &'static str,
        /// The headings in the table.
        found: String,
    },
    /// Two columns have the same meaning.
    #[error("the columns `{0}` and `{1}` have the same meaning: delete one of them")]
    Twice(String, String),
    /// An unknown column seems to concern the payments.
    #[error(
        "the column `{0}` seems to concern the payments, but an order cannot obey it. The known columns are id, name, \
         account, amount, currency, bic, text, street, building, postcode, town and country. Rename the column, or \
         start its heading with `#` if it is only a note"
    )]
    Unknown(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Column {
    Id,
    Name,
    Account,
    Amount,
    Currency,
    Bic,
    Text,
    Street,
    Building,
    Postcode,
    Town,
    Country,
}

/// The headings of each column, as [`normalize`] writes them. The first one is its name.
const HEADINGS: [(Column, &[&str]); 12] = [
    (Column::Id, &["id", "endtoendid"]),
    (Column::Name, &["name"]),
    (Column::Account, &["account", "iban", "accountnumber"]),
    (Column::Amount, &["amount"]),
    (Column::Currency, &["currency", "ccy", "currencycode"]),
    (Column::Bic, &["bic", "swift", "bicswift", "swiftbic", "swiftcode"]),
    (Column::Text, &["text"]),
    (Column::Street, &["street"]),
    (Column::Building, &["building", "buildingnumber", "housenumber"]),
    (Column::Postcode, &["postcode", "postalcode", "zip", "zipcode"]),
    (Column::Town, &["town", "city"]),
    (Column::Country, &["country", "countrycode"]),
];

impl Column {
    pub(super) const REQUIRED: [Self; 4] = [Self::Id, Self::Name, Self::Account, Self::Amount];
    pub(super) const ADDRESS: [Self; 5] =
        [Self::Street, Self::Building, Self::Postcode, Self::Town, Self::Country];

    pub(super) fn name(self) -> &'static str {
        HEADINGS.iter().find(|(column, _)| *column == self).map_or("", |(_, names)| names[0])
    }

    fn of(heading: &str) -> Option<Self> {
        let normalized = normalize(heading);
        let known = HEADINGS.iter().find(|(_, names)| names.contains(&normalized.as_str()));
        let amount = amount_currency(heading).map(|_| Self::Amount);
        amount.or(known.map(|(column, _)| *column)).filter(|_| !is_note(heading))
    }
}

/// A heading in lower case, without spaces and punctuation.
pub(super) fn normalize(heading: &str) -> String {
    short(heading).to_lowercase().chars().filter(|it| it.is_alphanumeric()).collect()
}

pub(super) fn is_known(heading: &str) -> bool {
    Column::of(heading).is_some()
}

fn is_note(heading: &str) -> bool {
    heading.starts_with('#')
}

/// The currency in a heading such as `Amount (EUR)`, `amount in EUR` or `Amount €`.
fn amount_currency(heading: &str) -> Option<&str> {
    let (start, rest) = heading.split_at_checked("amount".len())?;
    let rest = rest.trim_matches([' ', '_', '-', '(', ')', '[', ']', ':', '*', '.']);
    let rest = rest.strip_prefix("in ").unwrap_or(rest);
    let is_symbol = rest.chars().count() == 1 && !rest.contains(char::is_alphanumeric);
    let is_code = rest.len() == 3 && Currency::from_code(&rest.to_uppercase()).is_some();
    (start.eq_ignore_ascii_case("amount") && (is_symbol || is_code)).then_some(rest)
}

pub(super) struct Columns<'t> {
    headings: &'t [String],
    positions: BTreeMap<Column, usize>,
    /// The currency in the heading of the amounts, or nothing.
    pub(super) currency: &'t str,
    /// The positions of the unknown columns, and of those among them that have content.
    unknown: BTreeSet<usize>,
    unused: BTreeSet<usize>,
}

impl<'t> Columns<'t> {
    pub(super) fn new(headings: &'t [String]) -> Result<Self, ColumnError> {
        let (mut positions, mut unknown) = (BTreeMap::new(), BTreeSet::new());
        for (at, heading) in headings.iter().enumerate() {
            match Column::of(heading).map(|column| positions.insert(column, at)) {
                Some(Some(first)) => {
                    return Err(ColumnError::Twice(short(&headings[first]), short(heading)));
                }
                None if !heading.is_empty() && !is_note(heading) => {
                    unknown.insert(at);
                }
                _ => {}
            }
        }
        if let Some(column) = Column::REQUIRED.into_iter().find(|it| !positions.contains_key(it)) {
            return Err(ColumnError::Missing {
                column: column.name(),
                found: short(&headings.join(", ")),
            });
        }
        let amount = positions.get(&Column::Amount).map(|at| headings[*at].as_str());
        let currency = amount.and_then(amount_currency).unwrap_or_default();
        Ok(Self { headings, positions, currency, unknown, unused: BTreeSet::new() })
    }

    pub(super) fn position(&self, column: Column) -> Option<usize> {
        self.positions.get(&column).copied()
    }

    /// The cell of a row in a column. It is empty if the table lacks the column.
    pub(super) fn cell<'r>(&self, cells: &'r [String], column: Column) -> &'r str {
        self.position(column).and_then(|at| cells.get(at)).map_or("", String::as_str)
    }

    /// Records the unknown columns in which a row has content, and refuses those that concern the payment.
    pub(super) fn record_unused(
        &mut self,
        cells: &[String],
        currency: Currency,
    ) -> Result<(), ColumnError> {
        for at in self.unknown.range(..cells.len()).filter(|at| !cells[**at].is_empty()) {
            let (heading, cell) = (&self.headings[*at], &cells[*at]);
            let is_first = self.unused.insert(*at);
            // A currency column can have a heading in any language, so it is recognised by its content.
            let is_other_currency = Currency::from_code(cell).is_some_and(|it| it != currency);
            if is_other_currency
                || (is_first && PAYMENT_KEYWORDS.iter().any(|it| normalize(heading).contains(it)))
            {
                return Err(ColumnError::Unknown(short(heading)));
            }
        }
        Ok(())
    }

    pub(super) fn unused(&self) -> Vec<String> {
        self.unused.iter().map(|at| short(&self.headings[*at])).collect()
    }
}
