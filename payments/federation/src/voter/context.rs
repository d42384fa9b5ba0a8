//! The types for the driver (state machine) of Malachite, a Tendermint library. Each driver serves
//! one height, so `HEIGHT` is a constant. The caller verifies signatures before the driver sees a
//! message.

use std::{convert::Infallible, fmt};

use alloy_primitives::B256;
use bitcoin::XOnlyPublicKey;
use malachite_types::{self as types, LinearTimeouts, NilOrVal, Round, SignedExtension, VoteType};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Context;

/// A newtype for the orphan rule: it lets a foreign type implement Malachite's traits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Wrapper<T>(pub(super) T);

pub(super) type Member = Wrapper<XOnlyPublicKey>;
type Height = Wrapper<u64>;
type Value = Wrapper<B256>;

pub(super) const HEIGHT: Height = Wrapper(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Proposal {
    pub(super) round: Round,
    pub(super) value: Value,
    /// The proof-of-lock round: an earlier round in which a quorum has prevoted for the value, or
    /// nil.
    pub(super) polka: Round,
    pub(super) signer: Member,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Vote {
    pub(super) round: Round,
    pub(super) kind: VoteType,
    pub(super) value: NilOrVal<B256>,
    pub(super) signer: Member,
}

impl<T: fmt::Display> fmt::Display for Wrapper<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl types::Context for Context {
    type Address = Member;
    type Height = Height;
    type ProposalPart = Self;
    type Proposal = Proposal;
    type Validator = Member;
    type ValidatorSet = Vec<Member>;
    type Timeouts = LinearTimeouts;
    type Value = Value;
    type Vote = Vote;
    type Extension = ();
    type SigningScheme = Self;

    /// Round robin: `members` starts with the proposer of round 0.
    fn select_proposer<'a>(&self, members: &'a Vec<Member>, _: Height, round: Round) -> &'a Member {
        &members[round.as_u32().unwrap_or(0) as usize % members.len()]
    }
    fn new_proposal(
        &self,
        _: Height,
        round: Round,
        value: Value,
        polka: Round,
        signer: Member,
    ) -> Proposal {
        Proposal { round, value, polka, signer }
    }
    fn new_prevote(&self, _: Height, round: Round, value: NilOrVal<B256>, signer: Member) -> Vote {
        Vote { round, kind: VoteType::Prevote, value, signer }
    }
    fn new_precommit(
        &self,
        _: Height,
        round: Round,
        value: NilOrVal<B256>,
        signer: Member,
    ) -> Vote {
        Vote { round, kind: VoteType::Precommit, value, signer }
    }
}

impl types::Address for Member {}

impl types::Height for Height {
    const ZERO: Self = Self(0);
    const INITIAL: Self = HEIGHT;

    fn increment_by(&self, count: u64) -> Self {
        Self(self.0 + count)
    }
    fn decrement_by(&self, count: u64) -> Option<Self> {
        self.0.checked_sub(count).map(Self)
    }
    fn as_u64(&self) -> u64 {
        self.0
    }
}

impl types::Value for Value {
    type Id = B256;

    fn id(&self) -> B256 {
        self.0
    }
}

impl types::ProposalPart<Self> for Context {
    fn is_first(&self) -> bool {
        true
    }
    fn is_last(&self) -> bool {
        true
    }
}

impl types::Proposal<Context> for Proposal {
    fn height(&self) -> Height {
        HEIGHT
    }
    fn round(&self) -> Round {
        self.round
    }
    fn value(&self) -> &Value {
        &self.value
    }
    fn take_value(self) -> Value {
        self.value
    }
    fn pol_round(&self) -> Round {
        self.polka
    }
    fn validator_address(&self) -> &Member {
        &self.signer
    }
}

impl types::Vote<Context> for Vote {
    fn height(&self) -> Height {
        HEIGHT
    }
    fn round(&self) -> Round {
        self.round
    }
    fn value(&self) -> &NilOrVal<B256> {
        &self.value
    }
    fn take_value(self) -> NilOrVal<B256> {
        self.value
    }
    fn vote_type(&self) -> VoteType {
        self.kind
    }
    fn validator_address(&self) -> &Member {
        &self.signer
    }
    fn extension(&self) -> Option<&SignedExtension<Context>> {
        None
    }
    fn take_extension(&mut self) -> Option<SignedExtension<Context>> {
        None
    }
    fn extend(self, _: SignedExtension<Context>) -> Self {
        self
    }
}

impl types::Validator<Context> for Member {
    fn address(&self) -> &Self {
        self
    }
    fn public_key(&self) -> &() {
        &()
    }
    fn voting_power(&self) -> u64 {
        1
    }
}

impl types::ValidatorSet<Context> for Vec<Member> {
    fn count(&self) -> usize {
        self.len()
    }
    fn total_voting_power(&self) -> u64 {
        self.len() as u64
    }
    fn get_by_address(&self, address: &Member) -> Option<&Member> {
        self.as_slice().iter().find(|it| *it == address)
    }
    fn get_by_index(&self, index: usize) -> Option<&Member> {
        self.get(index)
    }
}

/// The signatures stay outside the driver.
impl types::SigningScheme for Context {
    type DecodingError = Infallible;
    type Signature = ();
    type PublicKey = ();
    type PrivateKey = ();

    fn decode_signature(_: &[u8]) -> Result<(), Infallible> {
        Ok(())
    }
    fn encode_signature((): &()) -> Vec<u8> {
        Vec::new()
    }
    fn decode_public_key(_: &[u8]) -> Result<(), Infallible> {
        Ok(())
    }
    fn encode_public_key((): &()) -> Vec<u8> {
        Vec::new()
    }
}
