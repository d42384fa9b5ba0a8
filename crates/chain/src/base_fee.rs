//! The rules for the base fee that a chain chooses for itself.

use alloy_eips::eip1559::DEFAULT_BASE_FEE_MAX_CHANGE_DENOMINATOR;
use alloy_primitives::Address;
use serde::Serialize;

/// The rules for the base fee from a start time on. A block from that time on pays its base fees by them, and sets
/// the base fee of its child. The default is Ethereum's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BaseFeeRules {
    /// The lowest base fee, in wei per gas.
    pub floor: u64,
    /// A full block raises the base fee by one part in this number, and an empty one lowers it as much.
    pub change_denominator: u64,
    /// The account that gets the base fees after the block's last transaction. `None` burns them.
    pub recipient: Option<Address>,
}

impl Default for BaseFeeRules {
    fn default() -> Self {
        Self {
            floor: 0,
            change_denominator: DEFAULT_BASE_FEE_MAX_CHANGE_DENOMINATOR,
            recipient: None,
        }
    }
}
