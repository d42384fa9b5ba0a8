//! Reads withdrawal requests from the storage of the peg's contract. All its versions share this layout.
//!
//! When the operators accept a request, its id enters the array at `QUEUE`, which packs four ids into a slot.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use anyhow::ensure;
use bitcoin::{Network, Script};
use serde::Serialize;
use warpline_chain::peg_contract::{QUEUE, REQUESTS};
use warpline_coin::peg::State;

/// A request has a slot for sender, amount and state, one for the fee, and one for the script.
const REQUEST_SLOTS: u64 = 3;

/// A request for a payment on Bitcoin.
#[derive(Debug, Serialize)]
pub(super) struct Request {
    pub(super) id: u64,
    pub(super) sender: Address,
    pub(super) amount_sat: u64,
    max_fee_sat: u64,
    pub(super) script: Bytes,
    /// The address of the script.
    pub(super) to: Option<String>,
    #[serde(skip)]
    is_open: bool,
}

/// A reader of the peg contract's storage.
pub(super) struct Contract<'s> {
    /// The values, by the hash of their slot.
    pub(super) slots: &'s BTreeMap<B256, U256>,
    pub(super) network: Network,
}

impl Contract<'_> {
    /// The requests that are neither accepted nor cancelled.
    pub(super) fn open(&self) -> anyhow::Result<Vec<Request>> {
        let all = (0..self.slot(REQUESTS).saturating_to()).map(|id| self.request(id));
        all.filter(|request| matches!(request, Ok(Request { is_open: true, .. }) | Err(_)))
            .collect()
    }

    /// The accepted requests, in the order of their payment.
    pub(super) fn accepted(&self) -> anyhow::Result<Vec<Request>> {
        let request = |position: usize| {
            let ids = self.slot(array_data_slot(QUEUE) + U256::from(position / 4));
            self.request(ids.as_limbs()[position % 4])
        };
        (0..self.slot(QUEUE).saturating_to()).map(request).collect()
    }

    fn request(&self, id: u64) -> anyhow::Result<Request> {
        let first = array_data_slot(REQUESTS) + U256::from(id) * U256::from(REQUEST_SLOTS);
        let packed = self.slot(first);
        ensure!(!packed.is_zero(), "the storage of the peg's contract lacks request {id}");
        let script = self.script(first + U256::from(2));
        let to = bitcoin::Address::from_script(Script::from_bytes(&script), self.network);
        Ok(Request {
            id,
            sender: Address::from_word(packed.into()),
            amount_sat: (packed >> 160_usize).wrapping_to(),
            max_fee_sat: self.slot(first + U256::ONE).wrapping_to(),
            script,
            to: to.ok().map(|it| it.to_string()),
            is_open: packed.byte(28) == State::Open as u8,
        })
    }

    /// Reads `bytes` with at most two slots. Solidity keeps up to 31 bytes in the slot of the length.
    fn script(&self, slot: U256) -> Bytes {
        let (head, content) = (self.slot(slot), array_data_slot(slot));
        let words = match head.bit(0) {
            true => [self.slot(content), self.slot(content + U256::ONE)],
            false => [head, U256::ZERO],
        };
        let bytes = words.iter().flat_map(U256::to_be_bytes::<32>);
        bytes.take(usize::from(head.byte(0) / 2)).collect()
    }

    fn slot(&self, slot: U256) -> U256 {
        self.slots.get(&keccak256(B256::from(slot))).copied().unwrap_or_default()
    }
}

/// The first slot of the dynamic array whose length is in `slot`.
fn array_data_slot(slot: U256) -> U256 {
    keccak256(B256::from(slot)).into()
}
