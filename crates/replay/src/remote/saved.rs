//! The saved answers about one block stand in for the node that gave them. It refuses all other requests.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{
    Value, json,
    value::{RawValue, to_raw_value},
};

use super::{
    FetchError, JsonRpc, RpcAnswer, RpcFault, RpcRequest, StateClient, TraceRequest,
    TransportError, trace,
};
use crate::{
    Capture,
    any_block::{decode_any, hash_of},
    error::Problem,
    format::{ONLY_HASHES, part::Part},
    json::{Json, Quantity, result_of},
};

const READS: &str = "`debug_traceBlockByNumber` with the `prestateTracer` without `diffMode`";
const DIFFS: &str = "`debug_traceBlockByNumber` with the `prestateTracer` in `diffMode`";
const NEEDS_WITNESS: &str = "the block depends on accounts that no trace shows, for its access list or for the \
    DAO fork: save the answer of `debug_executionWitness`, or use `warpline report --estimate`";

/// A block with some of its traces and receipts.
#[doc(hidden)]
pub struct SavedBlock {
    /// `None` if no transaction names its chain.
    pub chain_id: Option<u64>,
    block: Value,
    lists: BTreeMap<Part, Box<RawValue>>,
}

impl SavedBlock {
    /// The block in a document of [`Documents`](crate::Documents), if it has traces or receipts.
    pub fn of(document: &[u8]) -> Option<Self> {
        let fields = Json::new(document).fields().ok()??;
        let result = |part: Part| result_of(fields.get(part.member())?).ok();
        let lists = [Part::Reads, Part::Diffs, Part::Receipts].into_iter();
        let lists = BTreeMap::from_iter(lists.filter_map(|it| Some((it, result(it)?.to_owned()))));
        let block = result(Part::Block).filter(|_| !lists.is_empty())?;
        let chain_id = fields.get("chain_id").and_then(|it| it.get().parse().ok());
        Some(Self { chain_id, block: serde_json::from_str(block.get()).ok()?, lists })
    }

    /// A number in the header of a block as JSON.
    pub fn quantity(&self, name: &str) -> Option<u64> {
        serde_json::from_value(self.block[name].clone()).ok().map(|it: Quantity| it.0)
    }

    /// What an estimate lacks, if anything.
    pub fn lack(&self) -> Option<String> {
        let Some(transactions) = self.block["transactions"].as_array() else {
            return Some("an estimate needs the block as JSON, from `eth_getBlockByNumber`".into());
        };
        if transactions.first()?.is_string() {
            return Some(ONLY_HASHES.to_owned());
        }
        let needed = [
            (Part::Reads, READS),
            (Part::Diffs, DIFFS),
            (Part::Receipts, "`eth_getBlockReceipts`"),
        ];
        let missing = needed.iter().filter(|it| !self.lists.contains_key(&it.0));
        let missing = Vec::from_iter(missing.map(|it| it.1)).join(", and of ");
        (!missing.is_empty()).then(|| format!("an estimate also needs the answer of {missing}"))
    }

    /// Gives the capture of this block the state that its traces show.
    pub(crate) fn add_state(&self, capture: &mut Capture) -> Result<(), Problem> {
        let (block, hash) = decode_any(&capture.block).map_err(|it| Problem::at("block", it))?;
        let header = &block.header;
        if header.block_access_list_hash.is_some() || capture.chain.is_dao_block(header.number) {
            return Err(Problem::unsupported(NEEDS_WITNESS));
        }
        let parent = header.number.checked_sub(1);
        let parent = parent.ok_or_else(|| Problem::unsupported(FetchError::Genesis.to_string()))?;
        let transactions: Vec<_> = block.body.transactions.iter().map(hash_of).collect();
        let request = TraceRequest {
            number: header.number,
            hash,
            gas_used: header.gas_used,
            transactions: &transactions,
            only: None,
            config: None,
        };
        let reads = self.traces(Part::Reads, request)?.ok_or_else(|| {
            Problem::unsupported(format!("an execution also needs the answer of {READS}"))
        })?;
        let diffs = self.traces(Part::Diffs, request)?.unwrap_or_default();
        trace::add_state(capture, header, reads, diffs);
        capture.block_hashes.insert(parent, header.parent_hash);
        Ok(())
    }

    fn traces<T: DeserializeOwned>(
        &self,
        part: Part,
        request: TraceRequest<'_>,
    ) -> Result<Option<Vec<T>>, Problem> {
        let config = json!({"diffMode": part == Part::Diffs});
        let request = TraceRequest { config: Some(&config), ..request };
        match StateClient::default().traces(self, &request) {
            Err(FetchError::Refused { .. }) => Ok(None),
            Err(error) => Err(Problem::unsupported(error.to_string()).below(&part.member().into())),
            Ok(traces) => Ok(Some(traces)),
        }
    }

    fn answer(&self, RpcRequest { method, params }: &RpcRequest) -> Option<Box<RawValue>> {
        let is_diff = params[1]["tracerConfig"]["diffMode"] == true;
        let part = match *method {
            "eth_getBlockReceipts" => Part::Receipts,
            "debug_traceBlockByNumber" if is_diff => Part::Diffs,
            "debug_traceBlockByNumber" => Part::Reads,
            "eth_getBlockByNumber" if params[1] == true => return to_raw_value(&self.block).ok(),
            "eth_getBlockByNumber" => {
                let mut block = self.block.clone();
                for transaction in block.get_mut("transactions")?.as_array_mut()? {
                    *transaction = transaction["hash"].clone();
                }
                return to_raw_value(&block).ok();
            }
            _ => return None,
        };
        self.lists.get(&part).cloned()
    }
}

impl JsonRpc for SavedBlock {
    fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
        let missing = || RpcFault { code: -32601, message: "no file has this answer".to_owned() };
        Ok(requests.iter().map(|it| self.answer(it).ok_or_else(missing)).collect())
    }
}
