//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use alloy_primitives::{B256, Bytes, U256};
use alloy_trie::{Nibbles, nodes::LeafNodeRef};
use warpline_primitives::Account;

use crate::{account_leaf, storage_leaf};

/// The RLP of an account's leaf, `depth` nibbles below the root. `key` is the hash of the address.
/// A depth above 64 counts as 64.
#[deprecated(note = "use `node_above(depth, [(key, account_leaf(account, storage_root))])`")]
pub fn account_leaf_node(key: B256, depth: usize, account: &Account, storage_root: B256) -> Bytes {
    leaf_node(key, depth, &account_leaf(account, storage_root))
}

/// The RLP of a slot's leaf, `depth` nibbles below the root. `key` is the hash of the slot, and
/// `value` must not be zero. A depth above 64 counts as 64.
#[deprecated(note = "use `node_above(depth, [(key, storage_leaf(value))])`")]
pub fn storage_leaf_node(key: B256, depth: usize, value: U256) -> Bytes {
    leaf_node(key, depth, &storage_leaf(value))
}

fn leaf_node(key: B256, depth: usize, value: &[u8]) -> Bytes {
    let key = Nibbles::unpack(key);
    let path = key.slice(depth.min(key.len())..);
    alloy_rlp::encode(LeafNodeRef::new(&path, value)).into()
}
