//! Appends entries.

use redb::{ReadableTable as _, ReadableTableMetadata as _, Table, WriteTransaction};
use rust_decimal::Decimal;
use warpline_money::Account;

use super::{
    entry::{Amount, Entry, Key, Movement, Role, Source, Tag, Valuation},
    sale::Sale,
    tables::{self, AMENDMENTS, CORRECTED, ENTRIES, Entries, LIVE, State, UNVALUED},
};
use crate::store::StoreError;

type OpenEntries<'t> = Entries<Table<'t, Key, &'static [u8]>, Table<'t, (u64, u64), u64>>;

/// The journal within a transaction.
pub(crate) struct Writer<'t> {
    pub(crate) transaction: &'t WriteTransaction,
    pub(crate) state: State,
    /// In Unix seconds; `None` in a migration.
    now: Option<u64>,
}

impl<'t> Writer<'t> {
    /// Runs `book` at a Unix time. Before the migration it does nothing, because that books all records.
    pub(crate) fn at(
        transaction: &'t WriteTransaction,
        now: u64,
        book: impl FnOnce(&Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let writer = Self { now: Some(now), ..Self::migrating(transaction)? };
        if writer.state.is_migrated { book(&writer) } else { Ok(()) }
    }

    /// A writer that books each movement at its own time, and with no rate but its document's.
    pub(crate) fn migrating(transaction: &'t WriteTransaction) -> Result<Self, StoreError> {
        Ok(Self { transaction, state: State::of(transaction)?, now: None })
    }

    /// Repairs what a clock in the future has left: opens the time from `now` on, and books its movements again.
    pub(crate) fn reopen(transaction: &'t WriteTransaction, now: u64) -> Result<(), StoreError> {
        State::update(transaction, |state| state.open_since = state.open_since.min(now))?;
        Self::at(transaction, now, |journal| {
            let later =
                journal.entries()?.booked_after(&transaction.open_table(LIVE)?, now, usize::MAX)?;
            later.iter().try_for_each(|entry| journal.reverse(entry))?;
            later.into_iter().try_for_each(|Entry { movement, .. }| {
                journal.append(
                    Role::Movement,
                    false,
                    None,
                    Movement { at: movement.at.min(now), ..movement },
                )
            })
        })
    }

    fn entries(&self) -> Result<OpenEntries<'t>, StoreError> {
        Ok(Entries(self.transaction.open_table(ENTRIES)?, self.transaction.open_table(AMENDMENTS)?))
    }

    /// The movements that are not reversed, the oldest first.
    pub(crate) fn live(&self, tag: Tag) -> Result<Vec<Entry>, StoreError> {
        self.entries()?.live(&self.transaction.open_table(LIVE)?, tag)
    }

    /// Reverses the `booked` movements that are not `wanted`, and adds the wanted ones that are not booked.
    pub(crate) fn reconcile(
        &self,
        booked: Vec<Entry>,
        mut wanted: Vec<Movement>,
    ) -> Result<(), StoreError> {
        for entry in booked {
            match wanted.iter().position(|it| is_same(it, &entry.movement)) {
                Some(at) => drop(wanted.remove(at)),
                None => self.reverse(&entry)?,
            }
        }
        wanted.into_iter().filter(|it| !it.amount.is_zero()).try_for_each(|movement| {
            self.append(
                Role::Movement,
                false,
                None,
                Movement { valuation: self.valuation(&movement), ..movement },
            )
        })
    }

    /// Makes `wanted` the movements of a source.
    pub(crate) fn book(&self, source: Source, wanted: Vec<Movement>) -> Result<(), StoreError> {
        self.reconcile(self.live(Tag::Source(source))?, wanted)
    }

    /// Books a movement again at its value, for another order.
    pub(crate) fn move_to_order(&self, entry: &Entry, order: String) -> Result<(), StoreError> {
        let moved = Movement { order: Some(order), ..entry.movement.clone() };
        self.reverse(entry)?;
        self.append(Role::Movement, false, None, moved)
    }

    pub(crate) fn set_sale(&self, entry: &Entry, sale: Option<Sale>) -> Result<(), StoreError> {
        if sale == entry.movement.sale {
            return Ok(());
        }
        for (is_reversal, sale) in [(true, entry.movement.sale.clone()), (false, sale)] {
            if sale.is_some() {
                self.append(
                    Role::Sale,
                    is_reversal,
                    Some(entry),
                    Movement { sale, ..entry.movement.clone() },
                )?;
            }
        }
        Ok(())
    }

    /// Values an entry that still waits. A reversal gets the rate of the entry that it reverses.
    pub(crate) fn value(&self, entry: &Entry, rate: Decimal) -> Result<(), StoreError> {
        if self.transaction.open_table(UNVALUED)?.get(entry.key)?.is_none() {
            return Ok(());
        }
        let entries = self.entries()?;
        let reversed = entry.of.map(|key| entries.amended(entries.get(key)?)).transpose()?;
        drop(entries);
        let rate = reversed.and_then(|it| it.movement.valuation?.rate).or(Some(rate));
        let valuation = entry.movement.valuation.map(|it| Valuation { rate, ..it });
        let movement = Movement { valuation, sale: None, ..entry.movement.clone() };
        self.append(Role::Valuation, entry.is_reversal, Some(entry), movement)
    }

    fn reverse(&self, entry: &Entry) -> Result<(), StoreError> {
        self.transaction.open_table(CORRECTED)?.insert(tables::hash(entry.movement.source), ())?;
        let at = self.now.unwrap_or(entry.movement.at);
        self.append(Role::Movement, true, Some(entry), Movement { at, ..entry.movement.clone() })
    }

    fn valuation(&self, movement: &Movement) -> Option<Valuation> {
        let currency = self.state.currency?;
        movement.price_in(currency).or_else(|| {
            let rate = match movement.amount {
                Amount::Token { currency: own, .. } if own == currency => Some(Decimal::ONE),
                Amount::Token { .. } => self.now.map(|_| None)?,
                Amount::Bitcoin { .. } => {
                    self.state.recent_rate(self.now?).map(|it| it.per_bitcoin)
                }
            };
            Some(Valuation { currency, rate })
        })
    }

    fn append(
        &self,
        role: Role,
        is_reversal: bool,
        of: Option<&Entry>,
        movement: Movement,
    ) -> Result<(), StoreError> {
        // The clock may have gone back.
        let earliest = self.state.open_since.max(of.map_or(0, |it| it.key.0));
        let time = self.now.unwrap_or(movement.at).max(earliest);
        let key = (time, self.transaction.open_table(ENTRIES)?.len()? + 1);
        let is_correction = match of.filter(|_| role != Role::Movement) {
            Some(amended) => amended.is_correction,
            None => self
                .transaction
                .open_table(CORRECTED)?
                .get(tables::hash(movement.source))?
                .is_some(),
        };
        let day = self.state.calendar.day(time);
        let of = of.map(|it| it.key);
        tables::insert(
            self.transaction,
            &Entry { key, day, role, is_reversal, is_correction, of, movement },
        )
    }
}

fn is_same(wanted: &Movement, booked: &Movement) -> bool {
    // A new hub in the settings moves no earlier Lightning payment.
    let accounts = |it: &Movement| {
        [it.from, it.to].map(|it| if it == Account::Coins { Account::Lightning } else { it })
    };
    // A late proof only renames the payment of a transfer.
    let is_transfer = matches!(wanted.source, Source::Transfer(_));
    wanted.amount == booked.amount
        && accounts(wanted) == accounts(booked)
        && (is_transfer || wanted.payment == booked.payment)
}
