//! What followers and operators ask their own bitcoin node.

use std::{fmt, ops::Range};

use bitcoin::{
    Block, BlockHash, FeeRate, OutPoint, Transaction, TxOut, Txid, block::Header as BlockHeader,
};
use warpline_bitcoind::{BitcoinNode, BitcoinNodeError, MempoolEntry, NodeState};

type Answer<T> = Result<T, BitcoinNodeError>;

/// A bitcoin node. Each method means the same as that of [`BitcoinNode`].
pub(crate) trait BitcoinSource: fmt::Debug + Send + Sync {
    fn state(&self) -> Answer<NodeState>;
    fn block_hash(&self, height: u32) -> Answer<Option<BlockHash>>;
    fn header(&self, hash: BlockHash) -> Answer<Option<(u32, BlockHeader)>>;
    fn block_at(&self, height: u32) -> Answer<Block>;
    fn spent_outputs(&self, height: u32, id: Txid) -> Answer<Vec<TxOut>>;
    fn unspent(&self, outpoints: &[OutPoint]) -> Answer<Vec<Option<(TxOut, u32)>>>;
    fn mempool_spender(&self, output: OutPoint) -> Answer<Option<MempoolEntry>>;
    fn fee_rates(&self, blocks: u32) -> Answer<(FeeRate, FeeRate)>;
    fn send(&self, transaction: &Transaction) -> Answer<Txid>;

    fn block_hashes(&self, heights: Range<u32>) -> Answer<Vec<BlockHash>> {
        heights.map_while(|height| self.block_hash(height).transpose()).collect()
    }
}

impl BitcoinSource for BitcoinNode {
    fn state(&self) -> Answer<NodeState> {
        self.state()
    }

    fn block_hash(&self, height: u32) -> Answer<Option<BlockHash>> {
        self.block_hash(height)
    }

    fn block_hashes(&self, heights: Range<u32>) -> Answer<Vec<BlockHash>> {
        self.block_hashes(heights)
    }

    fn header(&self, hash: BlockHash) -> Answer<Option<(u32, BlockHeader)>> {
        self.header(hash)
    }

    fn block_at(&self, height: u32) -> Answer<Block> {
        self.block_at(height)
    }

    fn spent_outputs(&self, height: u32, id: Txid) -> Answer<Vec<TxOut>> {
        self.spent_outputs(height, id)
    }

    fn unspent(&self, outpoints: &[OutPoint]) -> Answer<Vec<Option<(TxOut, u32)>>> {
        self.unspent(outpoints)
    }

    fn mempool_spender(&self, output: OutPoint) -> Answer<Option<MempoolEntry>> {
        self.mempool_spender(output)
    }

    fn fee_rates(&self, blocks: u32) -> Answer<(FeeRate, FeeRate)> {
        self.fee_rates(blocks)
    }

    fn send(&self, transaction: &Transaction) -> Answer<Txid> {
        self.send(transaction)
    }
}
