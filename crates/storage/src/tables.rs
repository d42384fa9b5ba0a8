//! The tables and their keys.
//!
//! The keys of accounts and slots are hashes, like in the tries. So all leaves below a trie node
//! are adjacent, and a range query finds them.
//!
//! ```text
//! current value    value before a block                  keys changed by a block
//! accounts         account_history   key ++ block ─▶ old   changes  block ─▶ keys
//! slots            slot_history      key ++ block ─▶ old
//! nodes            node_history      key ++ block ─▶ old     tries    last block of a group ─▶ first
//! ```
//!
//! To read a value after block `n`, look for the first history entry of its key after block `n`. If
//! there is none, the current value is the right one. For trie nodes, block `n` must be the last one of
//! a group: see [`crate::past`].

use alloy_primitives::{Address, B256};
use redb::TableDefinition;
use warpline_trie::{Nibbles, TrieKey};

/// The newest version of the tables and their encodings. Opening an older database migrates it.
pub const SCHEMA_VERSION: u32 = 4;

/// Name of the file in the data directory.
pub(crate) const FILE_NAME: &str = "warpline.redb";

/// Single values by name.
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// Block number to hash, total difficulty and RLP of the header.
pub(crate) const HEADERS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("headers");
/// Block hash to block number.
pub(crate) const NUMBERS: TableDefinition<'_, &[u8; 32], u64> = TableDefinition::new("numbers");
/// Block number to the RLP of transactions, ommers and withdrawals.
pub(crate) const BODIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("bodies");
/// Block number to the concatenated senders of the transactions.
pub(crate) const SENDERS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("senders");
/// Block number to the RLP of the receipts without blooms.
pub(crate) const RECEIPTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("receipts");
/// Block number to the RLP of the access list (EIP-7928), for blocks that have one.
pub(crate) const ACCESS_LISTS: TableDefinition<'_, u64, &[u8]> =
    TableDefinition::new("access_lists");
/// Transaction hash to block number and index.
pub(crate) const TRANSACTIONS: TableDefinition<'_, &[u8; 32], (u64, u32)> =
    TableDefinition::new("transactions");
/// The index of logs: see [`log_key`].
pub(crate) const LOGS: TableDefinition<'_, &[u8], ()> = TableDefinition::new("logs");
/// Hashed address to the account and its storage root.
pub(crate) const ACCOUNTS: TableDefinition<'_, &[u8; 32], &[u8]> = TableDefinition::new("accounts");
/// [`slot_key`] to the value without leading zeros.
pub(crate) const SLOTS: TableDefinition<'_, &[u8; 64], &[u8]> = TableDefinition::new("slots");
/// Code hash to code.
pub(crate) const CODES: TableDefinition<'_, &[u8; 32], &[u8]> = TableDefinition::new("codes");
/// [`node_key`] to the RLP of a branch or extension node. Nodes with few leaves are not stored: see
/// [`crate::nodes`].
pub(crate) const NODES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("nodes");
/// Hashed address and block to the account before the block. Empty if there was none.
pub(crate) const ACCOUNT_HISTORY: TableDefinition<'_, &[u8; 40], &[u8]> =
    TableDefinition::new("account_history");
/// [`slot_key`] and block to the value before the block. Empty for zero.
pub(crate) const SLOT_HISTORY: TableDefinition<'_, &[u8; 72], &[u8]> =
    TableDefinition::new("slot_history");
/// [`node_key`] and the last block of a [group](TRIES) to the node before the group, encoded as
/// described in [`crate::nodes`].
pub(crate) const NODE_HISTORY: TableDefinition<'_, &[u8], &[u8]> =
    TableDefinition::new("node_history");
/// Block number to the keys of all entries that the block changed.
pub(crate) const CHANGES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("changes");
/// The last block of each group to its first block. The blocks of a group share a stored trie, that
/// after the last block.
pub(crate) const TRIES: TableDefinition<'_, u64, u64> = TableDefinition::new("tries");

/// Returns the key of a slot: the hashed address and the hashed slot number.
pub(crate) fn slot_key(account: B256, slot: B256) -> [u8; 64] {
    let mut key = [0; 64];
    key[..32].copy_from_slice(account.as_slice());
    key[32..].copy_from_slice(slot.as_slice());
    key
}

/// Returns the history key for `key` before `block`. `M` must be `N + 8`.
pub(crate) fn versioned<const N: usize, const M: usize>(key: &[u8; N], block: u64) -> [u8; M] {
    const { assert!(M == N + 8) };
    let mut versioned = [0; M];
    versioned[..N].copy_from_slice(key);
    versioned[N..].copy_from_slice(&block.to_be_bytes());
    versioned
}

/// Marks the end of the path in the key of a node. It is larger than every nibble, so that the
/// history entries of a node are adjacent, without those of its descendants in between.
const END_OF_PATH: u8 = 16;

/// Returns the common prefix of the keys of all nodes of a trie.
pub(crate) fn trie_prefix(trie: TrieKey) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    match trie {
        TrieKey::Accounts => key.push(0),
        TrieKey::Storage(account) => {
            key.push(1);
            key.extend_from_slice(account.as_slice());
        }
    }
    key
}

/// Returns the key of a node: the prefix of its trie, one byte per nibble of the path, and
/// [`END_OF_PATH`].
pub(crate) fn node_key(trie: TrieKey, path: &Nibbles) -> Vec<u8> {
    let mut key = trie_prefix(trie);
    key.extend(path.iter());
    key.push(END_OF_PATH);
    key
}

/// Returns the history key for the node before `block`.
pub(crate) fn versioned_node(key: &[u8], block: u64) -> Vec<u8> {
    let mut versioned = Vec::with_capacity(key.len() + 8);
    versioned.extend_from_slice(key);
    versioned.extend_from_slice(&block.to_be_bytes());
    versioned
}

/// Returns the block number at the end of a key.
pub(crate) fn version_of(key: &[u8]) -> u64 {
    let at = key.len().saturating_sub(8);
    key[at..].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// A search term for logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LogTerm {
    /// The contract that emitted the log.
    Address(Address),
    /// The position of a topic, from 0 to 3, and the topic.
    Topic(u8, B256),
}

/// Returns the index entry for a block that has a log with `term`.
pub(crate) fn log_key(term: LogTerm, number: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(41);
    match term {
        LogTerm::Address(address) => {
            key.push(u8::MAX);
            key.extend_from_slice(address.as_slice());
        }
        LogTerm::Topic(position, topic) => {
            key.push(position);
            key.extend_from_slice(topic.as_slice());
        }
    }
    key.extend_from_slice(&number.to_be_bytes());
    key
}
