//! Proof of reserves: the coins of a chain, compared with the bitcoin in its
//! [treasury](warpline_peg::Treasury).

use std::str::FromStr;

use bitcoin::Amount;
use warpline_peg::{Anchor, Treasury};

use crate::fault::ChainFault;

/// The proof of reserves: the [treasury](warpline_peg::Treasury), compared with what the chain owes
/// after one of its blocks.
///
/// Credits are *wrong* if they differ from the deposits on Bitcoin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cover {
    /// The block.
    pub block: Anchor,
    /// The block that the last confirmed sweep names; `None` before the first sweep.
    pub last_anchor: Option<Anchor>,
    /// The treasury after that sweep.
    pub treasury: Treasury,
    /// The coins of the genesis block and of all credits in blocks.
    pub minted: Amount,
    /// The part of `minted` that no deposit backs; at least the amount of a [`WriteOff`].
    pub unbacked: Amount,
    /// The deposits that sweeps have taken in, and that no block has credited yet.
    pub due: Amount,
    /// The sum of all accepted withdrawals.
    pub accepted: Amount,
    /// The part of `accepted` that confirmed sweeps have paid.
    pub paid: Amount,
    /// What the treasury must hold: `minted + due - paid`.
    pub owed: Amount,
    /// The number of accepted withdrawals.
    pub accepted_requests: u64,
    /// The number of all requests for withdrawals.
    pub requests: u64,
    /// The last block with wrong credits; `None` if there is none, or if a [`WriteOff`] covers all.
    pub wrong_block: Option<u64>,
}

impl Cover {
    /// Checks that each coin has its bitcoin.
    ///
    /// # Errors
    /// Fails for wrong credits, for withdrawals above the minted coins, and for a treasury below `owed`.
    pub fn check(&self) -> Result<(), ChainFault> {
        self.check_coins()?;
        let (owed, held) = (self.owed, self.treasury.value);
        if held < owed { Err(ChainFault::Uncovered { owed, held }) } else { Ok(()) }
    }

    /// Checks for invalid minting, whatever the treasury holds. With only a solvency check, a
    /// sequencer could mint and withdraw the reserve.
    pub(crate) fn check_coins(&self) -> Result<(), ChainFault> {
        let Self { minted, unbacked, accepted, .. } = *self;
        match self.wrong_block {
            Some(block) => Err(ChainFault::WrongCredits { block, unbacked }),
            None if accepted > minted => Err(ChainFault::Overdrawn { accepted, minted }),
            None => Ok(()),
        }
    }
}

/// The operators' decision to keep blocks with wrong credits, and to back their coins with the reserve.
///
/// Its text is `BLOCK:SATOSHIS`. It covers no later block and no larger amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteOff {
    /// The number of the last block with wrong credits.
    pub block: u64,
    /// The coins without a deposit, in all blocks up to `block`.
    pub amount: Amount,
}

/// A text is no [`WriteOff`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected BLOCK:SATOSHIS, as in the operator's message")]
pub struct ParseWriteOffError;

impl FromStr for WriteOff {
    type Err = ParseWriteOffError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |text: &str| text.parse().map_err(|_| ParseWriteOffError);
        let (block, amount) = text.split_once(':').ok_or(ParseWriteOffError)?;
        Ok(Self { block: number(block)?, amount: Amount::from_sat(number(amount)?) })
    }
}

/// Adds untrusted amounts from a node.
pub(crate) fn sum(amounts: impl IntoIterator<Item = Amount>) -> Result<Amount, ChainFault> {
    amounts.into_iter().try_fold(Amount::ZERO, Amount::checked_add).ok_or(ChainFault::Inconsistent)
}
