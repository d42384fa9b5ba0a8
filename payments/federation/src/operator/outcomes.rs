//! Explains the outcome of a withdrawal request or a deposit to its user.

use alloy_primitives::{B256, U256, keccak256};
use bitcoin::OutPoint;
use warpline_chain::peg_contract::QUEUE;
use warpline_peg::{Anchor, Terms};

use crate::{
    Explanation, Operator,
    chain::contract::{Request, State, requestsFromCall},
    error::OperatorError,
};

/// Solidity packs this many `uint64` request ids into one storage slot of the queue.
const IDS_PER_SLOT: u64 = 4;
/// The most storage slots that one lookup reads.
const SEARCH_SLOTS: usize = 32;

impl Operator {
    /// Why a request waits, or how it has ended.
    pub(crate) fn explain_request(&self, id: u64) -> Result<Explanation, OperatorError> {
        let at = self.newest()?;
        let call = requestsFromCall { id: U256::from(id), count: U256::ONE };
        let (state, outcome) = match self.chain.view(&call, &at)?.pop() {
            Some(Request { state: State::Open, .. }) => match self.why_request_waits(id)? {
                Some(wait) => return Ok(Explanation::from(wait).in_state("open")),
                None => ("unknown", "has closed just now: ask again".to_owned()),
            },
            Some(Request { state: State::Accepted, script, .. }) => {
                return self.payment_of(id, &script, &at);
            }
            Some(Request { state: State::Cancelled, .. }) => {
                ("cancelled", "is cancelled, and its sender has the coins again".to_owned())
            }
            _ => ("unknown", format!("does not exist at block {} of the chain", at.block)),
        };
        Ok(closed(id, state, &outcome))
    }

    /// Says which sweep has paid an accepted request.
    fn payment_of(
        &self,
        id: u64,
        script: &[u8],
        at: &Anchor,
    ) -> Result<Explanation, OperatorError> {
        let Some(position) = self.position_of(id, at)? else {
            let outcome = "is accepted, and too old for a search: look for the payment at its bitcoin address";
            return Ok(closed(id, "accepted", outcome));
        };
        let Some((height, payment @ OutPoint { txid, .. })) =
            self.bitcoin.history().payment(position)
        else {
            let outcome = match position < self.bitcoin.history().paid_at(u32::MAX).end {
                true => {
                    "is accepted, but its fee is too low now: it is paid when fees fall, or when the reserve can add the rest"
                }
                false => "is accepted, and no bitcoin block has its payment yet",
            };
            return Ok(closed(id, "accepted", outcome));
        };
        let output = self.bitcoin.node().unspent(&[payment]).unwrap_or_default().pop();
        let output = output.flatten().filter(|(it, _)| it.script_pubkey.as_bytes() == script);
        let outcome = format!("is paid by the bitcoin transaction {txid} in block {height}");
        let received_sat = output.map(|(it, _)| it.value.to_sat());
        Ok(Explanation { transaction: Some(txid), received_sat, ..closed(id, "paid", &outcome) })
    }

    /// The position of a request in the queue, if it is among the newest.
    fn position_of(&self, id: u64, at: &Anchor) -> Result<Option<u64>, OperatorError> {
        let (length, _) = self.chain.lengths(at)?;
        let first = U256::from_be_bytes(keccak256(B256::from(QUEUE)).0);
        for slot in (0..length.div_ceil(IDS_PER_SLOT)).rev().take(SEARCH_SLOTS) {
            let ids = self.chain.slot(first + U256::from(slot), at)?.into_limbs();
            let found = (slot * IDS_PER_SLOT..length).zip(ids).find(|(_, it)| *it == id);
            if let Some((position, _)) = found {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// Says when the coins of a payment arrive; `None` if no sweep has taken it in for these terms.
    pub(crate) fn explain_swept(&self, payment: OutPoint, terms: &Terms) -> Option<Explanation> {
        let confirmations = self.bitcoin.description().confirmations;
        let history = self.bitcoin.history();
        let height = history.swept_at(payment, terms)?;
        let due = height.saturating_add(confirmations.saturating_sub(1));
        let newest = history.newest()?.0;
        let coins = if terms.recipient == Terms::RESERVE {
            "it is part of the reserve".to_owned()
        } else if newest < due {
            format!("the coins arrive after bitcoin block {due}, and the newest is {newest}")
        } else {
            "the coins are in the account, or arrive with the chain's next block".to_owned()
        };
        let message =
            format!("a sweep in bitcoin block {height} has taken the payment in: {coins}");
        Some(Explanation::new("swept", message))
    }
}

fn closed(id: u64, state: &str, outcome: &str) -> Explanation {
    Explanation::new("closed", format!("request {id} {outcome}")).in_state(state)
}
