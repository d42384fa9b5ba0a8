//! The tables of the journal. Their totals spare an export the entries before its period.

use bitcoin::hashes::{Hash as _, sha256};
use jiff::tz::TimeZone;
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::json;
use warpline_money::{Account, Currency, Rate};

use super::{
    calendar::Calendar,
    entry::{Amount, Entry, Key, Role, Tag, TokenAccount, Valuation},
};
use crate::store::{self, StoreError};

type Table<K, V> = TableDefinition<'static, K, V>;
/// The [`code`]s of a movement's two rates.
pub(super) type Codes = [[u8; 3]; 2];

pub(super) const NAME: &str = "journal: entries";
pub(super) const ENTRIES: Table<Key, &[u8]> = Table::new(NAME);
pub(super) const STATE: Table<(), &[u8]> = Table::new("journal: state");
/// The booking times of the movements that are not reversed, by [`Tag`] and number.
pub(super) const LIVE: Table<(u128, u64), u64> = Table::new("journal: live");
/// The sources with a reversal.
pub(super) const CORRECTED: Table<u128, ()> = Table::new("journal: corrected");
/// The booking time of each amendment, by the number of its movement and its own.
pub(super) const AMENDMENTS: Table<(u64, u64), u64> = Table::new("journal: amendments");
/// The entries that wait for their valuation.
pub(super) const UNVALUED: Table<Key, ()> = Table::new("journal: unvalued");
/// The millisatoshis in each account.
pub(super) const BALANCES: Table<&str, i128> = Table::new("journal: balances");
/// The changes of a [`Book`], by level and `time >> level`.
pub(super) const SUMS: Table<(u128, u8, u64), [u8; 16]> = Table::new("journal: sums");
/// The movements in the statement for bitcoin, by the currencies in which they have a rate.
pub(super) const BY_CURRENCIES: Table<(Codes, Key), ()> = Table::new("journal: currencies");
/// The price of bitcoin at each payment of a customer.
pub(super) const RATES: Table<([u8; 3], Key), [u8; 16]> = Table::new("journal: rates");

/// Buckets of a second, four minutes, 18 hours and 194 days. A sum reads fewer than 256 of each.
pub(super) const LEVELS: [u8; 4] = [0, 8, 16, 24];
/// An older market rate values no movement.
const MAX_RATE_AGE_S: u64 = 90;

/// The account of a bank statement. The hash of its JSON is stored.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Book {
    Bitcoin(Currency),
    Token(TokenAccount),
}

/// What a transaction needs for new entries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    /// Whether the journal has all earlier movements of bitcoin.
    pub(crate) is_migrated: bool,
    /// The stablecoins whose earlier movements it has.
    pub(crate) tokens: Vec<TokenAccount>,
    /// The shop's currency, unless that is bitcoin.
    pub(crate) currency: Option<Currency>,
    /// Where Lightning payments end up. A hub turns them into coins.
    pub(crate) lightning_account: Account,
    pub(crate) calendar: Calendar,
    /// The first Unix time after all exported periods. No entry gets an earlier one.
    pub(crate) open_since: u64,
    /// The newest rate in the shop's currency, with its Unix time.
    pub(crate) market: Option<(u64, Rate)>,
}

impl State {
    pub(super) fn read(table: &impl ReadableTable<(), &'static [u8]>) -> Result<Self, StoreError> {
        Ok(store::get(table, "journal: state", ())?.unwrap_or_else(|| Self {
            is_migrated: false,
            tokens: Vec::new(),
            currency: None,
            lightning_account: Account::Lightning,
            calendar: Calendar::default(),
            open_since: 0,
            market: None,
        }))
    }

    pub(crate) fn of(transaction: &WriteTransaction) -> Result<Self, StoreError> {
        Self::read(&transaction.open_table(STATE)?)
    }

    pub(crate) fn update(
        transaction: &WriteTransaction,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), StoreError> {
        let mut state = Self::of(transaction)?;
        change(&mut state);
        store::put(&mut transaction.open_table(STATE)?, "journal: state", (), &state)
    }

    pub(crate) fn set_zone(&mut self, zone: &TimeZone, now: u64) {
        self.calendar.set_zone(zone, now.max(self.open_since));
    }

    pub(crate) fn recent_rate(&self, now: u64) -> Option<Rate> {
        self.market.filter(|(at, _)| at.abs_diff(now) <= MAX_RATE_AGE_S).map(|it| it.1)
    }
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(ENTRIES)?;
    transaction.open_table(LIVE)?;
    transaction.open_table(AMENDMENTS)?;
    transaction.open_table(UNVALUED)?;
    transaction.open_table(BALANCES)?;
    transaction.open_table(SUMS)?;
    transaction.open_table(BY_CURRENCIES)?;
    transaction.open_table(RATES)?;
    Ok(())
}

pub(super) fn hash(name: impl Serialize) -> u128 {
    let hash = sha256::Hash::hash(json!(name).to_string().as_bytes());
    u128::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

pub(super) fn code(currency: Currency) -> [u8; 3] {
    *currency.code().as_bytes().first_chunk().unwrap_or(&[1; 3])
}

/// Stores a new entry, and adds it to the other tables.
pub(super) fn insert(transaction: &WriteTransaction, entry: &Entry) -> Result<(), StoreError> {
    let mut entries = transaction.open_table(ENTRIES)?;
    assert!(entries.get(entry.key)?.is_none(), "an entry of the journal never changes");
    store::put(&mut entries, NAME, entry.key, entry)?;
    let Some(amended) = entry.of.filter(|_| entry.role != Role::Movement) else {
        return insert_movement(transaction, entry);
    };
    transaction.open_table(AMENDMENTS)?.insert((amended.1, entry.key.1), entry.key.0)?;
    if entry.role == Role::Valuation {
        assert!(
            transaction.open_table(UNVALUED)?.remove(amended)?.is_some(),
            "an entry is valued once"
        );
        add_value(transaction, entry, entry.movement.valuation)?;
    }
    Ok(())
}

fn insert_movement(transaction: &WriteTransaction, entry: &Entry) -> Result<(), StoreError> {
    let Entry { key, movement, .. } = entry;
    let mut live = transaction.open_table(LIVE)?;
    for tag in movement.tags().map(hash) {
        match entry.of {
            Some((_, number)) => {
                assert!(live.remove((tag, number))?.is_some(), "an entry is reversed once")
            }
            None => drop(live.insert((tag, key.1), key.0)?),
        }
    }
    if movement.valuation.is_some_and(|it| it.rate.is_none()) {
        transaction.open_table(UNVALUED)?.insert(key, ())?;
    }
    let amount = match movement.amount {
        Amount::Token { account, .. } => {
            return add(
                transaction,
                Book::Token(account),
                key.0,
                entry.signed(movement.token_change()),
            );
        }
        Amount::Bitcoin { amount, .. } => {
            i128::from(amount.get()) * if entry.is_reversal { -1 } else { 1 }
        }
    };
    let mut balances = transaction.open_table(BALANCES)?;
    for (account, change) in [(movement.from, -amount), (movement.to, amount)] {
        let name = account.to_string();
        let balance = balances.get(&*name)?.map_or(0, |it| it.value());
        balances.insert(&*name, balance + change)?;
    }
    if movement.kinds() == [None, None] {
        return Ok(());
    }
    let other = movement
        .rate
        .filter(|rate| movement.valuation.is_none_or(|it| it.currency != rate.currency));
    let prices = [movement.valuation, other.map(Valuation::from)];
    let codes = prices.map(|price| price.map_or([0; 3], |it| code(it.currency)));
    transaction.open_table(BY_CURRENCIES)?.insert((codes, *key), ())?;
    if let (Some(rate), [Some(_), _], false) =
        (movement.rate, movement.kinds(), entry.is_correction)
    {
        transaction
            .open_table(RATES)?
            .insert((code(rate.currency), *key), rate.per_bitcoin.serialize())?;
    }
    prices.into_iter().try_for_each(|price| add_value(transaction, entry, price))
}

fn add_value(
    transaction: &WriteTransaction,
    entry: &Entry,
    price: Option<Valuation>,
) -> Result<(), StoreError> {
    let Some(Valuation { currency, rate: Some(rate) }) = price else { return Ok(()) };
    add(transaction, Book::Bitcoin(currency), entry.key.0, entry.change(currency, rate))
}

fn add(
    transaction: &WriteTransaction,
    book: Book,
    time: u64,
    change: Decimal,
) -> Result<(), StoreError> {
    let mut sums = transaction.open_table(SUMS)?;
    let book = hash(book);
    for key in LEVELS.map(|level| (book, level, time >> level)) {
        let sum = sums.get(key)?.map_or(Decimal::ZERO, |it| Decimal::deserialize(it.value()));
        sums.insert(key, sum.saturating_add(change).serialize())?;
    }
    Ok(())
}

/// [`ENTRIES`] and [`AMENDMENTS`], for a reader or a writer.
pub(super) struct Entries<E, A>(pub(super) E, pub(super) A);

impl<E: ReadableTable<Key, &'static [u8]>, A: ReadableTable<(u64, u64), u64>> Entries<E, A> {
    pub(super) fn get(&self, key: Key) -> Result<Entry, StoreError> {
        // A missing entry fails as a damaged one does.
        store::decode(self.0.get(key)?.as_ref().map_or(&[], |it| it.value()), NAME)
    }

    /// Applies all amendments of an entry.
    pub(super) fn amended(&self, entry: Entry) -> Result<Entry, StoreError> {
        self.amended_by(entry, |_| true)
    }

    pub(super) fn amended_by(
        &self,
        mut entry: Entry,
        is_wanted: impl Fn(&Entry) -> bool,
    ) -> Result<Entry, StoreError> {
        for row in self.1.range((entry.key.1, 0)..=(entry.key.1, u64::MAX))? {
            let (numbers, time) = row?;
            let amendment = self.get((time.value(), numbers.value().1))?;
            if !is_wanted(&amendment) {
                continue;
            }
            let Entry { role, is_reversal, movement, .. } = amendment;
            match role {
                Role::Valuation => entry.movement.valuation = movement.valuation,
                Role::Sale => entry.movement.sale = movement.sale.filter(|_| !is_reversal),
                Role::Movement => {}
            }
        }
        Ok(entry)
    }

    /// The first `limit` movements after a Unix time that are not reversed. A correction stays with its reversal.
    pub(super) fn booked_after(
        &self,
        live: &impl ReadableTable<(u128, u64), u64>,
        time: u64,
        limit: usize,
    ) -> Result<Vec<Entry>, StoreError> {
        let mut found = Vec::new();
        for row in self.0.range((time, u64::MAX)..)? {
            let entry: Entry = store::decode(row?.1.value(), NAME)?;
            let key = (hash(Tag::Source(entry.movement.source)), entry.key.1);
            if !entry.is_correction && live.get(key)?.is_some() {
                found.push(self.amended(entry)?);
            }
            if found.len() == limit {
                break;
            }
        }
        Ok(found)
    }

    /// The amended movements with a tag, the oldest first.
    pub(super) fn live(
        &self,
        live: &impl ReadableTable<(u128, u64), u64>,
        tag: Tag,
    ) -> Result<Vec<Entry>, StoreError> {
        let tag = hash(tag);
        let rows = live.range((tag, 0)..=(tag, u64::MAX))?;
        rows.map(|row| {
            let (key, time) = row?;
            self.amended(self.get((time.value(), key.value().1))?)
        })
        .collect()
    }
}
