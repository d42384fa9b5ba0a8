//! The signature of a sequencer, in a form that keeps the block valid for any Ethereum client.
//!
//! The extra data of a header has no room for 64 bytes. So a signed block ends with four withdrawals
//! (EIP-4895) of nothing to the peg's contract, and their two indexes carry the signature. Execution
//! reads neither index.

use alloy_consensus::{Header, proofs::calculate_withdrawals_root};
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{B256, B512, keccak256};

use crate::peg::PEG_ADDRESS;

/// A sequencer's signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockSignature(pub B512);

impl BlockSignature {
    /// Takes the place of the signature while a new block executes.
    pub const PLACEHOLDER: Self = Self(B512::ZERO);

    /// What a sequencer signs: the whole header, with `credits` as its only withdrawals. The digest is the
    /// same before and after the signature is added.
    pub fn digest(header: &Header, credits: &[Withdrawal]) -> B256 {
        let withdrawals_root = Some(calculate_withdrawals_root(credits));
        let unsigned = Header { withdrawals_root, ..header.clone() }.hash_slow();
        keccak256([b"warpline block ", unsigned.as_slice()].concat())
    }

    /// The withdrawals that follow the credits of a signed block.
    pub fn withdrawals(&self) -> [Withdrawal; 4] {
        let (words, _) = self.0.as_chunks();
        std::array::from_fn(|at| Withdrawal {
            index: u64::from_be_bytes(words[2 * at]),
            validator_index: u64::from_be_bytes(words[2 * at + 1]),
            address: PEG_ADDRESS,
            amount: 0,
        })
    }
}

/// Divides the withdrawals of a block into its credits and its signature, if it has one.
pub fn split_signature(withdrawals: &[Withdrawal]) -> (&[Withdrawal], Option<BlockSignature>) {
    // No credit has the amount zero.
    let is_part = |it: &Withdrawal| it.amount == 0 && it.address == PEG_ADDRESS;
    match withdrawals.split_last_chunk::<4>() {
        Some((credits, parts)) if parts.iter().all(is_part) => {
            let words = parts.map(|it| [it.index.to_be_bytes(), it.validator_index.to_be_bytes()]);
            (credits, Some(BlockSignature(B512::from_slice(words.as_flattened().as_flattened()))))
        }
        _ => (withdrawals, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREDIT: Withdrawal =
        Withdrawal { index: 3, validator_index: 0, address: PEG_ADDRESS, amount: 10 };

    #[test]
    fn a_signature_hides_no_coins() {
        let signature = BlockSignature(keccak256("r").concat_const(keccak256("s")));
        let mut all = [&[CREDIT][..], &signature.withdrawals()].concat();
        assert_eq!(split_signature(&all), (&[CREDIT][..], Some(signature)));
        all[2].amount = 1;
        assert_eq!(split_signature(&all), (&all[..], None));
    }

    #[test]
    fn the_digest_covers_header_and_credits() {
        let header = Header::default();
        let digest = BlockSignature::digest(&header, &[CREDIT]);
        let signed = Header { withdrawals_root: Some(keccak256("root")), ..header.clone() };
        assert_eq!(BlockSignature::digest(&signed, &[CREDIT]), digest);
        assert_ne!(BlockSignature::digest(&header, &[]), digest);
        assert_ne!(BlockSignature::digest(&Header { gas_used: 1, ..header }, &[CREDIT]), digest);
    }
}
