//! The seller's rules for tips and links.

use alloy_primitives::{B256, Signature};
use alloy_sol_types::{Eip712Domain, SolStruct as _, SolValue as _};
use warpline_crypto::{keccak256_each, recover_signers};

use crate::{
    chain::{Claim, channelsReturn as Funding},
    wire::{LENGTH, LINK, PRICE, TIP},
};

pub(crate) struct Book {
    domain: Eip712Domain,
    funding: Vec<Funding>,
    /// The newest link of each channel.
    newest: Vec<Option<Claim>>,
}

impl Book {
    pub(crate) fn new(domain: Eip712Domain, funding: Vec<Funding>) -> Self {
        Self { domain, newest: vec![None; funding.len()], funding }
    }

    pub(crate) fn claims(&self) -> Vec<Claim> {
        self.newest.iter().flatten().cloned().collect()
    }

    /// Returns whether each record is accepted.
    pub(crate) fn take(&mut self, size: usize, records: &[u8]) -> Vec<bool> {
        if size == LINK {
            let links = records.as_chunks().0;
            return links
                .iter()
                .zip(keccak256_each(links))
                .map(|(link, hash)| self.pay(link, hash))
                .collect();
        }
        let tips = Vec::from_iter(
            records.chunks(TIP).map(|it| Claim::abi_decode_validate(it).unwrap_or_default()),
        );
        let signed = |it: &Claim| {
            (
                Signature::new(it.r.into(), it.s.into(), it.v == 28),
                it.terms.eip712_signing_hash(&self.domain),
            )
        };
        let signers = recover_signers(&Vec::from_iter(tips.iter().map(signed)));
        let start = |(tip, signer): (Claim, _)| {
            let is_signed = self
                .funding
                .get(tip.terms.channel as usize)
                .is_some_and(|it| Some(it.signer) == signer);
            is_signed && matches!(tip.v, 27 | 28) && self.continues(&tip) && self.restore(tip)
        };
        tips.into_iter().zip(signers).map(start).collect()
    }

    /// Takes a tip from the seller's own log. Returns whether its channel exists.
    pub(crate) fn restore(&mut self, claim: Claim) -> bool {
        self.newest.get_mut(claim.terms.channel as usize).map(|it| *it = Some(claim)).is_some()
    }

    /// Whether a new chain starts at the present total, and stays within the deposit.
    fn continues(&self, Claim { terms, count, link, .. }: &Claim) -> bool {
        let (funding, newest) =
            (&self.funding[terms.channel as usize], &self.newest[terms.channel as usize]);
        let total = newest
            .as_ref()
            .map_or(funding.claimed, |it| it.terms.baseTotal + u64::from(it.count) * PRICE);
        (terms.baseTotal, terms.unitPrice, *count, *link) == (total, PRICE, 0, terms.tip)
            && terms.length <= LENGTH
            && funding.endsAt.is_zero()
            && u64::from(terms.length) * PRICE <= funding.deposit.saturating_sub(total)
    }

    fn pay(&mut self, &[a, b, c, d, link @ ..]: &[u8; LINK], hash: B256) -> bool {
        let Some(Some(newest)) = self.newest.get_mut(u32::from_be_bytes([a, b, c, d]) as usize)
        else {
            return false;
        };
        let is_next = newest.link == hash && newest.count < newest.terms.length;
        if is_next {
            (newest.link, newest.count) = (link.into(), newest.count + 1);
        }
        is_next
    }
}
