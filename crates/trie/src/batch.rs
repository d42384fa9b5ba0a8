//! Encodes many nodes first, and then hashes them together, because vector lanes need independent inputs.
//!
//! A node's encoding leaves a gap for each child that has no hash yet. The batch hashes all nodes of one
//! *height* at once, lowest first, and fills the gaps of their parents.

use std::{num::NonZeroU8, ops::Range};

use alloy_primitives::{B256, keccak256};
use alloy_rlp::{EMPTY_STRING_CODE, Encodable, Header};
use alloy_trie::{
    EMPTY_ROOT_HASH, Nibbles,
    nodes::{ExtensionNodeRef, LeafNodeRef},
};
use warpline_crypto::keccak256_each;

/// The first byte of an RLP-encoded hash, a string of 32 bytes.
pub(crate) const HASH_CODE: u8 = EMPTY_STRING_CODE + 32;

/// A batch hashes its nodes when their encodings exceed this many bytes, so that they stay in the caches.
const MAX_BYTES: usize = if cfg!(test) { 1 << 10 } else { 128 << 10 };

/// Most batches have fewer nodes.
pub(crate) const USUAL_NODES: usize = 512;

/// What a parent encodes for a node: its hash, or its RLP if that is shorter than a hash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoding {
    /// 32 for a hash.
    len: NonZeroU8,
    bytes: B256,
}

impl Encoding {
    pub(crate) const fn of_hash(hash: B256) -> Self {
        Self { len: const { NonZeroU8::new(32).unwrap() }, bytes: hash }
    }

    /// Returns `None` if `rlp` is empty, or too long to be embedded.
    pub(crate) fn embedded(rlp: &[u8]) -> Option<Self> {
        let len = u8::try_from(rlp.len()).ok().filter(|len| *len < 32).and_then(NonZeroU8::new)?;
        Some(Self { len, bytes: B256::right_padding_from(rlp) })
    }

    /// The node's hash, unless the node is embedded.
    pub(crate) fn hash(&self) -> Option<B256> {
        (self.len.get() == 32).then_some(self.bytes)
    }

    /// The root hash of a trie that begins with this node.
    pub(crate) fn root_hash(&self) -> B256 {
        self.hash().unwrap_or_else(|| keccak256(&self.bytes[..self.len.get().into()]))
    }

    pub(crate) fn as_child(&self) -> Child<'_> {
        match self.len.get() {
            32 => Child::Hash(&self.bytes),
            len => Child::Embedded(&self.bytes[..len.into()]),
        }
    }
}

/// A child of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Child<'a> {
    Empty,
    Hash(&'a B256),
    Embedded(&'a [u8]),
    /// A node of the batch, by its index.
    New(usize),
}

impl Child<'_> {
    /// The number of bytes that [`write`](Self::write) appends.
    pub(crate) const fn len(self) -> usize {
        match self {
            Self::Empty => 1,
            Self::Embedded(rlp) => rlp.len(),
            Self::Hash(_) | Self::New(_) => 33,
        }
    }

    /// Appends what the parent encodes. A new node gets a gap for its hash.
    #[inline]
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let hash = match self {
            Self::Empty => return out.push(EMPTY_STRING_CODE),
            Self::Embedded(rlp) => return out.extend_from_slice(rlp),
            Self::Hash(hash) => hash,
            Self::New(_) => &B256::ZERO,
        };
        out.push(HASH_CODE);
        out.extend_from_slice(&hash.0);
    }
}

/// Nodes of any number of tries. Children come before their parents.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// The RLP of the waiting nodes.
    bytes: Vec<u8>,
    waiting: Vec<Waiting>,
    /// The state of each node, by index.
    nodes: Vec<State>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// The position in `waiting`.
    Waiting(usize),
    Encoded(Encoding),
}

/// A node without a hash.
#[derive(Debug)]
struct Waiting {
    index: usize,
    rlp: Range<usize>,
    /// Above the heights of all waiting children.
    height: usize,
    /// Where the parent needs the hash, if the parent is waiting too.
    gap: Option<usize>,
}

impl Batch {
    /// A batch that need not grow for [`USUAL_NODES`].
    pub(crate) fn with_room() -> Self {
        Self {
            bytes: Vec::with_capacity(MAX_BYTES / 2),
            waiting: Vec::with_capacity(USUAL_NODES),
            nodes: Vec::with_capacity(USUAL_NODES),
        }
    }

    /// Adds a leaf, and returns its index.
    pub(crate) fn leaf(&mut self, path: &Nibbles, value: &[u8]) -> usize {
        let start = self.bytes.len();
        LeafNodeRef::new(path, value).encode(&mut self.bytes);
        self.end_node(start, 0)
    }

    /// As [`leaf`](Self::leaf), for the part of a hashed `key` from `depth` on.
    pub(crate) fn leaf_of_key(&mut self, key: &B256, depth: usize, value: &[u8]) -> usize {
        // The first byte of a leaf's path says whether its length is odd, and then has the first nibble.
        const EVEN: u8 = 0x20;
        const ODD: u8 = 0x30;
        let start = self.bytes.len();
        let mut buffer = [0; 33];
        buffer[1..].copy_from_slice(&key.0);
        let path = &mut buffer[depth.div_ceil(2)..];
        path[0] = if depth.is_multiple_of(2) { EVEN } else { ODD | path[0] & 0xf };
        let path: &[u8] = path;
        Header { list: true, payload_length: path.length() + value.length() }
            .encode(&mut self.bytes);
        path.encode(&mut self.bytes);
        value.encode(&mut self.bytes);
        self.end_node(start, 0)
    }

    /// Adds an extension, and returns its index.
    pub(crate) fn extension(&mut self, path: &Nibbles, child: Child<'_>) -> usize {
        let start = self.bytes.len();
        // The child ends the node. So a placeholder of the same length gives all bytes before it.
        let len = self.len_of(child);
        ExtensionNodeRef::new(path, &[0; 33][..len]).encode(&mut self.bytes);
        self.bytes.truncate(self.bytes.len() - len);
        let height = self.write(child);
        self.end_node(start, height)
    }

    /// Adds a branch without a value, and returns its index.
    pub(crate) fn branch(&mut self, children: &[Child<'_>; 16]) -> usize {
        let start = self.bytes.len();
        let payload_length = children.iter().map(|child| self.len_of(*child)).sum::<usize>() + 1;
        self.bytes.reserve(payload_length + 3);
        Header { list: true, payload_length }.encode(&mut self.bytes);
        let height = children.iter().fold(0, |height, child| height.max(self.write(*child)));
        self.bytes.push(EMPTY_STRING_CODE);
        self.end_node(start, height)
    }

    /// Hashes the remaining nodes. The returned function gives the encoding of each index.
    pub(crate) fn finish(mut self) -> impl Fn(usize) -> Encoding {
        self.hash_waiting();
        move |index| match self.nodes[index] {
            State::Encoded(encoding) => encoding,
            State::Waiting(_) => unreachable!("no node is waiting"),
        }
    }

    /// The root hash of the trie that begins with `root`.
    pub(crate) fn root_hash(self, root: Option<usize>) -> B256 {
        root.map_or(EMPTY_ROOT_HASH, |root| self.finish()(root).root_hash())
    }

    fn len_of(&self, child: Child<'_>) -> usize {
        match child {
            Child::New(index) => match &self.nodes[index] {
                State::Encoded(encoding) => encoding.as_child().len(),
                State::Waiting(_) => child.len(),
            },
            _ => child.len(),
        }
    }

    /// Appends a child to the current node. Returns the least height of that node.
    #[inline]
    fn write(&mut self, child: Child<'_>) -> usize {
        let Child::New(index) = child else {
            child.write(&mut self.bytes);
            return 0;
        };
        match &self.nodes[index] {
            State::Encoded(encoding) => {
                encoding.as_child().write(&mut self.bytes);
                0
            }
            State::Waiting(position) => {
                let waiting = &mut self.waiting[*position];
                waiting.gap = Some(self.bytes.len() + 1);
                child.write(&mut self.bytes);
                waiting.height + 1
            }
        }
    }

    /// Ends the node whose RLP begins at `start`, and returns its index.
    fn end_node(&mut self, start: usize, height: usize) -> usize {
        let index = self.nodes.len();
        // A node that is shorter than a hash has no gap.
        if let Some(embedded) = Encoding::embedded(&self.bytes[start..]) {
            self.bytes.truncate(start);
            self.nodes.push(State::Encoded(embedded));
            return index;
        }
        self.nodes.push(State::Waiting(self.waiting.len()));
        self.waiting.push(Waiting { index, rlp: start..self.bytes.len(), height, gap: None });
        if self.bytes.len() > MAX_BYTES {
            self.hash_waiting();
        }
        index
    }

    fn hash_waiting(&mut self) {
        self.waiting.sort_unstable_by_key(|waiting| waiting.height);
        for level in self.waiting.chunk_by(|one, other| one.height == other.height) {
            let hashes =
                keccak256_each(level.iter().map(|waiting| &self.bytes[waiting.rlp.clone()]));
            for (waiting, hash) in level.iter().zip(hashes) {
                self.nodes[waiting.index] = State::Encoded(Encoding::of_hash(hash));
                if let Some(gap) = waiting.gap {
                    self.bytes[gap..gap + 32].copy_from_slice(&hash.0);
                }
            }
        }
        self.waiting.clear();
        self.bytes.clear();
    }
}
