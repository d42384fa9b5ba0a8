//! Fetches whole blocks in batches, through the namespace `eth`.

use std::ops::RangeInclusive;

use alloy_consensus::{Header, transaction::SignerRecoverable as _};
use alloy_eips::eip4895::Withdrawals;
use alloy_primitives::U64;
use anyhow::Context as _;
use serde::Deserialize;
use serde_json::json;
use warpline_federation::ChainNode;
use warpline_primitives::{RecoveredBlock, Transaction};

/// The most blocks in one batch.
const MAX_BLOCKS: u64 = 256;
/// If the blocks of a batch have used more gas than this, the next batch is half as long.
const MAX_GAS: u64 = 200_000_000;

#[derive(Deserialize)]
struct JsonBlock {
    #[serde(flatten)]
    header: Header,
    transactions: Vec<Transaction>,
    withdrawals: Option<Withdrawals>,
}

/// Fetches blocks in one batch. Their hashes and senders are computed here, because the node may lie.
pub(super) fn fetch(
    node: &ChainNode,
    numbers: RangeInclusive<u64>,
) -> anyhow::Result<Vec<RecoveredBlock>> {
    let params = numbers.clone().map(|number| json!([U64::from(number), true]));
    let blocks: Vec<Option<JsonBlock>> = node.ask_all("eth_getBlockByNumber", params)?;
    let recover = |(number, block): (u64, Option<JsonBlock>)| {
        let JsonBlock { header, transactions, withdrawals } =
            block.with_context(|| format!("the chain's node has no block {number}"))?;
        let transactions = transactions.into_iter().map(|it| it.try_into_recovered());
        let transactions = transactions
            .collect::<Result<_, _>>()
            .with_context(|| format!("block {number} has an invalid signature"))?;
        let hash = header.hash_slow();
        Ok(RecoveredBlock { header, hash, transactions, ommers: Vec::new(), withdrawals })
    };
    numbers.zip(blocks).map(recover).collect()
}

/// Passes the blocks to `visit` in order.
pub(super) fn for_each(
    node: &ChainNode,
    numbers: RangeInclusive<u64>,
    mut visit: impl FnMut(&RecoveredBlock) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut first, mut count) = (*numbers.start(), 1);
    while first <= *numbers.end() {
        let last = (first + count - 1).min(*numbers.end());
        match fetch(node, first..=last) {
            Ok(blocks) => {
                blocks.iter().try_for_each(&mut visit)?;
                let gas = blocks.iter().map(|it| it.header.gas_used).fold(0, u64::saturating_add);
                count = if gas > MAX_GAS { count.div_ceil(2) } else { MAX_BLOCKS.min(2 * count) };
                first = last + 1;
            }
            // The answer may have exceeded a limit of the node.
            Err(_) if count > 1 => count = 1,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
