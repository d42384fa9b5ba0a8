//! Replaces a transaction whose fee has become too low. All versions share a nonce, so a block takes at most one.

use alloy_consensus::{TxEip1559, TxEnvelope};
use alloy_eips::eip2718::{Decodable2718 as _, Encodable2718 as _};
use alloy_primitives::{Address, U128, U256};
use serde_json::json;
use warpline_primitives::Key;

use crate::{Block, ChainNode, ChainNodeError, Fate, SignedTransaction};

/// The outcome of an attempt to bump the fee of a pending transaction.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bid {
    /// Its fee suffices, or a block has its nonce.
    Enough,
    /// A replacement with a higher fee. It is not broadcast yet.
    Higher(SignedTransaction),
    /// A replacement needs a fee of up to this many wei, which exceeds the limit or the sender's cap.
    TooDear(U256),
}

/// Adds 12.5 %. Mempools take a replacement if both of its prices are 10 % higher (Geth's `txpool.pricebump`).
const fn bumped(price: u128) -> u128 {
    price.saturating_add(price / 8 + 1)
}

impl ChainNode {
    /// Signs `pending` again at the current gas price, for a fee of at most `limit` wei.
    #[doc(hidden)]
    pub fn outbid(
        &self,
        key: &Key,
        pending: &SignedTransaction,
        limit: U256,
    ) -> Result<Bid, ChainNodeError> {
        let Ok(TxEnvelope::Eip1559(old)) = TxEnvelope::decode_2718(&mut &pending.encoded[..])
        else {
            return Ok(Bid::Enough);
        };
        let old = old.strip_signature();
        let tip = self.ask::<U128>("eth_maxPriorityFeePerGas", json!([]))?.to::<u128>();

        let market_price =
            self.gas_price()?.saturating_to::<u128>().max(self.latest()?.base_fee_per_gas.to());
        let suffices =
            market_price <= old.max_fee_per_gas && tip / 2 <= old.max_priority_fee_per_gas;
        if suffices || self.transactions_of(key.address, "latest")? > old.nonce {
            return Ok(Bid::Enough);
        }
        let (min_price, gas) =
            (market_price.max(bumped(old.max_fee_per_gas)), U256::from(old.gas_limit.max(1)));
        let price = self
            .cap_gas_price(market_price.saturating_mul(2).max(min_price))?
            .min((limit / gas).saturating_to());
        if price < min_price {
            return Ok(Bid::TooDear(gas * U256::from(min_price)));
        }
        let tip = tip.max(bumped(old.max_priority_fee_per_gas)).min(price);
        let signed =
            key.sign(TxEip1559 { max_fee_per_gas: price, max_priority_fee_per_gas: tip, ..old });
        Ok(Bid::Higher(SignedTransaction {
            encoded: signed.inner().encoded_2718().into(),
            hash: *signed.inner().hash(),
            nonce: pending.nonce,
        }))
    }

    /// Does [`fate`](Self::fate) for a transaction and its `replacements`, the newest last. The receipt names the included version.
    #[doc(hidden)]
    pub fn fate_of_any(
        &self,
        sender: Address,
        first: &SignedTransaction,
        replacements: &[SignedTransaction],
        at: &Block,
    ) -> Result<Fate, ChainNodeError> {
        let Some((newest, earlier)) = replacements.split_last() else {
            return self.fate(sender, first, at);
        };
        match self.fate(sender, newest, at)? {
            // An earlier version may have used the nonce. A caller that saw `Replaced` then would pay twice.
            Fate::Replaced => {
                let receipt =
                    earlier.iter().chain([first]).find_map(|it| self.receipt(it.hash).transpose());
                Ok(receipt.transpose()?.map_or(Fate::Replaced, Fate::Included))
            }
            // The mempool may still have an earlier version. So broadcast the newest one. A node that has it answers
            // "already known", which is harmless.
            Fate::Pending => match self.submit(newest) {
                Ok(_) | Err(ChainNodeError::Refused { .. }) => Ok(Fate::Pending),
                Err(error) => Err(error),
            },
            fate => Ok(fate),
        }
    }
}
