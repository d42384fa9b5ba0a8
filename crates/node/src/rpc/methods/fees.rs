//! Gas prices, and the history of fees.

mod upstream;

use std::sync::Arc;

use alloy_consensus::{Header, Transaction as _};
use alloy_primitives::{B256, U256};
use alloy_rpc_types_eth::{FeeHistory, TxGasAndReward};
use parking_lot::Mutex;
use warpline_storage::StoredHeader;

use self::upstream::UpstreamMinTip;
use super::{
    Argument, ArgumentError, Call, Json, Node, NumberOrTag, Quantity, Registry, RpcError, blocks,
    transactions::receipts_of,
};
use crate::ChainView;

/// Maximum number of blocks in a fee history.
const MAX_BLOCKS: u64 = 1024;
/// Maximum number of percentiles in a fee history.
const MAX_PERCENTILES: usize = 100;

/// The suggested tip is a percentile of the lowest tips of the latest blocks.
const SAMPLED_BLOCKS: u64 = 20;
const SAMPLED_TIPS_PER_BLOCK: usize = 3;
const SUGGESTED_PERCENTILE: usize = 60;
/// Lower tips are ignored: they are typical of transactions that the block's builder added itself.
const MIN_SAMPLED_TIP_WEI: u128 = 2;
/// The default tip of a development node: 1 gwei.
pub(crate) const DEV_TIP_WEI: u128 = 1_000_000_000;
/// Maximum suggestion: 500 gwei.
const MAX_SUGGESTED_TIP_WEI: u128 = 500_000_000_000;

pub(super) fn register(methods: &mut Registry) {
    methods
        .light("eth_baseFee", base_fee)
        .light("eth_blobBaseFee", blob_base_fee)
        .heavy("eth_gasPrice", gas_price)
        .heavy("eth_maxPriorityFeePerGas", max_priority_fee)
        .heavy("eth_feeHistory", fee_history);
}

#[derive(Debug, Default)]
pub(super) struct TipCache {
    /// The last sampled tip, with the hash of the head at that time.
    sampled: Option<(B256, u128)>,
    upstream_minimum: Arc<Mutex<UpstreamMinTip>>,
}

/// The lowest tip in wei with which a transaction gets into a block through this node.
fn minimum_tip(call: &Call) -> u128 {
    let context = call.context();
    let (None, Some(upstream)) = (&context.sequencer, &context.block_maker) else {
        return context.min_tip;
    };
    let upstream_minimum = Arc::clone(&call.node.tip.lock().upstream_minimum);
    let upstream_minimum = upstream_minimum.lock().get(upstream);
    upstream_minimum.min(MAX_SUGGESTED_TIP_WEI).max(context.min_tip)
}

fn base_fee(call: &Call, (): ()) -> Result<Option<U256>, RpcError> {
    let view = call.view();
    let head = &view.head().header;
    Ok(next_base_fee(call, head).map(U256::from))
}

/// Returns the base fee of the block after `head` in wei, or `None` before London.
pub(super) fn next_base_fee(call: &Call, head: &Header) -> Option<u64> {
    let by_rule = crate::rollup::next_base_fee(&call.context().rules().rules_for(head), head)?;
    Some(
        call.node
            .dev_sequencer()
            .map_or(by_rule, |it| it.with_pool(|pool| pool.head_fees().base_fee)),
    )
}

fn blob_base_fee(call: &Call, (): ()) -> Result<Option<U256>, RpcError> {
    Ok(next_blob_fee(call, &call.view().head().header).map(U256::from))
}

/// Returns the blob base fee of the block after `parent`, or `None` before Cancun.
pub(crate) fn next_blob_fee(call: &Call, parent: &Header) -> Option<u128> {
    let rules = call.context().rules().rules_for(parent);
    let params = rules.blob_params_at(parent.timestamp)?;
    let excess = rules.next_excess_blob_gas(parent, parent.timestamp)?;
    Some(params.calc_blob_fee(excess))
}

fn gas_price(call: &Call, (): ()) -> Result<U256, RpcError> {
    Ok(U256::from(suggested_price(call, &call.view())?))
}

/// Whether the block after `head` has a base fee. The chain's rules decide, because a header from a
/// state dump can have a base fee even before London.
pub(crate) fn has_base_fee(node: &Node, head: &Header) -> bool {
    node.context.rules().rules_for(head).next_base_fee(head).is_some()
}

/// Suggests a gas price in wei.
pub(crate) fn suggested_price(call: &Call, view: &ChainView) -> Result<u128, RpcError> {
    let head = &view.head().header;
    match (!call.node.follows_geth()).then_some(&call.node.settings) {
        Some(settings) if !has_base_fee(&call.node, head) => Ok(*settings.gas_price.lock()),
        Some(settings) if !settings.has_min_tip => Ok(base_fee_to_pay(call, head)),
        _ => Ok(suggested_tip(call, view)?.saturating_add(base_fee_to_pay(call, head))),
    }
}

/// Returns the base fee that a new transaction should expect. The clients of a development node can
/// set a higher one than that of the head.
pub(crate) fn base_fee_to_pay(call: &Call, head: &Header) -> u128 {
    let of_head = head.base_fee_per_gas.unwrap_or_default();
    let next = call.node.dev_sequencer().map(|it| it.with_pool(|pool| pool.head_fees().base_fee));
    let next = next.unwrap_or_default();
    if call.node.follows_anvil() { next.into() } else { of_head.max(next).into() }
}

fn max_priority_fee(call: &Call, (): ()) -> Result<U256, RpcError> {
    Ok(U256::from(suggested_tip(call, &call.view())?))
}

/// Suggests a tip above most of the lowest tips in the latest blocks.
pub(crate) fn suggested_tip(call: &Call, view: &ChainView) -> Result<u128, RpcError> {
    if call.node.follows_anvil() {
        return lowest_tip_of_head(call, view);
    }
    let StoredHeader { header: head, hash, .. } = view.head();
    // While blocks have room, the minimum tip suffices. Wallets that overpay must not raise the
    // suggestion for all others.
    let min = minimum_tip(call);
    if min > 0 && head.gas_used <= head.gas_limit / 2 {
        return Ok(min);
    }
    let cached = call.node.tip.lock().sampled;
    if let Some((_, tip)) = cached.filter(|(of, _)| of == hash) {
        return Ok(tip.max(min));
    }
    let mut tips = Vec::new();
    let first = head.number.saturating_sub(SAMPLED_BLOCKS - 1).max(view.complete_from());
    for number in first..=head.number {
        call.deadline.check()?;
        let block = blocks::block(view, number)?;
        let base_fee = block.header.base_fee_per_gas.unwrap_or_default();
        let mut tips_of_block: Vec<_> = block
            .transactions
            .iter()
            .filter(|tx| tx.signer() != block.header.beneficiary)
            .filter_map(|tx| tx.effective_tip_per_gas(base_fee))
            .filter(|tip| *tip >= MIN_SAMPLED_TIP_WEI)
            .collect();
        tips_of_block.sort_unstable();
        tips.extend(tips_of_block.into_iter().take(SAMPLED_TIPS_PER_BLOCK));
    }
    tips.sort_unstable();
    let index = tips.len().saturating_sub(1) * SUGGESTED_PERCENTILE / 100;
    let previous = cached.map(|(_, tip)| tip);
    let default = if call.node.settings.has_min_tip { DEV_TIP_WEI } else { 0 };
    let tip = tips.get(index).copied().or(previous).unwrap_or(default).min(MAX_SUGGESTED_TIP_WEI);
    call.node.tip.lock().sampled = Some((*hash, tip));
    Ok(tip.max(min))
}

/// anvil's suggestion: the lowest tip in the head, but at least 1 gwei.
fn lowest_tip_of_head(call: &Call, view: &ChainView) -> Result<u128, RpcError> {
    let StoredHeader { header: head, hash, .. } = view.head();
    let cached = call.node.tip.lock().sampled;
    if let Some((_, tip)) = cached.filter(|(of, _)| of == hash) {
        return Ok(tip);
    }
    let (block, base_fee) = (blocks::block(view, head.number)?, head.base_fee_per_gas);
    let tips = block.transactions.iter();
    let lowest = tips.filter_map(|tx| tx.effective_tip_per_gas(base_fee.unwrap_or_default())).min();
    let tip = lowest.unwrap_or_default().max(DEV_TIP_WEI);
    call.node.tip.lock().sampled = Some((*hash, tip));
    Ok(tip)
}

#[derive(Debug, Default)]
struct Percentiles(Vec<f64>);

impl Argument for Percentiles {
    fn parse(json: &str) -> Result<Self, ArgumentError> {
        let Json(percentiles) = Json::<Vec<f64>>::parse(json)?;
        let found = percentiles.len();
        if found > MAX_PERCENTILES {
            return Err(ArgumentError::TooManyPercentiles { found, max: MAX_PERCENTILES });
        }
        Ok(Self(percentiles))
    }
}

impl Percentiles {
    /// Returns the percentiles if they are in ascending order, from 0 to 100.
    fn check(self) -> Result<Vec<f64>, RpcError> {
        let mut min = 0.0;
        for percentile in &self.0 {
            if !(min..=100.0).contains(percentile) {
                return Err(RpcError::Percentile(*percentile));
            }
            min = *percentile;
        }
        Ok(self.0)
    }
}

fn fee_history(
    call: &Call,
    (Quantity(count), NumberOrTag(newest), percentiles): (
        Quantity,
        NumberOrTag,
        Option<Percentiles>,
    ),
) -> Result<FeeHistory, RpcError> {
    let percentiles = percentiles.unwrap_or_default().check()?;
    let view = call.view();
    let head = view.head().header.number;
    if newest.as_number().is_some_and(|newest| newest > head) {
        return Err(RpcError::RangeBeyondHead { head });
    }
    let newest = blocks::resolve(&view, Some(newest.into()))?;
    view.stored().require_blocks(newest..=newest)?;
    let count = count.min(MAX_BLOCKS).min(newest + 1 - view.complete_from().min(newest));
    if count == 0 {
        return Ok(FeeHistory { gas_used_ratio: Vec::new(), ..FeeHistory::default() });
    }
    let oldest = newest + 1 - count;
    let mut history = FeeHistory { oldest_block: oldest, ..FeeHistory::default() };
    history.reward = call.node.follows_anvil().then(Vec::new);
    // Wallets take their tip from the rewards. So these are raised to the node's minimum tip.
    // Otherwise Foundry's `cast` would offer 1 wei after empty blocks.
    let min = if percentiles.is_empty() { 0 } else { minimum_tip(call) };
    for number in oldest..=newest {
        call.deadline.check()?;
        let header = blocks::header(&view, number)?.header;
        let rules = call.context().rules().rules_for(&header);
        history.base_fee_per_gas.push(header.base_fee_per_gas.unwrap_or_default().into());
        history.gas_used_ratio.push(ratio(header.gas_used, header.gas_limit));
        history.base_fee_per_blob_gas.push(rules.blob_base_fee(&header).unwrap_or_default());
        let max_blob_gas = rules.blob_params_at(header.timestamp);
        let max_blob_gas = max_blob_gas.map_or(0, |params| params.max_blob_gas_per_block());
        let blob_gas_used = header.blob_gas_used.unwrap_or_default();
        history.blob_gas_used_ratio.push(ratio(blob_gas_used, max_blob_gas));
        if !percentiles.is_empty() {
            let rewards = rewards(&view, &header, &percentiles)?;
            let rewards = rewards.into_iter().map(|tip| tip.max(min)).collect();
            history.reward.get_or_insert_default().push(rewards);
        }
        if number == newest {
            // The clients of a development node can choose the base fee.
            let next = match number < head {
                true => blocks::header(&view, number + 1)?.header.base_fee_per_gas,
                false => next_base_fee(call, &header),
            };
            history.base_fee_per_gas.push(next.unwrap_or_default().into());
            let next = next_blob_fee(call, &header).unwrap_or_default();
            history.base_fee_per_blob_gas.push(next);
        }
    }
    Ok(history)
}

/// Returns `used / limit`, or 0 without a limit.
#[expect(clippy::cast_precision_loss, reason = "the response needs a floating-point ratio")]
fn ratio(used: u64, limit: u64) -> f64 {
    if limit == 0 { 0.0 } else { used as f64 / limit as f64 }
}

/// Returns the tips at these percentiles of the gas in the block's receipts. Since Amsterdam, the
/// header's `gas_used` can differ from the receipts' total.
fn rewards(view: &ChainView, header: &Header, percentiles: &[f64]) -> Result<Vec<u128>, RpcError> {
    let block = blocks::block(view, header.number)?;
    let receipts = receipts_of(view, &block)?;
    let base_fee = header.base_fee_per_gas.unwrap_or_default();
    let mut gas_before = 0;
    let mut tips = Vec::with_capacity(receipts.len());
    for (transaction, receipt) in block.transactions.iter().zip(receipts.iter()) {
        let gas_after = receipt.cumulative_gas_used();
        tips.push(TxGasAndReward {
            gas_used: gas_after.saturating_sub(gas_before),
            reward: transaction.effective_tip_per_gas(base_fee).unwrap_or_default(),
        });
        gas_before = gas_after;
    }
    Ok(at_percentiles(tips, gas_before, percentiles))
}

fn at_percentiles(mut tips: Vec<TxGasAndReward>, gas_used: u64, percentiles: &[f64]) -> Vec<u128> {
    tips.sort_unstable();
    let mut tips = tips.iter();
    let mut current = tips.next();
    let mut gas = current.map_or(0, |tip| tip.gas_used);
    let mut rewards = Vec::with_capacity(percentiles.len());
    for percentile in percentiles {
        #[expect(
            clippy::cast_precision_loss,
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a share of an integer that is not negative"
        )]
        let share = (gas_used as f64 * percentile / 100.0) as u64;
        while gas < share {
            let Some(next) = tips.next() else { break };
            gas += next.gas_used;
            current = Some(next);
        }
        rewards.push(current.map_or(0, |tip| tip.reward));
    }
    rewards
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tip(gas_used: u64, reward: u128) -> TxGasAndReward {
        TxGasAndReward { gas_used, reward }
    }

    #[test]
    fn percentiles_are_weighted_by_gas() {
        let tips = vec![tip(10, 3), tip(70, 1), tip(20, 2)];
        let at = [0.0, 70.0, 70.5, 71.0, 90.0, 91.0, 100.0];
        assert_eq!(at_percentiles(tips, 100, &at), [1, 1, 1, 2, 2, 3, 3]);
        assert_eq!(at_percentiles(Vec::new(), 0, &[0.0, 50.0]), [0, 0]);
    }

    #[test]
    fn percentiles_must_ascend_from_0_to_100() {
        assert!(Percentiles(vec![0.0, 50.0, 50.0, 100.0]).check().is_ok());
        for wrong in [vec![-1.0], vec![101.0], vec![50.0, 49.0], vec![f64::NAN]] {
            assert!(Percentiles(wrong).check().is_err());
        }
    }
}
