//! Distinguishes a direct payment to the address of the [treasury](warpline_peg::Treasury) from the
//! treasury UTXO of another peg with the same keys. A [sweep](warpline_peg::Sweep) must not spend
//! the latter.
//!
//! A sweep has its new treasury in output 0, and is recognised by the
//! [anchor](warpline_peg::Anchor) in output 1.

use bitcoin::OutPoint;
use warpline_peg::{Anchor, Coin};

use crate::Operator;

impl Operator {
    /// Whether a sweep may have created this output. True if the bitcoin node cannot serve its
    /// block.
    pub(super) fn may_be_treasury(&self, outpoint: OutPoint, coin: &Coin) -> bool {
        if outpoint.vout != 0 {
            return false;
        }
        let mut is_sweep = self.proposer.is_sweep.lock();
        if !is_sweep.contains_key(&outpoint.txid)
            && let Ok(block) = self.bitcoin.node().block_at(coin.height)
        {
            let payers = block.txdata.iter().filter(|it| {
                it.output.first().is_some_and(|it| it.script_pubkey == coin.output.script_pubkey)
            });
            is_sweep.extend(payers.map(|it| (it.compute_txid(), Anchor::of(it).is_some())));
        }
        is_sweep.get(&outpoint.txid) != Some(&false)
    }
}
