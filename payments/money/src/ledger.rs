//! Double-entry bookkeeping of bitcoin.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Msat;

/// An account of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Account {
    /// The merchant's own bitcoin wallet.
    Wallet,
    /// The shop's Lightning node.
    Lightning,
    /// The shop's accounts on a Warpline chain.
    Coins,
    /// The merchant's own account with a stablecoin.
    Issued,
    /// Customers: they pay, and get refunds.
    Customers,
    /// Customers' money that the shop forwards. A negative balance is the shop's liability.
    Remittances,
    /// Other receivers of the merchant's payments.
    Others,
    /// Network fees, and the fees of Lightning service providers.
    Fees,
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Wallet => "wallet",
            Self::Lightning => "lightning",
            Self::Coins => "chain",
            Self::Issued => "issued money",
            Self::Customers => "customers",
            Self::Remittances => "remittances",
            Self::Others => "others",
            Self::Fees => "fees",
        })
    }
}

/// Money that has moved from one account to another. So the sum over all accounts is always zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Booking {
    /// The time in Unix seconds.
    pub at: u64,
    /// The account that the money leaves.
    pub from: Account,
    /// The account that receives the money.
    pub to: Account,
    /// The amount.
    pub amount: Msat,
}

/// What the bookings leave in an account, in thousandths of a satoshi. It is negative if more has
/// left than arrived.
pub fn balance<'b>(account: Account, bookings: impl IntoIterator<Item = &'b Booking>) -> i128 {
    let change = |booking: &Booking| {
        let amount = i128::from(booking.amount.get());
        let to = if booking.to == account { amount } else { 0 };
        let from = if booking.from == account { amount } else { 0 };
        to - from
    };
    bookings.into_iter().map(change).sum()
}
