//! The L1 fee and the operator fee. The first deposit of a block stores their prices in the contract `L1Block`.

use alloy_primitives::U256;
use op_alloy_flz::{NON_ZERO_BYTE_COST, ZERO_BYTE_COST, tx_estimated_size_fjord};
use warpline_chain::{OpFork, OpSchedule};
use warpline_primitives::StateSource;

// The slots of `L1Block`.
const BASE_FEE: u8 = 1;
const SCALARS: u8 = 3;
const OVERHEAD: u8 = 5;
const SCALAR: u8 = 6;
const BLOB_BASE_FEE: u8 = 7;
const OPERATOR: u8 = 8;

/// Scalars and sizes have six decimals.
const MILLION: u64 = 1_000_000;

/// The wei that the signed transaction `encoded` (EIP-2718) needs besides its gas and its value: the L1 fee, and the
/// operator fee for `gas_limit`. The prices are those in `state`.
///
/// # Errors
/// If the prices cannot be read.
pub fn upfront_fees<S: StateSource>(
    fork: OpFork,
    state: &S,
    encoded: &[u8],
    gas_limit: u64,
) -> Result<U256, S::Error> {
    let read = |slot| state.storage(OpSchedule::L1_BLOCK, slot);
    let operator = OperatorPrice::read(read, fork)?;
    Ok(l1_fee(read, fork, encoded)?.saturating_add(operator.fee(gas_limit)))
}

/// The L1 fee of the transaction `encoded` (EIP-2718), in wei. `read` returns a slot of `L1Block`.
///
/// The function reads only the slots that the fork needs, because a witness lacks the others.
pub(crate) fn l1_fee<E>(
    mut read: impl FnMut(U256) -> Result<U256, E>,
    fork: OpFork,
    encoded: &[u8],
) -> Result<U256, E> {
    let mut slot = |slot: u8| read(U256::from(slot));
    let base_fee = slot(BASE_FEE)?;
    if fork >= OpFork::Ecotone {
        let (scalars, blob_base_fee) = (slot(SCALARS)?, slot(BLOB_BASE_FEE)?);
        let (scalar, blob_scalar) = (bytes_of(scalars, 16..20), bytes_of(scalars, 20..24));
        let of_calldata = base_fee.saturating_mul(scalar * U256::from(NON_ZERO_BYTE_COST));
        let per_byte = of_calldata.saturating_add(blob_base_fee.saturating_mul(blob_scalar));
        if fork >= OpFork::Fjord {
            // A rollup without this fee needs no compression.
            let size = if per_byte.is_zero() { 0 } else { tx_estimated_size_fjord(encoded) };
            return Ok(per_byte.saturating_mul(U256::from(size)) / U256::from(MILLION * MILLION));
        }
        // In the first block of Ecotone, the contract still has only the earlier prices.
        if !(scalar.is_zero() && blob_scalar.is_zero() && blob_base_fee.is_zero()) {
            return Ok(per_byte.saturating_mul(calldata_gas(encoded))
                / U256::from(NON_ZERO_BYTE_COST * MILLION));
        }
    }
    let gas = calldata_gas(encoded).saturating_add(slot(OVERHEAD)?);
    Ok(gas.saturating_mul(base_fee).saturating_mul(slot(SCALAR)?) / U256::from(MILLION))
}

/// The price of the operator fee. The default is free.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OperatorPrice {
    /// In millionths of a wei per gas.
    per_gas: U256,
    /// In wei.
    constant: U256,
}

impl OperatorPrice {
    pub(crate) fn read<E>(
        read: impl FnOnce(U256) -> Result<U256, E>,
        fork: OpFork,
    ) -> Result<Self, E> {
        if fork < OpFork::Isthmus {
            return Ok(Self::default());
        }
        let word = read(U256::from(OPERATOR))?;
        let unit = if fork >= OpFork::Jovian { 100 * MILLION } else { 1 };
        Ok(Self {
            per_gas: bytes_of(word, 20..24) * U256::from(unit),
            constant: bytes_of(word, 24..32),
        })
    }

    /// The fee for `gas`, in wei.
    pub(crate) fn fee(&self, gas: u64) -> U256 {
        self.per_gas * U256::from(gas) / U256::from(MILLION) + self.constant
    }
}

/// Whether a fee changes if `slot` of `L1Block` changes from `before` to `after`.
pub(crate) fn is_new_price(slot: U256, before: U256, after: U256) -> bool {
    let Ok(slot) = u8::try_from(slot) else { return false };
    // The rest of the slot with the scalars counts the blocks.
    let price = |word| if slot == SCALARS { bytes_of(word, 16..24) } else { word };
    OpSchedule::PRICE_SLOTS.contains(&slot) && price(before) != price(after)
}

fn bytes_of(word: U256, range: std::ops::Range<usize>) -> U256 {
    U256::from_be_slice(&word.to_be_bytes::<32>()[range])
}

/// The gas that `bytes` cost as calldata on L1.
fn calldata_gas(bytes: &[u8]) -> U256 {
    let cost = |byte: &u8| if *byte == 0 { ZERO_BYTE_COST } else { NON_ZERO_BYTE_COST };
    U256::from(bytes.iter().map(cost).sum::<u64>())
}
