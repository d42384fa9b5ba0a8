//! Books the payments of invoices, and transfers. Each function compares a record with the journal, so it is idempotent.

use std::collections::HashSet;

use alloy_primitives::B256;
use rust_decimal::Decimal;
use warpline_money::{Account, Msat, Payment, PaymentSource, Proof, Rail, Split, TransferState};

use super::{
    Now, TransferOptions, invariants,
    journal::{Amount, Movement, Sale, Source, Tag, Valuation, Writer},
    payments::payment_id,
    record,
};
use crate::{Record, Remittance, Transfer, TransferKind, store::StoreError};

/// The account that an invoice's payments come from. Remittances have their own, because they are
/// no income of the shop.
const fn customer(record: &Record) -> Account {
    match record.remittance {
        Some(_) => Account::Remittances,
        None => Account::Customers,
    }
}

/// Books the final bitcoin of an invoice. A payment stays booked until it leaves its block.
pub(crate) fn invoice(journal: &Writer<'_>, record: &Record, now: Now) -> Result<(), StoreError> {
    let known: HashSet<_> =
        record.invoice.payments.iter().map(|it| payment_id(&it.source)).collect();
    // The stand-in of an unreadable invoice can lack payments.
    let is_known =
        |it: &Movement| it.source == Source::Invoice(record.id) && known.contains(&it.payment);
    let mut booked = journal.live(Tag::Invoice(record.id))?;
    booked.retain(|it| is_known(&it.movement));
    let booked_ids: HashSet<_> = booked.iter().map(|it| &it.movement.payment).collect();
    let counts = |it: &Payment| {
        it.is_final_bitcoin(record.invoice.terms, now.tip)
            || booked_ids.contains(&payment_id(&it.source))
    };
    let payments: Vec<_> =
        record.invoice.final_payments(u32::MAX).copied().filter(counts).collect();
    let mut sale = Sale::of(record, now);
    let mut wanted: Vec<_> = payments
        .iter()
        .flat_map(|it| received(record, it, journal.state.lightning_account))
        .collect();
    for movement in &mut wanted {
        movement.sale = sale.clone().filter(|it| starts(movement, it.0)).map(|it| it.1);
    }
    journal.reconcile(booked, wanted)?;

    let mut sum = Msat::ZERO;
    for mut entry in journal.live(Tag::Invoice(record.id))? {
        let movement = &entry.movement;
        sum =
            sum.plus(movement.amount.bitcoin().filter(|_| is_known(movement)).unwrap_or_default());
        let sale = sale.take_if(|it| starts(movement, it.0)).map(|it| it.1);
        journal.set_sale(&entry, sale.clone())?;
        entry.movement.sale = sale;
        if let Some(order) =
            record.order_id().filter(|it| entry.movement.order.as_ref() != Some(it))
        {
            journal.move_to_order(&entry, order)?;
        }
    }
    invariants::check_bookings(record, &payments, sum);
    Ok(())
}

/// Whether a movement is the first part of a payment.
fn starts(movement: &Movement, payment: PaymentSource) -> bool {
    match (movement.amount, payment) {
        (Amount::Bitcoin { before, .. }, _) => {
            before == Msat::ZERO && movement.payment == payment_id(&payment)
        }
        (Amount::Token { .. }, PaymentSource::Issued { transaction, .. }) => {
            movement.payment == B256::new(transaction).to_string()
        }
        (Amount::Token { .. }, _) => false,
    }
}

fn received(record: &Record, payment: &Payment, lightning_account: Account) -> [Movement; 2] {
    let account = match payment.source {
        PaymentSource::Bitcoin(_) => Account::Wallet,
        PaymentSource::Lightning(_) => lightning_account,
        PaymentSource::Coins { .. } => Account::Coins,
        PaymentSource::Issued { .. } => Account::Issued,
    };
    let net = payment.amount.minus(payment.fee);
    [(account, Msat::ZERO, net), (Account::Fees, net, payment.fee)].map(|(to, before, amount)| {
        let names = [record.id.to_string(), payment_id(&payment.source)];
        let amount = Amount::Bitcoin { amount, before };
        Movement::new(
            Source::Invoice(record.id),
            payment.received_at,
            [customer(record), to],
            amount,
            names,
            Some(record),
        )
    })
}

/// Books a transfer that has left, with its fee.
pub(crate) fn transfer(journal: &Writer<'_>, transfer: &Transfer) -> Result<(), StoreError> {
    let source = Source::Transfer(transfer.id);
    let (at, fee) = match &transfer.state {
        // Each step of a peg-out is a `Line`.
        _ if transfer.is_peg_out() => return Ok(()),
        TransferState::Sent { at, fee, .. } => (*at, *fee),
        TransferState::Returned { at, .. } => (*at, Msat::ZERO),
        _ => return Ok(()),
    };
    let options = TransferOptions::of(journal.transaction, transfer.id)?;
    let TransferOptions { pull, rate: own_rate, refund, .. } = &options;
    let invoice =
        record::readable(journal.transaction, transfer.invoice().or(pull.order.map(|it| it.0)))?;
    let from = match (transfer.kind, transfer.rail) {
        // The shop owes the money to the partner that has paid.
        (_, Some(Rail::Bank)) => Account::Others,
        (_, Some(Rail::Sidechain)) => Account::Coins,
        (TransferKind::Refund { .. } | TransferKind::PullPayment { .. }, Some(Rail::Bitcoin)) => {
            Account::Wallet
        }
        _ => journal.state.lightning_account,
    };
    let to = match transfer.kind {
        TransferKind::Payment => Account::Others,
        TransferKind::Sweep => Account::Wallet,
        _ => invoice.as_ref().map_or(Account::Customers, customer),
    };
    let own_invoice = invoice.as_ref().filter(|_| transfer.invoice().is_some());
    let title = Some(pull.name.clone()).filter(|it| !it.is_empty() && own_invoice.is_none());
    let movement = |(payment, (from, to), before, amount): (&str, _, _, _)| {
        let names = [transfer.id.to_string(), payment.to_owned()];
        Movement {
            title: title.clone(),
            rate: options.document_rate(own_invoice),
            valuation: own_rate.map(Valuation::from),
            ..Movement::new(
                source,
                at,
                [from, to],
                Amount::Bitcoin { amount, before },
                names,
                invoice.as_ref(),
            )
        }
    };
    let destination = transfer.state.receiver().unwrap_or_default();
    let payment = transfer.state.proof().map_or_else(|| destination.to_owned(), Proof::payment_id);
    let mut wanted = vec![
        movement((
            &payment,
            (from, to),
            Msat::ZERO,
            refund.map_or(transfer.amount, |_| Msat::ZERO),
        )),
        movement((&payment, (from, Account::Fees), transfer.amount, fee)),
    ];
    if let Some(Remittance { split, .. }) = invoice.as_ref().and_then(|it| it.remittance.as_ref()) {
        wanted.extend(remittance_earnings(transfer, split).map(movement));
    }
    if let TransferState::Returned { returned_at: at, .. } = transfer.state {
        wanted.extend(wanted.clone().into_iter().map(|it| Movement {
            at,
            from: it.to,
            to: it.from,
            ..it
        }));
    }
    journal.book(source, wanted)
}

/// The shop's gain or loss from a transfer of a remittance, as (label, accounts, `before`, amount).
/// A payout earns the spread and the fee. A refund gains or loses the difference between its amount
/// and its `share`, the part of the customer's payment that it settles.
fn remittance_earnings(
    transfer: &Transfer,
    split: &Split,
) -> impl Iterator<Item = (&'static str, (Account, Account), Msat, Msat)> {
    let (income, loss) =
        ((Account::Customers, Account::Remittances), (Account::Remittances, Account::Customers));
    let amount = transfer.amount;
    let parts = match transfer.kind {
        TransferKind::Remittance { share, .. } => {
            // The receiver may have got only a part.
            let [sent, whole] = [amount, split.sent].map(|it| Decimal::from(it.get()));
            let spread = split.part(sent.checked_div(whole).unwrap_or_default()).spread;
            [
                ("spread", income, amount, spread),
                ("fee", income, amount.plus(spread), share.minus(amount).minus(spread)),
            ]
        }
        TransferKind::Refund { share, .. } => [
            ("difference", income, amount, share.minus(amount)),
            ("difference", loss, share, amount.minus(share)),
        ],
        TransferKind::PullPayment { .. }
        | TransferKind::Payment
        | TransferKind::Sweep
        | TransferKind::PegOut => [("", income, Msat::ZERO, Msat::ZERO); 2],
    };
    parts.into_iter()
}
