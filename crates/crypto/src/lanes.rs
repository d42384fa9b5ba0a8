//! Vectors of 64-bit lanes. An algorithm is written once against [`Lanes`], and runs on each processor.
//!
//! The compiler uses vector instructions only within [`Lanes::enabled`]. Every function that works on lanes
//! must therefore be inlined into it, closures too. A function that is not inlined stays correct, but
//! calls each instruction as a function. For this reason, the algorithms use plain loops instead of iterator
//! adapters.

#[cfg(target_arch = "x86_64")]
mod x86;

#[cfg(target_arch = "x86_64")]
pub(crate) use x86::run;

/// The most lanes of any vector.
pub(crate) const MAX_LANES: usize = 8;

/// A number for each lane. Vectors with fewer lanes use the first ones.
pub(crate) type Words = [u64; MAX_LANES];

/// A vector of unsigned 64-bit numbers. Each operation works on all lanes.
pub(crate) trait Lanes: Copy {
    /// The number of lanes.
    const COUNT: usize;

    /// Calls `work` in a function of its own, which may use this vector's instructions.
    fn enabled<T>(work: impl FnOnce() -> T) -> T;

    fn splat(word: u64) -> Self;
    fn load(words: &Words) -> Self;
    fn store(self, words: &mut Words);

    fn add(self, other: Self) -> Self;
    fn sub(self, other: Self) -> Self;
    /// The product of the low 32 bits of both numbers.
    fn mul32(self, other: Self) -> Self;
    fn and(self, other: Self) -> Self;
    fn xor(self, other: Self) -> Self;
    /// `bits` is a constant below 64, as for the other shifts.
    fn shl(self, bits: u32) -> Self;
    fn shr(self, bits: u32) -> Self;
    /// `!self & other`.
    fn and_not(self, other: Self) -> Self;
    /// `set` in the lanes where all bits of `self` are set, and `clear` where none is.
    fn select(self, set: Self, clear: Self) -> Self;
    fn rotate_left(self, bits: u32) -> Self;

    /// The same value, hidden from the optimiser. Without this, the optimiser computes all products of a
    /// long sum first, and runs out of registers.
    fn opaque(self) -> Self;

    /// The same reference. If registers are scarce, it is hidden from the optimiser. Instructions then read their
    /// operands through it, instead of keeping copies on the stack.
    #[inline(always)]
    fn in_memory<T>(value: &T) -> &T {
        value
    }
}

/// An algorithm on vectors of any type.
pub(crate) trait Kernel {
    type Output;

    /// The number of lanes that the input can fill.
    fn lanes(&self) -> usize;

    /// Runs within [`Lanes::enabled`].
    fn run<V: Lanes>(self) -> Self::Output;
}

/// Returns `None`, because this architecture has no vector code.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn run<K: Kernel>(_: crate::Simd, _: K) -> Option<K::Output> {
    None
}

/// Repeats a block for each number, so that the numbers are constants.
macro_rules! unroll {
    ($name:ident in [$($value:literal)*] $body:block) => {
        $({
            let $name: usize = $value;
            $body
        })*
    };
}
pub(crate) use unroll;
