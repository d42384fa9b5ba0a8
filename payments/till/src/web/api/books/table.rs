//! The journal as a CSV table.

use std::ops::RangeInclusive;

use rust_decimal::Decimal;
use warpline_money::Currency;

use crate::{
    books::{Priced, Pricing},
    clock::timestamp,
    ledger::{
        audit::escape_formula,
        journal::{Amount, Entry, Journal, Role},
        statement::StatementError,
    },
    store::StoreError,
};

const COLUMNS: [&str; 8] =
    ["time", "document", "order", "from", "to", "satoshis", "value", "currency"];
const JOURNAL_COLUMNS: [&str; 8] =
    ["rate", "day", "entry", "type", "refers_to", "payment", "tokens", "token_currency"];
const TAX_COLUMNS: [&str; 4] = ["price", "tax", "tip", "price_currency"];

/// Which values a table has.
#[derive(Clone, Copy)]
pub(super) enum Values {
    /// Those in the currency of each document.
    OfDocuments,
    In(Pricing),
    /// Those in the shop's currency, with a row for each entry and the [`JOURNAL_COLUMNS`]. The pricing serves the
    /// entries that will never get a valuation.
    OfJournal(Option<Pricing>),
}

/// A request for the table. Further columns come only on request, because an importer may rely on their number.
pub(super) struct Table {
    pub(super) journal: Journal,
    pub(super) values: Values,
    pub(super) has_tax: bool,
}

impl Table {
    pub(super) fn write(self, times: RangeInclusive<u64>) -> Result<Vec<u8>, StatementError> {
        let is_journal = matches!(self.values, Values::OfJournal(_));
        let mut unpriced = Vec::new();
        let mut table = csv::Writer::from_writer(Vec::new());
        let columns = COLUMNS.iter().chain(JOURNAL_COLUMNS.iter().filter(|_| is_journal));
        // Writing to memory cannot fail, and all rows have the same length.
        let _ = table.write_record(columns.chain(TAX_COLUMNS.iter().filter(|_| self.has_tax)));
        let add = |entry: Result<Entry, StoreError>| {
            let entry = entry?;
            let price = self.price(&entry)?;
            if entry.role == Role::Movement && price.is_none() && self.lacks_value(&entry)? {
                unpriced.push(entry.key.0);
            }
            if is_journal
                || entry.role == Role::Movement
                || price.is_some()
                || entry.role == Role::Sale && self.has_tax
            {
                let journal =
                    is_journal.then(|| journal_cells(&entry, price)).into_iter().flatten();
                let tax = self.has_tax.then(|| tax_cells(&entry)).into_iter().flatten();
                let _ =
                    table.write_record(cells(&entry, price).into_iter().chain(journal).chain(tax));
            }
            Ok::<_, StoreError>(())
        };
        match is_journal {
            true => self.journal.entries(times)?.try_for_each(add)?,
            false => self.journal.merged(times)?.try_for_each(add)?,
        }
        // A spreadsheet counts an empty cell as 0, so the table's sum would be too low.
        if let Values::In(Pricing { currency, .. })
        | Values::OfJournal(Some(Pricing { currency, .. })) = self.values
            && let Some(first) = unpriced.first()
        {
            return Err(StatementError::NoRate {
                count: unpriced.len(),
                first: timestamp(*first),
                currency,
            });
        }
        Ok(table.into_inner().unwrap_or_default())
    }

    /// Whether a movement without a price has no other row that brings its value.
    fn lacks_value(&self, entry: &Entry) -> Result<bool, StoreError> {
        Ok(match self.values {
            Values::OfDocuments => false,
            Values::In(pricing) => matches!(pricing.of(&self.journal, entry)?, Priced::Unknown),
            Values::OfJournal(_) => entry.movement.valuation.is_none(),
        })
    }

    /// The price of one bitcoin or token, if the entry's row has a value.
    fn price(&self, entry: &Entry) -> Result<Option<(Currency, Decimal)>, StoreError> {
        let movement = &entry.movement;
        Ok(match (self.values, entry.role, movement.amount) {
            (Values::OfJournal(_), Role::Movement | Role::Valuation, _)
                if movement.valuation.is_some() =>
            {
                movement.valuation.and_then(|it| Some((it.currency, it.rate?)))
            }
            (_, Role::Movement, Amount::Token { currency, .. }) => Some((currency, Decimal::ONE)),
            (Values::OfDocuments, Role::Movement, _) => {
                movement.rate.map(|it| (it.currency, it.per_bitcoin))
            }
            (Values::In(pricing) | Values::OfJournal(Some(pricing)), _, Amount::Bitcoin { .. }) => {
                match pricing.of(&self.journal, entry)? {
                    Priced::At(price) => Some((pricing.currency, price)),
                    Priced::Elsewhere | Priced::Unknown => None,
                }
            }
            _ => None,
        })
    }
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|it| it.to_string()).unwrap_or_default()
}

/// An amendment moves nothing.
fn moved(entry: &Entry, amount: Decimal) -> Decimal {
    if entry.role == Role::Movement { entry.signed(amount) } else { Decimal::ZERO }
}

fn cells(entry: &Entry, price: Option<(Currency, Decimal)>) -> [String; COLUMNS.len()] {
    let movement = &entry.movement;
    let [order, title] = [&movement.order, &movement.title].map(Option::as_deref);
    let satoshis = movement
        .amount
        .bitcoin()
        .map(|it| Decimal::from_i128_with_scale(it.get().into(), 3).normalize());
    [
        timestamp(movement.at).to_string(),
        movement.document.clone(),
        escape_formula(order.or(title).unwrap_or_default()),
        movement.from.to_string(),
        movement.to.to_string(),
        text(satoshis.map(|it| moved(entry, it))),
        text(price.map(|(currency, price)| entry.signed(movement.amount.value(currency, price)))),
        text(price.map(|it| it.0.code())),
    ]
}

fn journal_cells(
    entry: &Entry,
    price: Option<(Currency, Decimal)>,
) -> [String; JOURNAL_COLUMNS.len()] {
    let kind = match entry.role {
        Role::Movement if entry.is_reversal => "reversal",
        Role::Movement => "movement",
        Role::Valuation => "valuation",
        Role::Sale => "sale",
    };
    let tokens = match entry.movement.amount {
        Amount::Token { amount, currency, .. } => Some((moved(entry, amount), currency.code())),
        Amount::Bitcoin { .. } => None,
    };
    [
        text(price.map(|it| it.1)),
        entry.day.to_string(),
        entry.key.1.to_string(),
        kind.to_owned(),
        text(entry.of.map(|it| it.1)),
        escape_formula(&entry.movement.payment),
        text(tokens.map(|it| it.0)),
        text(tokens.map(|it| it.1)),
    ]
}

fn tax_cells(entry: &Entry) -> [String; TAX_COLUMNS.len()] {
    let Some(sale) = &entry.movement.sale else { return Default::default() };
    // What is no number stays text, so that the accountant sees it.
    let number = |text: &str| {
        let number = Decimal::from_str_exact(text).or_else(|_| Decimal::from_scientific(text));
        number.map_or_else(|_| escape_formula(text), |it| entry.signed(it).to_string())
    };
    [
        entry.signed(sale.price.amount()).to_string(),
        number(&sale.tax),
        number(&sale.tip),
        sale.price.unit().code().to_owned(),
    ]
}
