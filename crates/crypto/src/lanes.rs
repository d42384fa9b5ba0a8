//! Vectors of 64-bit lanes. An algorithm is written once against [`Lanes`], and runs on each processor.
//!
//! The compiler uses vector instructions only within [`Lanes::enabled`]. Every function that works on lanes
//! must therefore be inlined into it, closures too. A function that is not inlined stays correct, but
//! calls each instruction as a function. For this reason, the algorithms use plain loops instead of iterator
//! adapters.

/// Defines methods that consist of instructions.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
macro_rules! instructions {
    ($(fn $name:ident($($parameters:tt)*) $(-> $result:ty)? $body:block)*) => {$(
        #[inline(always)]
        fn $name($($parameters)*) $(-> $result)? {
            // SAFETY: the processor has the instructions, by the invariant of the calling module. Loads and stores
            // are unaligned, and cover at most the 64 bytes of their `Words`.
            unsafe { $body }
        }
    )*};
}

#[cfg(target_arch = "aarch64")]
mod neon;
#[cfg(target_arch = "x86_64")]
mod x86;

#[cfg(target_arch = "aarch64")]
pub(crate) use neon::run;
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
    /// Whether [`add_low52`](Self::add_low52) and [`add_high52`](Self::add_high52) are single instructions. Otherwise
    /// they are a model of those, on which tests run.
    const HAS_IFMA: bool = false;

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

    #[inline(always)]
    fn xor_and_rotate(self, other: Self, bits: u32) -> Self {
        self.xor(other).rotate_left(bits)
    }

    /// This vector with one lane of `other`. `lane` is a constant.
    #[inline(always)]
    fn with_lane(self, lane: usize, other: Self) -> Self {
        let mut mask = [0; MAX_LANES];
        mask[lane] = u64::MAX;
        Self::load(&mask).select(other, self)
    }

    /// Adds the low 52 bits of a product. Only the low 52 bits of each factor count.
    #[inline(always)]
    fn add_low52(self, a: Self, b: Self) -> Self {
        self.add(product52(a, b).0)
    }

    /// Adds the high 52 bits of the same product.
    #[inline(always)]
    fn add_high52(self, a: Self, b: Self) -> Self {
        self.add(product52(a, b).1)
    }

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

/// The low and the high half of a product of 104 bits.
#[inline(always)]
fn product52<V: Lanes>(a: V, b: V) -> (V, V) {
    let mask = V::splat((1 << 26) - 1);
    let (a0, a1, b0, b1) = (a.and(mask), a.shr(26).and(mask), b.and(mask), b.shr(26).and(mask));
    let low = a0.mul32(b0);
    let middle = a0.mul32(b1).add(a1.mul32(b0)).add(low.shr(26));
    (low.and(mask).add(middle.and(mask).shl(26)), a1.mul32(b1).add(middle.shr(26)))
}

/// An algorithm on vectors of any type.
#[cfg_attr(target_arch = "aarch64", expect(dead_code, reason = "one vector type runs all kernels"))]
pub(crate) trait Kernel {
    type Output;
    /// Whether products take most of the time. Otherwise, bit operations do.
    const MULTIPLIES: bool;

    /// The number of lanes that the input can fill.
    fn lanes(&self) -> usize;

    /// Calls [`Lanes::enabled`] for its work on vectors.
    fn run<V: Lanes>(self) -> Self::Output;
}

/// Returns `None`, because this architecture has no vector code.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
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
