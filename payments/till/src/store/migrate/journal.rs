//! Fills the journal from the records of a database that has none. After an interruption, the next start repeats it.

use redb::{ReadableTable as _, WriteTransaction};
use rust_decimal::Decimal;
use warpline_money::TransferState;

use crate::{
    Claim, InvoiceId, IssuedMoney, Transfer, TransferId,
    ledger::{
        Now, bookings,
        journal::{LINES, Line, State, Writer},
        record, stand_in, transfers,
        uncertain::{Evidence, Subject, Uncertain},
    },
    receive::issued::{MOVEMENTS, MOVEMENTS_NAME, Movement, books, refunds},
    store::{self, Store, StoreError},
};

/// The records in one transaction.
const BATCH: usize = 500;

/// Books the stored movements that the journal lacks: those of bitcoin, and those of each `accepted` stablecoin.
pub(crate) async fn fill(
    store: &Store,
    accepted: &[IssuedMoney],
    now: Now,
) -> Result<(), StoreError> {
    let State { is_migrated, tokens, .. } = store.write(State::of).await?;
    if !is_migrated {
        book_bitcoin(store, now).await?;
    }
    for money in accepted.iter().filter(|money| !tokens.contains(&money.account())) {
        book_stablecoin(store, *money, now).await?;
    }
    Ok(())
}

/// Within a second, invoices come first, and then transfers from the newest on. The totals depend on that order, because
/// a movement without a rate takes that of the payment before it.
async fn book_bitcoin(store: &Store, now: Now) -> Result<(), StoreError> {
    let invoices = record::ids_since(&store.read()?, 0)?;
    in_batches(store, &invoices, move |journal, id| {
        let record =
            stand_in::read_or_replace(journal.transaction, id, now)?.filter(|it| it.has_payments());
        let Some(record) = record else { return Ok(()) };
        record::await_confirmations(journal.transaction, &record, now.tip)?;
        bookings::invoice(journal, &record, now)
    })
    .await?;
    let transfers: Vec<_> = store
        .read()?
        .open_table(transfers::TIMELINE)?
        .iter()?
        .rev()
        .map(|row| row.map(|it| it.0.value().1))
        .collect::<Result<_, _>>()?;
    in_batches(store, &transfers, move |journal, id| {
        let Some(transfer) = transfers::get_in(journal.transaction, TransferId(id))? else {
            return Ok(());
        };
        watch_failure(journal.transaction, &transfer, now.time)?;
        bookings::transfer(journal, &transfer)
    })
    .await?;
    let lines: Vec<_> = store
        .read()?
        .open_table(LINES)?
        .iter()?
        .map(|row| row.map(|it| it.0.value()))
        .collect::<Result<_, _>>()?;
    in_batches(store, &lines, |journal, key| {
        let line: Option<Line> =
            store::get(&journal.transaction.open_table(LINES)?, "journal", key)?;
        line.map_or(Ok(()), |it| it.book(journal, key))
    })
    .await?;
    store.write(|it| State::update(it, |state| state.is_migrated = true)).await
}

async fn book_stablecoin(store: &Store, money: IssuedMoney, now: Now) -> Result<(), StoreError> {
    let keys: Vec<_> = store
        .read()?
        .open_table(MOVEMENTS)?
        .range((money.key(), 0, 0)..=(money.key(), u64::MAX, u64::MAX))?
        .map(|row| row.map(|it| it.0.value()))
        .collect::<Result<_, _>>()?;
    in_batches(store, &keys, move |journal, key| {
        let transfer: Option<Movement> =
            store::get(&journal.transaction.open_table(MOVEMENTS)?, MOVEMENTS_NAME, key)?;
        let Some(mut transfer) = transfer else { return Ok(()) };
        if transfer.amount < Decimal::ZERO {
            transfer.invoice = refunded_before_journal(journal, money, &transfer)?;
        }
        books::book(journal, money, (key.1, key.2), &transfer, now)
    })
    .await?;
    store.write(move |it| State::update(it, |state| state.tokens.push(money.account()))).await
}

/// The invoice that a transfer from before the journal has refunded. Its shop has shown it as a
/// refund without a request, so `till refund` must not ask for that money again.
fn refunded_before_journal(
    journal: &Writer<'_>,
    money: IssuedMoney,
    transfer: &Movement,
) -> Result<Option<InvoiceId>, StoreError> {
    let invoices = refunds::refundable(journal, money, transfer)?.into_iter();
    // On a tie, `max_by_key` returns the last element, which is the newest invoice.
    Ok(invoices.max_by_key(|invoice| Some(*invoice) == transfer.invoice))
}

/// Books the record of each key. A damaged one must not keep the shop closed.
async fn in_batches<K: Copy + Send + Sync + 'static>(
    store: &Store,
    keys: &[K],
    book: impl Fn(&Writer<'_>, K) -> Result<(), StoreError> + Copy + Send + 'static,
) -> Result<(), StoreError> {
    for batch in keys.chunks(BATCH) {
        let batch = batch.to_vec();
        let write = move |transaction: &WriteTransaction| {
            let journal = Writer::migrating(transaction)?;
            for key in batch {
                match book(&journal, key) {
                    Err(error @ StoreError::Damaged { .. }) => {
                        tracing::error!(%error, "the books lack a record")
                    }
                    booked => booked?,
                }
            }
            Ok(())
        };
        store.write(write).await?;
    }
    Ok(())
}

/// Lets the cashier ask whether the last failed attempt of a transfer has settled.
fn watch_failure(
    transaction: &WriteTransaction,
    transfer: &Transfer,
    now: u64,
) -> Result<(), StoreError> {
    let (TransferState::Open { failed: Some(order), .. }
    | TransferState::Failed { failed: Some(order), .. }) = transfer.state
    else {
        return Ok(());
    };
    let Transfer { id, amount, .. } = *transfer;
    let subject =
        Subject::Transfer { id, order, amount, to: order.to_string(), request: String::new() };
    let evidence = Evidence::Claimed(Claim::Failed);
    Uncertain { subject, evidence, since: transfer.created_at, outcome: Some((false, now)) }
        .put(transaction)
}
