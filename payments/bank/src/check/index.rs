//! Finds the payments to which a [booking](crate::read::Booking) or a [status](crate::status::Status) belongs.

use std::collections::{BTreeMap, BTreeSet};

use rust_decimal::Decimal;
use warpline_money::Currency;

use super::{findings::Ordered, progress::PaymentState};
use crate::{
    order::{LIST_ID_PREFIX, split_id},
    read::{Booking, Money, Movement},
    sepa::is_sepa,
    status::Status,
    text::is_same_account,
};

/// The prefix of the order ids of earlier releases, which contain only a timestamp.
const LEGACY_ID_PREFIX: &str = "transfers-";

/// How a booking is split among the payments.
#[derive(Default)]
pub(super) struct Allocation {
    /// The index of a payment and its amount, with the sign of the booking.
    pub(super) known: Vec<(usize, Decimal)>,
    /// The payments that the booking names, but whose amounts it does not confirm.
    pub(super) unclear: Vec<usize>,
    /// The order, if the booking names it but has another sum.
    pub(super) order: Option<String>,
}

impl Allocation {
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

    /// Whether a booking is the total of an order or of several payments.
    pub(super) fn is_sum(&self, booking: &Booking) -> bool {
        match &booking.movement.payment {
            Some(id) if self.payment(id).is_some() => false,
            _ => {
                !booking.without_amount.is_empty()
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
        // A credit that mentions the order can be its funding, and not a return.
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

    /// All payments of the list, if `id` is a legacy id and only one list is checked.
    fn legacy_order_members(&self, id: &str) -> Option<Vec<usize>> {
        let (_, members) =
            self.by_order.iter().next().filter(|(it, _)| it.starts_with(LIST_ID_PREFIX))?;
        let is_legacy = self.by_order.len() == 1 && id.to_lowercase().starts_with(LEGACY_ID_PREFIX);
        is_legacy.then(|| members.clone())
    }

    fn sum(&self, payments: &[usize]) -> Decimal {
        payments.iter().map(|it| self.payments[*it].amount).sum()
    }

    /// The payments that a status is about.
    pub(super) fn affected_payments(&self, status: &Status) -> Vec<usize> {
        if let Some(id) = &status.payment {
            return self.payment(id).into_iter().collect();
        }
        let id = status.block.as_ref().unwrap_or(&status.order);
        let has_sum = |list: &Vec<usize>| status.sum.is_none_or(|sum| sum == self.sum(list));
        self.members(id)
            .or_else(|| self.legacy_order_members(id).filter(has_sum))
            .unwrap_or_default()
    }

    /// The payments in a booking on an account in `currency`.
    pub(super) fn allocation(
        &self,
        currency: Currency,
        booking: &Booking,
        states: &[PaymentState<'_>],
    ) -> Allocation {
        let booked = (booking.movement.amount.abs(), currency);
        let mut allocation = match &booking.movement.payment {
            Some(id) if self.payment(id).is_some() => {
                self.match_by_id(id, Some(booked), booking.instructed, booking)
            }
            _ if booking.without_amount.is_empty() => self.match_by_order(booked, booking, states),
            _ => self.match_listed_ids(booked, booking, states),
        };
        let is_debit = booking.movement.amount < Decimal::ZERO;
        allocation.known.iter_mut().for_each(|(_, amount)| amount.set_sign_negative(is_debit));
        allocation
    }

    /// Matches a booking by its `EndToEndId`.
    fn match_by_id(
        &self,
        id: &str,
        booked: Option<Money>,
        instructed: Option<Money>,
        booking: &Booking,
    ) -> Allocation {
        let Some(payment) = self.payment(id) else { return Allocation::default() };
        let [booked, instructed] = [booked, instructed].map(|money| {
            let (amount, currency) = money?;
            (currency == self.payments[payment].currency && !amount.is_zero()).then_some(amount)
        });
        let amount = match (booked, instructed) {
            // What a debit has beyond the instructed amount is a bank charge.
            (Some(booked), Some(it)) if booking.movement.amount < Decimal::ZERO => {
                Some(booked.min(it))
            }
            _ => booked.or(instructed),
        };
        match amount {
            Some(amount) => Allocation { known: vec![(payment, amount)], ..Allocation::default() },
            None => Allocation { unclear: vec![payment], ..Allocation::default() },
        }
    }

    /// Whether some payments together have the amount of a booking.
    fn sum_matches(&self, payments: &[usize], booked: Money, booking: &Booking) -> bool {
        let Some(currency) = payments.first().map(|it| self.payments[*it].currency) else {
            return false;
        };
        let sum = (self.sum(payments), currency);
        // The instructed total of a batch can include payments that the bank has left out, so the booked amount must
        // cover the sum too.
        let covers = booked.1 != currency || booked.0 >= sum.0;
        booked == sum || (booking.instructed == Some(sum) && covers)
    }

    fn allocate_in_full(&self, payments: Vec<usize>) -> Allocation {
        let known = payments.into_iter().map(|it| (it, self.payments[it].amount)).collect();
        Allocation { known, ..Allocation::default() }
    }

    /// Matches a batch that lists the ids of its payments, but not their amounts.
    fn match_listed_ids(
        &self,
        booked: Money,
        booking: &Booking,
        states: &[PaymentState<'_>],
    ) -> Allocation {
        let all: Option<Vec<_>> =
            booking.without_amount.iter().map(|(id, _)| self.payment(id)).collect();
        if let Some(all) = all.filter(|all| self.sum_matches(all, booked, booking)) {
            return self.allocate_in_full(all);
        }
        // A bank can name just the first payment of an order.
        let mut allocation = self.match_by_order(booked, booking, states);
        if allocation.known.is_empty() {
            for (id, instructed) in &booking.without_amount {
                let one = self.match_by_id(id, None, *instructed, booking);
                allocation.known.extend(one.known);
                allocation.unclear.extend(one.unclear);
            }
        }
        allocation
    }

    /// The payments of the orders that a booking names, without those that its entry shows singly.
    fn order_members(&self, booking: &Booking) -> (Vec<usize>, Option<String>) {
        let ours: BTreeSet<_> = self.order_ids(booking).collect();
        let (blocks, orders): (Vec<_>, Vec<_>) =
            ours.into_iter().partition(|id| split_id(id).1.is_some());
        let ids = if blocks.is_empty() { orders } else { blocks };
        let mut members: BTreeSet<_> =
            ids.iter().filter_map(|id| self.members(id)).flatten().collect();
        // A legacy id does not match if the booking names an unknown payment, which belongs to
        // another list.
        if ids.is_empty() && booking.movement.payment.is_none() {
            members.extend(
                booking
                    .orders
                    .iter()
                    .find_map(|id| self.legacy_order_members(id))
                    .unwrap_or_default(),
            );
        }
        for payment in booking.siblings.iter().filter_map(|id| self.payment(id)) {
            members.remove(&payment);
        }
        (members.into_iter().collect(), ids.first().map(|id| (*id).to_owned()))
    }

    /// The payments of a booking that names only their order.
    fn match_by_order(
        &self,
        booked: Money,
        booking: &Booking,
        states: &[PaymentState<'_>],
    ) -> Allocation {
        // The remainder of an entry with one payment is a bank charge.
        if !booking.is_batch && !booking.siblings.is_empty() {
            return Allocation::default();
        }
        let (mut members, order) = self.order_members(booking);
        // Orders in two currencies can have the same id.
        if members.iter().any(|it| self.payments[*it].currency == booked.1) {
            members.retain(|it| self.payments[*it].currency == booked.1);
        }
        let is_debit = booking.movement.amount < Decimal::ZERO;
        let day = booking.movement.booked_on.map(|day| day.to_string()).unwrap_or_default();
        let is_refused = |it: usize| states[it].is_refused();
        let is_itemised = |it: usize| {
            let amount = self.payments[it].amount;
            booking.is_batch
                && states[it].counter.has(if is_debit { -amount } else { amount }, &day)
        };
        let is_receiver = |it: usize| {
            let account = &self.payments[it].account;
            booking
                .receiver
                .as_ref()
                .map_or(is_debit, |receiver| is_same_account(receiver, account))
        };
        // If two payments match, their sum fails the test below. So an ambiguous match is rejected.
        let is_single_match = |it: usize| {
            !booking.is_batch
                && order.is_some()
                && is_receiver(it)
                && self.sum_matches(&[it], booked, booking)
        };
        // The subsets of an order that banks book as one total. The first one with the right sum
        // wins.
        let subsets: [&dyn Fn(usize) -> bool; 7] = [
            &|_| true,
            &|it| !is_refused(it) && is_debit,
            &|it| is_refused(it) && !is_debit,
            &is_single_match,
            &is_itemised,
            &|it| booking.is_batch && self.goes_by_sepa(it) && !is_refused(it),
            &|it| booking.is_batch && !self.goes_by_sepa(it) && !is_refused(it),
        ];
        for is_chosen in subsets {
            let chosen: Vec<_> = members.iter().copied().filter(|it| is_chosen(*it)).collect();
            if self.sum_matches(&chosen, booked, booking) {
                return self.allocate_in_full(chosen);
            }
        }
        // The rest of an entry with single payments counts as a bank charge if it is smaller than each remaining
        // payment of the order.
        let is_charge = !booking.siblings.is_empty()
            && members.iter().all(|it| booked.0 < self.payments[*it].amount);
        if order.is_none() || is_charge {
            return Allocation::default();
        }
        let unclear = members.into_iter().filter(|it| !is_refused(*it)).collect();
        Allocation { known: Vec::new(), unclear, order }
    }
}
