//! Bookings on a Warpline chain that follow from no invoice's payment: gas, claimed vouchers and withdrawals.
//!
//! The shop claims (redeems) vouchers on the sidechain, and withdraws to the merchant's bitcoin wallet.
//!
//! The key of a booking is its transaction or channel on the chain, so recording is idempotent.

use alloy_primitives::{B256, U256};
use redb::{ReadableTable as _, Table, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_coin::{Receipt, WEI_PER_SAT};
use warpline_money::{Account, Msat};

use super::{
    entry::{Amount, Movement, Source},
    writing::Writer,
};
use crate::{
    ledger::record,
    store::{self, StoreError},
};

const NAME: &str = "journal";
/// A transaction with a [`Kind`], or a payment channel with its claimed total.
pub(crate) type Key = ([u8; 32], u64);
pub(crate) const LINES: TableDefinition<'_, Key, &[u8]> = TableDefinition::new(NAME);
const WEI_PER_MSAT: u64 = WEI_PER_SAT / 1_000;

/// Why money has moved. The numbers are stored.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Gas = 0,
    Withdrawal = 1,
    WithdrawalReturned = 2,
    WithdrawalFee = 3,
    /// Vouchers redeemed to an account whose key the shop has.
    VouchersForShop = 4,
    /// Vouchers redeemed to the merchant's external account.
    VouchersForMerchant = 5,
    /// The shop's accounts have more than the books explain.
    Surplus = 6,
    Shortfall = 7,
    /// The Lightning node has more than the books explain, such as its reserve.
    LightningSurplus = 8,
}

/// A booking.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) kind: Kind,
    pub(crate) amount: Msat,
    /// The time in Unix seconds.
    pub(crate) at: u64,
    /// The identifier of the invoice or transfer, or a label such as `vouchers`.
    pub(crate) document: String,
}

impl Line {
    /// Gas has the order number and the rate of its invoice.
    pub(crate) fn book(&self, journal: &Writer<'_>, key: Key) -> Result<(), StoreError> {
        let (from, to) = match self.kind {
            Kind::Gas => (Account::Coins, Account::Fees),
            Kind::Withdrawal => (Account::Coins, Account::Wallet),
            Kind::WithdrawalReturned => (Account::Wallet, Account::Coins),
            Kind::WithdrawalFee => (Account::Wallet, Account::Fees),
            Kind::VouchersForShop => (Account::Customers, Account::Coins),
            Kind::VouchersForMerchant => (Account::Customers, Account::Wallet),
            Kind::Surplus => (Account::Others, Account::Coins),
            Kind::Shortfall => (Account::Coins, Account::Others),
            Kind::LightningSurplus => (Account::Others, Account::Lightning),
        };
        let source = Source::Line(key.0.into(), key.1);
        let amount = Amount::Bitcoin { amount: self.amount, before: Msat::ZERO };
        let names = [self.document.clone(), format!("{:x}-{}", B256::new(key.0), key.1)];
        let invoice = record::readable(journal.transaction, self.document.parse().ok())?;
        journal.book(
            source,
            vec![Movement::new(source, self.at, [from, to], amount, names, invoice.as_ref())],
        )
    }

    /// Records the line, unless one of this kind exists for `cause`, such as a transaction or block
    /// hash.
    pub(crate) fn record(
        &self,
        transaction: &WriteTransaction,
        cause: B256,
    ) -> Result<(), StoreError> {
        let (mut table, key) = (transaction.open_table(LINES)?, (cause.0, self.kind as u64));
        if table.get(key)?.is_none() {
            put(transaction, &mut table, key, self)?;
        }
        Ok(())
    }
}

/// Books the fee that an account of the shop has paid for a transaction. `at` is in Unix seconds.
///
/// # Errors
/// Fails if the database fails.
pub fn record_gas(
    transaction: &WriteTransaction,
    receipt: &Receipt,
    document: &str,
    at: u64,
) -> Result<(), StoreError> {
    let (amount, document) = (in_msat(receipt.fee()), document.to_owned());
    Line { kind: Kind::Gas, amount, at, document }.record(transaction, receipt.transaction_hash)
}

/// Books the part of a payment channel's claimed `total` that the books lack. `is_for_shop` says whether the shop has
/// the receiver's key. `at` is in Unix seconds.
///
/// # Errors
/// Fails if the database fails.
pub fn record_vouchers(
    transaction: &WriteTransaction,
    channel: B256,
    total: Msat,
    is_for_shop: bool,
    at: u64,
) -> Result<(), StoreError> {
    let mut table = transaction.open_table(LINES)?;
    let last = table.range((channel.0, 0)..=(channel.0, u64::MAX))?.next_back().transpose()?;
    let amount = total.minus(Msat::new(last.map_or(0, |(key, _)| key.value().1)));
    if amount == Msat::ZERO {
        return Ok(());
    }
    let kind = if is_for_shop { Kind::VouchersForShop } else { Kind::VouchersForMerchant };
    let line = Line { kind, amount, at, document: "vouchers".to_owned() };
    put(transaction, &mut table, (channel.0, total.get()), &line)
}

fn put(
    transaction: &WriteTransaction,
    table: &mut Table<'_, Key, &'static [u8]>,
    key: Key,
    line: &Line,
) -> Result<(), StoreError> {
    store::put(table, NAME, key, line)?;
    Writer::at(transaction, line.at, |journal| line.book(journal, key))
}

/// An amount in wei, rounded down.
pub(crate) fn in_msat(wei: U256) -> Msat {
    Msat::new((wei / U256::from(WEI_PER_MSAT)).saturating_to())
}

pub(crate) fn in_wei(amount: Msat) -> U256 {
    U256::from(amount.get()) * U256::from(WEI_PER_MSAT)
}
