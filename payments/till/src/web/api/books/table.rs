//! The books as one CSV table: the entries in bitcoin and in stablecoins (*issued money*), merged
//! by time.

use std::{collections::BTreeSet, ops::RangeInclusive};

use jiff::Timestamp;
use warpline_money::{Currency, Msat, Rate, internal::PaymentSource};

use crate::{
    Record, Shop,
    books::{Entry, Sale, Valuation},
    ledger::{
        audit::{escape_formula, satoshis},
        payments::payment_id,
    },
    receive::issued::IssuedEntry,
    store::StoreError,
};

const COLUMNS: [&str; 8] =
    ["time", "document", "order", "from", "to", "satoshis", "value", "currency"];
/// These columns are appended only on request, because an importer may rely on the number of
/// columns.
const TAX_COLUMNS: [&str; 4] = ["price", "tax", "tip", "price_currency"];

struct Row {
    /// Unix seconds.
    at: u64,
    cells: [String; COLUMNS.len()],
    /// The values of the tax columns. At most one row of each sale has them.
    sale: Option<Sale>,
}

/// A request for the table.
pub(super) struct Table<'a> {
    pub(super) shop: &'a Shop,
    pub(super) times: RangeInclusive<u64>,
    pub(super) valuation: Option<Valuation>,
    /// Whether the table includes `TAX_COLUMNS`.
    pub(super) has_tax: bool,
}

impl Table<'_> {
    pub(super) fn write(&self) -> Result<Vec<u8>, StoreError> {
        let mut table = csv::Writer::from_writer(Vec::new());
        let count = if self.has_tax { TAX_COLUMNS.len() } else { 0 };
        // Writing to memory cannot fail, and all rows have the same length.
        let _ = table.write_record(COLUMNS.iter().chain(&TAX_COLUMNS[..count]));
        let mut add = |Row { cells, sale, .. }| {
            let tax = sale.map(|Sale { price, tax, tip, .. }| {
                [price.amount().to_string(), tax, tip, price.unit().code().to_owned()]
            });
            let _ = table.write_record(cells.iter().chain(&tax.unwrap_or_default()[..count]));
        };
        let mut issued = self.issued_rows()?.into_iter().peekable();
        self.shop.books().each(self.times.clone(), self.valuation, |entry, rate, paid| {
            while let Some(earlier) = issued.next_if(|it| it.at < entry.booking.at) {
                add(earlier);
            }
            // A payment can have several rows, such as one for its fee. Only the first, with
            // nothing `before` it, shows the sale, so that the tax is counted once.
            let sale = self.sale(paid.filter(|_| entry.before == Msat::ZERO));
            let sale = sale.filter(|sale| payment_id(&sale.payment) == entry.payment);
            add(Row { at: entry.booking.at, cells: cells(&entry, rate), sale });
        })?;
        issued.for_each(add);
        Ok(table.into_inner().unwrap_or_default())
    }

    fn sale(&self, record: Option<&Record>) -> Option<Sale> {
        Sale::of(record.filter(|_| self.has_tax)?, self.shop.now())
    }

    fn issued_rows(&self) -> Result<Vec<Row>, StoreError> {
        let (issued, mut rows, mut sold) = (self.shop.issued(), Vec::new(), BTreeSet::new());
        for money in &self.shop.config().issued {
            for entry in issued.books(money)? {
                let movement = &entry.movement;
                if !self.times.contains(&movement.at) || movement.amount.is_zero() {
                    continue;
                }
                let record = issued.invoice_of(&entry)?;
                let is_this = |sale: &Sale| match sale.payment {
                    // One transaction can pay an invoice several times. `sold` lets only the first
                    // of these rows show the sale.
                    PaymentSource::Issued { transaction, .. } => {
                        transaction == movement.transaction.0 && sold.insert(entry.invoice)
                    }
                    _ => false,
                };
                let sale = self.sale(record.as_ref()).filter(is_this);
                let order = record.and_then(|record| record.order_id()).unwrap_or_default();
                let cells = issued_cells(&entry, &order, money.currency);
                rows.push(Row { at: movement.at, cells, sale });
            }
        }
        rows.sort_by_key(|row| row.at);
        Ok(rows)
    }
}

fn time(at: u64) -> String {
    let at = i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok());
    at.map(|at| at.to_string()).unwrap_or_default()
}

fn cells(entry: &Entry, rate: Option<Rate>) -> [String; COLUMNS.len()] {
    let Entry { booking, document, order, .. } = entry;
    [
        time(booking.at),
        document.clone(),
        escape_formula(order.as_deref().unwrap_or_default()),
        booking.from.to_string(),
        booking.to.to_string(),
        satoshis(booking.amount),
        rate.map(|rate| entry.value(rate).to_string()).unwrap_or_default(),
        rate.map(|rate| rate.currency.code().to_owned()).unwrap_or_default(),
    ]
}

/// The cells for issued money, with all its decimals.
fn issued_cells(entry: &IssuedEntry, order: &str, currency: Currency) -> [String; COLUMNS.len()] {
    [
        time(entry.movement.at),
        entry.document(),
        escape_formula(order),
        entry.from.to_string(),
        entry.to.to_string(),
        String::new(),
        entry.movement.amount.abs().to_string(),
        currency.code().to_owned(),
    ]
}
