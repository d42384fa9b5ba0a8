//! The methods of the block explorer Otterscan, level 8 of its interface.

use std::cmp::Reverse;

use alloy_consensus::{Transaction as _, TxReceipt as _};
use alloy_eips::{BlockId, BlockNumberOrTag};
use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_rpc_types_eth::{self as rpc, BlockTransactions};
use alloy_rpc_types_trace::{
    geth::{CallConfig, CallFrame, GethDebugTracingOptions, GethTrace},
    otterscan::{
        BlockDetails, ContractCreator, InternalIssuance, InternalOperation, OperationType,
        OtsBlock, OtsBlockTransactions, OtsReceipt, OtsTransactionReceipt,
        TransactionsWithReceipts,
    },
};
use serde_json::{Value, json};
use warpline_calls::{InspectOptions, TracerOutput};
use warpline_primitives::StateSource as _;

use super::{
    Registry, RpcError,
    args::{Argument, ArgumentError, Quantity},
    blocks::{self, NumberOrTag, RpcBlock, find},
    context::Call,
    execution::Parent,
    parity::{frames_of, rewards},
    transactions::{self, Mined, RpcTransaction, find_for_trace, receipts_of, rpc_receipts},
};
use crate::{ChainView, chain::BlockParts};

/// Transactions on one page of a search, at most.
const MAX_PAGE: usize = 1_000;

pub(super) fn register(methods: &mut Registry) {
    methods
        .light("ots_getApiLevel", |_, (): ()| Ok::<_, RpcError>(8))
        .light("ots_hasCode", has_code)
        .light("ots_getBlockDetails", block_details)
        .light("ots_getBlockDetailsByHash", block_details_by_hash)
        .light("ots_getBlockTransactions", block_transactions)
        .heavy("ots_getInternalOperations", internal_operations)
        .heavy("ots_getTransactionError", transaction_error)
        .heavy("ots_traceTransaction", trace)
        .heavy("ots_searchTransactionsBefore", search_before)
        .heavy("ots_searchTransactionsAfter", search_after)
        .heavy("ots_getTransactionBySenderAndNonce", by_sender_and_nonce)
        .heavy("ots_getContractCreator", creator)
        .light("erigon_getHeaderByNumber", |call, (block,): (Block,)| {
            blocks::header_by_number(call, (NumberOrTag(block.0),))
        });
}

/// A block as Otterscan names it: by a JSON number, or as in other methods.
#[derive(Clone, Copy, Debug)]
struct Block(BlockNumberOrTag);

impl Argument for Block {
    fn parse(json: &str) -> Result<Self, ArgumentError> {
        if let Ok(number) = json.parse() {
            return Ok(Self(BlockNumberOrTag::Number(number)));
        }
        Ok(Self(serde_json::from_str(json)?))
    }
}

fn has_code(call: &Call, (address, block): (Address, Block)) -> Result<bool, RpcError> {
    let view = call.view();
    let number = blocks::resolve(&view, Some(block.0.into()))?;
    let account = view.state_at(number)?.account(address)?;
    Ok(account.is_some_and(|account| account.has_code()))
}

fn block_details(
    call: &Call,
    (block,): (Block,),
) -> Result<Option<BlockDetails<rpc::Header>>, RpcError> {
    details(call, block.0.into())
}

fn block_details_by_hash(
    call: &Call,
    (hash,): (B256,),
) -> Result<Option<BlockDetails<rpc::Header>>, RpcError> {
    details(call, hash.into())
}

fn details(call: &Call, id: BlockId) -> Result<Option<BlockDetails<rpc::Header>>, RpcError> {
    let view = call.view();
    let Some(number) = find(&view, id)? else { return Ok(None) };
    let block = blocks::block(&view, number)?;
    let rules = call.context().rules().rules_for(&block.header);
    let fees = rpc_receipts(&rules, &block, &receipts_of(&view, &block)?);
    let fee =
        |it: &rpc::TransactionReceipt| U256::from(it.gas_used) * U256::from(it.effective_gas_price);
    let rewards = rewards(&block, &rules);
    let sum = |kind| rewards.iter().filter(|it| it.2 == kind).map(|it| it.1).sum::<U256>();
    let (block_reward, uncle_reward) = (sum("block"), sum("uncle"));
    let issuance =
        InternalIssuance { block_reward, uncle_reward, issuance: block_reward + uncle_reward };
    let block: RpcBlock = blocks::rpc_block(&block, false);
    Ok(Some(BlockDetails::new(block, issuance, fees.iter().map(fee).sum())))
}

/// Reads the transactions at `indices` of a block, with their receipts.
fn with_receipts(
    call: &Call,
    block: &BlockParts<'_>,
    indices: impl Iterator<Item = usize>,
    time: Option<u64>,
) -> Result<Vec<(RpcTransaction, OtsTransactionReceipt)>, RpcError> {
    let rules = call.context().rules().rules_for(&block.header().header);
    let read = |index| {
        let mined = Mined::read(block, index)?;
        let receipt = with_time(mined.read_receipt(&rules, block)?, time);
        Ok((mined.into_rpc(), receipt))
    };
    indices.map(read).collect()
}

/// A receipt as Otterscan reads it. Lists of transactions do not need the logs.
fn with_time(receipt: rpc::TransactionReceipt, time: Option<u64>) -> OtsTransactionReceipt {
    let receipt = receipt.map_inner(|inner| OtsReceipt {
        status: inner.status(),
        cumulative_gas_used: inner.cumulative_gas_used(),
        logs: time.map(|_| Vec::new()),
        logs_bloom: time.map(|_| inner.bloom()),
        r#type: inner.tx_type() as u8,
    });
    OtsTransactionReceipt { receipt, timestamp: time }
}

/// Returns a page of a block's transactions. The last ones are on page 0.
fn block_transactions(
    call: &Call,
    (id, Quantity(page), Quantity(size)): (Block, Quantity, Quantity),
) -> Result<Option<OtsBlockTransactions<RpcTransaction, rpc::Header>>, RpcError> {
    let view = call.view();
    let Some(number) = find(&view, id.0.into())? else { return Ok(None) };
    let block = blocks::parts(&view, number)?;
    let count = block.transaction_count();
    let skipped = usize::try_from(page.saturating_mul(size)).unwrap_or(usize::MAX);
    let end = count.saturating_sub(skipped);
    let start = end.saturating_sub(usize::try_from(size).unwrap_or(usize::MAX));
    let (transactions, receipts) =
        with_receipts(call, &block, start..end, None)?.into_iter().unzip();
    let mut full = blocks::rpc_block(&block.without_transactions()?, true);
    full.header.size = Some(U256::from(block.encoded_len()?));
    full.transactions = BlockTransactions::Full(transactions);
    let mut fullblock: OtsBlock<_, _> = full.into();
    fullblock.transaction_count = count;
    Ok(Some(OtsBlockTransactions { fullblock, receipts }))
}

/// Traces the calls of a transaction. `None` if it is not part of the chain.
fn frame(call: &Call, hash: B256) -> Result<Option<CallFrame>, RpcError> {
    let view = call.view();
    let Some((block, index)) = find_for_trace(&view, hash)? else { return Ok(None) };
    let Parent { state, engine } = Parent::of(call, &view, &block.header)?;
    let tracer = GethDebugTracingOptions::call_tracer(CallConfig::default());
    let deadline = call.deadline.within(call.limits().evm_time());
    let memory = Some(&call.node.trace_memory);
    let limits = InspectOptions { deadline: Some(deadline.at()), cancellation: None, memory };
    let trace = warpline_calls::trace_transaction(&engine, &block, &state, index, &tracer, limits);
    match &*trace.map_err(|error| RpcError::of_trace(error, deadline))? {
        TracerOutput::Geth(GethTrace::CallTracer(frame)) => Ok(Some(frame.clone())),
        _ => Ok(None),
    }
}

/// Calls `visit` for each frame with its depth, in the order of the calls.
fn visit_all(root: &CallFrame, mut visit: impl FnMut(&CallFrame, usize)) {
    let mut open = vec![(root, 0)];
    while let Some((frame, depth)) = open.pop() {
        visit(frame, depth);
        open.extend(frame.calls.iter().rev().map(|call| (call, depth + 1)));
    }
}

/// Returns the payments, creations and removals of contracts within a transaction.
fn internal_operations(
    call: &Call,
    (hash,): (B256,),
) -> Result<Option<Vec<InternalOperation>>, RpcError> {
    let Some(root) = frame(call, hash)? else { return Ok(None) };
    let mut operations = Vec::new();
    visit_all(&root, |frame, depth| {
        let value = frame.value.unwrap_or_default();
        let r#type = match frame.typ.as_str() {
            "CREATE" => OperationType::OpCreate,
            "CREATE2" => OperationType::OpCreate2,
            "SELFDESTRUCT" => OperationType::OpSelfDestruct,
            "CALL" if !value.is_zero() => OperationType::OpTransfer,
            _ => return,
        };
        if depth > 0 && frame.error.is_none() {
            let to = frame.to.unwrap_or_default();
            operations.push(InternalOperation { r#type, from: frame.from, to, value });
        }
    });
    Ok(Some(operations))
}

/// Returns the output of a failed transaction, and nothing for others.
fn transaction_error(call: &Call, (hash,): (B256,)) -> Result<Option<Bytes>, RpcError> {
    let output =
        |root: CallFrame| root.error.is_some().then_some(root.output).flatten().unwrap_or_default();
    Ok(frame(call, hash)?.map(output))
}

fn trace(call: &Call, (hash,): (B256,)) -> Result<Option<Vec<Value>>, RpcError> {
    let Some(root) = frame(call, hash)? else { return Ok(None) };
    let mut entries = Vec::new();
    visit_all(&root, |frame, depth| {
        entries.push(json!({
            "type": frame.typ,
            "depth": depth,
            "from": frame.from,
            "to": frame.to,
            "value": frame.value,
            "input": frame.input,
            "output": frame.output.clone().unwrap_or_default(),
        }));
    });
    Ok(Some(entries))
}

type Found = TransactionsWithReceipts<RpcTransaction>;

/// The address, a block, and the size of the page.
type Search = (Address, Quantity, Quantity);

/// Returns transactions of an address before a block, the newest first. Block 0 stands for the end of the
/// chain.
fn search_before(
    call: &Call,
    (address, Quantity(before), Quantity(size)): Search,
) -> Result<Found, RpcError> {
    let view = call.view();
    let (first, head) = (view.first_block(), view.head().header.number);
    let last = if before == 0 { head } else { head.min(before - 1) };
    let (mut found, reached_end) = search(call, &view, address, (first..=last).rev(), size)?;
    found.first_page = before == 0 || before > head;
    found.last_page = reached_end;
    Ok(found)
}

/// Returns transactions of an address after a block, the newest first.
fn search_after(
    call: &Call,
    (address, Quantity(after), Quantity(size)): Search,
) -> Result<Found, RpcError> {
    let view = call.view();
    let first = if after == 0 { 0 } else { after.saturating_add(1) }.max(view.first_block());
    let blocks = first..=view.head().header.number;
    let (mut found, reached_end) = search(call, &view, address, blocks, size)?;
    found.first_page = reached_end;
    found.last_page = after == 0;
    Ok(found)
}

/// Searches the blocks `numbers`, in this order, for transactions that the address has sent or received,
/// or that have created it. A page can be longer than `size`, because it never splits a
/// block. Also returns whether all blocks were searched.
fn search(
    call: &Call,
    view: &ChainView,
    address: Address,
    numbers: impl Iterator<Item = u64>,
    size: u64,
) -> Result<(Found, bool), RpcError> {
    let size = usize::try_from(size).unwrap_or(MAX_PAGE).min(MAX_PAGE);
    let (mut pages, mut count, mut reached_end) = (Vec::new(), 0, true);
    for number in numbers {
        if count >= size {
            reached_end = false;
            break;
        }
        call.deadline.check()?;
        let block = blocks::block(view, number)?;
        let is_of = |index: usize| {
            let transaction = &block.transactions[index];
            let sender = transaction.signer();
            let creates = || transaction.is_create().then(|| sender.create(transaction.nonce()));
            sender == address || transaction.to().or_else(creates) == Some(address)
        };
        let indices: Vec<_> = (0..block.transactions.len()).filter(|index| is_of(*index)).collect();
        if indices.is_empty() {
            continue;
        }
        count += indices.len();
        let (parts, time) = (blocks::parts(view, number)?, Some(block.header.timestamp));
        let page = with_receipts(call, &parts, indices.into_iter().rev(), time)?;
        pages.push((number, page));
    }
    pages.sort_unstable_by_key(|(number, _)| Reverse(*number));
    let (txs, receipts) = pages.into_iter().flat_map(|(_, page)| page).unzip();
    Ok((Found { txs, receipts, first_page: false, last_page: false }, reached_end))
}

fn by_sender_and_nonce(
    call: &Call,
    (sender, nonce): (Address, Quantity),
) -> Result<Option<B256>, RpcError> {
    let found = transactions::by_sender_and_nonce(call, (sender, nonce))?;
    Ok(found.map(|transaction| *transaction.inner.tx_hash()))
}

/// Finds the transaction that has created a contract. `None` if the contract does not exist, or was there
/// before the earliest available state.
fn creator(call: &Call, (address,): (Address,)) -> Result<Option<ContractCreator>, RpcError> {
    let view = call.view();
    let exists = |number| {
        let account = view.state_at(number)?.until(call.deadline.at()).account(address)?;
        Ok::<_, RpcError>(account.is_some_and(|account| account.has_code()))
    };
    let earliest = view.earliest_state().max(view.first_block());
    let (mut first, mut last) = (earliest, view.head().header.number);
    if !exists(last)? || exists(first)? {
        return Ok(None);
    }
    while first < last {
        let middle = first.midpoint(last);
        if exists(middle)? { last = middle } else { first = middle + 1 }
    }
    let created = frames_of(call, &view, first)?
        .into_iter()
        .find(|frame| frame["type"] == "create" && frame["result"]["address"] == json!(address));
    let creator = created.and_then(|frame| {
        let hash = serde_json::from_value(frame["transactionHash"].clone()).ok()?;
        let creator = serde_json::from_value(frame["action"]["from"].clone()).ok()?;
        Some(ContractCreator { hash, creator })
    });
    Ok(creator)
}
