//! revm's stack, with its height in a register.
//!
//! *Invariant:* `base <= end <= base + STACK_LIMIT`, all within the allocation of `words`. The words from `base` to
//! `end` are initialised. Nothing but this type uses `words` until [`close`](Stack::close). Words that were
//! initialised stay so, which makes the old length of `words` valid after a panic.

#![expect(unsafe_code, reason = "a vector would store its length after each instruction")]

use alloy_primitives::U256;
use revm::interpreter::{self, STACK_LIMIT};

/// An open stack. Each method that returns `None` has changed nothing.
pub(super) struct Stack<'a> {
    words: &'a mut Vec<U256>,
    base: *mut U256,
    /// One past the top word.
    end: *mut U256,
}

impl<'a> Stack<'a> {
    /// Returns `None` unless the stack has room for [`STACK_LIMIT`] words, as revm's stacks do.
    #[inline(always)]
    pub(super) fn open(stack: &'a mut interpreter::Stack) -> Option<Self> {
        let words = stack.data_mut();
        if words.capacity() < STACK_LIMIT || words.len() > STACK_LIMIT {
            return None;
        }
        let base = words.as_mut_ptr();
        Some(Self { base, end: base.wrapping_add(words.len()), words })
    }

    /// Gives revm the new height.
    #[inline(always)]
    pub(super) fn close(self) {
        // SAFETY: by the invariant, these words are allocated and initialised.
        unsafe { self.words.set_len(self.end.offset_from_unsigned(self.base)) }
    }

    #[inline(always)]
    pub(super) fn is_full(&self) -> bool {
        self.end == self.base.wrapping_add(STACK_LIMIT)
    }

    /// The start of the top `count` words, which are initialised.
    #[inline(always)]
    fn last(&self, count: usize) -> Option<*mut U256> {
        let has_them = self.end.addr() - self.base.addr() >= count.checked_mul(size_of::<U256>())?;
        has_them.then(|| self.end.wrapping_sub(count))
    }

    /// The top `N` words. The topmost one is the last.
    #[inline(always)]
    pub(super) fn top<const N: usize>(&mut self) -> Option<&mut [U256; N]> {
        // SAFETY: the words are initialised, and the reference borrows the whole stack.
        self.last(N).map(|start| unsafe { &mut *start.cast() })
    }

    #[inline(always)]
    pub(super) fn pop<const N: usize>(&mut self) -> Option<()> {
        self.end = self.last(N)?;
        Some(())
    }

    #[inline(always)]
    pub(super) fn push(&mut self, word: U256) -> Option<()> {
        if self.is_full() {
            return None;
        }
        // SAFETY: `end` is below the limit, so it is allocated. The write initialises it.
        unsafe { self.end.write(word) };
        self.end = self.end.wrapping_add(1);
        Some(())
    }

    /// Replaces the two top words by a function of the topmost one and the next.
    #[inline(always)]
    pub(super) fn combine(&mut self, function: impl FnOnce(U256, U256) -> U256) -> Option<()> {
        let [next, top] = self.top()?;
        *next = function(*top, *next);
        self.pop::<1>()
    }

    /// Pushes a copy of the word at `position`, where the top is 1.
    #[inline(always)]
    pub(super) fn dup(&mut self, position: usize) -> Option<()> {
        let word = self.last(position.max(1))?;
        // SAFETY: `word` is the first of at least one initialised word.
        self.push(unsafe { word.read() })
    }

    /// Exchanges the top word with the one that is `depth` words below it.
    #[inline(always)]
    pub(super) fn swap(&mut self, depth: usize) -> Option<()> {
        let other = self.last(depth.checked_add(1)?)?;
        // SAFETY: these are the first and the last of at least one initialised word. They may be the same.
        unsafe { other.swap(self.end.sub(1)) };
        Some(())
    }
}
