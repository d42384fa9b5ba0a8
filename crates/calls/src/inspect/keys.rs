//! Records the bytes that contracts hash to get their slots, so that a reader can be shown the key of
//! a mapping in place of a hash.

use std::collections::BTreeMap;

use alloy_primitives::{Address, Bytes, U256, keccak256};
use revm::{
    Inspector,
    bytecode::opcode,
    interpreter::{
        CallInputs, CallOutcome, CreateInputs, CreateOutcome, Interpreter,
        interpreter_types::{InputsTr as _, Jumps as _},
    },
    state::EvmState,
};

use super::sites::Sites;

/// Longer hashed data is not recorded. A slot is the hash of a key and one word.
const MAX_PREIMAGE: usize = 256;
/// Maximum number of hashes that are recorded for a transaction.
const MAX_HASHES: usize = 1 << 16;
/// A slot belongs to a hash if it follows the hash by a number of at most this many bits.
const INDEX_BITS: usize = 64;

/// How transactions have computed their storage slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlotKeys {
    /// The hashed bytes, by their hash, for the hashes that lead to accessed slots.
    pub preimages: BTreeMap<U256, Vec<u8>>,
    /// The codes that ran on the storage of each account, in the order of their first run. A proxy
    /// has several.
    pub codes: BTreeMap<Address, Vec<Bytes>>,
    /// The changed slots, each with its value before and after.
    pub changes: BTreeMap<(Address, U256), [U256; 2]>,
    /// Where one transaction makes its changes. Merged keys have none.
    #[doc(hidden)]
    pub sites: Sites,
}

impl SlotKeys {
    /// Combines the keys of consecutive transactions.
    pub fn merged(transactions: Vec<Self>) -> Self {
        let mut all = Self::default();
        for Self { preimages, codes, changes, .. } in transactions {
            all.preimages.extend(preimages);
            for (address, codes) in codes {
                codes.into_iter().for_each(|code| all.add_code(address, code));
            }
            for (slot, values) in changes {
                all.changes.entry(slot).or_insert(values)[1] = values[1];
            }
        }
        all.changes.retain(|_, [before, after]| before != after);
        all
    }

    /// The codes that ran on the storage of an account.
    pub fn codes_of(&self, address: Address) -> &[Bytes] {
        self.codes.get(&address).map_or(&[], Vec::as_slice)
    }

    fn add_code(&mut self, address: Address, code: Bytes) {
        let codes = self.codes.entry(address).or_default();
        if !codes.contains(&code) {
            codes.push(code);
        }
    }
}

/// The inspector that records the [`SlotKeys`] of a transaction.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct SlotRecorder {
    /// All hashes, also those of signatures and of other data.
    hashes: BTreeMap<U256, Vec<u8>>,
    keys: SlotKeys,
}

impl SlotRecorder {
    /// Keeps the hashes that lead to the slots in `state`.
    #[expect(clippy::iter_over_hash_type, reason = "the results are sorted maps")]
    pub fn finish(self, state: &EvmState) -> SlotKeys {
        let (Self { hashes, mut keys }, mut slots) = (self, Vec::new());
        for (address, account) in state {
            if let Some(code) = account.info.code.as_ref().filter(|_| account.is_created()) {
                keys.add_code(*address, code.original_bytes());
            }
            for (slot, value) in &account.storage {
                slots.push(*slot);
                if value.is_changed() {
                    let values = [value.original_value(), value.present_value()];
                    keys.changes.insert((*address, *slot), values);
                }
            }
        }
        while let Some(slot) = slots.pop() {
            if let Some((hash, bytes)) = hashes.range(..=slot).next_back()
                && (slot - *hash).bit_len() <= INDEX_BITS
                && keys.preimages.insert(*hash, bytes.clone()).is_none()
            {
                // Solidity hashes the enclosing slot last, Vyper first.
                let words = bytes.first_chunk::<32>().into_iter().chain(bytes.last_chunk::<32>());
                slots.extend(words.map(|word| U256::from_be_bytes(*word)));
            }
        }
        keys
    }
}

impl<CTX> Inspector<CTX> for SlotRecorder {
    fn initialize_interp(&mut self, interpreter: &mut Interpreter, _: &mut CTX) {
        // A constructor has no code address. Its result is taken from the final state.
        if interpreter.input.bytecode_address().is_some() {
            let code = interpreter.bytecode.original_bytes();
            self.keys.sites.begin(code.clone());
            self.keys.add_code(interpreter.input.target_address(), code);
        }
    }

    fn call(&mut self, _: &mut CTX, _: &mut CallInputs) -> Option<CallOutcome> {
        self.keys.sites.enter();
        None
    }

    fn call_end(&mut self, _: &mut CTX, _: &CallInputs, _: &mut CallOutcome) {
        self.keys.sites.leave();
    }

    fn create(&mut self, _: &mut CTX, _: &mut CreateInputs) -> Option<CreateOutcome> {
        self.keys.sites.enter();
        None
    }

    fn create_end(&mut self, _: &mut CTX, _: &CreateInputs, _: &mut CreateOutcome) {
        self.keys.sites.leave();
    }

    fn step(&mut self, interpreter: &mut Interpreter, _: &mut CTX) {
        self.keys.sites.step(interpreter);
        if interpreter.bytecode.opcode() != opcode::KECCAK256 || self.hashes.len() >= MAX_HASHES {
            return;
        }
        let [.., length, offset] = interpreter.stack.data()[..] else { return };
        let (offset, length) = (offset.saturating_to::<usize>(), length.saturating_to::<usize>());
        // The instruction has not run yet, so it may still have to expand the memory.
        if length <= MAX_PREIMAGE && offset.saturating_add(length) <= interpreter.memory.len() {
            let bytes = interpreter.memory.slice_len(offset, length).to_vec();
            self.hashes.insert(keccak256(&bytes).into(), bytes);
        }
    }
}
