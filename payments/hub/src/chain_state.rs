//! Chooses the block and the clock for each decision of the hub. Finality can stall while timelocks
//! keep running.
//!
//! The hub releases funds only on the basis of a finalized block. It takes a preimage from any
//! block, and measures the remaining time by the latest clock.

use std::collections::HashMap;

use alloy_primitives::B256;
use warpline_coin::Tips;

use crate::{
    Receive as IncomingSwap, ReceiveState, Send as OutgoingSwap, SendState,
    receive::{Duty, Facts},
    send::SendDuty,
    swap::Lock,
};

pub(crate) struct ChainState {
    pub(crate) tips: Tips,
    /// The states of the on-chain HTLCs in the finalized block. `latest` has those in the latest
    /// block.
    pub(crate) locks: HashMap<B256, Lock>,
    pub(crate) latest: HashMap<B256, Lock>,
    /// The height of the newest bitcoin block.
    pub(crate) height: u32,
}

impl ChainState {
    /// The inputs of a decision about the lock `id`, as of the finalized block.
    pub(crate) fn finalized(&self, id: Option<B256>) -> Facts {
        let lock = id.and_then(|id| self.locks.get(&id).copied()).unwrap_or(Lock::Unknown);
        Facts { time: self.tips.finalized.timestamp.to(), lock, height: self.height }
    }

    /// Whether a block that is not finalized has changed the lock.
    fn has_unfinalized_change(&self, id: B256) -> bool {
        self.locks.get(&id) != self.latest.get(&id)
    }

    /// Uses a preimage from the latest block, because the payer's Lightning HTLC can expire before
    /// the claim is finalized.
    pub(crate) fn incoming_action(&self, receive: &IncomingSwap) -> Option<Duty> {
        if let ReceiveState::Locked(held, terms) = &receive.state
            && let Some(Lock::Claimed(preimage)) = self.latest.get(&terms.id())
        {
            return Some(Duty::Take(preimage.into(), held.amount));
        }
        match (receive.duty(&self.finalized(receive.lock()))?, &receive.state) {
            (_, ReceiveState::Locked(_, terms)) if self.has_unfinalized_change(terms.id()) => None,
            (Duty::Lock(_), ReceiveState::Locked(held, _))
                if self.tips.is_paused || !held.allows_lock(self.height) =>
            {
                None
            }
            (action, _) => Some(action),
        }
    }

    /// Uses the current time, because the payer can take the coins back at the real deadline, however old the final
    /// block is.
    fn outgoing_facts(&self, send: &OutgoingSwap) -> Facts {
        Facts { time: self.tips.now, ..self.finalized(Some(send.terms.id())) }
    }

    pub(crate) fn next_outgoing_state(&self, send: &OutgoingSwap) -> Option<SendState> {
        send.next(&self.outgoing_facts(send)).filter(|_| !self.tips.is_paused)
    }

    pub(crate) fn outgoing_action(&self, send: &OutgoingSwap) -> Option<SendDuty> {
        send.duty(&self.outgoing_facts(send))
            .filter(|_| !self.has_unfinalized_change(send.terms.id()))
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, U64, U128, U256};
    use warpline_coin::Block;
    use warpline_money::Msat;

    use super::*;
    use crate::{
        receive::{Held, Offer},
        send::LOCK_S,
        swap::Terms,
    };

    const TERMS: Terms = Terms {
        hash: B256::ZERO,
        payer: Address::ZERO,
        claimant: Address::ZERO,
        amount: U256::ZERO,
        tip: U256::ZERO,
        deadline: U256::from_limbs([LOCK_S, 0, 0, 0]),
    };

    /// The final block has the time 0.
    fn chain(states: [Lock; 2], now: u64, is_paused: bool) -> ChainState {
        let block = Block {
            number: U64::ZERO,
            hash: B256::ZERO,
            timestamp: U64::ZERO,
            base_fee_per_gas: U128::ZERO,
            parent_beacon_block_root: B256::ZERO,
        };
        let [locks, latest] = states.map(|it| [(TERMS.id(), it)].into());
        ChainState {
            tips: Tips { finalized: block, latest: block, now, is_paused },
            locks,
            latest,
            height: 0,
        }
    }

    #[test]
    fn any_block_gives_a_preimage_and_only_a_final_one_returns_the_payment() {
        let (held, zero) = (Held { amount: Msat::ZERO, until: 100 }, Msat::ZERO);
        let receive = IncomingSwap {
            hash: B256::ZERO,
            account: Address::ZERO,
            amount: zero,
            share: zero,
            salt: B256::ZERO,
            expires_at: 0,
            state: ReceiveState::Locked(held, TERMS),
        };
        for finalized in [Lock::Unknown, Lock::Locked] {
            let paused = |latest| chain([finalized, latest], 2 * LOCK_S, true);
            assert_eq!(
                paused(Lock::Claimed([7; 32])).incoming_action(&receive),
                Some(Duty::Take([7; 32].into(), zero))
            );
            let facts = paused(Lock::Refunded).finalized(receive.lock());
            assert_eq!(receive.next(&facts, &Offer { hub: Address::ZERO, max: zero }), None);
        }
        let locks = |(is_paused, height)| {
            ChainState { height, ..chain([Lock::Unknown; 2], 0, is_paused) }
                .incoming_action(&receive)
                .is_some()
        };
        assert_eq!([(false, 0), (true, 0), (false, 90)].map(locks), [true, false, false]);
    }

    #[test]
    fn the_hub_pays_only_for_a_final_lock_with_real_time_left() {
        let send = OutgoingSwap {
            terms: TERMS,
            bolt11: String::new(),
            amount: Msat::ZERO,
            max_fee: Msat::ZERO,
            asked_at: 0,
            state: SendState::Asked,
        };
        for (finalized, now, is_paused, expected) in [
            (Lock::Locked, 0, false, Some(SendState::Paying)),
            (Lock::Unknown, 0, false, None),
            (Lock::Locked, 60, true, None),
            (Lock::Locked, LOCK_S - 3_600, false, Some(SendState::Refunding)),
        ] {
            assert_eq!(
                chain([finalized, Lock::Locked], now, is_paused).next_outgoing_state(&send),
                expected
            );
        }
    }
}
