//! The bitcoin node as a trait, so that tests can simulate it.

use std::{fmt, ops::Range};

use bitcoin::{
    Block, BlockHash, FeeRate, OutPoint, Transaction, TxOut, Txid, block::Header as BlockHeader,
};
use warpline_bitcoind::{BitcoinNode, BitcoinNodeError, MempoolEntry, NodeState};

type RpcResult<T> = Result<T, BitcoinNodeError>;

/// A bitcoin node. Each method means the same as that of [`BitcoinNode`].
pub(crate) trait BitcoinSource: fmt::Debug + Send + Sync {
    fn state(&self) -> RpcResult<NodeState>;
    fn block_hash(&self, height: u32) -> RpcResult<Option<BlockHash>>;
    fn header(&self, hash: BlockHash) -> RpcResult<Option<(u32, BlockHeader)>>;
    fn block_at(&self, height: u32) -> RpcResult<Block>;
    fn spent_outputs(&self, height: u32, id: Txid) -> RpcResult<Vec<TxOut>>;
    fn unspent(&self, outpoints: &[OutPoint]) -> RpcResult<Vec<Option<(TxOut, u32)>>>;
    fn mempool_spender(&self, output: OutPoint) -> RpcResult<Option<MempoolEntry>>;
    fn fee_rates(&self, blocks: u32) -> RpcResult<(FeeRate, FeeRate)>;
    fn send(&self, transaction: &Transaction) -> RpcResult<Txid>;

    fn block_hashes(&self, heights: Range<u32>) -> RpcResult<Vec<BlockHash>> {
        heights.map_while(|height| self.block_hash(height).transpose()).collect()
    }
}

impl BitcoinSource for BitcoinNode {
    fn state(&self) -> RpcResult<NodeState> {
        self.state()
    }

    fn block_hash(&self, height: u32) -> RpcResult<Option<BlockHash>> {
        self.block_hash(height)
    }

    fn block_hashes(&self, heights: Range<u32>) -> RpcResult<Vec<BlockHash>> {
        self.block_hashes(heights)
    }

    fn header(&self, hash: BlockHash) -> RpcResult<Option<(u32, BlockHeader)>> {
        self.header(hash)
    }

    fn block_at(&self, height: u32) -> RpcResult<Block> {
        self.block_at(height)
    }

    fn spent_outputs(&self, height: u32, id: Txid) -> RpcResult<Vec<TxOut>> {
        self.spent_outputs(height, id)
    }

    fn unspent(&self, outpoints: &[OutPoint]) -> RpcResult<Vec<Option<(TxOut, u32)>>> {
        self.unspent(outpoints)
    }

    fn mempool_spender(&self, output: OutPoint) -> RpcResult<Option<MempoolEntry>> {
        self.mempool_spender(output)
    }

    fn fee_rates(&self, blocks: u32) -> RpcResult<(FeeRate, FeeRate)> {
        self.fee_rates(blocks)
    }

    fn send(&self, transaction: &Transaction) -> RpcResult<Txid> {
        self.send(transaction)
    }
}
