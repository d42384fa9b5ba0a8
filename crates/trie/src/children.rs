//! The children of a branch.

use std::mem;

use alloy_primitives::B256;
use alloy_rlp::{EMPTY_STRING_CODE, Header};

use crate::{batch::HASH_CODE, node::Link};

/// Links by nibble. Missing children take no space, because most branches of a large trie are just
/// above the leaves and have only two or three children.
///
/// Children are [`Empty`](Link::Empty) only while a batch of changes is applied, between
/// [`insert_empty`](Self::insert_empty) and [`remove_empty`](Self::remove_empty).
#[derive(Clone, Debug, Default)]
pub(crate) struct Children {
    /// Bit `n` is set if nibble `n` has a link.
    mask: u16,
    links: Vec<Link>,
}

static EMPTY: Link = Link::Empty;

/// The layout of the usual branch: at least two hashes, no embedded node and no value. Bit `n` is set if nibble `n`
/// has a child. The methods take the RLP from which the layout was made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashBranch(u16);

impl HashBranch {
    /// Returns `None` for all other bytes.
    pub(crate) fn of(mut rlp: &[u8]) -> Option<Self> {
        let mut rest = Header::decode_bytes(&mut rlp, true).ok()?;
        if rlp.is_empty() && rest.len() == 16 * 33 + 1 {
            // Most branches are full. Known positions spare the processor a chain of dependent reads.
            let (children, value) = rest.as_chunks::<33>();
            let is_full = children.iter().all(|child| child[0] == HASH_CODE);
            return (is_full && value == [EMPTY_STRING_CODE]).then_some(Self(u16::MAX));
        }
        let mut mask = 0_u16;
        for nibble in 0..16 {
            rest = match rest {
                [EMPTY_STRING_CODE, rest @ ..] => rest,
                [HASH_CODE, rest @ ..] => {
                    mask |= 1 << nibble;
                    rest.get(32..)?
                }
                _ => return None,
            };
        }
        (rlp.is_empty() && rest == [EMPTY_STRING_CODE] && mask.count_ones() >= 2)
            .then_some(Self(mask))
    }

    /// The hash of the child at `nibble`, if there is one.
    pub(crate) fn child(self, rlp: &[u8], nibble: u8) -> Option<B256> {
        let from_here = self.0 >> nibble;
        (from_here & 1 == 1).then(|| Self::hash(rlp, nibble, from_here.count_ones() as usize))
    }

    pub(crate) fn children(self, rlp: &[u8]) -> Children {
        let count = self.0.count_ones() as usize;
        let mut links = Vec::with_capacity(count);
        let hashes = Children::nibbles(self.0).zip((1..=count).rev());
        links.extend(hashes.map(|(nibble, left)| Link::Hash(Self::hash(rlp, nibble, left))));
        Children { mask: self.0, links }
    }

    /// The hash at `nibble`, where `left` hashes begin at that nibble or a later one.
    fn hash(rlp: &[u8], nibble: u8, left: usize) -> B256 {
        // Each later nibble and the value add one byte.
        let start = rlp.len() - 32 * left - usize::from(16 - nibble);
        B256::from_slice(&rlp[start..start + 32])
    }
}

impl Children {
    pub(crate) fn with_capacity(count: usize) -> Self {
        Self { mask: 0, links: Vec::with_capacity(count) }
    }

    /// Adds the child at `nibble`, which must be larger than the nibbles of all other children.
    pub(crate) fn push(&mut self, nibble: u8, link: Link) {
        debug_assert!(self.mask >> nibble == 0, "children are added in order");
        self.mask |= 1 << nibble;
        self.links.push(link);
    }

    /// The child at `nibble`, or an empty link if there is none.
    pub(crate) fn get(&self, nibble: u8) -> &Link {
        if self.mask >> nibble & 1 == 0 {
            return &EMPTY;
        }
        let below = self.mask & ((1 << nibble) - 1);
        &self.links[below.count_ones() as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.links.len()
    }

    fn nibbles(mut mask: u16) -> impl Iterator<Item = u8> {
        std::iter::from_fn(move || {
            let lowest = u8::try_from(mask.trailing_zeros()).ok().filter(|_| mask != 0)?;
            mask &= mask - 1;
            Some(lowest)
        })
    }

    pub(crate) fn links_mut(&mut self) -> &mut [Link] {
        &mut self.links
    }

    /// Each child with its nibble, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u8, &Link)> {
        Self::nibbles(self.mask).zip(&self.links)
    }

    /// Each child with its nibble, in order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u8, &mut Link)> {
        Self::nibbles(self.mask).zip(&mut self.links)
    }

    /// Adds an empty child at each nibble of `mask` that has none.
    pub(crate) fn insert_empty(&mut self, mask: u16) {
        if mask & !self.mask == 0 {
            return;
        }
        let all = self.mask | mask;
        let mut old = mem::take(&mut self.links).into_iter();
        let has = self.mask;
        let links = Self::nibbles(all).map(|nibble| {
            let link = if has >> nibble & 1 == 1 { old.next() } else { None };
            link.unwrap_or_default()
        });
        self.links.reserve_exact(all.count_ones() as usize);
        self.links.extend(links);
        self.mask = all;
    }

    /// Removes all empty children.
    pub(crate) fn remove_empty(&mut self) {
        if self.links.iter().any(Link::is_empty) {
            let left = self.iter().filter(|(_, link)| !link.is_empty());
            self.mask = left.fold(0, |mask, (nibble, _)| mask | 1 << nibble);
            self.links.retain(|link| !link.is_empty());
        }
    }

    /// Removes and returns the child with its nibble if there is exactly one, otherwise `None`.
    pub(crate) fn take_only_child(&mut self) -> Option<(u8, Link)> {
        let (1, Some(nibble)) = (self.len(), Self::nibbles(self.mask).next()) else { return None };
        self.mask = 0;
        self.links.pop().map(|link| (nibble, link))
    }

    /// Number of bytes that [`encode`](Self::encode) appends.
    pub(crate) fn encoded_len(&self) -> usize {
        let children: usize = self.links.iter().map(|link| link.as_child().len()).sum();
        children + 17 - self.len()
    }

    /// Appends the payload of a branch: sixteen references and an empty value.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut links = self.links.iter();
        for nibble in 0_u8..16 {
            let child = if self.mask >> nibble & 1 == 1 { links.next() } else { None };
            child.unwrap_or(&EMPTY).as_child().write(out);
        }
        out.push(EMPTY_STRING_CODE);
    }
}
