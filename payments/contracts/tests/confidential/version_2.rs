//! What version 2 adds: any deployer, signed calls, and keys that change.

use alloy_primitives::{Address, B256, TxKind, U256, aliases::U48};
use alloy_sol_types::{SolCall, SolValue as _};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use warpline_coin::{
    confidential::{
        Contract::{
            beginKeyChangeCall, collectCall, depositCall, executeCall, payCall, registerCall,
            replaceKeyCall, setAuditorCall, setLimitsCall,
        },
        Party, ViewKey, domain, registration, sign_call,
    },
    issued::IssuedMoney::allowCall,
};
use warpline_contracts::CONFIDENTIAL_MONEY;

use crate::{
    freezeCall,
    world::{FORK, START, World, account, approveCall, key, signer},
};

const SPONSOR: u8 = 9;

impl World {
    fn sign(&self, user: u8, nonce: u64, call: &impl SolCall) -> executeCall {
        sign_call(&signer(user), &domain(1, self.pool), call, nonce, self.time)
    }

    fn replacement(&self, user: u8, [old, new, auditor]: [&ViewKey; 3]) -> replaceKeyCall {
        let (wrapped, proof) = old.hand_over(&self.holding(user), new, auditor.public()).unwrap();
        replaceKeyCall {
            keyAndProof: registration(new),
            seed: B256::with_last_byte(1),
            wrappedKey: wrapped.into(),
            proof: proof.into(),
        }
    }
}

#[test]
fn a_strangers_pool_takes_no_money_until_the_issuer_accepts_it() {
    let mut world = World::new(1, 1);
    for (limit, is_deployed) in [(1_u64, false), (0, true)] {
        let arguments = (world.token, registration(&key(0)), limit, limit).abi_encode_params();
        let code = [&CONFIDENTIAL_MONEY.bytecode[..], &arguments].concat();
        assert_eq!(world.execute(&world.block([(SPONSOR, TxKind::Create, code)])), [is_deployed]);
    }
    world.pool = account(SPONSOR).create(1);
    assert!(world.call(0, world.token, &allowCall { account: world.pool }));
    assert!(world.call(1, world.token, &approveCall { spender: world.pool, amount: U256::MAX }));
    assert!(world.send(1, &registerCall { keyAndProof: registration(&key(1)) }));
    let (deposit, limits) = (
        depositCall { amount: U48::from(5) },
        setLimitsCall { cap: U48::MAX, dailyLimit: U48::MAX },
    );
    world.refuses(1, &deposit);
    world.refuses(SPONSOR, &limits);
    world.refuses(SPONSOR, &setAuditorCall { keyAndProof: registration(&key(9)) });
    world.refuses(0, &setAuditorCall { keyAndProof: [B256::ZERO; 3] });
    assert!(world.send(0, &limits) && world.send(1, &deposit));
}

#[test]
fn replayed_expired_and_foreign_signed_calls_are_refused() {
    let mut world = World::new(1, 3);
    let payment = world.payment(1, 2, 700).unwrap();
    let (signed, collect) = (world.sign(1, 0, &payment), world.sign(2, 0, &collectCall {}));
    let register = world.sign(1, 0, &registerCall { keyAndProof: registration(&key(1)) });
    for refused in [
        world.sign(1, 1, &payment),
        sign_call(&signer(1), &domain(2, world.pool), &payment, 0, FORK),
        sign_call(&signer(1), &domain(1, world.token), &payment, 0, FORK),
        sign_call(&signer(1), &domain(1, world.pool), &payment, 0, FORK - 1),
        executeCall { deadline: FORK + 1, ..signed.clone() },
        executeCall {
            data: world.payment(1, 2, 701).unwrap().abi_encode().into(),
            ..signed.clone()
        },
        executeCall { owner: account(1), ..world.sign(3, 0, &payment) },
        executeCall { owner: Address::ZERO, signature: [0; 65].into(), ..register.clone() },
        executeCall { owner: world.token, ..register.clone() },
        register,
        world.sign(0, 0, &setLimitsCall { cap: U48::MAX, dailyLimit: U48::MAX }),
        world.sign(3, 0, &signed),
    ] {
        world.refuses(SPONSOR, &refused);
    }
    // Only the pool itself can name the caller at the end of the input.
    let disguised = [&payment.abi_encode(), account(1).as_slice()].concat();
    assert_eq!(world.execute(&world.block([(3, world.pool.into(), disguised)])), [false]);
    for call in [signed, collect] {
        assert!(world.send(SPONSOR, &call));
        world.refuses(SPONSOR, &call);
    }
    assert_eq!([world.money(1), world.money(2)], [[START - 700, 0], [START + 700, 0]]);
    assert!(world.call(0, world.token, &freezeCall(account(1))));
    world.refuses(SPONSOR, &world.sign(1, 1, &world.payment(1, 2, 1).unwrap()));
}

#[test]
fn a_new_key_gets_all_the_money_and_strangers_cannot_block_it() {
    let (mut world, keys) = (World::new(1, 3), [&key(1), &key(7), &key(0)]);
    let early = world.replacement(1, keys);
    world.refuses(
        1,
        &replaceKeyCall { proof: world.payment(1, 7, START - 1).unwrap().proof, ..early.clone() },
    );
    world.refuses(1, &replaceKeyCall { keyAndProof: registration(&key(8)), ..early.clone() });
    assert!(world.send(2, &world.payment(2, 1, 5).unwrap()));
    world.refuses(1, &early);
    // An abandoned change ends by itself.
    assert!(world.send(1, &beginKeyChangeCall {}));
    world.refuses(2, &world.payment(2, 1, 5).unwrap());
    world.time += 600;
    assert!(
        world.send(2, &world.payment(2, 1, 5).unwrap()) && world.send(1, &beginKeyChangeCall {})
    );
    world.refuses(1, &early);
    assert!(world.send(1, &world.replacement(1, keys)));
    world.refuses(2, &world.payment(2, 1, 5).unwrap());
    assert!(world.send(2, &payCall { to: account(1), ..world.payment(2, 7, 5).unwrap() }));
    assert_eq!([1, 7].map(|it| key(it).has_total(&world.holding(1), START + 15)), [false, true]);
}

#[derive(Clone, Default)]
struct Plain {
    key: u8,
    nonce: u64,
    available: u64,
    pending: u64,
    earlier_keys: Vec<u8>,
    /// Each ciphertext with its amount.
    received: Vec<(Vec<u8>, u64)>,
}

impl Plain {
    fn send(&mut self, world: &mut World, user: u8, call: &impl SolCall) {
        if self.key.is_multiple_of(2) {
            assert!(world.send(user, call));
        } else {
            assert!(world.send(SPONSOR, &world.sign(user, self.nonce, call)));
            self.nonce += 1;
        }
    }
}

#[test]
fn seeded_calls_with_key_changes_agree_with_a_plain_ledger() {
    for seed in 0..std::env::var("WARPLINE_POOL_SEEDS").map_or(2, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let (mut world, mut random, mut auditor) =
            (World::new(1, 3), StdRng::seed_from_u64(seed), key(0));
        let mut ledger = [1, 2, 3].map(|key| Plain { key, available: START, ..Plain::default() });
        for fresh in 10..50 {
            let [user, to] = [(); 2].map(|()| random.random_range(1..=3_u8));
            let (receiver, own) =
                (key(ledger[usize::from(to - 1)].key), &mut ledger[usize::from(user - 1)]);
            let (view, holding) = (key(own.key), world.holding(user));
            let units = [0, 65_536, own.available / 3, own.available][random.random_range(0..4)]
                .min(own.available);
            match random.random_range(0..9) {
                0 => {
                    auditor = key(fresh);
                    assert!(world.send(0, &setAuditorCall { keyAndProof: registration(&auditor) }));
                }
                1 | 2 => {
                    own.send(&mut world, user, &beginKeyChangeCall {});
                    let call = world.replacement(user, [&view, &key(fresh), &auditor]);
                    own.send(&mut world, user, &call);
                    own.earlier_keys.extend([view.public(), call.wrappedKey.0].concat());
                    (own.key, own.available, own.pending) = (fresh, own.available + own.pending, 0);
                }
                3 => {
                    own.send(&mut world, user, &depositCall { amount: U48::from(70_000) });
                    own.available += 70_000;
                }
                4 => {
                    let proven = view.withdraw(&holding, units).unwrap();
                    own.send(
                        &mut world,
                        user,
                        &crate::withdrawCall {
                            amount: U48::from(units),
                            copy: proven.copy.map(B256::new),
                            proof: proven.proof.into(),
                        },
                    );
                    own.available -= units;
                }
                _ => {
                    let proven =
                        view.pay(&holding, receiver.public(), auditor.public(), units).unwrap();
                    let amount = proven.proof[..256].to_vec();
                    assert_eq!(auditor.amount(&amount, Party::Auditor), Some(units));
                    assert_eq!(
                        key(to).amount(&amount, Party::Receiver).is_some(),
                        key(to).public() == receiver.public()
                    );
                    own.send(
                        &mut world,
                        user,
                        &payCall {
                            to: account(to),
                            tag: B256::ZERO,
                            copy: proven.copy.map(B256::new),
                            proof: proven.proof.into(),
                        },
                    );
                    own.available -= units;
                    ledger[usize::from(to - 1)].pending += units;
                    ledger[usize::from(to - 1)].received.push((amount, units));
                }
            }
            for (user, own) in (1..).zip(&ledger) {
                let (view, holding) = (key(own.key), world.holding(user));
                assert_eq!(
                    view.available(&holding).zip(view.pending(&holding)),
                    Some((own.available, own.pending))
                );
            }
            assert_eq!(
                world.tokens(),
                ledger.iter().map(|it| it.available + it.pending).sum::<u64>()
            );
        }
        for own in ledger {
            let view = key(own.key).with_earlier(&own.earlier_keys);
            assert!(
                own.received
                    .iter()
                    .all(|(it, units)| view.amount(it, Party::Receiver) == Some(*units))
            );
        }
    }
}
