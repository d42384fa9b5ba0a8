//! Payments that travel in the headers of a request, such as vouchers.

use axum::http::HeaderMap;
use warpline_money::Msat;

use crate::Later;

/// Takes payments that travel in the headers of a request.
///
/// A program can send thousands of them in a second, so they make no invoices.
pub trait AttachedPayments: Send + Sync + 'static {
    /// The headers of an answer that asks for a payment.
    fn ask(&self, cost: &Cost) -> HeaderMap;

    /// Takes the payment out of `headers`. `None` if there is none.
    fn take<'a>(&'a self, headers: &mut HeaderMap, cost: &'a Cost) -> Later<'a, Option<Taken>>;
}

/// What a request costs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cost {
    /// The complete address of the request.
    pub url: String,
    /// The price now.
    pub price: Msat,
    /// The smallest accepted payment. It is below the price if that depends on a rate, which can have
    /// changed since the payer has seen it.
    pub least: Msat,
}

/// What has become of a payment in the headers of a request.
pub enum Taken {
    /// The payment is on the disk.
    Paid {
        /// Headers for the answer of the service.
        receipt: HeaderMap,
        /// Gives the payment back. Call it if the service has failed.
        undo: Box<dyn FnOnce() + Send>,
    },
    /// The payer wanted no answer of the service, but for example the rest of a deposit.
    Done(HeaderMap),
    /// The payer must pay differently. The headers say how.
    Refused(HeaderMap),
}
