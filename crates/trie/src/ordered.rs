//! The roots of a block's lists: tries whose keys are the RLP of the indices (Yellow Paper, section 4.4.2).

use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::B256;
use alloy_rlp::Encodable;
use alloy_trie::Nibbles;
use rayon::prelude::*;

use crate::{
    batch::{Batch, Child, Encoding},
    walk::{each, nibble},
};

/// A thread hashes about this many items at a time. Fewer items would not fill the lanes.
const ITEMS_PER_PART: usize = 64;

/// Appends the item with an index to a buffer.
type Encode<'a> = &'a (dyn Fn(usize, &mut Vec<u8>) + Sync);

/// The root of a list of transactions or receipts, each in the form of EIP-2718.
///
/// The result is that of `alloy_consensus::proofs`, but the nodes are hashed in vector lanes. The threads of the current
/// rayon pool share a long list.
pub fn list_root<'a, T: Encodable2718 + 'a>(items: impl IntoIterator<Item = &'a T>) -> B256 {
    let items: Vec<&T> = items.into_iter().collect();
    root_of(items.len(), &|index, out| items[index].encode_2718(out))
}

fn root_of(count: usize, encode: Encode<'_>) -> B256 {
    // The RLP of 0 is 0x80, which sorts after that of 127.
    let short = count.min(128);
    let keys = each(count, count > 16 * ITEMS_PER_PART, |at| {
        let (index, mut rlp) = (if at < short { (at + 1) % short } else { at }, [0; 9]);
        index.encode(&mut &mut rlp[..]);
        (Nibbles::unpack(&rlp[..index.length()]), index)
    });
    let mut builder = Builder::new(encode);
    let root = builder.add(&keys, 0);
    builder.batch.root_hash(root)
}

struct Builder<'a> {
    batch: Batch,
    value: Vec<u8>,
    encode: Encode<'a>,
}

impl<'a> Builder<'a> {
    fn new(encode: Encode<'a>) -> Self {
        Self { batch: Batch::default(), value: Vec::new(), encode }
    }

    /// Hashes the subtree of each group of keys.
    fn finish(mut self, groups: &[&[(Nibbles, usize)]], depth: usize) -> Vec<Encoding> {
        let tops: Vec<_> = groups.iter().filter_map(|keys| self.add(keys, depth)).collect();
        tops.into_iter().map(self.batch.finish()).collect()
    }

    /// Adds the subtree of sorted keys that share their first `depth` nibbles, and returns the index of its top
    /// node. No key is the beginning of another one, as with all RLP.
    fn add(&mut self, keys: &[(Nibbles, usize)], depth: usize) -> Option<usize> {
        let ((first, index), (last, _)) = (keys.first()?, keys.last()?);
        if keys.len() == 1 {
            self.value.clear();
            (self.encode)(*index, &mut self.value);
            return Some(self.batch.leaf(&first.slice(depth..), &self.value));
        }
        let fork = first.common_prefix_length(last);
        let groups = keys.chunk_by(|(one, _), (other, _)| nibble(one, fork) == nibble(other, fork));
        let groups: Vec<_> = groups.collect();
        let mut hashed = Vec::new();
        if keys.len() >= 2 * ITEMS_PER_PART {
            let parts = groups.par_chunks((groups.len() * ITEMS_PER_PART).div_ceil(keys.len()));
            hashed = parts.map(|part| Self::new(self.encode).finish(part, fork + 1)).collect();
        }
        let (mut children, mut hashed) = ([Child::Empty; 16], hashed.iter().flatten());
        for group in groups {
            children[usize::from(nibble(&group[0].0, fork))] = match hashed.next() {
                Some(encoding) => encoding.as_child(),
                None => Child::New(self.add(group, fork + 1)?),
            };
        }
        let branch = self.batch.branch(&children);
        if fork == depth {
            return Some(branch);
        }
        Some(self.batch.extension(&first.slice(depth..fork), Child::New(branch)))
    }
}

#[cfg(test)]
mod tests {
    use alloy_trie::root::ordered_trie_root_encoded;

    use super::*;

    #[test]
    fn lists_of_all_lengths_have_alloys_roots() {
        // Short values give embedded nodes, long ones fill the batch.
        for longest in [1, 3, 40, 1_500] {
            for count in (0..=20).chain(126..=131).chain(254..=259).chain([600]) {
                let item = |index: usize| vec![index.to_le_bytes()[0]; 1 + index * 31 % longest];
                let items: Vec<_> = (0..count).map(item).collect();
                let found = root_of(count, &|index, out| out.extend(&items[index]));
                assert_eq!(
                    found,
                    ordered_trie_root_encoded(&items),
                    "{count} up to {longest} bytes"
                );
            }
        }
        let items = vec![[7]; 65_540];
        assert_eq!(root_of(items.len(), &|_, out| out.push(7)), ordered_trie_root_encoded(&items));
    }
}
