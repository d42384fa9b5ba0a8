//! The blocks of a simulation, and the parts of their headers that are known before execution.

use alloy_consensus::{EMPTY_ROOT_HASH, Header, proofs::calculate_withdrawals_root};
use alloy_eips::eip4895::Withdrawals;
use alloy_hardforks::EthereumHardforks;
use alloy_primitives::{B256, U256};
use alloy_rpc_types_eth::{
    BlockOverrides, TransactionRequest, simulate::SimBlock, state::StateOverride,
};
use warpline_chain::ChainSpec;

use super::{MAX_SIMULATE_BLOCKS, SimulateRefusal};

/// The time between two blocks if the payload names none, in seconds.
pub const SIMULATED_BLOCK_SECONDS: u64 = 12;

/// A block to simulate.
#[derive(Debug)]
pub(super) struct Plan<'p> {
    /// The known fields. Base fee and excess blob gas are still missing: they follow from the
    /// parent, unless an override sets them.
    pub(super) header: Header,
    pub(super) overrides: BlockOverrides,
    pub(super) state: Option<&'p StateOverride>,
    pub(super) calls: &'p [TransactionRequest],
    /// `None` before Shanghai.
    pub(super) withdrawals: Option<Withdrawals>,
}

/// The blocks on top of `base`, including empty ones that fill gaps.
pub(super) fn plan<'p>(
    spec: &ChainSpec,
    base: &Header,
    blocks: &'p [SimBlock],
) -> Result<Vec<Plan<'p>>, SimulateRefusal> {
    if blocks.is_empty() {
        return Err(SimulateRefusal::Empty);
    }
    if blocks.len() as u64 > MAX_SIMULATE_BLOCKS {
        return Err(SimulateRefusal::TooManyBlocks);
    }
    let mut plans = Vec::new();
    let mut previous = base.clone();
    for block in blocks {
        let overrides = block.block_overrides.clone().unwrap_or_default();
        let number = overrides.number.map_or(previous.number + 1, |number| number.saturating_to());
        if number <= previous.number {
            return Err(SimulateRefusal::Number { number, previous: previous.number });
        }
        if number - base.number > MAX_SIMULATE_BLOCKS {
            return Err(SimulateRefusal::TooManyBlocks);
        }
        while previous.number + 1 < number {
            let overrides = BlockOverrides::default();
            let (header, withdrawals) = header(spec, &previous, &overrides)?;
            previous.clone_from(&header);
            plans.push(Plan { header, overrides, state: None, calls: &[], withdrawals });
        }
        let (header, withdrawals) = header(spec, &previous, &overrides)?;
        previous.clone_from(&header);
        let state = block.state_overrides.as_ref();
        plans.push(Plan { header, overrides, state, calls: &block.calls, withdrawals });
    }
    Ok(plans)
}

/// The header and the withdrawals of the block after `previous`. Gas limit and beneficiary stay the
/// same unless `overrides` changes them.
fn header(
    spec: &ChainSpec,
    previous: &Header,
    overrides: &BlockOverrides,
) -> Result<(Header, Option<Withdrawals>), SimulateRefusal> {
    let number = previous.number + 1;
    let timestamp =
        overrides.time.unwrap_or(previous.timestamp.saturating_add(SIMULATED_BLOCK_SECONDS));
    if timestamp <= previous.timestamp {
        return Err(SimulateRefusal::Timestamp { timestamp, previous: previous.timestamp });
    }
    let difficulty = if spec.is_merged(number) { U256::ZERO } else { previous.difficulty };
    let is_cancun = spec.is_cancun_active_at_timestamp(timestamp);
    let is_shanghai = spec.is_shanghai_active_at_timestamp(timestamp);
    let withdrawals = overrides.withdrawals.clone().unwrap_or_default();
    if !is_shanghai && !withdrawals.is_empty() {
        return Err(SimulateRefusal::Withdrawals);
    }
    let header = Header {
        number,
        timestamp,
        difficulty: overrides.difficulty.unwrap_or(difficulty),
        gas_limit: overrides.gas_limit.unwrap_or(previous.gas_limit),
        beneficiary: overrides.coinbase.unwrap_or(previous.beneficiary),
        mix_hash: overrides.random.unwrap_or_default(),
        base_fee_per_gas: overrides.base_fee.map(|fee| fee.saturating_to()),
        parent_beacon_block_root: is_cancun.then(|| overrides.beacon_root.unwrap_or(B256::ZERO)),
        withdrawals_root: is_shanghai.then(|| calculate_withdrawals_root(&withdrawals)),
        receipts_root: EMPTY_ROOT_HASH,
        transactions_root: EMPTY_ROOT_HASH,
        ..Header::default()
    };
    Ok((header, is_shanghai.then_some(withdrawals)))
}
