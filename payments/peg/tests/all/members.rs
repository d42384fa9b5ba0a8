//! Operators and users with fixed keys.

use bitcoin::{
    Amount, FeeRate, Network, ScriptBuf, Transaction,
    key::{Keypair, Secp256k1},
    secp256k1::XOnlyPublicKey,
};
use warpline_peg::{
    ANCHOR_BLOCKS, Anchor, Facts, Group, Limits, Peg, Policy, Refusal, Sweep, Terms, Treasury,
    Unsigned, Version,
};

const EMERGENCY: u8 = 100;
pub(crate) const OWNER: u8 = 200;

pub(crate) fn key(number: u8) -> Keypair {
    Keypair::from_seckey_slice(&Secp256k1::new(), &[number; 32]).unwrap()
}

pub(crate) fn public(number: u8) -> XOnlyPublicKey {
    key(number).x_only_public_key().0
}

/// A peg whose operators have the keys 1 to `n`, with two of three emergency keys.
pub(crate) fn peg(k: usize, n: u8) -> Peg {
    let emergency = (EMERGENCY..EMERGENCY + 3).map(public).collect();
    let operators = Group::new(k, (1..=n).map(public).collect()).unwrap();
    Peg::new(operators, Group::new(2, emergency).unwrap(), Network::Regtest, Version::V2.rules())
}

pub(crate) fn terms(recipient: u8) -> Terms {
    Terms { recipient: [recipient; 20], owner: public(OWNER) }
}

/// Signs with the given keys.
pub(crate) fn sign(mut unsigned: Unsigned, keys: impl IntoIterator<Item = u8>) -> Transaction {
    for number in keys {
        unsigned.add(public(number), unsigned.sign(&key(number))).unwrap();
    }
    unsigned.complete().unwrap()
}

/// Two of the emergency keys.
pub(crate) const fn emergency_signers() -> [u8; 2] {
    [EMERGENCY, EMERGENCY + 2]
}

/// A user's address.
pub(crate) fn wallet(number: u8) -> ScriptBuf {
    ScriptBuf::new_p2tr(&Secp256k1::new(), public(number), None)
}

pub(crate) fn sat_per_vb(rate: u64) -> FeeRate {
    FeeRate::from_sat_per_vb(rate).unwrap()
}

pub(crate) const fn anchor(block: u64) -> Anchor {
    Anchor { block, hash: [0xab; 32] }
}

/// The facts of operators whose nodes have seen nothing but the treasury.
pub(crate) fn facts(treasury: Treasury) -> Facts {
    Facts {
        height: 0,
        treasury,
        coins: [].into(),
        blocks: vec![anchor(1)],
        peg_outs: vec![],
        owed: Amount::ZERO,
        paid_recently: Amount::ZERO,
        lowest_fee_rate: sat_per_vb(1),
        usual_fee_rate: sat_per_vb(10),
    }
}

/// What an operator answers a week after the last sweep, when the reserve pays for an empty one.
pub(crate) fn judge(
    sweep: &Sweep,
    peg: &Peg,
    facts: &Facts,
    limits: &Limits,
) -> Result<Unsigned, Refusal> {
    let mut policy = Policy::new(peg, facts, limits);
    policy.blocks_since_sweep = ANCHOR_BLOCKS;
    policy.blocks_since_peg_out = ANCHOR_BLOCKS;
    policy.judge(sweep)
}
