//! What Bitcoin says about the [treasury](warpline_peg::Treasury), for audits.

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::B256;
use warpline_peg::{Anchor, Credit, Treasury};

use crate::Follower;

/// The treasury and its deposits, as of one bitcoin block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreasuryRecord {
    /// The height of the newest bitcoin block that was read.
    pub tip_height: u32,
    /// The treasury after the last sweep.
    pub treasury: Treasury,
    /// The height of the block that contains its output.
    pub height: u32,
    /// How that output was spent outside a sweep, for example with the emergency keys; `None` if it is unspent.
    pub spent: Option<String>,
    /// The block that the last sweep anchors; `None` before the first sweep.
    pub anchor: Option<Anchor>,
    /// All swept deposits, oldest first.
    pub credits: Vec<Credit>,
    /// The positions of the accepted withdrawals that sweeps have passed over, and not paid since.
    pub deferred: Vec<u64>,
}

impl Follower {
    /// All credits of a chain that names the bitcoin block `up_to`; `None` if that block is unknown.
    pub fn credits_up_to(&self, up_to: B256) -> Option<Vec<Withdrawal>> {
        self.history().credits_up_to(up_to)
    }

    /// The treasury after the bitcoin blocks that were read so far.
    pub fn treasury_record(&self) -> TreasuryRecord {
        let history = self.history();
        TreasuryRecord {
            tip_height: history.next_height().saturating_sub(1),
            treasury: history.treasury(),
            height: history.last_sweep(),
            spent: history.invalid_spend().map(str::to_owned),
            anchor: history.last_anchor(),
            credits: history.settlements().flat_map(|(_, it)| &it.credits).copied().collect(),
            deferred: history.paid_at(u32::MAX).deferred,
        }
    }
}
