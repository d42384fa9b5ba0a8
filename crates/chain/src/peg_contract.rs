//! The storage slots of `Peg.sol`, and what else a node knows about it. All its versions share these values.

use alloy_primitives::U256;

/// The slot of the array `operators`.
pub const OPERATORS: U256 = U256::ZERO;
/// The slot of `threshold`.
pub const THRESHOLD: U256 = U256::ONE;
/// The slot of the array `requests`.
pub const REQUESTS: U256 = U256::from_limbs([2, 0, 0, 0]);
/// The slot of the array `queue`, which has the numbers of the accepted requests.
pub const QUEUE: U256 = U256::from_limbs([3, 0, 0, 0]);
/// The signature of the event for an accepted request.
pub const ACCEPTED: &str = "Accepted(uint256,uint256)";
/// The coins of each operator in the genesis block, in wei: 10,000 satoshis. They pay for the acceptance of
/// withdrawals, and the first treasury covers them.
pub const OPERATOR_COINS_WEI: u64 = 10_u64.pow(14);
