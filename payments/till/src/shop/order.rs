//! The one account of an order's money. Pages show it, and compute no amount or action of their own.

use rust_decimal::Decimal;
use warpline_money::{
    Decision, IssuedAmount, Msat, PaymentSource, PaymentState, Price, Rate, RefundWish, Status,
    TransferState, Unit,
};

use super::Shop;
use crate::{
    IssuedOffer, Record, Transfer, TransferKind,
    ledger::{
        TransferOptions, balance,
        journal::{Amount, Tag},
    },
    store::StoreError,
};

/// Money of one order, in all forms in which it has moved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum {
    bitcoin: Msat,
    /// What `bitcoin` was worth in the order's currency, as the books have it. `None` without a rate.
    value: Option<(Decimal, Unit)>,
    /// Stablecoins, with one entry for each currency.
    tokens: Vec<IssuedAmount>,
}

/// What has become of an invoice and its money, and what the merchant can do about it.
#[derive(Clone, Debug)]
pub(crate) struct OrderSummary {
    pub(crate) status: Status,
    /// All payments that have not disappeared, also late and unconfirmed ones.
    pub(crate) paid: Sum,
    /// The refunds that have left.
    pub(crate) returned: Sum,
    /// The refunds that are promised, and have not left.
    pub(crate) returning: Sum,
    /// What the receiver of a remittance has got.
    pub(crate) forwarded: Sum,
    /// The unpaid part of the invoice's amount, before a payment method converts it.
    pub(crate) due: Msat,
    /// The same in the money that the payer uses, like the next two.
    pub(crate) rest: Sum,
    /// What a settled invoice has above its price, less its refunds.
    pub(crate) excess: Sum,
    /// What waits for the merchant to keep or refund it.
    pub(crate) undecided: Sum,
    /// How much of the price has arrived, rounded down.
    pub(crate) paid_percent: u128,
    /// The value of the payments, if the invoice is settled for less than its price and its tolerance.
    pub(crate) accepted: Option<Price>,
    /// The blocks that the payments need until they are final.
    pub(crate) missing_confirmations: u32,
    /// Whether no payer can take a payment back.
    pub(crate) is_final: bool,
    /// Whether some money has arrived after the time to pay.
    pub(crate) is_late: bool,
    /// Whether a payment has disappeared, and the price is not paid without it.
    pub(crate) has_lost_payment: bool,
    /// Whether refunds take all the money that has arrived.
    pub(crate) is_refunded: bool,
    /// The refunds and the remittance, the oldest first.
    pub(crate) transfers: Vec<Transfer>,
    pub(crate) actions: Actions,
}

/// What the merchant can do now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Actions {
    /// Take the money that has arrived as the price.
    pub(crate) accept: bool,
    /// Settle the invoice although it has no money, as after a payment in cash.
    pub(crate) mark_settled: bool,
    pub(crate) mark_invalid: bool,
    /// Keep the undecided money, and the status.
    pub(crate) keep: bool,
    /// Refund bitcoin or stablecoins.
    pub(crate) refund: bool,
    /// Refund only the bitcoin that was too much or late.
    pub(crate) refund_excess: bool,
    /// End an open invoice that has no money. Staff may do that too.
    pub(crate) cancel: bool,
}

impl OrderSummary {
    pub(crate) fn is_short(&self) -> bool {
        !self.paid.is_zero() && self.due > Msat::ZERO
    }

    pub(crate) fn has_refunds(&self) -> bool {
        !self.returned.is_zero() || !self.returning.is_zero()
    }
}

impl Sum {
    /// A part of an invoice's amount, in satoshis or in the stablecoin that the payer uses.
    fn part_of(record: &Record, part: Msat) -> Self {
        let used = record.invoice.payments.iter().find_map(|payment| match payment.source {
            PaymentSource::Issued { amount, .. } => Some(amount.currency),
            _ => None,
        });
        let is_used = |offer: &&IssuedOffer| match used {
            Some(currency) => offer.price.currency == currency,
            None => !record.has_bitcoin_price(),
        };
        match record.offers.iter().find(is_used).filter(|_| part > Msat::ZERO) {
            Some(offer) => {
                Self { tokens: vec![offer.due(&record.invoice.terms, part)], ..Self::default() }
            }
            None => Self { bitcoin: part, ..Self::default() },
        }
    }

    pub(crate) const fn value(&self) -> Option<(Decimal, Unit)> {
        self.value
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.bitcoin == Msat::ZERO && self.tokens.is_empty()
    }

    fn add_bitcoin(&mut self, amount: Msat, rate: Option<Rate>) {
        // A sum of only some values would look like the value of all.
        let has_all_values = self.bitcoin == Msat::ZERO || self.value.is_some();
        let earlier = self.value.map(|(value, _)| value).unwrap_or_default();
        let sum = |rate: Rate| (earlier + rate.value(amount), Unit::Currency(rate.currency));
        self.value = rate.filter(|_| has_all_values).map(sum);
        self.bitcoin = self.bitcoin.plus(amount);
    }

    fn add_tokens(&mut self, more: IssuedAmount) {
        match self.tokens.iter_mut().find(|it| it.currency == more.currency) {
            Some(tokens) => tokens.amount += more.amount,
            None => self.tokens.push(more),
        }
    }

    /// A text such as `46,875 sat (30.00 EUR)`. `format` writes one amount.
    pub(crate) fn describe(&self, format: impl Fn(Decimal, Unit) -> String) -> String {
        let satoshis = Decimal::from_i128_with_scale(self.bitcoin.get().into(), 3).normalize();
        let mut bitcoin = format(satoshis, Unit::Satoshi);
        if let Some((value, unit)) = self.value {
            bitcoin = format!("{bitcoin} ({})", format(value, unit).replace(' ', "\u{a0}"));
        }
        let has_bitcoin = self.bitcoin > Msat::ZERO || self.tokens.is_empty();
        let tokens = self.tokens.iter().map(|it| format(it.amount, Unit::Currency(it.currency)));
        Vec::from_iter(has_bitcoin.then_some(bitcoin).into_iter().chain(tokens)).join(" + ")
    }

    fn covers_tokens_of(&self, other: &Self) -> bool {
        other.tokens.iter().all(|wanted| {
            self.tokens
                .iter()
                .any(|it| it.currency == wanted.currency && it.amount >= wanted.amount)
        })
    }
}

impl Shop {
    pub(crate) fn order_summary(&self, record: &Record) -> Result<OrderSummary, StoreError> {
        let now = self.now();
        let summary = record.summary(now);
        let paid = paid(record);
        let mut returned = self.returned_tokens(record, &paid)?;
        let mut returning = Sum::default();
        let mut forwarded = Sum::default();
        let transfers = self.transfers_about(record)?;
        for transfer in transfers.iter().filter(|it| it.state.is_promised()) {
            let is_sent = matches!(transfer.state, TransferState::Sent { .. });
            let sum = match transfer.kind {
                TransferKind::Remittance { .. } if is_sent => &mut forwarded,
                TransferKind::Remittance { .. } => continue,
                _ if is_sent => &mut returned,
                _ => &mut returning,
            };
            sum.add_bitcoin(transfer.amount, self.rate_of(transfer, Some(record))?);
        }

        let has_tokens_left = !returned.covers_tokens_of(&paid);
        let has_bitcoin_left = paid.bitcoin > record.assigned.refunded;
        let has_refunds = !returned.is_zero() || !returning.is_zero();
        let is_refunded =
            has_refunds && forwarded.is_zero() && !has_tokens_left && !has_bitcoin_left;
        let is_settled = summary.status == Status::Settled;
        let has_ended = !matches!(summary.status, Status::New | Status::Processing);
        // The cashier asks the same function, so it makes each refund that a page offers.
        let can_refund = |wish| {
            let refund = record.invoice.refund(wish, record.assigned.refunded, now.tip, None, None);
            has_ended && refund.is_ok()
        };
        let undecided = record.unassigned_amount(now).filter(|_| !is_refunded).unwrap_or_default();
        let can_settle = !is_settled && !is_refunded && !record.is_refunded();
        let actions = Actions {
            accept: can_settle && !paid.is_zero(),
            mark_settled: can_settle && paid.is_zero(),
            mark_invalid: record.invoice.decision != Some(Decision::Invalid),
            keep: undecided > Msat::ZERO,
            refund: can_refund(RefundWish::AsPaid) || has_ended && has_tokens_left,
            refund_excess: is_settled && undecided > Msat::ZERO && can_refund(RefundWish::Excess),
            cancel: record.is_open_and_unpaid(now),
        };
        let has_price = is_settled && !record.awaits_amount();
        let kept = record.total_received().minus(record.assigned.refunded);
        let has_excess = has_price && returned.tokens.is_empty();
        let excess = if has_excess { kept.minus(record.invoice.terms.amount) } else { Msat::ZERO };
        let terms = &record.invoice.terms;
        let arrived = record.total_received();
        let is_accepted = is_settled
            && record.has_bitcoin_price()
            && arrived > Msat::ZERO
            && arrived.plus(terms.max_shortfall) < terms.amount;
        Ok(OrderSummary {
            status: summary.status,
            paid,
            returned,
            returning,
            forwarded,
            due: summary.due,
            rest: Sum::part_of(record, summary.due),
            excess: Sum::part_of(record, excess),
            undecided: Sum::part_of(record, undecided),
            paid_percent: u128::from(arrived.get()) * 100 / u128::from(terms.amount.get().max(1)),
            accepted: is_accepted.then(|| record.value_of(arrived)),
            missing_confirmations: summary.missing_confirmations,
            is_final: record.invoice.is_final(now.tip),
            is_late: summary.paid_late > Msat::ZERO,
            has_lost_payment: summary.due > Msat::ZERO && record.invoice.lost() > Msat::ZERO,
            is_refunded,
            transfers,
            actions,
        })
    }

    /// What a transfer sends, with its value in the currency of its order.
    pub(crate) fn sum_of(&self, transfer: &Transfer) -> Result<Sum, StoreError> {
        let record = transfer.invoice().map(|id| self.get(id)).transpose()?.flatten();
        let mut sum = Sum::default();
        sum.add_bitcoin(transfer.amount, self.rate_of(transfer, record.as_ref())?);
        Ok(sum)
    }

    /// The rate at which the books value a transfer, unless `order` has another currency.
    fn rate_of(
        &self,
        transfer: &Transfer,
        order: Option<&Record>,
    ) -> Result<Option<Rate>, StoreError> {
        let options = TransferOptions::read(&self.store().read()?, transfer.id)?;
        let rate = options.document_rate(order.filter(|_| transfer.invoice().is_some()));
        let is_in_order_currency =
            |rate: &Rate| order.is_none_or(|it| it.price.unit() == Unit::Currency(rate.currency));
        Ok(rate.filter(is_in_order_currency))
    }

    /// The transfers of an invoice, and the pull payments that name its order.
    fn transfers_about(&self, record: &Record) -> Result<Vec<Transfer>, StoreError> {
        if !record.has_payments() {
            return Ok(Vec::new());
        }
        let mut transfers = self.transfers_of(record.id)?;
        for id in balance::pull_payments(&self.store().read()?, record.id)? {
            transfers.extend(self.transfer(id)?);
        }
        transfers.sort_by_key(|it| (it.created_at, it.id.0));
        transfers.dedup_by_key(|it| it.id);
        Ok(transfers)
    }

    /// The merchant returns stablecoins from another wallet, so only the journal has them.
    fn returned_tokens(&self, record: &Record, paid: &Sum) -> Result<Sum, StoreError> {
        let mut sum = Sum::default();
        if paid.tokens.is_empty() {
            return Ok(sum);
        }
        for entry in self.journal()?.live(Tag::Invoice(record.id))? {
            if let Amount::Token { amount, currency, .. } = entry.movement.amount
                && entry.movement.token_change() < Decimal::ZERO
            {
                sum.add_tokens(IssuedAmount { amount, currency });
            }
        }
        Ok(sum)
    }
}

fn paid(record: &Record) -> Sum {
    let mut sum = Sum::default();
    for payment in record.invoice.payments.iter().filter(|it| it.state != PaymentState::Gone) {
        match payment.source {
            PaymentSource::Issued { amount, .. } => sum.add_tokens(amount),
            _ => sum.add_bitcoin(payment.amount, record.rate),
        }
    }
    sum
}
