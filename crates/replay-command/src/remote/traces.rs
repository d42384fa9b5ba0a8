//! Gets the traces and receipts of blocks from a node of any EVM chain.
//!
//! It decodes neither headers nor transactions, because chains have their own. So it can check no hash.

use std::{collections::BTreeMap, thread};

use alloy_primitives::{Address, B256, U64};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use warpline_replay::{FetchError, RpcRequest, StateFrom, ask, chain_id_of, decode};
use warpline_savings::estimate::{Estimated, TracedAccesses};

use super::{Connection, Numbers, Request, args::NodeArgs, connect};

const NO_TRACER: &str = "the node gives no answer of the prestateTracer. Switch on its debug API (--http.api eth,debug; on \
    Avalanche, `debug-tracer` in `eth-apis`). Old blocks need an archive node";
/// The run ends after this many failed blocks in a row.
const MAX_FAILURES: usize = 3;
/// A receipt with more gas is damaged. The sums over many blocks must not overflow.
const MAX_GAS: u64 = 1 << 40;

/// The parts of a block that all chains have.
#[derive(Debug, Deserialize)]
pub struct Head {
    pub number: U64,
    pub hash: B256,
    pub timestamp: U64,
    #[serde(default)]
    miner: Address,
    transactions: Vec<B256>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Receipt {
    transaction_hash: B256,
    block_hash: B256,
    gas_used: U64,
    /// On Arbitrum, this part pays for data, and is no execution.
    gas_used_for_l1: Option<U64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Trace<T> {
    tx_hash: Option<B256>,
    result: Option<T>,
    error: Option<Value>,
}

/// A node, and the blocks to trace.
pub struct Tracing {
    pub rpc: Connection,
    pub chain_id: u64,
    /// The first and the last number of the range.
    pub range: [u64; 2],
    numbers: Numbers,
    at_once: usize,
}

impl Tracing {
    pub fn new(url: &str, request: Request<'_>, args: &NodeArgs) -> anyhow::Result<Self> {
        let rpc = connect(url, &args.link())?;
        let chain_id = chain_id_of(&rpc)?;
        let range = request.range.resolve(ask::<U64>(&rpc, "eth_blockNumber", json!([]))?.to())?;
        let numbers = Numbers::new(chain_id, range.clone(), request.sample);
        Ok(Self {
            rpc,
            chain_id,
            range: range.into_inner().into(),
            numbers,
            at_once: args.fetch_ahead.into(),
        })
    }

    /// Refuses the options that only an execution can obey.
    pub fn check_options(args: &NodeArgs) -> anyhow::Result<()> {
        let is_plain = !args.chain.is_named()
            && args.cache().0.is_none()
            && args.state_from() != StateFrom::Witness;
        ensure!(
            is_plain,
            "an estimate from traces uses no rules, no cache and no witness: leave out --chain, --cache and --state"
        );
        Ok(())
    }

    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        (0..).map_while(|at| self.numbers.get(at))
    }

    pub fn head(&self, number: u64) -> anyhow::Result<Head> {
        let head: Option<Head> =
            ask(&self.rpc, "eth_getBlockByNumber", json!([U64::from(number), false]))?;
        Ok(head.filter(|it| it.number == number).ok_or(FetchError::NoBlock { number })?)
    }

    /// Passes the blocks with these numbers to `take`, in order. Prints failures, and returns the number of missing blocks.
    pub fn each(
        &self,
        mut numbers: impl Iterator<Item = u64>,
        mut take: impl FnMut(Head, Estimated) -> anyhow::Result<()>,
    ) -> anyhow::Result<usize> {
        let (mut failed, mut in_a_row) = (0, 0);
        while in_a_row < MAX_FAILURES {
            let blocks: Vec<_> = thread::scope(|scope| {
                let start = |number| {
                    scope.spawn(move || {
                        self.block(number).with_context(|| format!("block {number}"))
                    })
                };
                let threads: Vec<_> = numbers.by_ref().take(self.at_once).map(start).collect();
                threads
                    .into_iter()
                    .map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                    .collect()
            });
            if blocks.is_empty() {
                break;
            }
            for block in blocks {
                match block {
                    Ok((head, estimated)) => {
                        if !head.transactions.is_empty() {
                            in_a_row = 0;
                        }
                        take(head, estimated)?;
                    }
                    Err(error) => {
                        (failed, in_a_row) = (failed + 1, in_a_row + 1);
                        warpline_terminal::complain(&error);
                    }
                }
            }
        }
        Ok(failed + numbers.count())
    }

    fn block(&self, number: u64) -> anyhow::Result<(Head, Estimated)> {
        let head = self.head(number)?;
        let mut all = Vec::new();
        if !head.transactions.is_empty() {
            let gas = self.gas(&head)?;
            let traces =
                self.traces(&head, &gas, false)?.into_iter().zip(self.traces(&head, &gas, true)?);
            all.extend(traces.zip(gas).map(|((reads, diff), (_, gas))| TracedAccesses {
                gas,
                reads,
                diff,
            }));
        }
        let estimated = Estimated::new(&all, head.miner);
        Ok((head, estimated))
    }

    /// The transactions that use gas. The others belong to the chain itself, and Polygon's tracer leaves them out.
    fn gas(&self, head: &Head) -> anyhow::Result<Vec<(B256, u64)>> {
        let receipts: Vec<Receipt> =
            match ask(&self.rpc, "eth_getBlockReceipts", json!([head.number])) {
                Err(FetchError::Refused { .. }) => self.ask_each(
                    "eth_getTransactionReceipt",
                    head.transactions.iter().map(|it| json!([it])),
                )?,
                receipts => receipts?,
            };
        let hashes =
            receipts.iter().filter(|it| it.block_hash == head.hash).map(|it| &it.transaction_hash);
        ensure!(
            hashes.take(head.transactions.len()).eq(&head.transactions),
            "the receipts belong to another block: try again, or choose final blocks"
        );
        ensure!(
            receipts.iter().all(|it| it.gas_used <= MAX_GAS),
            "a receipt has more than {MAX_GAS} gas"
        );
        let gas = |it: &Receipt| {
            (
                it.transaction_hash,
                it.gas_used.saturating_sub(it.gas_used_for_l1.unwrap_or_default()).to(),
            )
        };
        Ok(receipts.iter().map(gas).filter(|(_, gas)| *gas > 0).collect())
    }

    /// Traces the block, or else each transaction. Some providers offer only one of the methods.
    fn traces<T: DeserializeOwned>(
        &self,
        head: &Head,
        wanted: &[(B256, u64)],
        is_diff: bool,
    ) -> anyhow::Result<Vec<T>> {
        let config = json!({ "diffMode": is_diff, "disableCode": true });
        let options =
            json!({ "tracer": "prestateTracer", "timeout": "120s", "tracerConfig": config });
        let traces: Vec<Trace<T>> =
            match ask(&self.rpc, "debug_traceBlockByNumber", json!([head.number, options])) {
                Err(FetchError::Refused { .. }) => {
                    return self
                        .ask_each(
                            "debug_traceTransaction",
                            wanted.iter().map(|(it, _)| json!([it, options])),
                        )
                        .context(NO_TRACER);
                }
                Err(error @ FetchError::Answer { .. }) => {
                    return Err(error)
                        .context("the node's prestateTracer is too old or has another format");
                }
                traces => traces?,
            };
        // Older clients do not name the transactions.
        let named = traces
            .into_iter()
            .zip(&head.transactions)
            .map(|(it, hash)| (it.tx_hash.unwrap_or(*hash), it));
        let mut traces = BTreeMap::from_iter(named);
        let result = |(hash, _): &(B256, u64)| {
            let Trace { result, error, .. } =
                traces.remove(hash).with_context(|| format!("transaction {hash} has no trace"))?;
            result
                .with_context(|| format!("transaction {hash}: {}", error.unwrap_or_default()))
                .context(NO_TRACER)
        };
        wanted.iter().map(result).collect()
    }

    fn ask_each<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: impl Iterator<Item = Value>,
    ) -> Result<Vec<T>, FetchError> {
        let requests: Vec<_> = params.map(|params| RpcRequest { method, params }).collect();
        let answers = self.rpc.send(&requests).map_err(FetchError::Transport)?;
        answers.into_iter().map(|answer| decode(method, answer)).collect()
    }
}
