//! The values of leaves, and work on single tries for databases that store accounts and slots by their
//! hashed keys.

use std::sync::Arc;

use alloy_primitives::{B256, U256};
use alloy_rlp::Decodable;
use alloy_trie::{Nibbles, TrieAccount};
use warpline_primitives::Account;

use crate::{
    NodeSource, NodeUpdates, TrieError, TrieId, TrieKey,
    commit::Uncommitted,
    node::Link,
    source::Source,
    update::{Change, Effect},
    walk::Walk,
};

/// Changes some leaves of a stored trie. Returns the new root, and the nodes that differ.
///
/// `root` is the root of the trie in `source`. Each leaf has a hashed key and a new value, or `None` if
/// it is removed. All work stays on the calling thread.
///
/// # Errors
/// As [`StateTrie::apply`](crate::StateTrie::apply).
pub fn change_leaves(
    source: Arc<dyn NodeSource>,
    (trie, root): (TrieKey, B256),
    leaves: impl IntoIterator<Item = (B256, Option<Box<[u8]>>)>,
) -> Result<(B256, NodeUpdates), TrieError> {
    let id = match trie {
        TrieKey::Accounts => TrieId::Accounts,
        TrieKey::Storage(_) => TrieId::HashedStorage,
    };
    let walk = Walk { source: &Source::Database(source), trie: id, key: trie, parallel: false };
    let changes =
        leaves.into_iter().map(|(key, value)| Change { key: Nibbles::unpack(key), value });
    let mut changes: Vec<_> = changes.collect();
    changes.sort_unstable_by_key(|change| change.key);
    let mut node = Link::root(root);
    let Effect { stale, .. } = walk.update(&mut node, &mut changes, 0)?;
    let root = node.hash(0);
    let mut uncommitted = Uncommitted { stale, ..Uncommitted::default() };
    Ok((root, uncommitted.commit(&mut node, 1)))
}

/// The value of a slot's leaf in a storage trie. `value` must not be zero.
pub fn storage_leaf(value: U256) -> Box<[u8]> {
    alloy_rlp::encode(value).into()
}

/// The value of an account's leaf in the account trie.
pub fn account_leaf(account: &Account, storage_root: B256) -> Box<[u8]> {
    let Account { balance, nonce, code_hash } = *account;
    alloy_rlp::encode(TrieAccount::new(nonce, balance, storage_root, code_hash)).into()
}

/// Decodes the value of a leaf. `trie` and `key` identify the leaf in errors.
///
/// # Errors
/// [`TrieError::MalformedLeaf`] if `value` does not encode a `T`.
pub(crate) fn decode_leaf<T: Decodable>(
    value: &[u8],
    trie: TrieId,
    key: B256,
) -> Result<T, TrieError> {
    alloy_rlp::decode_exact(value).map_err(|error| TrieError::MalformedLeaf { trie, key, error })
}
