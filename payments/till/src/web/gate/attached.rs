//! Payments that travel in the headers of a request to the [gate](super), such as x402's vouchers.

use alloy_primitives::{Address, B256};
use axum::http::HeaderMap;
use warpline_money::Msat;

use crate::{IssuedCost, Later};

/// Takes payments that travel in the headers of a request.
///
/// A program can send thousands of them in a second, so they make no invoices.
pub trait AttachedPayments: Send + Sync + 'static {
    /// Whether bills need a price in bitcoin.
    fn takes_bitcoin(&self) -> bool {
        true
    }

    /// Whether bills need a recent [`value`](Bill::value), also without a price in bitcoin.
    fn needs_value(&self) -> bool {
        false
    }

    /// What the shop's owner should attend to.
    fn warning(&self) -> Option<String> {
        None
    }

    /// The headers of a response that asks for a payment. `None` if nothing on the bill is accepted.
    fn offer(&self, bill: &Bill) -> Option<HeaderMap>;

    /// Reads the payment in `headers` without checking it. With `None`, the gate recognises no repeated request.
    fn identify(&self, headers: &HeaderMap) -> Option<Authorisation>;

    /// Settles the header of an [`Authorisation::Transfer`] that was held before, whatever the price is now.
    fn collect<'a>(&'a self, header: &'a str, bill: &'a Bill) -> Later<'a, Settled>;

    /// Refuses a transfer that belongs to another request.
    fn refuse_used(&self, bill: &Bill) -> Unpaid;

    /// Takes the payment out of `headers`, and holds it. `None` if there is none. The final amount is settled after the
    /// service has responded.
    fn hold<'a>(&'a self, headers: &'a mut HeaderMap, bill: &'a Bill) -> Later<'a, Option<Held>>;
}

/// The kind of a payment in the headers of a request.
pub enum Authorisation {
    /// A signed transfer, which the gate submits after the service has responded. `id` is that of
    /// [`Sponsor::id_of`](crate::sponsor::Sponsor::id_of).
    Transfer { id: B256, header: String },
    /// A channel voucher. The gate holds its amount before it calls the service, and rejects a replay.
    Voucher,
}

/// What a request costs in each token.
#[derive(Clone)]
pub struct Bill {
    /// The complete URL of the request.
    pub url: String,
    pub bitcoin: Option<Cost>,
    /// What the price is worth in bitcoin, perhaps at an old rate. It compares tokens with gas.
    pub value: Option<Msat>,
    /// The price in each stablecoin.
    pub issued: Vec<IssuedCost>,
    /// The token that the payer wants to see first.
    pub first: Option<Address>,
}

/// The result of taking a payment from the headers of a request.
pub enum Held {
    /// The payment is accepted, and its final amount is still open.
    Paid(Hold),
    /// The request was for the gate itself, for example to return the rest of a deposit.
    Done(HeaderMap),
    /// The payer must pay differently.
    Refused(Unpaid),
}

/// The receipt headers for the response, or why the payment has failed.
type Settled = Result<HeaderMap, Unpaid>;

/// A payment that waits for the response of the service.
pub struct Hold {
    pub(super) token: Option<Address>,
    /// The most that can be charged, in the token's smallest unit.
    pub(super) ceiling: u128,
    pub(super) charge: Charge,
}

/// How a [`Hold`] takes its money.
pub(super) enum Charge {
    /// Once, before the response leaves.
    Fixed(Box<dyn FnOnce(u128) -> Later<'static, Settled> + Send>),
    Metered(Box<dyn Meter>),
}

/// A held amount whose charge can change while the response runs. Amounts are in the token's
/// smallest unit, and at most the ceiling. Dropping the meter releases the part that is not charged,
/// and so does a crash.
pub trait Meter: Send + Sync {
    /// Whether the payment has certainly never been held before. A crash may forget a hold that has charged nothing.
    fn is_new(&self) -> bool;

    /// The headers that confirm a charge of `used`.
    fn receipt(&self, used: u128) -> HeaderMap;

    /// Sets the whole charge to `used`. The future resolves when that is durable.
    fn charge(&mut self, used: u128) -> Later<'static, Result<(), Unpaid>>;
}

impl Hold {
    /// Charges the whole ceiling.
    pub fn charge(self) -> Later<'static, Settled> {
        let ceiling = self.ceiling;
        self.settle(ceiling)
    }

    /// `settle` gets the used part of `ceiling`, in the token's smallest unit, and returns the receipt.
    pub fn new<F: Future<Output = Settled> + Send + 'static>(
        token: Option<Address>,
        ceiling: u128,
        settle: impl FnOnce(u128) -> F + Send + 'static,
    ) -> Self {
        Self { token, ceiling, charge: Charge::Fixed(Box::new(|used| Box::pin(settle(used)))) }
    }

    pub fn metered(token: Address, ceiling: u128, meter: impl Meter + 'static) -> Self {
        Self { token: Some(token), ceiling, charge: Charge::Metered(Box::new(meter)) }
    }

    pub(super) const fn is_metered(&self) -> bool {
        matches!(self.charge, Charge::Metered(_))
    }

    pub(super) fn is_new(&self) -> bool {
        matches!(&self.charge, Charge::Metered(meter) if meter.is_new())
    }

    /// Charges `used`, and releases the rest.
    pub(super) fn settle(self, used: u128) -> Later<'static, Settled> {
        match self.charge {
            Charge::Fixed(settle) => settle(used),
            Charge::Metered(mut meter) => {
                let (charged, receipt) = (meter.charge(used), meter.receipt(used));
                Box::pin(async { charged.await.map(|()| receipt) })
            }
        }
    }
}

/// The refusal of a payment.
pub struct Unpaid {
    pub headers: HeaderMap,
    pub text: String,
    /// Whether the same payment can succeed later.
    pub can_repeat: bool,
}

/// What a request costs in bitcoin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost {
    /// The price now.
    pub price: Msat,
    /// The smallest accepted payment. It is below the price if that depends on a rate, which can have
    /// changed since the payer has seen it.
    pub least: Msat,
}
