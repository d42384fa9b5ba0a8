//! How the copies of a call differ from it.

use std::collections::BTreeSet;

use alloy_primitives::{Address, U256, keccak256};

use super::arguments::{Argument, Kind, looks_like_address};
use crate::sandbox::Call;

/// The number of copies: eight for each core.
pub(super) const USERS: u8 = 64;
/// The distance of the first copy's ids from the original's. Tests use few ids, so these are free.
const FIRST_ID: u64 = 512;
/// The distance between the ids of two copies. Batches and ERC721A also use the neighbours of an id.
const ID_STEP: u64 = 16;
/// No copy's id exceeds the original's by this much.
pub(super) const ID_RANGE: u64 = FIRST_ID + ID_STEP * USERS as u64;

#[derive(Clone, Debug, Default)]
pub(super) struct Plan<'a> {
    /// The accounts of which each copy has its own.
    pub(super) people: BTreeSet<Address>,
    /// Whether the original's sender makes all calls.
    pub(super) keeps_sender: bool,
    /// The keys of which each copy has its own.
    pub(super) ids: Vec<&'a Argument>,
    /// Whether the ids are consecutive, as in a bitmap.
    pub(super) has_dense_ids: bool,
    /// Whether the copies lack the flags that the call only reads, such as an exemption from fees.
    pub(super) drops_flags: bool,
    /// The numbers that `scale` changes.
    pub(super) amounts: Vec<&'a Argument>,
    pub(super) scale: Scale,
    /// Whether shared sums start as high as if each user had paid in what the call takes out.
    pub(super) tops_up: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Scale {
    #[default]
    Same,
    /// All copies together move less than the original, and so stay within its limits.
    Small,
    /// Each copy outbids the one before.
    Rising,
}

/// The account that replaces `person` in the copy of `user`.
pub(super) fn twin(person: Address, user: u8) -> Address {
    Address::from_word(keccak256([&person[..], &[user]].concat()))
}

impl Plan<'_> {
    pub(super) fn copy(&self, call: &Call, arguments: &[Argument], user: u8) -> Call {
        let replaced = |it: Address| if self.people.contains(&it) { twin(it, user) } else { it };
        let mut input = call.input.to_vec();
        self.replace_addresses(&mut input, user);
        let addresses = arguments
            .iter()
            .filter_map(|it| Some((it, replaced(it.address()?).into_word().into())));
        let ids = self
            .ids
            .iter()
            .map(|it| (*it, own_id(it, user, if self.has_dense_ids { 1 } else { ID_STEP })));
        let amounts = self.amounts.iter().map(|it| (*it, self.scaled(it.word, user)));
        for (argument, word) in addresses.chain(ids).chain(amounts) {
            input[argument.offset..][..32].copy_from_slice(&word.to_be_bytes::<32>());
        }
        Call {
            sender: if self.keeps_sender { call.sender } else { replaced(call.sender) },
            input: input.into(),
            value: self.scaled(call.value, user),
            ..*call
        }
    }

    /// A stored value of the original's caller, as the copy of `user` has it.
    pub(super) fn adapt(&self, value: U256, user: u8) -> U256 {
        let mut bytes = value.to_be_bytes::<32>();
        // A short address such as 0xBEEF could be an amount. It counts as an address only where an id has an owner.
        let owner = Address::from_word(bytes.into());
        if !self.ids.is_empty() && self.people.contains(&owner) {
            bytes[12..].copy_from_slice(&twin(owner, user)[..]);
        }
        self.replace_addresses(&mut bytes, user);
        U256::from_be_bytes(bytes)
    }

    /// Replaces long addresses at any position, such as in the inner calls of a multicall.
    fn replace_addresses(&self, bytes: &mut [u8], user: u8) {
        for person in self.people.iter().filter(|it| looks_like_address(it.into_word().into())) {
            for at in 0..bytes.len() {
                if bytes[at..].starts_with(&person[..]) {
                    bytes[at..][..20].copy_from_slice(&twin(*person, user)[..]);
                }
            }
        }
    }

    fn scaled(&self, amount: U256, user: u8) -> U256 {
        let parts = U256::from(2 * USERS);
        match self.scale {
            Scale::Small if amount >= parts => amount / parts,
            Scale::Rising => {
                (0..user).fold(amount, |it, _| it.saturating_add(it.div_ceil(U256::from(8))))
            }
            Scale::Same | Scale::Small => amount,
        }
    }
}

fn own_id(id: &Argument, user: u8, step: u64) -> U256 {
    if id.kind == Kind::Number {
        return id.word.wrapping_add(U256::from(FIRST_ID + step * u64::from(user)));
    }
    // Names may have to consist of letters.
    let mut bytes = id.word.to_be_bytes::<32>();
    bytes[..2].copy_from_slice(&[b"qxzj"[usize::from(user / 16)], b'b' + user % 16]);
    U256::from_be_bytes(bytes)
}
