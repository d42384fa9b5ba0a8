//! Merkle-Patricia tries for Ethereum state.
//!
//! A [`StateTrie`] holds the account trie and the storage tries of a chain. There are three ways to
//! make one: from a complete state, from the nodes of a witness, or on a database that implements
//! [`NodeSource`] and loads nodes on demand.
//!
//! - Any number of threads can read the trie through `&self`.
//! - [`StateTrie::apply`] applies the [`StateDiff`](warpline_primitives::StateDiff) of a block.
//! - [`StateTrie::root`] computes the state root, and hashes only changed nodes.
//! - [`StateTrie::commit`] lists the nodes that the database must write.
//! - [`StateTrie::proof`] proves accounts and slots.
//! - A [`Recorder`] collects the nodes of an execution witness.
//!
//! [`list_root`] computes the root of a block's transactions or receipts.
//!
//! ```
//! use std::sync::Arc;
//!
//! use alloy_primitives::{Address, U256};
//! use warpline_primitives::{Account, AccountDiff, StateDiff};
//! use warpline_trie::{MemoryTables, StateTrie};
//!
//! // Write the genesis state to an empty database.
//! let alice = Address::repeat_byte(0xa1);
//! let account = Account { balance: U256::from(7), ..Account::default() };
//! let state = [(alice, account, [(U256::ZERO, U256::from(5))])];
//! let tables = Arc::new(MemoryTables::new());
//! let genesis = StateTrie::from_accounts(state).commit();
//! tables.write_state(state, &genesis);
//!
//! // Apply a block and write its changes.
//! let mut trie = StateTrie::from_source(genesis.root, tables.clone());
//! let mut diff = StateDiff::default();
//! diff.insert_account(
//!     alice,
//!     AccountDiff {
//!         account: Some(account),
//!         storage: [(U256::ZERO, U256::from(6))].into_iter().collect(),
//!         ..AccountDiff::default()
//!     },
//! );
//! trie.apply(&diff)?;
//! assert_eq!(trie.storage(alice, U256::ZERO)?, U256::from(6));
//! let updates = trie.commit();
//! assert_ne!(updates.root, genesis.root);
//! tables.write([&diff], &updates);
//!
//! // Open the new state and prove a slot.
//! let trie = StateTrie::from_source(updates.root, tables);
//! let proof = trie.proof(alice, &[U256::ZERO])?;
//! assert_eq!((proof.account, proof.slots[0].value), (Some(account), U256::from(6)));
//! # Ok::<(), warpline_trie::TrieError>(())
//! ```
//!
//! # Design
//!
//! A trie consists of links (`node.rs`). A link is a hash until its node is needed. The trie then
//! reads the node from a witness or a database, and checks the hash.
//!
//! - **Changes** (`update.rs`) go down the tree in batches, sorted by key. A branch checks only at the
//!   end whether it must merge with its last child, because that child may have to be read. Storage
//!   tries come first, then the accounts.
//! - **Hashes** are computed for changed nodes only. A batch (`batch.rs`) encodes them first, and then
//!   hashes each height in vector lanes. The roots of transactions and receipts use the same batch
//!   (`ordered.rs`).
//! - **A commit** (`commit.rs`) lists the changed nodes and the paths of deleted ones. A cleared
//!   storage is one entry.
//! - **Threads:** storage tries, and the children of branches with many changes, are rayon jobs.
//! - **Memory:** nodes stay in memory until [`StateTrie::shrink`] replaces those farthest from the
//!   roots by their hashes.
//!
//! A database stores only branches and extensions. It builds leaves from its accounts and slots, so no
//! value is stored twice. The trie hashes such leaves in place (`subtree.rs`).

#![warn(missing_docs)]

mod batch;
mod children;
mod commit;
mod error;
mod hash;
mod leaf;
mod load;
mod memory_tables;
mod node;
mod ordered;
mod proof;
mod record;
mod source;
mod state;
mod subtree;
mod update;
mod walk;
mod witness;

pub use alloy_trie::{EMPTY_ROOT_HASH, Nibbles};
pub use commit::{NodeUpdates, StorageUpdates, TrieUpdates};
pub use error::{DamagedNode, TrieError, TrieId};
pub use leaf::{account_leaf, change_leaves, storage_leaf};
#[doc(hidden)]
pub use load::{ReadMode, Readers};
pub use memory_tables::MemoryTables;
pub use ordered::list_root;
pub use proof::{AccountProof, SlotProof};
pub use record::Recorder;
pub use source::{NodeSource, NodeSourceError, StoredNode, TrieKey};
pub use state::{AccountLeaf, StateTrie};
pub use subtree::Leaves;
