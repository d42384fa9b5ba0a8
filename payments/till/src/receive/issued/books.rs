//! Books everything that moves on the merchant's account with a stablecoin, so the journal has its balance on the chain.

use alloy_primitives::hex;
use rust_decimal::Decimal;
use warpline_money::Account;

use super::{IssuedMoney, Movement};
use crate::{
    ledger::{
        Now, bookings,
        journal::{self, Amount, Source, Tag, Writer},
        record,
    },
    store::StoreError,
};

/// Books the transfer in a log of a block, unless the journal has it.
pub(crate) fn book(
    journal: &Writer<'_>,
    money: IssuedMoney,
    (block, event): (u64, u64),
    transfer: &Movement,
    now: Now,
) -> Result<(), StoreError> {
    let source = Source::Token(money.account(), block, event);
    if !journal.live(Tag::Source(source))?.is_empty() {
        return Ok(());
    }
    let is_sent = transfer.amount < Decimal::ZERO;
    let invoice = transfer.invoice;
    let partner =
        if invoice.is_some() || transfer.is_sale { Account::Customers } else { Account::Others };
    let accounts = if is_sent { [Account::Issued, partner] } else { [partner, Account::Issued] };
    let amount = Amount::Token {
        amount: transfer.amount.abs(),
        currency: money.currency,
        account: money.account(),
        other: (!transfer.is_opening_balance()).then_some(transfer.other),
    };
    let document =
        invoice.map_or_else(|| hex::encode(&transfer.transaction[..16]), |it| it.to_string());
    let names = [document, transfer.transaction.to_string()];
    let record = record::readable(journal.transaction, invoice)?;
    journal.book(
        source,
        vec![journal::Movement::new(source, transfer.at, accounts, amount, names, record.as_ref())],
    )?;
    record.map_or(Ok(()), |it| bookings::invoice(journal, &it, now))
}
