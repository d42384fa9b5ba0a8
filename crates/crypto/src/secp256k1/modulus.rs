//! Scalar arithmetic modulo the two primes of the curve, for the few steps that run outside the lanes.

use alloy_primitives::{U256, uint};

/// The number of points on the curve (SEC 2, section 2.4.1).
pub(super) const ORDER: Modulus = Modulus::new(
    uint!(0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141_U256),
    uint!(0x9d671cd581c69bc5e697f5e45bcd07c6741496c20e7cf878896cf21467d7d140_U256),
);

/// The size of the field, 2²⁵⁶ - 2³² - 977.
pub(super) const PRIME: Modulus = Modulus::new(
    uint!(0xfffffffffffffffffffffffffffffffffffffffffffffffffffffffefffffc2f_U256),
    uint!(0x1000007a2000e90a1_U256),
);

/// A prime above 2²⁵⁵. The *Montgomery form* of a number is its product with 2²⁵⁶.
#[derive(Clone, Copy, Debug)]
pub(super) struct Modulus {
    pub(super) value: U256,
    /// 2⁵¹² modulo the prime.
    radix_squared: U256,
    /// `-1 / value` modulo 2⁶⁴.
    minus_inverse: u64,
}

impl Modulus {
    const fn new(value: U256, radix_squared: U256) -> Self {
        // Each step of Newton's method doubles the number of correct bits.
        let (low, mut inverse, mut bits) = (value.as_limbs()[0], 1_u64, 1);
        while bits < 64 {
            inverse = inverse.wrapping_mul(2_u64.wrapping_sub(low.wrapping_mul(inverse)));
            bits *= 2;
        }
        Self { value, radix_squared, minus_inverse: inverse.wrapping_neg() }
    }

    /// The remainder of any number.
    pub(super) fn reduce(&self, number: U256) -> U256 {
        number.checked_sub(self.value).unwrap_or(number)
    }

    /// The negative of a reduced number.
    pub(super) fn negate(&self, number: U256) -> U256 {
        self.reduce(self.value - number)
    }

    /// The product of two reduced numbers, of which `montgomery` is in Montgomery form. The result has the form of
    /// `number`.
    pub(super) fn multiply(&self, number: U256, montgomery: U256) -> U256 {
        number.mul_redc(montgomery, self.value, self.minus_inverse)
    }

    /// The inverse of each number, in Montgomery form, for the cost of one inversion.
    ///
    /// # Panics
    /// If a number is zero. All must be reduced.
    pub(super) fn inverses(&self, mut numbers: Vec<U256>) -> Vec<U256> {
        let mut products = Vec::with_capacity(numbers.len());
        let mut product = U256::ONE;
        for number in &numbers {
            products.push(product);
            product = self.multiply(product, *number);
        }
        let inverse = product.inv_mod(self.value).expect("no factor is zero");
        let mut inverse = self.multiply(inverse, self.radix_squared);
        for (number, before) in numbers.iter_mut().zip(products).rev() {
            (*number, inverse) = (self.multiply(inverse, before), self.multiply(inverse, *number));
        }
        numbers
    }
}
