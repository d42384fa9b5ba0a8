//! Analysed code by hash, shared between transactions, workers and blocks.

use std::hint::select_unpredictable;

use alloy_primitives::{B256, Bytes, map::B256Map};
use parking_lot::{Mutex, RwLock};
use revm::{
    bytecode::{
        Bytecode, JumpTable,
        opcode::{JUMPDEST, PUSH0, PUSH1, PUSH32, STOP},
    },
    primitives::KECCAK_EMPTY,
};
use warpline_primitives::StateSource;

const SHARDS: usize = 16;
/// The bytes after analysed code: room for the longest immediate, and an instruction that ends the frame.
const PADDING: [u8; 33] = [STOP; 33];

/// Analyses `code` for revm.
///
/// Code that looks like a broken delegation (EIP-7702) is ordinary code: it is older than the rule
/// that forbids such a beginning (EIP-3541).
pub fn analysed(code: Bytes) -> Bytecode {
    Bytecode::new_raw_checked(code.clone()).unwrap_or_else(|_| Bytecode::new_legacy(code))
}

/// As [`analysed`], in a time that does not depend on the contents.
///
/// revm branches on each instruction. A cold call pays no gas for the analysis, so code that defeats the processor's
/// branch prediction would be the slowest gas.
fn analysed_evenly(code: Bytes) -> Bytecode {
    // A delegation starts with this byte.
    if matches!(code.first(), None | Some(0xef)) {
        return analysed(code);
    }
    let padded = [&code[..], &PADDING].concat();
    let lengths: [u8; 256] = std::array::from_fn(|op| match u8::try_from(op) {
        Ok(op @ PUSH1..=PUSH32) => op - PUSH0,
        _ => 0,
    });
    let mut immediates = 0_u32;
    let destinations = |bytes: &[u8; 8]| {
        bytes.iter().zip(0..).fold(0, |bits, (&byte, at)| {
            let (rest, is_instruction) = immediates.overflowing_sub(1);
            immediates =
                select_unpredictable(is_instruction, lengths[usize::from(byte)].into(), rest);
            bits | u8::from(is_instruction & (byte == JUMPDEST)) << at
        })
    };
    let jumps: Vec<u8> =
        padded.as_chunks().0[..code.len().div_ceil(8)].iter().map(destinations).collect();
    assembled(padded.into(), JumpTable::from_slice(&jumps, code.len()))
}

/// The code with as many bytes of `padded` as `jumps` has bits.
#[expect(unsafe_code, reason = "revm has no safe way to take an analysis")]
fn assembled(padded: Bytes, jumps: JumpTable) -> Bytecode {
    assert_eq!(padded[jumps.len()..], PADDING);
    // SAFETY: each jump ends within the code. The padding has the immediate of any instruction that starts there, and
    // a STOP after it. So the interpreter never reads beyond `padded`.
    unsafe { Bytecode::new_analyzed(padded, jumps.len(), jumps) }
}

/// `code` with a reference counter of its own. Both share the bytes, which no thread writes.
fn counted_apart(code: &Bytecode) -> Bytecode {
    match code.legacy_jump_table() {
        Some(jumps) if code.bytecode()[code.len()..] == PADDING => {
            assembled(code.bytecode().clone(), jumps.clone())
        }
        _ => analysed(code.original_bytes()),
    }
}

/// A cache of analysed code.
///
/// Entries never become wrong, because the analysis is a pure function of the code and the key is
/// its hash. Memory is the only limit: a full shard is emptied.
#[derive(Debug)]
pub(crate) struct CodeCache {
    shards: [RwLock<Shard>; SHARDS],
    shard_bytes: usize,
    /// The copies of workers that are idle.
    own: Vec<Mutex<Option<OwnCodes>>>,
    own_bytes: usize,
}

#[derive(Debug, Default)]
struct Shard {
    codes: B256Map<Bytecode>,
    bytes: usize,
}

impl CodeCache {
    /// A cache of about `bytes` bytes of code. One half is for the copies of the `workers`.
    pub(crate) fn new(bytes: usize, workers: usize) -> Self {
        Self {
            shards: std::array::from_fn(|_| RwLock::default()),
            shard_bytes: bytes / 2 / SHARDS,
            own: std::iter::repeat_with(Mutex::default).take(workers).collect(),
            own_bytes: bytes / 2 / workers.max(1),
        }
    }

    /// Takes the copies of a worker. They are empty if it has none yet, or executes two blocks at
    /// once.
    pub(crate) fn take_own(&self, worker: usize) -> OwnCodes {
        let own = self.own.get(worker).and_then(|own| own.lock().take());
        own.unwrap_or_else(|| OwnCodes::new(self.own_bytes))
    }

    /// Keeps the copies of a worker for the next block.
    pub(crate) fn keep_own(&self, worker: usize, codes: OwnCodes) {
        if let Some(own) = self.own.get(worker) {
            *own.lock() = Some(codes);
        }
    }

    /// The analysed code of `hash`. Reads it from `source` if it is not cached, or if `source` lacks it: an incomplete
    /// witness must not pass because of an earlier block.
    ///
    /// # Panics
    /// If `source` answers with empty code, as some of revm's databases do for an unknown hash. Its type of error has
    /// no value for that.
    pub(crate) fn get<S: StateSource>(&self, hash: B256, source: &S) -> Result<Bytecode, S::Error> {
        let shard = &self.shards[usize::from(hash[0]) % SHARDS];
        if !source.lacks_code(hash)
            && let Some(code) = shard.read().codes.get(&hash)
        {
            return Ok(code.clone());
        }
        let code = analysed_evenly(source.code(hash)?);
        assert!(
            !code.is_empty() || hash == KECCAK_EMPTY || hash.is_zero(),
            "the state source has returned empty code for the hash {hash}: it must return that code, or an error"
        );
        let mut shard = shard.write();
        if shard.bytes > self.shard_bytes {
            *shard = Shard::default();
        }
        shard.bytes += code.len();
        shard.codes.insert(hash, code.clone());
        Ok(code)
    }
}

/// The copies of code that one worker runs.
///
/// revm counts references to code, several times for each call. If all workers used the same copy,
/// the counter of a popular contract would constantly move between the caches of the cores. The
/// same holds for the empty code, which every plain account refers to.
#[derive(Debug)]
pub(crate) struct OwnCodes {
    codes: B256Map<Bytecode>,
    empty: Bytecode,
    bytes: usize,
    most_bytes: usize,
}

impl OwnCodes {
    /// No copies yet, with a limit of about `bytes` bytes.
    fn new(bytes: usize) -> Self {
        Self { codes: B256Map::default(), empty: empty(), bytes: 0, most_bytes: bytes }
    }

    /// The empty code.
    pub(crate) fn empty(&self) -> Bytecode {
        self.empty.clone()
    }

    /// The copy of the code that `source` has for `hash`, if there is one.
    pub(crate) fn copy(&self, hash: B256, source: &impl StateSource) -> Option<Bytecode> {
        if hash == KECCAK_EMPTY {
            return Some(self.empty());
        }
        self.codes.get(&hash).filter(|_| !source.lacks_code(hash)).cloned()
    }

    /// The analysed code of `hash`. Copies it from `shared` or `source` if there is no copy yet.
    pub(crate) fn get<S: StateSource>(
        &mut self,
        hash: B256,
        shared: &CodeCache,
        source: &S,
    ) -> Result<Bytecode, S::Error> {
        if let Some(code) = self.copy(hash, source) {
            return Ok(code);
        }
        let code = counted_apart(&shared.get(hash, source)?);
        if self.bytes > self.most_bytes {
            self.codes.clear();
            self.bytes = 0;
        }
        self.bytes += code.len();
        self.codes.insert(hash, code.clone());
        Ok(code)
    }
}

impl Default for OwnCodes {
    /// No copies, with a limit of 0.
    fn default() -> Self {
        Self::new(0)
    }
}

/// A new copy of the empty code.
fn empty() -> Bytecode {
    assembled(Bytes::copy_from_slice(&PADDING), JumpTable::default())
}

#[cfg(test)]
mod tests {
    use warpline_primitives::MemoryState;

    use super::*;

    #[test]
    fn empty_code_is_empty() {
        assert_eq!(empty(), Bytecode::new());
        assert_eq!((empty().len(), empty().is_empty()), (0, true));
        assert!(empty().bytecode().starts_with(Bytecode::new().bytecode()));
        assert_eq!(empty().hash_slow(), KECCAK_EMPTY);
    }

    #[test]
    fn each_prefix_of_random_code_has_the_jump_destinations_of_revm() {
        for seed in 0..=u8::MAX {
            let noise = (0..4).flat_map(|at| alloy_primitives::keccak256([seed, at]).0);
            let code: Bytes = [seed]
                .into_iter()
                .chain(noise.map(|it| [it, JUMPDEST, PUSH1][usize::from(it % 3)]))
                .collect();
            let delegation = Bytecode::new_eip7702([seed; 20].into()).original_bytes();
            for code in (0..code.len()).map(|len| code.slice(..len)).chain([delegation]) {
                let (found, expected) =
                    (counted_apart(&analysed_evenly(code.clone())), analysed(code.clone()));
                assert_eq!((found.kind(), found.original_bytes()), (expected.kind(), code.clone()));
                assert_eq!(found.legacy_jump_table(), expected.legacy_jump_table(), "{code}");
                assert!(found.bytecode().starts_with(expected.bytecode()), "{code}");
            }
        }
    }

    /// A state with `count` codes of 100 bytes each, and their hashes.
    fn codes(count: u8) -> (MemoryState, Vec<B256>) {
        let mut state = MemoryState::default();
        let hashes = (0..count).map(|n| state.insert_code(Bytes::from(vec![n; 100]))).collect();
        (state, hashes)
    }

    #[test]
    fn a_worker_that_comes_back_finds_its_own_copies() {
        let (state, hashes) = codes(1);
        let hash = hashes[0];
        let cache = CodeCache::new(1 << 20, 2);
        let mut own = cache.take_own(0);
        let first = own.get(hash, &cache, &state).unwrap();
        let empty = own.empty();
        // The worker holds its copies, so a second block gets new ones.
        let besides = cache.take_own(0).get(hash, &cache, &state).unwrap();
        let of_another = cache.take_own(1).get(hash, &cache, &state).unwrap();
        cache.keep_own(0, own);
        let shared = cache.get(hash, &state).unwrap();
        for other in [&besides, &of_another, &shared] {
            assert_eq!(*other, first);
            assert!(!std::ptr::eq(other.bytecode(), first.bytecode()), "the counters differ");
            assert_eq!(other.bytecode().as_ptr(), first.bytecode().as_ptr());
        }
        let mut own = cache.take_own(0);
        let again = own.get(hash, &cache, &state).unwrap();
        assert!(std::ptr::eq(again.bytecode(), first.bytecode()));
        assert_eq!(own.empty().bytecode().as_ptr(), empty.bytecode().as_ptr());
    }

    #[test]
    fn a_workers_own_copies_are_bounded() {
        let (state, hashes) = codes(100);
        // Two workers share one half: 1000 bytes each.
        let cache = CodeCache::new(4000, 2);
        let mut most = 0;
        for hash in hashes {
            let mut own = cache.take_own(1);
            own.get(hash, &cache, &state).unwrap();
            let held: usize = own.codes.values().map(Bytecode::len).sum();
            assert_eq!(held, own.bytes);
            assert!(own.codes.contains_key(&hash), "the newest is kept");
            most = most.max(held);
            cache.keep_own(1, own);
        }
        // The copies are dropped once they exceed the limit, here by one code.
        assert_eq!(most, 1100);
    }
}
