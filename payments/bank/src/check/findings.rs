//! The input and the result of a bank reconciliation.

use jiff::civil::Date;
use rust_decimal::Decimal;
use warpline_money::Currency;

use crate::{read::Movement, tally::Sighting};

/// A payment that a bank should make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ordered {
    /// The identifier that the bank sends along (`EndToEndId`).
    pub id: String,
    /// The number of the receiver's account.
    pub account: String,
    /// The amount, in `currency`.
    pub amount: Decimal,
    /// The currency of the order.
    pub currency: Currency,
    /// The identifier of the order that contains the payment.
    pub order: Option<String>,
    /// The bank has refused the payment, so the sum of the order can lack it.
    pub is_refused: bool,
    /// The bookings of this payment that earlier checks have seen, in their order.
    pub sightings: Vec<Sighting>,
}

impl Ordered {
    /// A payment that is in no order, and that no file has shown.
    pub const fn new(id: String, account: String, amount: Decimal, currency: Currency) -> Self {
        Self {
            id,
            account,
            amount,
            currency,
            order: None,
            is_refused: false,
            sightings: Vec::new(),
        }
    }
}

/// What a movement means for the transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// With this movement, a transfer is complete.
    Paid,
    /// A part of a transfer is paid.
    PartlyPaid,
    /// A transfer has come back, or a part of it.
    Returned,
    /// The bank has paid a transfer twice, or has paid too much.
    PaidTooMuch,
    /// The movement belongs to no transfer.
    Unknown,
    /// Another statement contains the movement too.
    Repeated,
}

impl Outcome {
    /// Classifies a movement, and adds its amount (negative for a debit) to `open`, which the receiver still has to
    /// get.
    pub(super) fn of(amount: Decimal, open: &mut Decimal) -> Self {
        *open += amount;
        match amount > Decimal::ZERO {
            true => Self::Returned,
            false if open.is_zero() => Self::Paid,
            false if *open < Decimal::ZERO => Self::PaidTooMuch,
            false => Self::PartlyPaid,
        }
    }
}

/// What the files say about a payment, beyond its bookings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The bank has accepted the payment, or shows an entry that is not booked yet.
    Pending,
    /// A status report says that the bank has paid, but no file contains the booking.
    Settled,
    /// The bank has refused the payment.
    Refused {
        /// The bank's code, such as `AC01`, and its explanation.
        reason: String,
    },
    /// The bank has refused the payment as a repetition. So it can have made the first one.
    Duplicate {
        /// The bank's code, such as `DU01`, and its explanation.
        reason: String,
    },
    /// A booking can contain the payment or its return, but the files do not prove it.
    Unclear {
        /// The amount of the booking. It is negative if money has left the account.
        amount: Decimal,
        /// The currency of the account.
        currency: Currency,
        /// The day of the booking.
        day: Option<Date>,
        /// The order, if the booking names it but has another sum.
        order: Option<String>,
    },
    /// The Verification of Payee has failed. This is no refusal: the payer can still authorise the payment.
    PayeeUnverified {
        /// The bank's code, such as `RVNM`, its meaning, and the bank's remark.
        reason: String,
    },
}

/// What the files say about a payment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// The sum of the new bookings, in the currency of the order. It is negative if money has left the account.
    pub change: Decimal,
    /// The files contain a booking of the payment.
    pub is_booked: bool,
    /// The earlier sightings lack one of these bookings.
    pub is_new: bool,
    /// The sightings to add to [`Ordered::sightings`] for the next check.
    pub sightings: Vec<Sighting>,
    /// The code of the reason if the payment has come back.
    pub reason: Option<String>,
    /// The account that has got the money, if it is not the ordered one and the money has not come back.
    /// The booking still counts in `change`, because the bank has paid.
    pub other_account: Option<String>,
    /// A status or an uncertainty that the bookings do not show.
    pub note: Option<Note>,
}

/// A bank has refused an order or a payment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The identifier of the order or the payment. It is empty if the bank names none.
    pub id: String,
    /// The bank's code, and its explanation.
    pub reason: String,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Findings<'f> {
    /// All booked movements, first those that have left the account.
    pub movements: Vec<(&'f Movement, Outcome)>,
    /// The movements of the payments that are not booked yet.
    pub pending: Vec<&'f Movement>,
    /// A finding for each payment, in their order.
    pub payments: Vec<Finding>,
    /// The refusals that belong to none of the payments.
    pub other_refusals: Vec<Refusal>,
}
