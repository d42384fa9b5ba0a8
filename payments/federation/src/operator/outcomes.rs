//! What has become of a request or a deposit that waits no longer.

use alloy_primitives::{B256, U256, keccak256};
use bitcoin::OutPoint;
use warpline_peg::{Anchor, Terms};

use crate::{
    Explanation, Operator, OperatorError,
    chain::contract::{State, requestsFromCall},
};

/// The storage slot of `queue` in both versions of `Peg.sol`. No function returns its entries.
const QUEUE_SLOT: u8 = 3;
/// The numbers of requests that share one slot of the queue.
const IDS_PER_SLOT: u64 = 4;
/// The most slots that one question reads.
const SEARCH_SLOTS: usize = 32;

impl Operator {
    /// Why a request waits, or how it has ended.
    pub(crate) fn explain_request(&self, id: u64) -> Result<Explanation, OperatorError> {
        let at = self.newest()?;
        let call = requestsFromCall { id: U256::from(id), count: U256::ONE };
        let outcome = match self.chain.view(&call, &at)?.pop().map(|it| it.state) {
            Some(State::Open) => match self.why_request_waits(id)? {
                Some(wait) => return Ok(wait.into()),
                None => "has closed just now: ask again".to_owned(),
            },
            Some(State::Accepted) => self.payment_of(id, &at)?,
            Some(State::Cancelled) => "is cancelled, and its sender has the coins again".to_owned(),
            _ => format!("does not exist at block {} of the chain", at.block),
        };
        Ok(Explanation { reason: "closed".to_owned(), message: format!("request {id} {outcome}") })
    }

    /// Says which sweep has paid an accepted request.
    fn payment_of(&self, id: u64, at: &Anchor) -> Result<String, OperatorError> {
        let Some(position) = self.position_of(id, at)? else {
            return Ok("is accepted, and too old for a search: look for the payment at its \
                       bitcoin address"
                .to_owned());
        };
        let history = self.bitcoin.history();
        Ok(match history.settlements().find(|(_, it)| it.treasury.paid > position) {
            Some((height, sweep)) => format!(
                "is paid by the bitcoin transaction {} in block {height}",
                sweep.treasury.outpoint.txid
            ),
            None => "is accepted, and no bitcoin block has its payment yet".to_owned(),
        })
    }

    /// The position of a request in the queue, if it is among the newest.
    fn position_of(&self, id: u64, at: &Anchor) -> Result<Option<u64>, OperatorError> {
        let (length, _) = self.chain.lengths(at)?;
        let first = U256::from_be_bytes(keccak256(B256::with_last_byte(QUEUE_SLOT)).0);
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
        Some(Explanation { reason: "swept".to_owned(), message })
    }
}
