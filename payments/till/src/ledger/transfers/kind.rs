//! Why a shop sends money.

use serde::{Deserialize, Serialize};
use warpline_money::Msat;

use crate::{InvoiceId, RefundKey};

/// Why a shop sends money.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferKind {
    /// A customer gets money back.
    Refund {
        /// The invoice that the customer has paid.
        invoice: InvoiceId,
        /// The part of the received satoshis that this returns.
        share: Msat,
        /// Opens the customer's page.
        key: RefundKey,
    },
    /// A receiver claims money that belongs to no invoice.
    PullPayment {
        /// Opens the receiver's page.
        key: RefundKey,
    },
    /// The shop sends a customer's money on.
    Remittance {
        /// The invoice that the customer has paid.
        invoice: InvoiceId,
        /// The part of the received satoshis that this settles, with the shop's fees.
        share: Msat,
    },
    /// The merchant pays for something.
    Payment,
    /// The Lightning node sends its money to the merchant's own wallet.
    Sweep,
    /// The peg of a chain pays the shop's coins to the merchant's own wallet.
    PegOut,
}

impl TransferKind {
    /// The name in the API, the audit log and requests to the policy, the merchant's AML screening.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            // Merchants' screening rules expect `refund` for pull payments too.
            Self::Refund { .. } | Self::PullPayment { .. } => "refund",
            Self::Remittance { .. } => "remittance",
            Self::Payment => "payment",
            Self::Sweep | Self::PegOut => "withdrawal",
        }
    }

    /// Whether the money goes to the merchant's own wallet.
    pub const fn is_withdrawal(self) -> bool {
        matches!(self, Self::Sweep | Self::PegOut)
    }

    /// The key of the page on which the receiver names a destination, if there is such a page.
    pub const fn claim_key(self) -> Option<RefundKey> {
        match self {
            Self::Refund { key, .. } | Self::PullPayment { key } => Some(key),
            Self::Remittance { .. } | Self::Payment | Self::Sweep | Self::PegOut => None,
        }
    }
}
