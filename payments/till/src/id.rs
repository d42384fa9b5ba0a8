//! Identifiers of invoices and transfers (outgoing money), and secrets for URLs.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A text is not an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an identifier has 32 hexadecimal digits")]
pub struct InvalidId;

macro_rules! id {
    ($(#[doc = $doc:literal])* $name:ident) => {
        $(#[doc = $doc])*
        #[derive(
            Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
        )]
        #[serde(into = "String", try_from = "String")]
        pub struct $name(pub(crate) u128);

        impl $name {
            /// A new identifier.
            pub fn random() -> Self {
                Self(rand::random())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                parse(text).map(Self)
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self {
                id.to_string()
            }
        }

        impl TryFrom<String> for $name {
            type Error = InvalidId;

            fn try_from(text: String) -> Result<Self, InvalidId> {
                text.parse()
            }
        }
    };
}

id! {
    /// The identifier of an invoice, written as 32 hexadecimal digits. The identifier opens the page
    /// of the invoice, so it must be impossible to guess: at least 112 of its bits are random.
    InvoiceId
}

id! {
    /// The identifier of a transfer, in the format of an [`InvoiceId`].
    TransferId
}

id! {
    /// The secret in the URL of a refund's page. The page sends money, so its URL does not contain
    /// the identifier of the transfer, which accountants and other software may see.
    RefundKey
}

id! {
    /// The secret in the URL of the page for a remittance, a payment that the shop forwards.
    ///
    /// The page can claim a refund, so its URL does not contain the identifier of the invoice.
    QuoteId
}

/// Makes identifiers that rise within a second. Lists sort by the second, and then by the identifier.
#[derive(Default)]
pub(crate) struct RisingIds {
    second: u64,
    last: u128,
}

impl RisingIds {
    /// Each step has this many random bits. At least 32,768 steps fit after the first identifier.
    const STEP_BITS: u32 = 112;

    pub(crate) fn next(&mut self, second: u64) -> InvoiceId {
        let random: u128 = rand::random();
        let following = self.last.checked_add(1 + (random >> (u128::BITS - Self::STEP_BITS)));
        self.last = following.filter(|_| second == self.second).unwrap_or(random >> 1);
        self.second = second;
        InvoiceId(self.last)
    }
}

fn parse(text: &str) -> Result<u128, InvalidId> {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != 32 || !text.bytes().all(is_digit) {
        return Err(InvalidId);
    }
    u128::from_str_radix(text, 16).map_err(|_| InvalidId)
}

/// A text that is impossible to guess: 32 hexadecimal digits.
pub(crate) fn secret() -> String {
    InvoiceId::random().to_string()
}
