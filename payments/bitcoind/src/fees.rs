//! Fee estimates, and the cost of replacing a transaction in the mempool.

use bitcoin::{Amount, FeeRate, OutPoint, Transaction, Txid, Weight};
use serde_json::{Value, json};

use crate::{BitcoinNode, BitcoinNodeError, NOT_FOUND, parse_response};

const GET_MEMPOOL_ENTRY: &str = "getmempoolentry";
/// 1 sat/vB. Some nodes relay lower rates, but older nodes and many miners do not take them.
const WIDELY_RELAYED_FEE_RATE: FeeRate = FeeRate::from_sat_per_kwu(250);
/// The number of blocks from which the fallback estimate is computed.
const RECENT_BLOCKS: u32 = 3;
/// From this weight on, a block or the mempool counts as congested.
const CONGESTED_WU: u64 = 3_000_000;

/// An entry in the answer of `gettxspendingprevout`.
#[derive(serde::Deserialize)]
struct Spending {
    /// Bitcoin Core leaves it out if no transaction in the mempool spends the output.
    spendingtxid: Option<Txid>,
}

/// A transaction in the mempool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MempoolEntry {
    /// The transaction.
    pub transaction: Transaction,
    /// The height of the newest block when the transaction entered the mempool.
    pub height: u32,
    /// The transaction's own fee.
    pub fee: Amount,
    /// The fees of the transaction and all its descendants. A replacement must pay more.
    pub descendant_fee: Amount,
    /// The weight of the transaction and all its descendants.
    pub descendant_weight: Weight,
    /// The rate that a replacement pays for its own size, on top of `descendant_fee`.
    pub incremental_fee_rate: FeeRate,
}

impl MempoolEntry {
    /// A transaction without descendants, in a node with an incremental relay fee of 1 sat/vB.
    pub fn new(transaction: Transaction, fee: Amount, height: u32) -> Self {
        Self {
            descendant_fee: fee,
            descendant_weight: transaction.weight(),
            incremental_fee_rate: WIDELY_RELAYED_FEE_RATE,
            transaction,
            height,
            fee,
        }
    }
}

impl BitcoinNode {
    /// The transaction in the mempool that spends this output; `None` if there is none.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn mempool_spender(
        &self,
        output: OutPoint,
    ) -> Result<Option<MempoolEntry>, BitcoinNodeError> {
        let Some((id, entry)) = self.spender(output)? else { return Ok(None) };
        let Some(transaction) = self.transactions(&[id])?.pop() else { return Ok(None) };
        let mempool: Value = self.call("getmempoolinfo", json!([]))?;
        let parse = || {
            Some(MempoolEntry {
                transaction,
                height: entry["height"].as_u64()?.try_into().ok()?,
                fee: parse_amount(&entry["fees"]["base"])?,
                // `prioritisetransaction` can make this sum negative.
                descendant_fee: Amount::from_btc(entry["fees"]["descendant"].as_f64()?.max(0.0))
                    .ok()?,
                descendant_weight: Weight::from_vb(entry["descendantsize"].as_u64()?)?,
                incremental_fee_rate: parse_fee_rate(&mempool["incrementalrelayfee"])
                    .unwrap_or(WIDELY_RELAYED_FEE_RATE),
            })
        };
        parse().map(Some).ok_or(BitcoinNodeError::Format(GET_MEMPOOL_ENTRY))
    }

    fn spender(&self, output: OutPoint) -> Result<Option<(Txid, Value)>, BitcoinNodeError> {
        const METHOD: &str = "gettxspendingprevout";
        let outputs = json!([{ "txid": output.txid, "vout": output.vout }]);
        let [found]: [Spending; 1] = match self.call(METHOD, json!([outputs])) {
            // Core 31 refuses the call while it builds `-txospenderindex`, and older versions refuse this option.
            Err(first @ BitcoinNodeError::Refused { .. }) => {
                self.call(METHOD, json!([outputs, { "mempool_only": true }])).map_err(|_| first)?
            }
            found => found?,
        };
        let Some(id) = found.spendingtxid else {
            return Ok(None);
        };
        match self.call(GET_MEMPOOL_ENTRY, json!([id])) {
            // The transaction has left the mempool between the two calls.
            Err(BitcoinNodeError::Refused { code: NOT_FOUND, .. }) => Ok(None),
            entry => Ok(Some((id, entry?))),
        }
    }

    /// The node's minimum relay fee rate, and its estimate for a confirmation within `blocks`.
    ///
    /// If the node has no estimate, the second rate follows the newest blocks and the mempool, and is
    /// at least 1 sat/vB.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn fee_rates(&self, blocks: u32) -> Result<(FeeRate, FeeRate), BitcoinNodeError> {
        let mempool: Value = self.call("getmempoolinfo", json!([]))?;
        let lowest = [&mempool["mempoolminfee"], &mempool["minrelaytxfee"]]
            .into_iter()
            .filter_map(parse_fee_rate);
        let lowest = lowest.max().ok_or(BitcoinNodeError::Format("getmempoolinfo"))?;
        let estimate = null_on_rpc_error(self.call("estimatesmartfee", json!([blocks])))?;
        let estimated = match parse_fee_rate(&estimate["feerate"]) {
            Some(estimated) => estimated,
            None => fallback_estimate(&mempool, &self.recent_blocks()?),
        };
        Ok((lowest, estimated.max(lowest)))
    }

    fn recent_blocks(&self) -> Result<Vec<Value>, BitcoinNodeError> {
        const METHOD: &str = "getblockstats";
        let (newest, _) = self.best_block()?;
        let heights = newest.saturating_sub(RECENT_BLOCKS - 1)..=newest;
        let calls = heights.map(|it| json!([it, ["total_weight", "feerate_percentiles"]]));
        self.batch(METHOD, calls)?
            .into_iter()
            .map(|it| null_on_rpc_error(parse_response(METHOD, it)))
            .collect()
    }
}

/// A node with `-blocksonly` refuses estimates, and a pruned block has no statistics.
fn null_on_rpc_error(response: Result<Value, BitcoinNodeError>) -> Result<Value, BitcoinNodeError> {
    match response {
        Err(BitcoinNodeError::Refused { .. }) => Ok(Value::Null),
        response => response,
    }
}

/// The median rate of the median block, or the mean rate of the mempool if that is higher. Only
/// congested blocks and mempools count, so a few overpaying transactions or one miner cannot raise
/// the result.
fn fallback_estimate(mempool: &Value, blocks: &[Value]) -> FeeRate {
    let median = |block: &Value| {
        block["total_weight"].as_u64().filter(|weight| *weight >= CONGESTED_WU)?;
        FeeRate::from_sat_per_vb(block["feerate_percentiles"][2].as_u64()?)
    };
    let mut medians: Vec<_> = blocks.iter().map(median).collect();
    medians.sort_unstable();
    let mined = medians.get(medians.len() / 2).copied().flatten();
    let weight = mempool["bytes"].as_u64().map(|bytes| bytes.saturating_mul(4));
    let backlog = parse_amount(&mempool["total_fee"]).zip(weight.filter(|it| *it >= CONGESTED_WU));
    let mempool_rate = backlog.and_then(|(fee, weight)| fee_rate_of(fee, weight));
    mined.into_iter().chain(mempool_rate).fold(WIDELY_RELAYED_FEE_RATE, FeeRate::max)
}

fn parse_amount(btc: &Value) -> Option<Amount> {
    Amount::from_btc(btc.as_f64()?).ok()
}

/// The node counts in bitcoin for 1,000 virtual bytes, which are 4,000 weight units.
fn parse_fee_rate(btc_per_kvb: &Value) -> Option<FeeRate> {
    Some(FeeRate::from_sat_per_kwu(parse_amount(btc_per_kvb)?.to_sat().div_ceil(4)))
}

fn fee_rate_of(fee: Amount, weight_wu: u64) -> Option<FeeRate> {
    Some(FeeRate::from_sat_per_kwu(fee.to_sat().checked_mul(1_000)?.checked_div(weight_wu)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_estimate_follows_full_blocks_and_a_backlog() {
        let block = |weight: u32, median: u32| json!({ "total_weight": weight, "feerate_percentiles": [1, 1, median, 900, 900] });
        let (full, empty) = (|median| block(3_990_000, median), || block(800, 500));
        let mempool = |bytes: u32, btc: f64| json!({ "bytes": bytes, "total_fee": btc });
        for (mempool, blocks, sat_per_vb) in [
            (mempool(200, 0.01), [empty(), empty(), Value::Null], 1),
            (mempool(0, 0.0), [full(40), full(800), full(30)], 40),
            (mempool(0, 0.0), [full(40), empty(), full(30)], 30),
            (mempool(0, 0.0), [empty(), full(800), empty()], 1),
            (mempool(5_000_000, 3.0), [full(40), full(40), full(40)], 60),
        ] {
            assert_eq!(
                fallback_estimate(&mempool, &blocks),
                FeeRate::from_sat_per_vb_u32(sat_per_vb)
            );
        }
    }
}
