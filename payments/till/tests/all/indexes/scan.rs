//! Computes the answers of the API from all records, without an index.

use std::{cmp::Reverse, collections::BTreeMap};

use jiff::Timestamp;
use rust_decimal::Decimal;
use serde_json::{Value, json};
use warpline_money::{
    Account, Booking, Currency, Msat, PaymentSource, Rate, TransferState, balance,
};
use warpline_till::{Record, Shop, Transfer, TransferKind};

use super::{
    get,
    history::{History, orders},
};
use crate::journal;

const DAY_S: u64 = 24 * 3_600;
const CHOSEN: u64 = 61_234;

/// All records at one moment, the newest first.
#[derive(PartialEq)]
struct Scan {
    /// Each has its status.
    invoices: Vec<(Record, String)>,
    transfers: Vec<Transfer>,
    tip: u32,
}

struct Entry {
    booking: Booking,
    document: String,
    order: String,
    rate: Option<Rate>,
    before: Msat,
}

/// Compares searches, books, the balance and the list of transfers with a scan. A journal that `is_migrated` just now
/// has exactly the rows of the scan. Any other has its totals.
pub(super) async fn compare(history: &mut History, is_migrated: bool, context: &str) {
    loop {
        let scan = Scan::new(history);
        let (books, mut pairs) = (scan.books(), Vec::new());
        for (path, expected) in scan.searches(history) {
            pairs.push((ids(&get(&history.world, &path).await), expected, path));
        }
        let now = history.now();
        let times: Vec<_> = books.iter().map(|it| it.booking.at).chain([now]).collect();
        let all = table(&value(&books, Currency::EUR, None), 0, u64::MAX, Currency::EUR);
        pairs.push((
            totals(&get(&history.world, "books.csv").await),
            totals(&all),
            "totals".to_owned(),
        ));
        for currency in [Currency::EUR, Currency::USD, Currency::EUR, Currency::CHF]
            .repeat(3 * usize::from(is_migrated))
        {
            let since = now.min(history.pick(&times) + history.pick(&[0, 0, 1, 300]));
            let until = since + history.pick(&[0, DAY_S, 999 * DAY_S]);
            let chosen = history.pick(&[Some(CHOSEN), Some(CHOSEN), None]);
            let rate = chosen.map(|it| format!("&rate={it}")).unwrap_or_default();
            let query =
                format!("startDate={since}&endDate={until}&currency={}{rate}", currency.code());
            let valued = value(&books, currency, chosen);
            let found = get(&history.world, &format!("books.csv?{query}")).await;
            let found = if found.is_string() { found } else { balances(&found) };
            pairs.push((found, expected_table(&valued, since, until, currency), query.clone()));
            let found = get(&history.world, &format!("books.xml?{query}")).await;
            pairs.push((balances(&found), expected_balances(&valued, since, until), query));
        }
        let expected = balance(Account::Lightning, books.iter().map(|it| &it.booking));
        let found = get(&history.world, "lightning/BTC/balance").await["books"].take();
        pairs.push((found, json!(expected.to_string()), "balance".to_owned()));
        let listed = scan.transfers.iter().filter(|it| {
            it.created_at + 90 * DAY_S >= now || !matches!(it.state, TransferState::Sent { .. })
        });
        let found = ids(&get(&history.world, "payouts").await);
        pairs.push((found, listed.map(|it| json!(it.id)).collect(), "payouts".to_owned()));
        // The watcher of the network can have changed an invoice meanwhile.
        if scan == Scan::new(history) {
            for (found, expected, what) in pairs {
                assert_eq!(found, expected, "{context}: {what}");
            }
            return;
        }
    }
}

/// The satoshis by document, order and accounts.
fn totals(table: &Value) -> Value {
    let mut totals = BTreeMap::<_, Decimal>::new();
    for row in journal::rows(table.as_str().unwrap()) {
        *totals
            .entry(["document", "order", "from", "to"].map(|it| &*row[it]).join(","))
            .or_default() += journal::number(&row["satoshis"]);
    }
    totals
        .into_iter()
        .filter(|it| !it.1.is_zero())
        .map(|(key, sum)| (key, sum.normalize().to_string()))
        .collect()
}

fn ids(list: &Value) -> Value {
    list.as_array().unwrap().iter().map(|it| it["id"].clone()).collect()
}

impl Scan {
    fn new(history: &History) -> Self {
        let shop: &Shop = &history.world.shop;
        let (tip, records) = (shop.height(), shop.list(0, usize::MAX, |_| true).unwrap());
        let refunds = records.iter().flat_map(|it| shop.transfers_of(it.id).unwrap());
        let payments = history.payments.iter().map(|&id| shop.transfer(id).unwrap().unwrap());
        let mut transfers: Vec<_> = refunds.chain(payments).collect();
        transfers.sort_by_key(|it| Reverse((it.created_at, it.id)));
        let with_status = |it: &Record| (it.clone(), format!("{:?}", shop.summary(it).status));
        Self { invoices: records.iter().map(with_status).collect(), transfers, tip }
    }

    /// Paths, with the identifiers that they must return.
    fn searches(&self, history: &mut History) -> Vec<(String, Value)> {
        let mut searches = Vec::new();
        let times: Vec<_> = self.invoices.iter().map(|it| it.0.invoice.terms.created_at).collect();
        let sample = terms(&history.pick(&self.invoices).0);
        let mut add = |query: &[(&str, &str)], is_wanted: &dyn Fn(&Record, &str) -> bool| {
            let (since, skip) = (history.pick(&times), history.pick(&[0, 0, 0, 1]));
            let (since, until) = history.pick(&[(0, since), (since, u64::MAX), (0, u64::MAX)]);
            let found = self.invoices.iter().filter(|(it, status)| {
                (since..=until).contains(&it.invoice.terms.created_at) && is_wanted(it, status)
            });
            let query =
                form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
            searches.push((
                format!("invoices?startDate={since}&endDate={until}&skip={skip}&take=999&{query}"),
                found.skip(skip).map(|(it, _)| json!(it.id)).collect(),
            ));
        };
        add(&[], &|_, _| true);
        for order in orders().iter().filter_map(Value::as_str) {
            add(&[("orderId", order)], &|it, _| it.order_id().unwrap() == order);
        }
        add(&[("orderId", "1"), ("orderId", "Ab"), ("status", "Settled")], &|it, status| {
            ["1", "Ab"].contains(&&*it.order_id().unwrap()) && status == "Settled"
        });
        for wanted in ["New", "Processing", "Settled", "Expired", "Invalid"] {
            add(&[("status", wanted)], &|_, status| status == wanted);
        }
        for text in sample.iter().map(String::as_str).chain(["1", "17", "AB", "BCRT1", "0.00", "É"])
        {
            let has = |term: &String| term.to_lowercase().starts_with(&text.to_lowercase());
            add(&[("textSearch", text)], &|it, _| terms(it).iter().any(has));
        }
        searches
    }

    fn books(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut add = |document: String, invoice: Option<&Record>, booking: Booking, fee: Msat| {
            let fees = Booking { to: Account::Fees, amount: fee, ..booking };
            for (booking, before) in [(booking, Msat::ZERO), (fees, booking.amount)] {
                let order = invoice.and_then(Record::order_id).unwrap_or_default();
                let (document, rate) = (document.clone(), invoice.and_then(|it| it.rate));
                entries.push(Entry { booking, document, order, rate, before });
            }
        };
        for (record, _) in self.invoices.iter().rev() {
            for payment in record.invoice.final_payments(self.tip) {
                let is_bitcoin = matches!(payment.source, PaymentSource::Bitcoin(_));
                let to = if is_bitcoin { Account::Wallet } else { Account::Lightning };
                let (at, amount) = (payment.received_at, payment.amount.minus(payment.fee));
                let booking = Booking { at, from: Account::Customers, to, amount };
                add(record.id.to_string(), Some(record), booking, payment.fee);
            }
        }
        for transfer in &self.transfers {
            let TransferState::Sent { at, fee, .. } = transfer.state else { continue };
            let to = match transfer.kind {
                TransferKind::Payment => Account::Others,
                TransferKind::Sweep => Account::Wallet,
                _ => Account::Customers,
            };
            let invoice = self.invoices.iter().find(|(it, _)| Some(it.id) == transfer.invoice());
            let booking = Booking { at, from: Account::Lightning, to, amount: transfer.amount };
            add(transfer.id.to_string(), invoice.map(|it| &it.0), booking, fee);
        }
        entries.retain(|it| it.booking.amount > Msat::ZERO);
        entries.sort_by_key(|it| it.booking.at);
        entries
    }
}

fn terms(record: &Record) -> Vec<String> {
    let mut terms = vec![
        record.id.to_string(),
        record.order_id().unwrap(),
        record.metadata["buyerEmail"].as_str().unwrap().to_owned(),
        record.price.amount().to_string(),
        record.invoice.terms.amount.in_bitcoin().to_string(),
    ];
    terms.extend(record.address.iter().map(|it| it.assume_checked_ref().to_string()));
    terms.extend(
        record.requests.iter().flat_map(|it| [it.bolt11.clone(), it.payment_hash.to_string()]),
    );
    terms.extend(record.invoice.payments.iter().filter_map(|it| match it.source {
        PaymentSource::Bitcoin(output) => Some(format!("{}-{}", output.txid, output.vout)),
        _ => None,
    }));
    terms
}

type Valued<'a> = (&'a Entry, Option<Decimal>);

/// Values each entry at its own rate, at that of a customer's payment in the last day, or at the chosen one.
fn value(books: &[Entry], currency: Currency, chosen: Option<u64>) -> Vec<Valued<'_>> {
    let chosen = chosen.map(|it| Rate { currency, per_bitcoin: it.into() });
    let (mut last, mut valued) = (None, Vec::new());
    for entry in books {
        let Booking { at, from, amount, .. } = entry.booking;
        let own = entry.rate.filter(|it| it.currency == currency);
        if from == Account::Customers {
            last = own.map(|it| (at, it)).or(last);
        }
        let rate = own.or(last.filter(|(then, _)| at - then <= DAY_S).map(|it| it.1)).or(chosen);
        valued.push((
            entry,
            rate.map(|it| it.value(entry.before.plus(amount)) - it.value(entry.before)),
        ));
    }
    valued
}

fn time(at: u64) -> Timestamp {
    Timestamp::from_second(at.try_into().unwrap()).unwrap()
}

fn table(books: &[Valued<'_>], since: u64, until: u64, currency: Currency) -> Value {
    let mut rows = vec!["time,document,order,from,to,satoshis,value,currency".to_owned()];
    for (Entry { booking, document, order, .. }, value) in books {
        let Booking { at, from, to, amount } = *booking;
        let value = value.map_or_else(|| ",".to_owned(), |it| format!("{it},{}", currency.code()));
        let sat = Decimal::from_i128_with_scale(amount.get().into(), 3).normalize();
        let row = format!("{},{document},{order},{from},{to},{sat},{value}", time(at));
        rows.extend((since..=until).contains(&at).then_some(row));
    }
    json!(rows.join("\n") + "\n")
}

/// The opening and the closing balance, or the number of bookings without a price and the first one's time.
/// The table, or the number of rows without a value and the time of the first.
fn expected_table(books: &[Valued<'_>], since: u64, until: u64, currency: Currency) -> Value {
    let times = books.iter().filter(|(_, value)| value.is_none()).map(|(it, _)| it.booking.at);
    let unpriced: Vec<_> = times.filter(|at| (since..=until).contains(at)).collect();
    match unpriced.first() {
        Some(first) => json!([unpriced.len().to_string(), format!("{}:", time(*first))]),
        None => table(books, since, until, currency),
    }
}

fn expected_balances(books: &[Valued<'_>], since: u64, until: u64) -> Value {
    let is_own = |account| matches!(account, Account::Wallet | Account::Lightning);
    let lines = books.iter().map(|(entry, value)| (entry.booking, *value));
    let lines = lines.filter(|(it, _)| it.at <= until && !(is_own(it.from) && is_own(it.to)));
    let unpriced: Vec<_> = lines.clone().filter(|(_, value)| value.is_none()).collect();
    if let Some((first, _)) = unpriced.first() {
        return json!([unpriced.len().to_string(), format!("{}:", time(first.at))]);
    }
    let sum = |end: u64| {
        let changes = lines.clone().filter(|(it, _)| it.at < end).map(|(it, value)| {
            value.unwrap() * Decimal::from(i8::from(is_own(it.to)) - i8::from(is_own(it.from)))
        });
        changes.sum::<Decimal>().normalize().to_string()
    };
    json!([sum(since), sum(until + 1)])
}

/// The same from an answer.
pub(crate) fn balances(answer: &Value) -> Value {
    let Some(file) = answer.as_str() else {
        let words: Vec<_> = answer[0]["message"].as_str().unwrap().split(' ').collect();
        return json!([words[0], words[10]]);
    };
    let balance = |code: &str| {
        let part = file.split(code).nth(1).unwrap().split("</Bal>").next().unwrap();
        let amount = part.split("\">").nth(1).unwrap().split('<').next().unwrap();
        let amount: Decimal = amount.parse().unwrap();
        (if part.contains("DBIT") { -amount } else { amount }).normalize().to_string()
    };
    json!([balance("<Cd>OPBD"), balance("<Cd>CLBD")])
}
