//! Keeps an incoming swap open until the shop's claim is final.
//!
//! The [hub](crate::Hub) settles the payer's Lightning HTLC with a preimage from any block. But the operators discard a
//! block that reaches them hours late (`docs/design/finality.md`), and the claim's deadline may have passed by then.
//! The hub then has both the payment and the coins, so it locks the coins for the shop again.

use alloy_primitives::B256;
use warpline_lightning::{
    LightningNode,
    ldk_node::{
        lightning::ln::channelmanager::PaymentId,
        payment::{PaymentDirection, PaymentStatus},
    },
};

use crate::{
    Receive as IncomingSwap, ReceiveState,
    receive::{FINAL_CLTV_DELTA, Facts, Held, Offer},
};

/// Whether the hub has the payer's money.
pub(crate) fn is_settled(lightning: &LightningNode, hash: &B256) -> bool {
    lightning.ldk().payment(&PaymentId(hash.0)).is_some_and(|it| {
        it.direction == PaymentDirection::Inbound && it.status == PaymentStatus::Succeeded
    })
}

/// Whether the hub can forget the swap at this bitcoin height.
pub(crate) fn is_over(receive: &IncomingSwap, height: u32, is_settled: bool) -> bool {
    match is_settled {
        true => matches!(receive.state, ReceiveState::Taking(..)),
        false => receive.is_over(height),
    }
}

/// The next state by the `facts` of the final block, if it changes.
pub(crate) fn next(
    receive: &IncomingSwap,
    facts: &Facts,
    offer: &Offer,
    is_settled: bool,
) -> Option<ReceiveState> {
    let next = receive.next(facts, offer);
    match next.as_ref().unwrap_or(&receive.state) {
        // A settled payment cannot return to the payer. It has no expiry either, so it gets the
        // time of a new one.
        ReceiveState::Returning(held) if is_settled => {
            let until = facts.height.saturating_add(FINAL_CLTV_DELTA.into());
            Some(ReceiveState::Held(Held { until, ..*held })).filter(|it| *it != receive.state)
        }
        _ => next,
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::Address;
    use warpline_money::Msat;

    use super::*;
    use crate::{Lock, receive::LOCK_S};

    const AMOUNT: Msat = Msat::from_sat(1_000);

    /// Applies the next state, and returns whether there was one.
    fn step(swap: &mut IncomingSwap, facts: Facts, max: Msat, is_settled: bool) -> bool {
        let state = next(swap, &facts, &Offer { hub: Address::ZERO, max }, is_settled);
        state.map(|it| swap.state = it).is_some()
    }

    fn locked() -> IncomingSwap {
        let mut swap = IncomingSwap {
            hash: B256::ZERO,
            account: Address::ZERO,
            amount: AMOUNT,
            share: AMOUNT,
            salt: B256::ZERO,
            expires_at: 0,
            state: ReceiveState::Held(Held { amount: AMOUNT, until: 100 }),
        };
        step(&mut swap, Facts { time: 0, lock: Lock::Unknown, height: 0 }, AMOUNT, false);
        swap
    }

    #[test]
    fn the_hub_locks_the_coins_again_if_it_has_the_payment_and_the_claim_is_gone() {
        let late = |lock| Facts { time: 9 * LOCK_S, lock, height: 500 };
        for lock in [Lock::Refunded, Lock::Unknown] {
            let mut swap = locked();
            let first = swap.lock().unwrap();
            assert!(!is_over(&swap, 500, true));
            assert!(step(&mut swap, late(lock), AMOUNT, true));
            // Without free coins, the swap waits, and writes nothing.
            assert!(!step(&mut swap, late(Lock::Unknown), Msat::ZERO, true));
            assert!(!is_over(&swap, u32::MAX, true));
            assert!(step(&mut swap, late(Lock::Unknown), AMOUNT, true));
            let ReceiveState::Locked(_, terms) = &swap.state else { panic!("{swap:?}") };
            assert_eq!((terms.value(), terms.deadline_s()), (AMOUNT, 10 * LOCK_S));
            assert_ne!(terms.id(), first);
            assert!(step(&mut swap, late(Lock::Claimed([7; 32])), AMOUNT, true));
            assert!(is_over(&swap, 500, true));
        }
    }

    #[test]
    fn a_payment_that_the_hub_has_not_taken_returns_to_the_payer() {
        let mut swap = locked();
        step(&mut swap, Facts { time: LOCK_S, lock: Lock::Refunded, height: 0 }, AMOUNT, false);
        assert!(matches!(swap.state, ReceiveState::Returning(_)));
        assert_eq!([100, 101].map(|height| is_over(&swap, height, false)), [false, true]);
    }
}
