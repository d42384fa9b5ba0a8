//! A trie as a database of its own nodes.

use alloy_primitives::{B256, Bytes};
use alloy_trie::Nibbles;

use super::StateTrie;
use crate::{
    NodeSource, NodeSourceError, TrieKey,
    node::{Link, Node},
    source::Source,
    walk::nibble,
};

/// The trie must have no changes since the last call of [`root`](StateTrie::root) or
/// [`commit`](StateTrie::commit).
///
/// With a [`Recorder`](crate::Recorder), this makes a witness. Nodes in memory are not read again.
impl NodeSource for StateTrie {
    fn node(
        &self,
        trie: TrieKey,
        path: &Nibbles,
        hash: B256,
    ) -> Result<Option<Bytes>, NodeSourceError> {
        let unloaded = Link::Hash(hash);
        let mut link = match trie {
            TrieKey::Accounts => &self.accounts,
            TrieKey::Storage(account) => {
                self.storages.get(&account).map_or(&unloaded, |storage| &storage.root)
            }
        };
        let mut depth = 0;
        loop {
            let node = match link {
                Link::Empty => return Ok(None),
                Link::Hash(_) => return self.source.rlp(trie, path, hash),
                Link::Node(loaded) => &*loaded.node,
            };
            match node {
                _ if depth >= path.len() => return Ok(Some(encode(node))),
                Node::Leaf { .. } => return Ok(None),
                Node::Extension { path: shared, child } => {
                    depth += shared.len();
                    link = child;
                }
                Node::Branch(children) => {
                    link = children.get(nibble(path, depth));
                    depth += 1;
                }
            }
        }
    }
}

impl Source {
    /// The RLP of a node, or `None` if the source does not contain it.
    fn rlp(
        &self,
        trie: TrieKey,
        path: &Nibbles,
        hash: B256,
    ) -> Result<Option<Bytes>, NodeSourceError> {
        match self {
            Self::Database(source) => source.node(trie, path, hash),
            Self::Witness(nodes) => {
                let node = nodes.get(hash).map_err(NodeSourceError::new)?;
                Ok(node.as_ref().map(encode))
            }
        }
    }
}

fn encode(node: &Node) -> Bytes {
    let mut rlp = Vec::new();
    node.encode(&mut rlp);
    rlp.into()
}
