//! Writes a scalar as digits that are never zero, so that all lanes take the same steps.
//!
//! The curve maps `(x, y)` to `(β x, y)` when it multiplies by `λ`. So `k P` is `k₁ P + k₂ (λ P)` for two halves
//! of about 128 bits, and needs half as many doublings (Gallant, Lambert and Vanstone, 2001). Both halves are odd
//! here. An odd number has exactly one form with odd, signed digits.

use alloy_primitives::{U256, U512, uint};

/// The absolute value of a half is below 2 to this power.
pub(super) const BITS: usize = 130;

/// `(A1, -MINUS_B1)` and `(A2, A1)` are short pairs `(a, b)` for which `a + b λ` is a multiple of the order. Only
/// `A2` is even.
const A1: U256 = uint!(0x3086d221a7d46bcde86c90e49284eb15_U256);
const MINUS_B1: U256 = uint!(0xe4437ed6010e88286f547fa90abfe4c3_U256);
const A2: U256 = uint!(0x114ca50f7a8e2f3f657c1108d9d44cfd8_U256);

/// `A1` and `MINUS_B1`, times 2³⁸⁴ and divided by the order.
const SCALED: [U256; 2] = uint!([
    0x3086d221a7d46bcde86c90e49284eb153daa8a1471e8ca7fe893209a45dbb031_U256,
    0xe4437ed6010e88286f547fa90abfe4c4221208ac9df506c61571b4ae8ac47f71_U256,
]);

/// The two halves of a scalar. A half `k` is stored as `(k + 2¹³⁰ - 1) / 2`, whose windows of bits give the digits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Halves([U256; 2]);

/// The odd number `2 index + 1`, or its negative.
#[derive(Clone, Copy, Debug)]
pub(super) struct Digit {
    pub(super) index: usize,
    pub(super) is_negative: bool,
}

impl Halves {
    /// Splits a scalar that is below the order.
    pub(super) fn of(scalar: U256) -> Self {
        // Rounding up or down decides on the parity of the halves. Either way, the error is hardly more than one
        // pair of each kind. So the halves stay near `A1 + A2` and `MINUS_B1 + A1` at most, which are below 2¹²⁹.
        let rounded = |scaled: U256, is_odd: bool| {
            let product: U512 = scalar.widening_mul(scaled);
            let [.., low, high] = product.into_limbs();
            let floor = U256::from_limbs([low, high, 0, 0]);
            floor + U256::from(floor.bit(0) != is_odd)
        };
        let (first, second) =
            (rounded(SCALED[0], !scalar.bit(0)), rounded(SCALED[1], scalar.bit(0)));
        // These operations wrap around, so a negative half is in two's complement.
        let halves = [scalar - first * A1 - second * A2, first * MINUS_B1 - second * A1];
        Self(halves.map(|half| {
            let stored = (half + (U256::ONE << BITS)) >> 1_usize;
            assert!(half.bit(0) && stored.bit_len() <= BITS, "a half is odd and short");
            stored
        }))
    }

    /// The digit of `half` that counts 2 to the power of `bit`. `width` divides [`BITS`] and `bit`, and is at
    /// most 16.
    #[inline(always)]
    pub(super) fn digit(&self, half: usize, bit: usize, width: usize) -> Digit {
        let limbs = self.0[half].as_limbs();
        let pair = u128::from(limbs[bit / 64]) | u128::from(limbs[bit / 64 + 1]) << 64;
        let window = (pair >> (bit % 64)) as usize;
        // The digit is `2 window - (2^width - 1)`.
        let middle = 1 << (width - 1);
        let is_negative = window & middle == 0;
        Digit { index: (if is_negative { !window } else { window }) & (middle - 1), is_negative }
    }
}
