//! The trusted setup for the KZG proofs of blobs.

use alloy_eips::eip4844::c_kzg::{KzgSettings, ethereum_kzg_settings};

/// The node's only copy of the setup. The first call loads it, which takes seconds.
///
/// Pass it to alloy's methods `…_with_settings`. The others load a second copy, with tables of 96 MiB. These tables only
/// speed up new cell proofs, which the node computes once: for the waiting blobs at the start of Osaka.
pub fn kzg_setup() -> &'static KzgSettings {
    const WITHOUT_TABLES: u64 = 0;
    ethereum_kzg_settings(WITHOUT_TABLES)
}
