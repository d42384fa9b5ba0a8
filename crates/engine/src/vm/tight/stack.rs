//! revm's stack, with its height in a register.
//!
//! *Invariant:* `words` has room for [`STACK_LIMIT`] words, and `limbs` points to them. `height` is a multiple of
//! [`LIMBS`] and at most [`FULL`], and that many limbs are initialised. Nothing but this type uses `words` until
//! [`close`](Stack::close). Limbs that were initialised stay so, which keeps the old length valid after a panic.
//!
//! All accesses are volatile, which makes the compiler move single limbs. It would otherwise mix in wider moves, and
//! a wide read must wait until the narrow writes before it have reached the cache.

#![expect(unsafe_code, reason = "a vector would store its length after each instruction")]

use alloy_primitives::U256;
use revm::interpreter::{self, STACK_LIMIT};

/// The limbs of a word. [`U256`] is a transparent wrapper around them.
const LIMBS: usize = WORD_HEIGHT as usize;
const WORD_HEIGHT: u16 = 4;
const FULL: usize = STACK_LIMIT * LIMBS;
const _: () = assert!(FULL <= u16::MAX as usize);
const _: () = assert!(size_of::<U256>() == size_of::<[u64; LIMBS]>());

/// An open stack. Each method that returns `None` has changed nothing. The top word has the depth 0.
pub(super) struct Stack<'a> {
    words: &'a mut Vec<U256>,
    limbs: *mut u64,
    /// In limbs, because processors scale an index by at most 8. The type differs from those of the gas and the program
    /// counter. The compiler would otherwise update two of them in one vector register, and extract both for each
    /// instruction.
    height: u16,
}

impl<'a> Stack<'a> {
    /// Returns `None` unless the stack has room for [`STACK_LIMIT`] words, as revm's stacks do.
    #[inline(always)]
    pub(super) fn open(stack: &'a mut interpreter::Stack) -> Option<Self> {
        let words = stack.data_mut();
        if words.capacity() < STACK_LIMIT || words.len() > STACK_LIMIT {
            return None;
        }
        let height = u16::try_from(words.len() * LIMBS).ok()?;
        Some(Self { limbs: words.as_mut_ptr().cast(), height, words })
    }

    #[inline(always)]
    const fn height(&self) -> usize {
        self.height as usize
    }

    /// Gives revm the new height.
    #[inline(always)]
    pub(super) fn close(self) {
        // SAFETY: by the invariant, these words are allocated and initialised.
        unsafe { self.words.set_len(self.height() / LIMBS) }
    }

    /// The number of words.
    #[inline(always)]
    pub(super) const fn len(&self) -> usize {
        self.height() / LIMBS
    }

    #[inline(always)]
    pub(super) const fn is_full(&self) -> bool {
        self.height() == FULL
    }

    #[inline(always)]
    pub(super) const fn has_room(&self, words: usize) -> bool {
        self.height() + words * LIMBS <= FULL
    }

    /// The first limb of the word at `depth`.
    #[inline(always)]
    fn index(&self, depth: u8) -> Option<usize> {
        self.height().checked_sub((usize::from(depth) + 1) * LIMBS)
    }

    #[inline(always)]
    pub(super) fn get(&self, depth: u8) -> Option<U256> {
        let index = self.index(depth)?;
        // SAFETY: the word is below the height, so its limbs are initialised.
        let limb = |at: usize| unsafe { self.limbs.add(index + at).read_volatile() };
        Some(U256::from_limbs([limb(0), limb(1), limb(2), limb(3)]))
    }

    #[inline(always)]
    pub(super) fn set(&mut self, depth: u8, word: U256) -> Option<()> {
        let index = self.index(depth)?;
        for (at, limb) in word.into_limbs().into_iter().enumerate() {
            // SAFETY: the word is below the height, so its limbs are allocated.
            unsafe { self.limbs.add(index + at).write_volatile(limb) };
        }
        Some(())
    }

    /// Removes the words down to `depth`.
    #[inline(always)]
    pub(super) fn pop(&mut self, depth: u8) -> Option<()> {
        self.height = self.height.checked_sub((u16::from(depth) + 1) * WORD_HEIGHT)?;
        Some(())
    }

    #[inline(always)]
    pub(super) fn push(&mut self, word: U256) -> Option<()> {
        if self.is_full() {
            return None;
        }
        for (at, limb) in word.into_limbs().into_iter().enumerate() {
            // SAFETY: the stack is not full, so it has room for this word. The writes initialise it.
            unsafe { self.limbs.add(self.height() + at).write_volatile(limb) };
        }
        self.height += WORD_HEIGHT;
        Some(())
    }

    /// Exchanges the top word with the one at `depth`.
    #[inline(always)]
    pub(super) fn swap(&mut self, depth: u8) -> Option<()> {
        let other = self.index(depth)?;
        for at in 0..LIMBS {
            // SAFETY: the stack has the word at `depth`, and so it has a top word. Both are initialised.
            unsafe {
                let (one, other) =
                    (self.limbs.add(self.height() - LIMBS + at), self.limbs.add(other + at));
                let limb = one.read_volatile();
                one.write_volatile(other.read_volatile());
                other.write_volatile(limb);
            }
        }
        Some(())
    }

    /// Replaces the two top words by a function of the topmost one and the next.
    #[inline(always)]
    pub(super) fn combine(&mut self, function: impl FnOnce(U256, U256) -> U256) -> Option<()> {
        let next = self.get(1)?;
        self.set(1, function(self.get(0)?, next))?;
        self.pop(0)
    }
}
