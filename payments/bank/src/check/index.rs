//! Finds the payments to which a booking or a status belongs.

use std::collections::{BTreeMap, BTreeSet};

use rust_decimal::Decimal;
use warpline_money::Currency;

use super::{findings::Ordered, progress::Progress};
use crate::{
    order::{LIST, split_id},
    read::{Booking, Money, Movement},
    sepa::is_sepa,
    status::Status,
    text::is_same_account,
};

/// The start of the identifiers that earlier releases gave to the orders of lists. They contain only the time.
const TIMED: &str = "transfers-";

/// The payments in a booking.
#[derive(Default)]
pub(super) struct Shares {
    /// The index of a payment and its amount, with the sign of the booking.
    pub(super) known: Vec<(usize, Decimal)>,
    /// The payments that the booking names, but whose amounts it does not confirm.
    pub(super) unclear: Vec<usize>,
    /// The order, if the booking names it but has another sum.
    pub(super) order: Option<String>,
}

impl Shares {
    pub(super) const fn is_empty(&self) -> bool {
        self.known.is_empty() && self.unclear.is_empty()
    }
}

pub(super) struct Index<'a> {
    payments: &'a [Ordered],
    /// The keys are in lower case, because some banks change identifiers to capitals.
    by_id: BTreeMap<String, Vec<usize>>,
    by_order: BTreeMap<String, Vec<usize>>,
}

impl<'a> Index<'a> {
    pub(super) fn new(payments: &'a [Ordered]) -> Self {
        let mut index = Self { payments, by_id: BTreeMap::new(), by_order: BTreeMap::new() };
        for (at, payment) in payments.iter().enumerate() {
            index.by_id.entry(payment.id.to_lowercase()).or_default().push(at);
            if let Some(order) = &payment.order {
                index.by_order.entry(split_id(order).0).or_default().push(at);
            }
        }
        index
    }

    /// The payments of each order.
    pub(super) fn orders(&self) -> impl Iterator<Item = &[usize]> {
        self.by_order.values().map(Vec::as_slice)
    }

    fn payment(&self, id: &str) -> Option<usize> {
        match self.by_id.get(&id.to_lowercase())?.as_slice() {
            [only] => Some(*only),
            several => several.iter().copied().find(|it| self.payments[*it].id == id),
        }
    }

    /// Whether a booking names an order or several payments, and not one of the payments.
    pub(super) fn is_sum(&self, booking: &Booking) -> bool {
        match &booking.movement.payment {
            Some(id) if self.payment(id).is_some() => false,
            _ => {
                !booking.unpriced.is_empty()
                    || self.order_ids(booking).next().is_some()
                    || booking.movement.order.is_some()
            }
        }
    }

    /// The identifiers of the payments' orders in a booking. Some banks write them in place of the identifier of
    /// a payment, or only into the text.
    fn order_ids<'b>(&self, booking: &'b Booking) -> impl Iterator<Item = &'b str> {
        let Movement { payment, text, .. } = &booking.movement;
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !matches!(it, '-' | '.'));
        let others = payment.as_deref().into_iter().chain(words.filter(|it| it.contains('-')));
        // A credit with the order in its text can be the money for the order, and no return.
        let is_debit = booking.movement.amount < Decimal::ZERO;
        let ids = booking.orders.iter().map(String::as_str).chain(others.filter(move |_| is_debit));
        ids.filter(|id| self.by_order.contains_key(&split_id(id).0))
    }

    fn goes_by_sepa(&self, payment: usize) -> bool {
        is_sepa(&self.payments[payment].account, self.payments[payment].currency)
    }

    /// The payments of an order, or of one of its blocks.
    fn members(&self, id: &str) -> Option<Vec<usize>> {
        let (order, block) = split_id(id);
        let members = self.by_order.get(&order)?.iter().copied();
        Some(
            members
                .filter(|it| block.is_none_or(|block| self.goes_by_sepa(*it) == block))
                .collect(),
        )
    }

    /// The payments of the list, if an identifier can be that of an order of an earlier release for it.
    fn timed_list(&self, id: &str) -> Option<Vec<usize>> {
        let (_, members) = self.by_order.iter().next().filter(|(it, _)| it.starts_with(LIST))?;
        let is_timed = self.by_order.len() == 1 && id.to_lowercase().starts_with(TIMED);
        is_timed.then(|| members.clone())
    }

    fn sum(&self, payments: &[usize]) -> Decimal {
        payments.iter().map(|it| self.payments[*it].amount).sum()
    }

    /// The payments that a status is about.
    pub(super) fn concerned(&self, status: &Status) -> Vec<usize> {
        if let Some(id) = &status.payment {
            return self.payment(id).into_iter().collect();
        }
        let id = status.block.as_ref().unwrap_or(&status.order);
        let has_sum = |list: &Vec<usize>| status.sum.is_none_or(|sum| sum == self.sum(list));
        self.members(id).or_else(|| self.timed_list(id).filter(has_sum)).unwrap_or_default()
    }

    /// The payments in a booking on an account in `currency`.
    pub(super) fn shares(
        &self,
        currency: Currency,
        booking: &Booking,
        progress: &[Progress<'_>],
    ) -> Shares {
        let booked = (booking.movement.amount.abs(), currency);
        let mut shares = match &booking.movement.payment {
            Some(id) if self.payment(id).is_some() => {
                self.named(id, Some(booked), booking.instructed, booking)
            }
            _ if booking.unpriced.is_empty() => self.of_order(booked, booking, progress),
            _ => self.listed(booked, booking, progress),
        };
        let is_debit = booking.movement.amount < Decimal::ZERO;
        shares.known.iter_mut().for_each(|(_, amount)| amount.set_sign_negative(is_debit));
        shares
    }

    /// The payment with an identifier.
    fn named(
        &self,
        id: &str,
        booked: Option<Money>,
        instructed: Option<Money>,
        booking: &Booking,
    ) -> Shares {
        let Some(payment) = self.payment(id) else { return Shares::default() };
        let [booked, instructed] = [booked, instructed].map(|money| {
            let (amount, currency) = money?;
            (currency == self.payments[payment].currency && !amount.is_zero()).then_some(amount)
        });
        let amount = match (booked, instructed) {
            // The rest of a debit is the charge of the bank.
            (Some(booked), Some(it)) if booking.movement.amount < Decimal::ZERO => {
                Some(booked.min(it))
            }
            _ => booked.or(instructed),
        };
        match amount {
            Some(amount) => Shares { known: vec![(payment, amount)], ..Shares::default() },
            None => Shares { unclear: vec![payment], ..Shares::default() },
        }
    }

    /// Whether some payments together have the amount of a booking.
    fn add_up(&self, payments: &[usize], booked: Money, booking: &Booking) -> bool {
        let Some(currency) = payments.first().map(|it| self.payments[*it].currency) else {
            return false;
        };
        let sum = (self.sum(payments), currency);
        // The total of a batch can include payments that the bank has left out.
        let covers = booked.1 != currency || booked.0 >= sum.0;
        booked == sum || (booking.instructed == Some(sum) && covers)
    }

    fn whole(&self, payments: Vec<usize>) -> Shares {
        let known = payments.into_iter().map(|it| (it, self.payments[it].amount)).collect();
        Shares { known, ..Shares::default() }
    }

    /// The payments of a sum that has their identifiers, but not their amounts.
    fn listed(&self, booked: Money, booking: &Booking, progress: &[Progress<'_>]) -> Shares {
        let all: Option<Vec<_>> = booking.unpriced.iter().map(|(id, _)| self.payment(id)).collect();
        if let Some(all) = all.filter(|all| self.add_up(all, booked, booking)) {
            return self.whole(all);
        }
        // A bank can name just the first payment of an order.
        let mut shares = self.of_order(booked, booking, progress);
        if shares.known.is_empty() {
            for (id, instructed) in &booking.unpriced {
                let one = self.named(id, None, *instructed, booking);
                shares.known.extend(one.known);
                shares.unclear.extend(one.unclear);
            }
        }
        shares
    }

    /// The payments of the orders that a booking names, without those that its entry shows singly.
    fn ordered(&self, booking: &Booking) -> (Vec<usize>, Option<String>) {
        let ours: BTreeSet<_> = self.order_ids(booking).collect();
        let (blocks, orders): (Vec<_>, Vec<_>) =
            ours.into_iter().partition(|id| split_id(id).1.is_some());
        let ids = if blocks.is_empty() { orders } else { blocks };
        let mut members: BTreeSet<_> =
            ids.iter().filter_map(|id| self.members(id)).flatten().collect();
        // With the identifier of another payment, such an order is that of another list.
        if ids.is_empty() && booking.movement.payment.is_none() {
            members.extend(
                booking.orders.iter().find_map(|id| self.timed_list(id)).unwrap_or_default(),
            );
        }
        for payment in booking.siblings.iter().filter_map(|id| self.payment(id)) {
            members.remove(&payment);
        }
        (members.into_iter().collect(), ids.first().map(|id| (*id).to_owned()))
    }

    /// The payments of a booking that names only their order.
    fn of_order(&self, booked: Money, booking: &Booking, progress: &[Progress<'_>]) -> Shares {
        // Beside a single payment, the rest is a charge.
        if !booking.is_batch && !booking.siblings.is_empty() {
            return Shares::default();
        }
        let (mut members, order) = self.ordered(booking);
        // Orders in two currencies can have one name.
        if members.iter().any(|it| self.payments[*it].currency == booked.1) {
            members.retain(|it| self.payments[*it].currency == booked.1);
        }
        let is_debit = booking.movement.amount < Decimal::ZERO;
        let day = booking.movement.booked_on.map(|day| day.to_string()).unwrap_or_default();
        let is_refused = |it: usize| progress[it].is_refused();
        let is_shown_singly = |it: usize| {
            let amount = self.payments[it].amount;
            booking.is_batch
                && progress[it].tally.has(if is_debit { -amount } else { amount }, &day)
        };
        let is_receiver = |it: usize| {
            let account = &self.payments[it].account;
            booking
                .receiver
                .as_ref()
                .map_or(is_debit, |receiver| is_same_account(receiver, account))
        };
        // If two payments fit, their sum does not.
        let is_the_one = |it: usize| {
            !booking.is_batch
                && order.is_some()
                && is_receiver(it)
                && self.add_up(&[it], booked, booking)
        };
        let choices: [&dyn Fn(usize) -> bool; 7] = [
            &|_| true,
            &|it| !is_refused(it) && is_debit,
            &|it| is_refused(it) && !is_debit,
            &is_the_one,
            &is_shown_singly,
            &|it| booking.is_batch && self.goes_by_sepa(it) && !is_refused(it),
            &|it| booking.is_batch && !self.goes_by_sepa(it) && !is_refused(it),
        ];
        for is_chosen in choices {
            let chosen: Vec<_> = members.iter().copied().filter(|it| is_chosen(*it)).collect();
            if self.add_up(&chosen, booked, booking) {
                return self.whole(chosen);
            }
        }
        // The rest of an entry with single payments can be a charge, which is smaller than they are.
        let is_charge = !booking.siblings.is_empty()
            && members.iter().all(|it| booked.0 < self.payments[*it].amount);
        if order.is_none() || is_charge {
            return Shares::default();
        }
        let unclear = members.into_iter().filter(|it| !is_refused(*it)).collect();
        Shares { known: Vec::new(), unclear, order }
    }
}
