//! What the seller knows about a channel, and the rules for new vouchers.
//!
//! The channel goes one way: the payer signs [vouchers](crate::abi::Voucher), and the seller claims them on the chain.
//!
//! These totals keep their order:
//!
//! ```text
//! claimed  ≤  charged  ≤  signed  ≤  covered
//! on the      owed by     the newest  what the payer
//! chain       the payer   voucher     cannot take back
//! ```
//!
//! A voucher first *holds* the price of its request. The payer's next voucher counts the open holds, but claims and the
//! database have only what is charged.

use alloy_primitives::Bytes;
use serde::{Deserialize, Serialize};
use warpline_contracts::SAT_ADDRESS;
use warpline_money::Msat;

use crate::{abi::ChannelConfig, chain::OnChainState};

const ORDER_VIOLATION: &str = "expected claimed <= charged <= signed";

/// A channel. Amounts are in the token's smallest unit. The order of the fields is part of the [stored format](Self::encode).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Channel {
    pub(crate) config: ChannelConfig,
    /// What the payer owes for all requests.
    pub(crate) charged: u128,
    /// The total of the newest voucher. It is above `charged` while a request is open, and after a request has
    /// cost less than its voucher allowed.
    pub(crate) signed: u128,
    /// The signature of the newest voucher. Empty before the first.
    pub(crate) signature: Bytes,
    /// The state on the chain, and when it was read in Unix seconds.
    pub(crate) on_chain: OnChainState,
    pub(crate) seen_at: u64,
    /// When the oldest unclaimed request was paid, in Unix seconds.
    pub(crate) owed_since: u64,
    /// The part of the balance that an unconfirmed refund returns to the payer.
    #[serde(skip)]
    pub(crate) pending_refund: u128,
    /// Whether the channel's identifier is known to fit this chain. The database may come from another one.
    #[serde(skip)]
    pub(crate) is_id_checked: bool,
    /// What the open requests can still cost.
    #[serde(skip)]
    held: u128,
    /// The [`total`](Self::total) in the last refusal, until the next voucher is accepted.
    #[serde(skip)]
    quoted: Option<u128>,
}

/// Why a voucher is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectedVoucher {
    /// Its cumulative amount is not the channel's total plus the price.
    WrongTotal,
    /// The channel does not cover it.
    NotCovered,
}

impl Channel {
    /// A channel without known vouchers. It continues after the claimed total.
    pub(crate) fn new(config: ChannelConfig, on_chain: OnChainState, now: u64) -> Self {
        let (charged, signature) = (on_chain.claimed, Bytes::new());
        let (signed, seen_at, owed_since) = (charged, now, now);
        Self {
            config,
            charged,
            signed,
            signature,
            on_chain,
            seen_at,
            owed_since,
            pending_refund: 0,
            is_id_checked: false,
            held: 0,
            quoted: None,
        }
    }

    /// The total to which the next voucher adds its price.
    pub(crate) const fn total(&self) -> u128 {
        self.charged.saturating_add(self.held)
    }

    /// Notes that the payer is told the present total.
    pub(crate) const fn quote(&mut self) {
        self.quoted = Some(self.total());
    }

    /// Whether a voucher over `total` is the next one, for a request that costs `amount`.
    ///
    /// Clients follow only one correction. A stream can end before their answer to it arrives, so the quoted total
    /// stays valid if it is higher.
    pub(crate) fn is_next(&self, total: u128, amount: u128) -> bool {
        let is_quoted = |base| self.quoted == Some(base) && base > self.total();
        total.checked_sub(amount).is_some_and(|base| base == self.total() || is_quoted(base))
    }

    /// Accepts a voucher with the cumulative amount `total`, and holds `amount` for its request. The
    /// caller has verified its signature.
    pub(crate) fn hold(
        &mut self,
        total: u128,
        signature: Bytes,
        amount: u128,
    ) -> Result<(), RejectedVoucher> {
        if !self.is_next(total, amount) {
            return Err(RejectedVoucher::WrongTotal);
        }
        if total > self.covered() {
            return Err(RejectedVoucher::NotCovered);
        }
        (self.held, self.quoted) = (self.held + amount, None);
        // After a lowered charge, the stored voucher can have a higher total. Keep the higher one.
        if total >= self.signed {
            (self.signed, self.signature) = (total, signature);
        }
        self.check_invariants();
        Ok(())
    }

    /// Charges a held amount.
    pub(crate) fn charge(&mut self, amount: u128, now: u64) {
        if self.unclaimed() == 0 {
            self.owed_since = now;
        }
        self.release(amount);
        // After a restore from a backup, the chain's claims can have used up the signed total.
        self.charged = self.charged.saturating_add(amount).min(self.signed);
        self.check_invariants();
    }

    /// Turns a charge back into a hold, as far as it is unclaimed. Returns the reversed amount.
    pub(crate) fn uncharge(&mut self, amount: u128) -> u128 {
        let returned = amount.min(self.unclaimed());
        self.charged -= returned;
        self.held = self.held.saturating_add(returned);
        self.check_invariants();
        returned
    }

    pub(crate) const fn release(&mut self, amount: u128) {
        self.held = self.held.saturating_sub(amount);
    }

    /// Applies the on-chain state. Claims cannot be undone.
    pub(crate) fn update(&mut self, on_chain: OnChainState, now: u64) {
        (self.on_chain, self.seen_at) = (on_chain, now);
        self.charged = self.charged.max(on_chain.claimed);
        if self.signed < self.charged {
            // The chain knows a higher voucher than the database, for example after a restore from
            // a backup.
            (self.signed, self.signature) = (self.charged, Bytes::new());
        }
        self.check_invariants();
    }

    /// An amount of this channel in bitcoin; `None` in stablecoins.
    pub(crate) fn in_bitcoin(&self, units: u128) -> Option<Msat> {
        (self.config.token == SAT_ADDRESS).then(|| Msat::new(units.try_into().unwrap_or(u64::MAX)))
    }

    /// The total up to which the payer cannot take the money back.
    pub(crate) fn covered(&self) -> u128 {
        let OnChainState { balance, leaving, .. } = self.on_chain;
        balance.saturating_sub(leaving).saturating_sub(self.pending_refund)
    }

    /// The part of the deposit that the payer has not spent, and that no request holds.
    pub(crate) fn unused(&self) -> u128 {
        self.on_chain.balance.saturating_sub(self.pending_refund).saturating_sub(self.total())
    }

    /// What the payer owes beyond the claimed total.
    pub(crate) fn unclaimed(&self) -> u128 {
        self.charged.saturating_sub(self.on_chain.claimed)
    }

    /// The entry in the database. Each voucher rewrites it with its whole page, and a page has room for three times
    /// as many entries in postcard as in JSON.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut entry = Vec::with_capacity(320);
        postcard::to_extend(self, &mut entry).expect("each sequence has a length");
        entry
    }

    /// Decodes a stored channel. Totals out of order are corruption, which
    /// must not reach the assertion in [`Self::check_invariants`].
    pub(crate) fn decode(entry: &[u8]) -> serde_json::Result<Self> {
        let channel: Self = postcard::from_bytes(entry).map_err(serde::de::Error::custom)?;
        if !channel.is_ordered() {
            return Err(serde::de::Error::custom(format!("{ORDER_VIOLATION}: {channel:?}")));
        }
        Ok(channel)
    }

    fn is_ordered(&self) -> bool {
        (self.on_chain.claimed..=self.signed).contains(&self.charged)
    }

    /// Each change keeps the order for all arguments, so only a bug fails here.
    fn check_invariants(&self) {
        assert!(self.is_ordered(), "{ORDER_VIOLATION}: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, B256, Uint, hex};

    use super::*;

    fn channel(balance: u128, claimed: u128) -> Channel {
        let config = ChannelConfig {
            payer: Address::ZERO,
            payerAuthorizer: Address::ZERO,
            receiver: Address::ZERO,
            receiverAuthorizer: Address::ZERO,
            token: Address::ZERO,
            withdrawDelay: Uint::from(900),
            salt: B256::ZERO,
        };
        Channel::new(config, OnChainState { balance, claimed, ..OnChainState::default() }, 0)
    }

    fn signature(number: u8) -> Bytes {
        vec![number; 65].into()
    }

    #[test]
    fn an_unanswered_request_can_be_paid_again() {
        let mut channel = channel(100, 0);
        channel.hold(10, signature(1), 10).unwrap();
        channel.hold(20, signature(2), 10).unwrap();
        // The first request fails after the second was paid.
        channel.charge(10, 0);
        channel.release(10);
        assert_eq!((channel.total(), channel.signed), (10, 20));
        // The seller keeps the voucher over the larger total, which covers both.
        channel.hold(15, signature(3), 5).unwrap();
        assert_eq!((channel.total(), channel.signed, &channel.signature), (15, 20, &signature(2)));
    }

    #[test]
    fn a_hold_is_neither_claimed_nor_refunded_nor_stored() {
        let mut channel = channel(100, 0);
        channel.hold(40, signature(1), 40).unwrap();
        channel.charge(3, 0);
        assert_eq!((channel.total(), channel.unclaimed(), channel.unused()), (40, 3, 60));
        let stored = Channel::decode(&channel.encode()).unwrap();
        assert_eq!((stored.total(), stored.signed), (3, 40));
    }

    #[test]
    fn a_quoted_total_pays_once_after_a_stream_has_ended() {
        let mut channel = channel(100, 0);
        channel.hold(40, signature(1), 40).unwrap();
        channel.quote();
        channel.release(40);
        channel.hold(50, signature(2), 10).unwrap();
        assert_eq!(channel.total(), 10);
        assert_eq!(channel.hold(50, signature(2), 10), Err(RejectedVoucher::WrongTotal));
    }

    #[test]
    fn claims_are_not_given_back() {
        let mut channel = channel(100, 0);
        channel.hold(10, signature(1), 10).unwrap();
        channel.charge(10, 0);
        channel.update(OnChainState { claimed: 10, ..channel.on_chain }, 1);
        channel.uncharge(10);
        assert_eq!((channel.charged, channel.unclaimed()), (10, 0));
    }

    #[test]
    fn a_seller_who_has_lost_vouchers_continues_after_the_claims() {
        let mut channel = channel(100, 0);
        channel.hold(10, signature(1), 10).unwrap();
        channel.charge(10, 0);
        // An old database does not know the vouchers of these claims.
        channel.update(OnChainState { claimed: 30, ..channel.on_chain }, 1);
        assert!(channel.signature.is_empty(), "it would not fit to the total");
        assert_eq!(channel.hold(20, signature(2), 10), Err(RejectedVoucher::WrongTotal));
        channel.hold(40, signature(2), 10).unwrap();
    }

    #[test]
    fn announced_withdrawals_and_refunds_cannot_be_spent() {
        let mut channel = channel(100, 0);
        channel.on_chain.leaving = 50;
        channel.pending_refund = 20;
        assert_eq!(channel.hold(31, signature(1), 31), Err(RejectedVoucher::NotCovered));
        channel.hold(30, signature(1), 30).unwrap();
        assert_eq!(
            channel.hold(u128::MAX, signature(1), u128::MAX),
            Err(RejectedVoucher::WrongTotal)
        );
    }

    #[test]
    fn no_voucher_and_no_answer_of_the_chain_crosses_the_totals() {
        fn explore(channel: &Channel, steps: u8) {
            assert!(channel.is_ordered(), "{channel:?}");
            let Some(steps) = steps.checked_sub(1) else { return };
            for amount in [0, 1, 7, u128::MAX - 1, u128::MAX] {
                let mut next = [(); 5].map(|()| channel.clone());
                let _ = next[0].hold(channel.total().wrapping_add(amount), Bytes::new(), amount);
                next[1].uncharge(amount);
                next[2].update(OnChainState { claimed: amount, ..channel.on_chain }, 0);
                next[3].update(OnChainState { balance: amount, ..channel.on_chain }, 0);
                next[4].charge(amount, 0);
                next.iter().for_each(|channel| explore(channel, steps));
            }
        }
        explore(&channel(u128::MAX, 0), 4);
    }

    #[test]
    fn stored_totals_that_cross_are_damage() {
        for (charged, is_valid) in [(4, false), (5, true), (6, false)] {
            let channel = Channel { charged, ..channel(100, 5) };
            assert_eq!(Channel::decode(&channel.encode()).is_ok(), is_valid, "{charged}");
        }
    }

    #[test]
    fn the_stored_format_keeps_its_meaning() {
        let [a, b, c, d, e] = ["a1", "b2", "c3", "d4", "e5"].map(|it| it.repeat(20));
        let (salt, signature) = ("f6".repeat(32), "17".repeat(65));
        let json = format!(
            r#"{{"config":{{"payer":"0x{a}","payerAuthorizer":"0x{b}","receiver":"0x{c}","receiverAuthorizer":"0x{d}",
            "token":"0x{e}","withdrawDelay":"0x384","salt":"0x{salt}"}},"charged":7,"signed":300,"signature":"0x{signature}",
            "on_chain":{{"balance":340282366920938463463374607431768211455,"claimed":1,"leaving":2,"leaving_since":3,"refunds":4}},
            "seen_at":5,"owed_since":6}}"#
        );
        let compact = hex::decode(format!(
            "14{a}14{b}14{c}14{d}14{e}05000000038420{salt}07ac0241{signature}{}03010203040506",
            "ff".repeat(18)
        ))
        .unwrap();
        let channel = serde_json::from_str::<Channel>(&json).unwrap();
        assert_eq!(channel.encode(), compact);
        assert_eq!(Channel::decode(&compact).unwrap(), channel);
        for length in 0..compact.len() {
            assert!(Channel::decode(&compact[..length]).is_err(), "{length}");
        }
    }
}
