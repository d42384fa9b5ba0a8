//! The rules for the header and the body of a rollup's block, and the comparison of its output with the header.

use alloy_consensus::{EMPTY_ROOT_HASH, Header, Transaction as _};
use alloy_eips::{Encodable2718 as _, eip1559::BaseFeeParams};
use alloy_primitives::B256;
use op_alloy_consensus::{decode_holocene_extra_data, decode_jovian_extra_data};
use op_alloy_flz::tx_estimated_size_fjord_bytes;
use warpline_chain::{BodyError, ChainSpec, HeaderError, OpFork, OpSchedule};
use warpline_replay::{Proof, verify_results};
use warpline_trie::{StateTrie, list_root};

use crate::{OpBlock, OpError, OpInput, OpOutput, refunds};

/// The place of `daFootprintGasScalar` in the input of a block's first deposit.
const FOOTPRINT_SCALAR: std::ops::Range<usize> = 176..178;

/// Checks all rules that do not need the execution: the header against the parent header, if that is known, and the
/// body against the header. Warpline does not check that the block follows from L1.
///
/// # Errors
/// The first broken rule.
pub fn check(input: &OpInput) -> Result<(), OpError> {
    let (schedule, header) = (schedule_of(&input.chain)?, &input.block.header);
    let fork = schedule.fork_at(header.timestamp);
    if fee_rules(fork, header)?.is_none() && !header.extra_data.is_empty() {
        return Err(OpError::ExtraData { fork, found: header.extra_data.clone() });
    }
    if let Some(parent) = &input.parent_header {
        input.chain.validate_header(header, parent)?;
        let (expected, found) =
            (next_base_fee(schedule, parent, fork)?, header.base_fee_per_gas.unwrap_or_default());
        if expected != found {
            return Err(HeaderError::BaseFee { expected, found }.into());
        }
    }
    if let Some(found @ 1..) = header.excess_blob_gas {
        return Err(HeaderError::ExcessBlobGas { expected: 0, found }.into());
    }
    check_body(&input.block, fork)
}

/// Compares `output` with the header, as far as the parent state allows.
///
/// # Errors
/// The first difference.
pub fn verify(input: &OpInput, output: &OpOutput) -> Result<Proof, OpError> {
    let OpInput { block, parent, chain, .. } = input;
    let fork = schedule_of(chain)?.fork_at(block.header.timestamp);
    let verified = verify_results(block, parent, chain, output);
    let (proof, after) = verified.map_err(|error| OpError::Output { fork, error })?;
    if let Some(after) = after {
        check_withdrawals_root(input, &after)?;
    }
    Ok(proof)
}

/// Compares the header's withdrawals root with the storage of the message passer in `after`, the state after the
/// block. [`verify`] calls this. The rule applies since Isthmus. If the witness lacks that account, the block
/// has not changed it, and must repeat its parent's root.
///
/// # Errors
/// If the roots differ.
pub fn check_withdrawals_root(input: &OpInput, after: &StateTrie) -> Result<(), OpError> {
    let header = &input.block.header;
    let is_storage_root = schedule_of(&input.chain)?.fork_at(header.timestamp) >= OpFork::Isthmus;
    let (expected, found) = (header.withdrawals_root, passer_root(input, after));
    if is_storage_root && found.is_some() && found != expected {
        return Err(BodyError::WithdrawalsRoot { expected, found }.into());
    }
    Ok(())
}

/// Whether [`verify`] can check the withdrawals root, if it reaches the state root.
pub fn knows_withdrawals_root(input: &OpInput) -> bool {
    !has_passer_root(&input.chain, &input.block.header)
        || input.parent.trie().is_some_and(|it| passer_root(input, it).is_some())
}

fn has_passer_root(chain: &ChainSpec, header: &Header) -> bool {
    chain.op_stack().is_some_and(|it| it.fork_at(header.timestamp) >= OpFork::Isthmus)
}

fn passer_root(input: &OpInput, state: &StateTrie) -> Option<B256> {
    let parent = input.parent_header.as_ref().filter(|it| has_passer_root(&input.chain, it));
    state.storage_root(OpSchedule::MESSAGE_PASSER).ok().or_else(|| parent?.withdrawals_root)
}

/// The estimated size of the block's transactions on L1, in gas. Since Jovian, the header has it as its blob gas.
///
/// It is 0 until the first deposit has a scalar for it, which is from the second block of Jovian on.
pub fn da_footprint(block: &OpBlock) -> u64 {
    let scalar = block.transactions.first().and_then(|first| first.input().get(FOOTPRINT_SCALAR));
    let scalar = scalar.and_then(|bytes| bytes.try_into().ok()).map_or(0, u16::from_be_bytes);
    let signed = block
        .transactions
        .iter()
        .filter(|tx| scalar > 0 && !tx.is_deposit() && refunds::payload_of(tx).is_none());
    let bytes: u64 = signed.map(|tx| tx_estimated_size_fjord_bytes(&tx.encoded_2718())).sum();
    bytes.saturating_mul(scalar.into())
}

fn schedule_of(chain: &ChainSpec) -> Result<&OpSchedule, OpError> {
    chain.op_stack().ok_or(OpError::NoRollup)
}

fn check_body(block: &OpBlock, fork: OpFork) -> Result<(), OpError> {
    let header = &block.header;
    if !block.transactions.first().is_some_and(|first| first.is_deposit()) {
        return Err(OpError::NoFirstDeposit);
    }
    let (expected, found) =
        (header.transactions_root, list_root(block.transactions.iter().map(|tx| tx.inner())));
    if expected != found {
        return Err(BodyError::TransactionsRoot { expected, found }.into());
    }
    if !block.ommers.is_empty() || block.withdrawals.as_ref().is_some_and(|list| !list.is_empty()) {
        return Err(OpError::Extras);
    }
    let (expected, found) = (fork >= OpFork::Canyon, block.withdrawals.is_some());
    if expected != found {
        return Err(BodyError::Withdrawals { expected, found }.into());
    }
    let (expected, found) = (header.withdrawals_root, found.then_some(EMPTY_ROOT_HASH));
    if fork < OpFork::Isthmus && expected != found {
        return Err(BodyError::WithdrawalsRoot { expected, found }.into());
    }
    let expected = header.blob_gas_used.unwrap_or_default();
    match if fork >= OpFork::Jovian { da_footprint(block) } else { 0 } {
        found if found != expected => Err(OpError::DaFootprint { expected, found }),
        found if found > header.gas_limit => {
            Err(OpError::DaFootprintLimit { limit: header.gas_limit, found })
        }
        _ => Ok(()),
    }
}

/// The parameters of the base fee and its minimum, which a header of `fork` gives its child. `None` before Holocene.
fn fee_rules(fork: OpFork, header: &Header) -> Result<Option<(BaseFeeParams, u64)>, OpError> {
    let found = &header.extra_data;
    let decoded = match fork {
        _ if fork >= OpFork::Jovian => decode_jovian_extra_data(found),
        _ if fork >= OpFork::Holocene => decode_holocene_extra_data(found).map(|(a, b)| (a, b, 0)),
        _ => return Ok(None),
    };
    match decoded {
        Ok((elasticity @ 1.., denominator @ 1.., least)) => {
            Ok(Some((BaseFeeParams::new(denominator.into(), elasticity.into()), least)))
        }
        _ => Err(OpError::ExtraData { fork, found: found.clone() }),
    }
}

/// The base fee of a child of `parent` in `fork`, in wei per gas.
fn next_base_fee(schedule: &OpSchedule, parent: &Header, fork: OpFork) -> Result<u64, OpError> {
    let (parameters, least) = fee_rules(schedule.fork_at(parent.timestamp), parent)?
        .unwrap_or_else(|| {
            let denominator = if fork >= OpFork::Canyon {
                schedule.canyon_denominator
            } else {
                schedule.denominator
            };
            (BaseFeeParams::new(denominator.get().into(), schedule.elasticity.get().into()), 0)
        });
    let base_fee = parent.base_fee_per_gas.unwrap_or_default();
    // Before Jovian, the blob gas is 0.
    let used = parent.gas_used.max(parent.blob_gas_used.unwrap_or_default());
    Ok(base_fee_after(used, parent.gas_limit, base_fee, parameters).max(least))
}

/// The base fee after a block with `base_fee` that has used `used` of its `gas_limit`, in wei per gas (EIP-1559).
///
/// # Panics
/// If a parameter is 0.
pub fn base_fee_after(used: u64, gas_limit: u64, base_fee: u64, parameters: BaseFeeParams) -> u64 {
    let target = u128::from(gas_limit) / parameters.elasticity_multiplier;
    let change = (u128::from(base_fee) * u128::from(used).abs_diff(target))
        .checked_div(target)
        .unwrap_or_default();
    let change = u64::try_from(change / parameters.max_change_denominator).unwrap_or(u64::MAX);
    if u128::from(used) > target {
        base_fee.saturating_add(change.max(1))
    } else {
        base_fee.saturating_sub(change)
    }
}
