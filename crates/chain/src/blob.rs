//! The blob parameters of a chain over time (EIP-7840, EIP-7892).
//!
//! Cancun and each later fork can change the parameters. A fork without parameters of its own keeps
//! those of the fork before it.

use std::{collections::BTreeMap, num::NonZeroU64};

use alloy_eips::{eip7594::MAX_BLOBS_PER_TX_FUSAKA, eip7840::BLOB_BASE_COST};
use alloy_hardforks::{EthereumHardfork, ForkCondition};

use crate::BlobParams;

/// The blob counts of one fork, as in genesis files and test fixtures (EIP-7840).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlobCounts {
    /// The target number of blobs per block.
    pub target: u64,
    /// The largest number of blobs per block.
    pub max: u64,
    /// Determines how fast the blob base fee follows the excess blob gas. A larger value means
    /// slower changes.
    pub base_fee_update_fraction: NonZeroU64,
}

/// The blob counts of a chain by fork.
pub type BlobSchedule = BTreeMap<EthereumHardfork, BlobCounts>;

impl BlobCounts {
    /// The blob parameters of `fork`. Osaka adds a limit of six blobs per transaction (EIP-7594)
    /// and a minimum for the blob fee (EIP-7918).
    fn params(&self, fork: EthereumHardfork) -> BlobParams {
        let params = BlobParams {
            target_blob_count: self.target,
            max_blob_count: self.max,
            update_fraction: self.base_fee_update_fraction.get().into(),
            max_blobs_per_tx: self.max,
            ..BlobParams::cancun()
        };
        if fork < EthereumHardfork::Osaka {
            return params;
        }
        params.with_max_blobs_per_tx(MAX_BLOBS_PER_TX_FUSAKA).with_blob_base_cost(BLOB_BASE_COST)
    }
}

/// Blob parameters with their activation times, earliest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlobTimeline(Vec<(u64, BlobParams)>);

impl BlobTimeline {
    /// Collects the parameters of all `forks` that activate at a timestamp. A fork without an entry
    /// in `schedule` has the parameters of mainnet.
    pub(crate) fn new(
        forks: impl IntoIterator<Item = (EthereumHardfork, ForkCondition)>,
        schedule: &BlobSchedule,
    ) -> Self {
        let entry = |(fork, condition): (EthereumHardfork, ForkCondition)| {
            let scheduled = schedule.get(&fork).map(|counts| counts.params(fork));
            Some((condition.as_timestamp()?, fork, scheduled.or_else(|| mainnet_params(fork))?))
        };
        let mut entries: Vec<_> = forks.into_iter().filter_map(entry).collect();
        entries.sort_by_key(|(timestamp, fork, _)| (*timestamp, *fork));
        Self(entries.into_iter().map(|(timestamp, _, params)| (timestamp, params)).collect())
    }

    /// The parameters at `timestamp`; `None` before Cancun.
    pub(crate) fn at(&self, timestamp: u64) -> Option<BlobParams> {
        self.until(timestamp).last().map(|(_, params)| *params)
    }

    /// The entries that have activated by `timestamp`.
    pub(crate) fn until(&self, timestamp: u64) -> &[(u64, BlobParams)] {
        &self.0[..self.0.partition_point(|(activation, _)| *activation <= timestamp)]
    }
}

/// The parameters that `fork` introduced on mainnet.
fn mainnet_params(fork: EthereumHardfork) -> Option<BlobParams> {
    match fork {
        EthereumHardfork::Cancun => Some(BlobParams::cancun()),
        EthereumHardfork::Prague => Some(BlobParams::prague()),
        EthereumHardfork::Osaka => Some(BlobParams::osaka()),
        EthereumHardfork::Bpo1 => Some(BlobParams::bpo1()),
        EthereumHardfork::Bpo2 => Some(BlobParams::bpo2()),
        _ => None,
    }
}
