//! Trie nodes, and the links from a node to its children.
//!
//! A link is either the hash of a node or a loaded node. The [`Source`](crate::source::Source) of
//! the trie loads nodes by hash. These are the states of a link:
//!
//! ```text
//!                                       ┌──────────── change ────────────┐
//!                                       ▼                                │
//! Hash ── load ──▶ clean ── change ──▶ changed ───── encode_all ───▶ encoded
//!  ▲               │  ▲                                                  │
//!  └─── unload ────┘  └───────────────────── commit ─────────────────────┘
//! ```
//!
//! A *clean* node has not changed since the last commit, and neither have the nodes below it. The trie
//! can unload it when the database has that commit. A change clears
//! the encodings of the node and of its ancestors. [`hash`](crate::hash) computes them again. A
//! commit lists all nodes that are not clean, and marks them clean.

use std::sync::Arc;

use alloy_primitives::B256;
use alloy_rlp::{EMPTY_LIST_CODE, Encodable, Header};
use alloy_trie::{
    EMPTY_ROOT_HASH, Nibbles,
    nodes::{ExtensionNodeRef, LeafNodeRef, RlpNode, TrieNode},
};

use crate::{
    batch::{Child, Encoding, HASH_CODE},
    children::{Children, HashBranch},
};

/// Least number of changed keys for which several threads hash a subtree. Hashing takes a few
/// microseconds per changed key, waking a thread about ten.
///
/// The limit is low in tests, so that few keys are enough to cover the parallel code.
pub(crate) const MIN_PARALLEL_HASHES: usize = if cfg!(test) { 3 } else { 96 };

/// A trie node. Only leaves have values, because all keys have the same length.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    Leaf {
        /// The rest of the key.
        path: Nibbles,
        value: Box<[u8]>,
    },
    Extension {
        /// The nibbles that all keys below share, at least one.
        path: Nibbles,
        /// Always a branch.
        child: Box<Link>,
    },
    /// At least two children.
    Branch(Children),
}

/// A reference to a subtree.
#[derive(Clone, Debug, Default)]
pub(crate) enum Link {
    #[default]
    Empty,
    /// The hash of a node that is not loaded. The source may lack the node.
    Hash(B256),
    Node(LoadedNode),
}

/// A node in memory, and how it relates to the database.
#[derive(Clone, Debug)]
pub(crate) struct LoadedNode {
    pub(crate) node: Arc<Node>,
    /// `None` after a change.
    pub(crate) encoding: Option<Encoding>,
    /// Whether the node may differ from the stored node with the same path.
    pub(crate) changed: bool,
    /// Whether the database may have an entry for this path, with this node or an older one. Leaves and
    /// nodes that are embedded in their parent have no entry.
    pub(crate) stored: bool,
    /// The number of the last commit that listed the node, or zero.
    pub(crate) commit: u32,
}

impl Node {
    /// A branch with `path` above it. An empty path needs no extension.
    pub(crate) fn branch_below(path: Nibbles, children: Children) -> Self {
        let branch = Self::Branch(children);
        if path.is_empty() { branch } else { Self::extension(path, branch.into()) }
    }

    pub(crate) fn extension(path: Nibbles, child: Link) -> Self {
        Self::Extension { path, child: Box::new(child) }
    }

    pub(crate) const fn is_leaf(&self) -> bool {
        matches!(self, Self::Leaf { .. })
    }

    /// Decodes a node and the nodes embedded in it. The recursion ends, because an embedded node is
    /// always shorter than its parent.
    ///
    /// # Errors
    /// When the bytes do not encode a node.
    pub(crate) fn decode(rlp: &[u8]) -> alloy_rlp::Result<Self> {
        if let Some(branch) = HashBranch::of(rlp) {
            return Ok(Self::Branch(branch.children(rlp)));
        }
        match alloy_rlp::decode_exact::<TrieNode>(rlp)? {
            TrieNode::EmptyRoot => Err(alloy_rlp::Error::UnexpectedString),
            TrieNode::Leaf(leaf) => Ok(Self::Leaf { path: leaf.key, value: leaf.value.into() }),
            TrieNode::Extension(extension) if extension.key.is_empty() => {
                Err(alloy_rlp::Error::Custom("extension without a path"))
            }
            TrieNode::Extension(extension) => {
                Ok(Self::extension(extension.key, Link::decode(&extension.child)?))
            }
            TrieNode::Branch(branch) if branch.stack.len() < 2 => {
                Err(alloy_rlp::Error::Custom("branch with fewer than two children"))
            }
            TrieNode::Branch(branch) => {
                let mut children = Children::default();
                for (nibble, child) in branch.as_ref().children() {
                    if let Some(child) = child {
                        children.push(nibble, Link::decode(child)?);
                    }
                }
                Ok(Self::Branch(children))
            }
        }
    }

    /// Appends the RLP of this node. Its children must have an encoding.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Leaf { path, value } => LeafNodeRef::new(path, value).encode(out),
            Self::Extension { path, child } => {
                let mut reference = Vec::with_capacity(33);
                child.as_child().write(&mut reference);
                ExtensionNodeRef::new(path, &reference).encode(out);
            }
            Self::Branch(children) => {
                Header { list: true, payload_length: children.encoded_len() }.encode(out);
                children.encode(out);
            }
        }
    }
}

impl From<Node> for Link {
    /// Links to a new node, which is not in the database.
    fn from(node: Node) -> Self {
        let node = Arc::new(node);
        Self::Node(LoadedNode { node, encoding: None, changed: true, stored: false, commit: 0 })
    }
}

impl LoadedNode {
    /// A node that the source returned for `hash`.
    pub(crate) fn new(node: Node, hash: &B256) -> Self {
        Self::clean(node, Encoding::of_hash(*hash))
    }

    /// A node that equals the one in the source.
    pub(crate) fn clean(node: Node, encoding: Encoding) -> Self {
        let stored = encoding.hash().is_some() && !node.is_leaf();
        Self { node: Arc::new(node), encoding: Some(encoding), changed: false, stored, commit: 0 }
    }

    /// Records that the node or a node below it has changed.
    pub(crate) fn mark_changed(&mut self) {
        self.encoding = None;
        self.changed = true;
    }

    /// Whether the parent refers to the node by hash. Otherwise the node is embedded in the parent.
    pub(crate) fn has_hash(&self) -> bool {
        self.hash().is_some()
    }

    /// The node's hash, if the node has an encoding and is not embedded in its parent.
    pub(crate) fn hash(&self) -> Option<B256> {
        self.encoding.as_ref().and_then(Encoding::hash)
    }
}

impl Link {
    /// Links to the root node of a trie with this root hash.
    pub(crate) fn root(hash: B256) -> Self {
        if hash == EMPTY_ROOT_HASH { Self::Empty } else { Self::Hash(hash) }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        matches!(self, Self::Empty)
    }

    pub(crate) const fn is_encoded(&self) -> bool {
        !matches!(self, Self::Node(LoadedNode { encoding: None, .. }))
    }

    /// Decodes a reference to a node: its hash, or the node itself if it is embedded.
    fn decode(reference: &RlpNode) -> alloy_rlp::Result<Self> {
        let rlp = reference.as_slice();
        match rlp.first() {
            Some(&HASH_CODE) if rlp.len() == 33 => Ok(Self::Hash(B256::from_slice(&rlp[1..]))),
            Some(EMPTY_LIST_CODE..) if rlp.len() < 32 => Ok(Self::Node(LoadedNode {
                node: Arc::new(Node::decode(rlp)?),
                encoding: Encoding::embedded(rlp),
                changed: false,
                stored: false,
                commit: 0,
            })),
            _ => Err(alloy_rlp::Error::Custom("neither a hash nor a short node")),
        }
    }

    /// The children that lack an encoding.
    pub(crate) fn unencoded_children(&mut self) -> impl Iterator<Item = &mut Self> {
        let children: &mut [Self] = match self {
            Self::Node(LoadedNode { node, encoding: None, .. }) => match Arc::make_mut(node) {
                Node::Leaf { .. } => &mut [],
                Node::Extension { child, .. } => std::slice::from_mut(&mut **child),
                Node::Branch(children) => children.links_mut(),
            },
            _ => &mut [],
        };
        children.iter_mut().filter(|child| !child.is_encoded())
    }

    /// The root hash of this subtree as a trie of its own. The subtree must have an encoding.
    pub(crate) fn root_hash(&self) -> B256 {
        match self {
            Self::Empty => EMPTY_ROOT_HASH,
            Self::Hash(hash) => *hash,
            Self::Node(loaded) => loaded.encoding.expect("the subtree is encoded").root_hash(),
        }
    }

    /// This subtree as its parent encodes it. The subtree must have an encoding.
    #[inline]
    pub(crate) fn as_child(&self) -> Child<'_> {
        match self {
            Self::Empty => Child::Empty,
            Self::Hash(hash) => Child::Hash(hash),
            Self::Node(loaded) => loaded
                .encoding
                .as_ref()
                .expect("children are encoded before their parent")
                .as_child(),
        }
    }
}
