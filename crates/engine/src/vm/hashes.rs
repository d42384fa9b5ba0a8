//! A cache of Keccak hashes.
//!
//! Contracts find the entries of mappings by hashes, and a bloom needs a hash for the address and for each
//! topic of every log. In real blocks, more than half of these hashes have been computed before: those of
//! the same few tokens, events and accounts. So each thread keeps the last ones, until the next block.

use std::cell::RefCell;

use alloy_evm::{Database, eth::EthEvmContext};
use alloy_primitives::{B256, Bloom, BloomInput, Log};
use revm::{
    bytecode::opcode::KECCAK256,
    context::Cfg as _,
    handler::instructions::EthInstructions,
    interpreter::{
        Instruction, InstructionContext, InstructionExecResult, gas, instructions::system,
        interpreter::EthInterpreter,
    },
};
use smallvec::SmallVec;
use warpline_crypto::{keccak256, keccak256_each};

/// The number of hashes that a thread keeps.
const ENTRIES: usize = 1 << ENTRY_BITS;
const ENTRY_BITS: u32 = 10;

/// The maximum length of an input whose hash is kept, in bytes: the key and the place of a mapping.
const LONGEST: usize = 64;

/// The number of unknown inputs that a bloom hashes at once, in vector lanes. Wider vectors would lower the clock
/// of some processors for the whole execution.
const TOGETHER: usize = 4;

/// The bloom of `logs`, for a receipt. The calling thread remembers the hashes of frequent addresses and topics.
pub fn bloom_of(logs: &[Log]) -> Bloom {
    let mut bloom = Bloom::ZERO;
    if logs.is_empty() {
        return bloom;
    }
    let mut inputs = logs.iter().flat_map(|log| {
        std::iter::once(log.address.as_slice()).chain(log.topics().iter().map(B256::as_slice))
    });
    HASHES.with_borrow_mut(|hashes| {
        loop {
            let mut unknown = SmallVec::<&[u8], TOGETHER>::new();
            while unknown.len() < TOGETHER
                && let Some(input) = inputs.next()
            {
                match hashes.get(input) {
                    Some(hash) => bloom.accrue(BloomInput::Hash(hash)),
                    None if unknown.contains(&input) => {}
                    None => unknown.push(input),
                }
            }
            match unknown.as_slice() {
                [] => return bloom,
                [input] => bloom.accrue(BloomInput::Hash(hashes.of(input))),
                _ => {
                    for (input, hash) in unknown.iter().zip(keccak256_each(&unknown)) {
                        hashes.insert(input, hash);
                        bloom.accrue(BloomInput::Hash(hash));
                    }
                }
            }
        }
    })
}

/// Replaces the instruction `KECCAK256`, and forgets all hashes of this thread.
pub(super) fn install<DB: Database>(
    instructions: &mut EthInstructions<EthInterpreter, EthEvmContext<DB>>,
) {
    HASHES.with_borrow_mut(Hashes::forget);
    instructions.instruction_table_mut()[usize::from(KECCAK256)] =
        Instruction::new(keccak256_of_memory);
}

/// Does the same as revm's instruction, to which it leaves all unusual cases.
fn keccak256_of_memory<DB: Database>(
    context: InstructionContext<'_, EthEvmContext<DB>, EthInterpreter>,
) -> InstructionExecResult {
    let InstructionContext { interpreter, host } = context;
    let operand =
        |depth| interpreter.stack.peek(depth).ok().and_then(|it| usize::try_from(it).ok());
    if let (Some(offset), Some(len @ 1..)) = (operand(0), operand(1))
        && offset.checked_add(len).is_some_and(|end| end <= interpreter.memory.len())
    {
        gas!(interpreter, host.cfg.gas_params().keccak256_cost(len));
        let bytes = interpreter.memory.slice_len(offset, len);
        let hash = match len {
            ..=LONGEST => HASHES.with_borrow_mut(|hashes| hashes.of(&bytes)),
            _ => keccak256(&*bytes),
        };
        drop(bytes);
        interpreter.stack.pop()?;
        return interpreter.stack.set(0, hash.into());
    }
    system::keccak256(InstructionContext { interpreter, host })
}

thread_local! {
    static HASHES: RefCell<Hashes> = RefCell::default();
}

/// The last hashes, by a few bits of their inputs. Crafted inputs that displace each other only lose the
/// benefit of this cache.
#[derive(Debug)]
struct Hashes {
    entries: Vec<Entry>,
    /// Entries of other blocks do not count. So a measured execution does not profit from the one before.
    block: u32,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    input: [u8; LONGEST],
    len: usize,
    block: u32,
    hash: B256,
}

impl Default for Hashes {
    fn default() -> Self {
        let empty = Entry { input: [0; LONGEST], len: 0, block: 0, hash: B256::ZERO };
        Self { entries: vec![empty; ENTRIES], block: 1 }
    }
}

impl Hashes {
    fn forget(&mut self) {
        match self.block.checked_add(1) {
            Some(next) => self.block = next,
            None => *self = Self::default(),
        }
    }

    /// The hash of at most [`LONGEST`] bytes.
    fn of(&mut self, input: &[u8]) -> B256 {
        self.get(input).unwrap_or_else(|| {
            let hash = keccak256(input);
            self.insert(input, hash);
            hash
        })
    }

    fn get(&self, input: &[u8]) -> Option<B256> {
        let entry = &self.entries[place_of(input)];
        (entry.block == self.block && entry.input[..entry.len] == *input).then_some(entry.hash)
    }

    fn insert(&mut self, input: &[u8], hash: B256) {
        let entry = &mut self.entries[place_of(input)];
        entry.input[..input.len()].copy_from_slice(input);
        (entry.len, entry.block, entry.hash) = (input.len(), self.block, hash);
    }
}

/// The index of the entry for `input`. It depends on the last eight bytes of each word, where most inputs differ.
fn place_of(input: &[u8]) -> usize {
    let mixed = input.chunks(32).fold(input.len() as u64, |mixed, word| {
        let last = word.last_chunk().map_or(0, |last| u64::from_le_bytes(*last));
        (mixed.rotate_left(32) ^ last).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    });
    (mixed >> (u64::BITS - ENTRY_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, U256};

    use super::*;

    #[test]
    fn a_bloom_is_that_of_the_logs_whatever_was_remembered_before() {
        let address = Address::with_last_byte;
        // As many words as fill the memory several times over, each as an address and as a topic.
        let log = |n: u64| {
            let word = B256::from(U256::from(n % 3000));
            let topics = vec![address(7).into_word(), word, Address::from_word(word).into_word()];
            Log::new_unchecked(Address::from_word(word), topics, Default::default())
        };
        for n in 0..10_000 {
            let logs = [log(n), log(n * 7), log(n / 2)];
            assert_eq!(bloom_of(&logs), logs.iter().collect::<Bloom>(), "{n}");
        }
        assert_eq!(bloom_of(&[]), Bloom::ZERO);
    }

    #[test]
    fn inputs_of_all_lengths_have_their_own_hashes() {
        let mut hashes = Hashes { block: u32::MAX - 2, ..Hashes::default() };
        for _ in 0..5 {
            for byte in [0, 1, 255] {
                for len in (0..=LONGEST).chain(0..=LONGEST) {
                    let input = vec![byte; len];
                    assert_eq!(hashes.of(&input), keccak256(&input), "{len} times {byte}");
                }
            }
            hashes.forget();
        }
    }
}
