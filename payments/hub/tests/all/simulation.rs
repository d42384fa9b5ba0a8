//! One payment in a simulated world. Messages get lost, transactions wait, and the hub and the shop crash between
//! a write and the action that follows.

use alloy_primitives::{Address, B256, U256};
use bitcoin::hashes::{Hash as _, sha256};
use proptest::prelude::*;
use warpline_hub::{
    Claim, ClaimStep, Duty, Facts, Held, Lock, Offer, Receive, ReceiveState, Send, SendDuty,
    SendState, Terms,
};
use warpline_money::Msat;
use warpline_till::{Attempt, Outcome, Problem};

const PREIMAGE: B256 = B256::repeat_byte(7);
const AMOUNT: Msat = Msat::from_sat(10_000);
const START: u64 = 1_800_000_000;
/// The height with which Lightning returns the payment.
const UNTIL: u32 = 1_107;

fn hash() -> B256 {
    sha256::Hash::hash(PREIMAGE.as_slice()).to_byte_array().into()
}

/// A chain with the contract for one hash.
struct Chain {
    time: u64,
    locks: Vec<(Terms, Lock)>,
    pool: Vec<Call>,
}

#[derive(Clone, Debug)]
enum Call {
    Lock(Terms),
    Claim(Terms),
    Refund(Terms, /* with the claimant's signature */ bool),
}

impl Chain {
    fn new() -> Self {
        Self { time: START, locks: Vec::new(), pool: Vec::new() }
    }

    fn lock(&self, terms: &Terms) -> Lock {
        let found = self.locks.iter().find(|(it, _)| it == terms);
        found.map_or(Lock::Unknown, |(_, lock)| *lock)
    }

    /// Adds a block after `seconds` with those waiting calls for which `includes` has a bit.
    fn mine(&mut self, seconds: u64, includes: u8) {
        self.time += seconds;
        let mut index = 0;
        for call in std::mem::take(&mut self.pool) {
            index += 1;
            if includes & (1 << (index % 8)) == 0 {
                self.pool.push(call);
                continue;
            }
            match call {
                Call::Lock(terms)
                    if self.lock(&terms) == Lock::Unknown && self.time < terms.deadline_s() =>
                {
                    self.locks.push((terms, Lock::Locked));
                }
                Call::Claim(terms) if self.time < terms.deadline_s() => {
                    self.change(&terms, Lock::Claimed(PREIMAGE.0));
                }
                Call::Refund(terms, is_signed) if is_signed || self.time >= terms.deadline_s() => {
                    self.change(&terms, Lock::Refunded);
                }
                _ => {}
            }
        }
    }

    fn change(&mut self, terms: &Terms, to: Lock) {
        let lock = self.locks.iter_mut().find(|(it, _)| it == terms);
        if let Some((_, lock)) = lock.filter(|(_, lock)| *lock == Lock::Locked) {
            *lock = to;
        }
    }
}

/// A Lightning payment to a shop.
struct Incoming {
    chain: Chain,
    height: u32,
    hub: Receive,
    shop: Option<(Claim, bool)>,
    /// Whether the hub has taken the payer's money, or returned it.
    is_taken: Option<bool>,
    is_timed_out: bool,
}

impl Incoming {
    fn new() -> Self {
        let held = Held { amount: AMOUNT, until: UNTIL };
        let hub = Receive {
            hash: hash(),
            account: Address::repeat_byte(2),
            amount: AMOUNT,
            share: AMOUNT,
            salt: B256::ZERO,
            expires_at: START,
            state: ReceiveState::Held(held),
        };
        let (is_taken, is_timed_out) = (None, false);
        Self { chain: Chain::new(), height: 1_000, hub, shop: None, is_taken, is_timed_out }
    }

    /// The hub polls the chain. If `has_crashed`, it has written its decision, and done nothing.
    fn hub(&mut self, has_crashed: bool) {
        let facts = |hub: &Receive, chain: &Chain| Facts {
            time: chain.time,
            lock: match &hub.state {
                ReceiveState::Locked(_, terms) => chain.lock(terms),
                _ => Lock::Unknown,
            },
            height: self.height,
        };
        let offer = Offer { hub: Address::repeat_byte(1), max: AMOUNT };
        if let Some(state) = self.hub.next(&facts(&self.hub, &self.chain), &offer) {
            self.hub.state = state;
        }
        if has_crashed {
            return;
        }
        match self.hub.duty(&facts(&self.hub, &self.chain)) {
            Some(Duty::Lock(terms)) => self.chain.pool.push(Call::Lock(terms)),
            Some(Duty::Refund(terms)) => self.chain.pool.push(Call::Refund(terms, false)),
            Some(Duty::Take(preimage, _)) => {
                assert_eq!(preimage, PREIMAGE);
                self.is_taken.get_or_insert(true);
            }
            Some(Duty::GiveBack) => {
                self.is_taken.get_or_insert(false);
            }
            None => {}
        }
    }

    fn shop(&mut self, has_crashed: bool) {
        if let (None, ReceiveState::Locked(_, terms)) = (&self.shop, &self.hub.state) {
            let claim = Claim { terms: terms.clone(), preimage: PREIMAGE, fee: Msat::ZERO };
            self.shop = Some((claim, false));
        }
        let Some((claim, is_shown)) = &mut self.shop else { return };
        let lock = self.chain.lock(&claim.terms);
        if claim.next(lock, self.chain.time, *is_shown, Msat::ZERO) == ClaimStep::Claim {
            *is_shown = true;
            if !has_crashed {
                self.chain.pool.push(Call::Claim(claim.terms.clone()));
            }
        }
    }

    fn bitcoin_block(&mut self) {
        self.height += 1;
        if self.height >= UNTIL && self.is_taken.is_none() {
            (self.is_taken, self.is_timed_out) = (Some(false), true);
        }
    }

    fn check(&self) {
        assert!(self.chain.locks.len() <= 1, "the hub has paid twice");
        let is_claimed = self.chain.locks.iter().any(|(_, it)| matches!(it, Lock::Claimed(_)));
        match self.is_taken {
            Some(true) => assert!(is_claimed, "the payer has paid for nothing"),
            Some(false) if !self.is_timed_out => {
                assert!(!is_claimed, "the hub has paid, and got nothing");
                let is_locked = self.chain.locks.iter().any(|(_, it)| *it == Lock::Locked);
                assert!(!is_locked, "the shop can still claim");
            }
            _ => {}
        }
    }
}

/// A payment from the chain to a Lightning invoice.
struct Outgoing {
    chain: Chain,
    hub: Send,
    terms: Terms,
    is_started: bool,
    attempt: Attempt,
}

impl Outgoing {
    fn new() -> Self {
        let terms = Terms {
            hash: hash(),
            payer: Address::repeat_byte(2),
            claimant: Address::repeat_byte(1),
            amount: U256::from(AMOUNT.get()),
            tip: U256::ZERO,
            deadline: U256::from(START + 48 * 3_600),
        };
        let hub = Send {
            terms: terms.clone(),
            bolt11: String::new(),
            amount: AMOUNT,
            max_fee: Msat::ZERO,
            asked_at: START,
            state: SendState::Asked,
        };
        let mut chain = Chain::new();
        chain.pool.push(Call::Lock(terms.clone()));
        Self { chain, hub, terms, is_started: false, attempt: Attempt::Pending }
    }

    fn hub(&mut self, has_crashed: bool) {
        let lock = self.chain.lock(&self.terms);
        let facts = Facts { time: self.chain.time, lock, height: 0 };
        let next = self.hub.next(&facts).or_else(|| self.hub.ended(&self.attempt));
        self.hub.state = next.unwrap_or(self.hub.state);
        if has_crashed {
            return;
        }
        match self.hub.duty(&facts) {
            Some(SendDuty::Pay) => self.is_started = true,
            Some(SendDuty::Claim(_)) => self.chain.pool.push(Call::Claim(self.terms.clone())),
            Some(SendDuty::Refund) => self.chain.pool.push(Call::Refund(self.terms.clone(), true)),
            None => {}
        }
    }

    /// The user takes the coins back after the deadline.
    fn user(&mut self) {
        let is_over = self.chain.time >= self.terms.deadline_s();
        if is_over && self.chain.lock(&self.terms) == Lock::Locked {
            self.chain.pool.push(Call::Refund(self.terms.clone(), false));
        }
    }

    fn end(&mut self, is_paid: bool) {
        if self.is_started && self.attempt == Attempt::Pending {
            self.attempt = Attempt::Ended(match is_paid {
                true => Outcome::Paid { fee: Msat::ZERO, preimage: PREIMAGE.0 },
                false => Outcome::Failed { problem: Problem::NoRoute },
            });
        }
    }

    fn check(&self) {
        let is_paid = matches!(self.attempt, Attempt::Ended(Outcome::Paid { .. }));
        match self.chain.lock(&self.terms) {
            Lock::Claimed(_) => assert!(is_paid, "the user has paid for nothing"),
            Lock::Refunded => assert!(!is_paid, "the hub has paid, and got nothing"),
            _ => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn no_side_of_a_received_payment_loses(
        events in proptest::collection::vec((0..10_u8, any::<u8>()), 0..60),
    ) {
        let mut world = Incoming::new();
        for (event, detail) in events {
            match event {
                0..=2 => world.hub(detail % 3 == 0),
                3..=5 => world.shop(detail % 3 == 0),
                6..=8 => world.chain.mine(u64::from(detail) * 12, detail.rotate_left(3)),
                _ => world.bitcoin_block(),
            }
            world.check();
        }
        // The rest of the test has no failures. The lock ends after three hours.
        for _ in 0..200 {
            world.hub(false);
            world.shop(false);
            world.chain.mine(60, u8::MAX);
            world.check();
        }
        world.hub(false);
        world.check();
        prop_assert!(world.is_taken.is_some(), "{:?}", world.hub);
    }

    #[test]
    fn no_side_of_a_sent_payment_loses(
        events in proptest::collection::vec((0..10_u8, any::<u8>()), 0..60),
        is_paid: bool,
    ) {
        let mut world = Outgoing::new();
        for (event, detail) in events {
            match event {
                0..=3 => world.hub(detail % 3 == 0),
                4..=8 => world.chain.mine(u64::from(detail) * 4, detail.rotate_left(3)),
                _ => world.end(is_paid),
            }
            world.check();
        }
        for _ in 0..300 {
            world.hub(false);
            world.end(is_paid);
            world.user();
            world.chain.mine(600, u8::MAX);
            world.check();
        }
        let lock = world.chain.lock(&world.terms);
        prop_assert!(matches!(lock, Lock::Claimed(_) | Lock::Refunded), "{:?}", world.hub);
    }
}
