//! The rules of `ConfidentialMoney.sol`.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod version_2;
mod world;

use alloy_primitives::{aliases::U48, keccak256};
use alloy_sol_types::{SolCall, SolValue as _, sol};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use warpline_coin::confidential::{
    Contract::{collectCall, depositCall, payCall, registerCall, setLimitsCall, withdrawCall},
    Party, registration,
};
use warpline_contracts::{CONFIDENTIAL_MONEY, CONFIDENTIAL_MONEY_V1, ISSUED_MONEY};
use warpline_primitives::StateSource as _;

use crate::world::{FORK, START, World, account, key};

sol! {
    function freeze(address);
    function disallow(address);
    function pause();
}

impl World {
    fn send(&mut self, user: u8, call: &impl SolCall) -> bool {
        self.call(user, self.pool, call)
    }

    /// The available and the pending money.
    fn money(&self, user: u8) -> [u64; 2] {
        [
            key(user).available(&self.holding(user)).unwrap(),
            key(user).pending(&self.holding(user)).unwrap(),
        ]
    }

    fn tokens(&self) -> u64 {
        self.state
            .storage(
                self.token,
                keccak256((self.pool, ISSUED_MONEY.slot("accountOf")).abi_encode()).into(),
            )
            .unwrap()
            .wrapping_to()
    }

    #[track_caller]
    fn refuses(&mut self, user: u8, call: &impl SolCall) {
        let all = |world: &Self| ([1, 2, 3].map(|it| world.stored(it)), world.tokens());
        let before = all(self);
        assert!(!self.send(user, call));
        assert_eq!(all(self), before);
    }
}

#[test]
fn a_proof_fits_one_sender_receiver_auditor_chain_and_balance() {
    let mut world = World::new(1, 2);
    // This stranger has copied the key, and has deposited the same amount.
    world.join(3, &key(1));
    let (payment, withdrawal) =
        (world.payment(1, 2, 700).unwrap(), world.withdrawal(1, START).unwrap());
    world.refuses(3, &payment);
    world.refuses(3, &withdrawal);
    World::new(2, 2).refuses(1, &payment);
    world.refuses(1, &payCall { to: account(3), ..payment.clone() });
    world.refuses(1, &world.payment(1, 9, 700).unwrap());
    world.refuses(1, &withdrawCall { amount: U48::from(START + 1), ..withdrawal.clone() });
    world.refuses(1, &registerCall { keyAndProof: registration(&key(9)) });
    let mut changed = payment.proof.to_vec();
    changed[1_000] ^= 4;
    for proof in [
        changed,
        Vec::new(),
        key(1).pay(&world.holding(1), key(2).public(), key(9).public(), 700).unwrap().proof,
    ] {
        world.refuses(1, &payCall { proof: proof.into(), ..payment.clone() });
    }
    world.time = FORK - 1;
    world.refuses(1, &payment);
    world.time = FORK;
    assert!(world.send(1, &payment));
    world.refuses(1, &payment);
    world.refuses(1, &withdrawal);
    assert_eq!([world.money(1), world.money(2)], [[START - 700, 0], [START, 700]]);
}

#[test]
fn the_issuers_rules_hold_in_the_pool() {
    let mut world = World::new(1, 2);
    let (start, payment, withdrawal) =
        (world.state.clone(), world.payment(1, 2, 5).unwrap(), world.withdrawal(1, 5).unwrap());
    for (rule, can_withdraw) in [
        (freezeCall(account(1)).abi_encode(), false),
        (freezeCall(account(2)).abi_encode(), true),
        (freezeCall(world.pool).abi_encode(), false),
        (disallowCall(account(2)).abi_encode(), true),
        (pauseCall {}.abi_encode(), false),
    ] {
        world.state = start.clone();
        assert_eq!(world.execute(&world.block([(0, world.token.into(), rule)])), [true]);
        world.refuses(1, &payment);
        assert_eq!(world.send(1, &withdrawal), can_withdraw);
    }
}

#[test]
fn the_cap_and_the_daily_limit_bound_the_pool() {
    let mut world = World::new(1, 2);
    let limits = setLimitsCall { cap: U48::from(2 * START + 10), dailyLimit: U48::from(100) };
    assert_eq!([1, 0].map(|user| world.send(user, &limits)), [false, true]);
    world.time += 86_400;
    assert_eq!(
        [11, 10].map(|it| world.send(2, &depositCall { amount: U48::from(it) })),
        [false, true]
    );
    for (days, units, is_allowed) in
        [(0, 111, false), (0, 110, true), (0, 1, false), (1, 101, false), (0, 100, true)]
    {
        world.time += days * 86_400;
        assert_eq!(world.send(1, &world.withdrawal(1, units).unwrap()), is_allowed, "{units}");
    }
}

/// All proofs of a block are made before it, so credits arrive while proofs are under way.
#[test]
fn seeded_blocks_agree_with_a_plain_ledger() {
    for seed in 0..std::env::var("WARPLINE_POOL_SEEDS").map_or(3, |it| it.parse().unwrap()) {
        let version = if seed % 2 == 0 { &CONFIDENTIAL_MONEY } else { &CONFIDENTIAL_MONEY_V1 };
        let (mut world, mut random, mut ledger) = (
            World::with_code(&version.bytecode, 1, 4),
            StdRng::seed_from_u64(seed),
            [[START, 0]; 5],
        );
        for _ in 0..12 {
            let mut calls = Vec::new();
            for user in 1..=4 {
                let (to, [available, pending]) =
                    (random.random_range(1..=4), ledger[usize::from(user)]);
                let units = [0, 1, 65_535, 65_536, available / 3, available, available + 1]
                    [random.random_range(0..7)];
                let (own, credit, call) =
                    match (random.random_range(0..6), available.checked_sub(units)) {
                        (0, _) => (
                            [available + units, pending],
                            0,
                            depositCall { amount: U48::from(units) }.abi_encode(),
                        ),
                        (1, _) => ([available + pending, 0], 0, collectCall {}.abi_encode()),
                        (2, Some(left)) => (
                            [left, pending],
                            0,
                            world.withdrawal(user, units).unwrap().abi_encode(),
                        ),
                        (_, Some(left)) => {
                            let payment = world.payment(user, to, units).unwrap();
                            assert_eq!(
                                key(0).amount(&payment.proof[..256], Party::Auditor),
                                Some(units)
                            );
                            ([left, pending], units, payment.abi_encode())
                        }
                        (_, None) => {
                            assert!(
                                world.payment(user, to, units).is_none()
                                    && world.withdrawal(user, units).is_none()
                            );
                            continue;
                        }
                    };
                ledger[usize::from(user)] = own;
                ledger[usize::from(to)][1] += credit;
                calls.push((user, world.pool.into(), call));
            }
            assert!(!world.execute(&world.block(calls)).contains(&false), "seed {seed}");
            assert_eq!([1, 2, 3, 4].map(|it| world.money(it)), ledger[1..], "seed {seed}");
            assert_eq!(
                world.tokens(),
                ledger[1..].as_flattened().iter().sum::<u64>(),
                "seed {seed}"
            );
        }
    }
}
