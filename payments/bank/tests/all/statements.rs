//! Statements of a shop.

use std::collections::BTreeSet;

use jiff::{Timestamp, tz::TimeZone};
use proptest::prelude::*;
use rust_decimal::Decimal;
use warpline_bank::{BankFiles, BookingDays, Currency, Entry, Kind, Statement};
use warpline_money::{Msat, Rate};

const RATE: Rate =
    Rate { currency: Currency::EUR, per_bitcoin: Decimal::from_parts(8_125_050, 0, 0, false, 2) };

fn entry(kind: Kind, sat: u64) -> Entry {
    let bitcoin = Msat::from_sat(sat);
    Entry {
        at: Timestamp::from_second(1_767_312_000).unwrap(),
        kind,
        bitcoin,
        value: RATE.value(bitcoin),
        per_bitcoin: RATE.per_bitcoin,
        document: "0123456789abcdef0123456789abcdef".to_owned(),
        order: Some("1042 <Søn> & \u{0}\u{1f600}".to_owned()),
        payment: "5f".repeat(32),
    }
}

pub(crate) fn example() -> Statement {
    let time = |text: &str| text.parse::<Timestamp>().unwrap();
    Statement {
        account: "till".to_owned(),
        currency: Currency::EUR,
        since: time("2026-01-01T00:00:00Z"),
        until: time("2026-01-31T23:59:59Z"),
        created_at: time("2026-02-01T08:00:00Z"),
        opening: Decimal::new(-1_000, 2),
        entries: vec![
            entry(Kind::Income, 100_000),
            entry(Kind::Fee, 255),
            entry(Kind::Refund, 20_000),
            entry(Kind::Payment, 10_000),
        ],
    }
}

fn days_in_utc(statement: &Statement) -> BookingDays {
    let day = |at: Timestamp| at.to_zoned_datetime(TimeZone::UTC).date();
    BookingDays {
        first: day(statement.since),
        last: day(statement.until),
        entries: statement.entries.iter().map(|entry| day(entry.at)).collect(),
    }
}

pub(crate) fn written(statement: &Statement) -> Vec<u8> {
    let mut file = Vec::new();
    statement.write(&days_in_utc(statement), &mut file).unwrap();
    file
}

pub(crate) fn notified(statement: &Statement) -> Vec<u8> {
    let mut file = Vec::new();
    statement.write_notification(&days_in_utc(statement), &mut file).unwrap();
    file
}

#[test]
fn a_statement_contains_bitcoin_and_references() {
    let file = String::from_utf8(written(&example())).unwrap();
    for expected in [
        "<Amt Ccy=\"EUR\">81.25</Amt>",
        "<Unit>0.001</Unit>",
        "<Pric Ccy=\"EUR\">81250.50</Pric>",
        "<EndToEndId>0123456789abcdef0123456789abcdef</EndToEndId>",
        "<Ustrd>income order 1042 &lt;Søn&gt; &amp;  \u{1f600}</Ustrd>",
        &format!("<Ustrd>{}</Ustrd>", "5f".repeat(32)),
        "<AddtlNtryInf>refund: 20000 sat at 81250.50 EUR</AddtlNtryInf>",
    ] {
        assert!(file.contains(expected), "{expected} is missing in {file}");
    }
    let lines = file.lines().map(str::trim);
    let references: BTreeSet<_> = lines.filter(|it| it.starts_with("<AcctSvcrRef>")).collect();
    assert_eq!(references.len(), 4, "each entry has its own reference");
}

#[test]
fn impossible_amounts_are_not_written() {
    let mut statement = example();
    statement.entries[0].value = Decimal::new(12_345, 3);
    let error =
        statement.write_notification(&days_in_utc(&statement), &mut Vec::new()).unwrap_err();
    assert_eq!(error.to_string(), "12.345 EUR: EUR has at most 2 decimals");
}

prop_compose! {
    fn any_entry()(
        kind in prop::sample::select(vec![Kind::Income, Kind::Entrusted, Kind::SentOn, Kind::Refund, Kind::Payment, Kind::Fee]),
        minor in 0..100_000_000_000_000_i64,
        msat in 0..2_100_000_000_000_000_000_u64,
        order in prop::option::of(any::<String>()),
    ) -> (Entry, i64) {
        (Entry { bitcoin: Msat::new(msat), order, ..entry(kind, 0) }, minor)
    }
}

proptest! {
    #[test]
    fn amounts_survive_to_the_last_unit(
        currency in prop::sample::select(vec![Currency::EUR, Currency::JPY, Currency::KWD]),
        opening in -100_000_000_000_000..100_000_000_000_000_i64,
        entries in prop::collection::vec(any_entry(), 0..20),
    ) {
        let decimals = currency.exponent().unwrap() as u32;
        let entries = entries.into_iter().map(|(entry, minor)| {
            Entry { value: Decimal::new(minor, decimals), ..entry }
        });
        let opening = Decimal::new(opening, decimals);
        let statement = Statement { currency, opening, entries: entries.collect(), ..example() };
        // The writer refuses a larger balance.
        prop_assume!(statement.closing().abs() <= Decimal::from(10_i64.pow(15)));
        let read = BankFiles::read(&written(&statement)).unwrap().statements().unwrap();
        prop_assert_eq!((read.len(), read[0].currency), (1, currency));
        // An amount of zero moves nothing.
        let values = statement.entries.iter().filter(|entry| !entry.value.is_zero());
        let expected = values.map(|it| if matches!(it.kind, Kind::Income | Kind::Entrusted) { it.value } else { -it.value });
        let found = read[0].movements.iter().map(|movement| movement.amount);
        prop_assert!(found.clone().filter(|amount| !amount.is_zero()).eq(expected));
        prop_assert_eq!(opening + found.sum::<Decimal>(), statement.closing());
    }
}
