//! Decodes the two files that pevm's blocks share: the codes and the block hashes.
//!
//! Both are maps in bincode, which describes neither types nor its own version. Version 2 writes
//! integers with a variable length, and version 1 with a fixed one. A file must decode completely in one
//! of these forms. Specification: <https://docs.rs/bincode/2.0.1/bincode/spec/index.html>

use std::collections::BTreeMap;

use alloy_eips::eip7702::constants::EIP7702_DELEGATION_DESIGNATOR;
use alloy_primitives::{Address, B256, Bytes};

/// The data is damaged, or has another layout.
#[derive(Debug, thiserror::Error)]
#[error("not in pevm's format: expected {expected} at byte {offset}")]
pub(super) struct Malformed {
    expected: &'static str,
    /// The position in the uncompressed data.
    offset: usize,
}

/// Decodes codes by their stated hashes.
pub(super) fn codes(data: &[u8]) -> Result<BTreeMap<B256, Bytes>, Malformed> {
    map(data, |reader| Ok((reader.hash()?, reader.code()?)))
}

/// Decodes block hashes by number.
pub(super) fn block_hashes(data: &[u8]) -> Result<BTreeMap<u64, B256>, Malformed> {
    map(data, |reader| Ok((reader.integer(8, "a block number")?, reader.hash()?)))
}

fn map<K: Ord, V>(
    data: &[u8],
    entry: fn(&mut Reader<'_>) -> Result<(K, V), Malformed>,
) -> Result<BTreeMap<K, V>, Malformed> {
    let decode = |version| {
        let mut reader = Reader { data, offset: 0, version };
        let mut map = BTreeMap::new();
        for _ in 0..reader.integer(8, "the number of entries")? {
            let (key, value) = entry(&mut reader)?;
            map.insert(key, value);
        }
        if reader.offset == data.len() { Ok(map) } else { Err(reader.malformed("the end")) }
    };
    // The wrong version fails in the first entry, so the later error describes the damage.
    decode(Version::Two).or_else(|new: Malformed| {
        decode(Version::One).map_err(|old| if old.offset > new.offset { old } else { new })
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

struct Reader<'a> {
    data: &'a [u8],
    offset: usize,
    version: Version,
}

impl<'a> Reader<'a> {
    const fn malformed(&self, expected: &'static str) -> Malformed {
        Malformed { expected, offset: self.offset }
    }

    fn take(&mut self, length: u64, expected: &'static str) -> Result<&'a [u8], Malformed> {
        let taken = prefix(&self.data[self.offset..], length);
        let taken = taken.ok_or_else(|| self.malformed(expected))?;
        self.offset += taken.len();
        Ok(taken)
    }

    /// An unsigned integer whose type has `width` bytes, at most eight.
    fn integer(&mut self, width: u64, expected: &'static str) -> Result<u64, Malformed> {
        let width = match self.version {
            Version::One => width,
            Version::Two => match self.take(1, expected)?[0] {
                small @ ..=250 => return Ok(small.into()),
                251 => 2,
                252 => 4,
                253 => 8,
                _ => return Err(self.malformed(expected)),
            },
        };
        let bytes = self.take(width, expected)?;
        Ok(bytes.iter().rfold(0, |value, byte| value << 8 | u64::from(*byte)))
    }

    fn bytes(&mut self, expected: &'static str) -> Result<&'a [u8], Malformed> {
        let length = self.integer(8, expected)?;
        self.take(length, expected)
    }

    /// Hashes and addresses are stored with their length too.
    fn array<const N: usize>(&mut self, expected: &'static str) -> Result<[u8; N], Malformed> {
        let malformed = self.malformed(expected);
        self.bytes(expected).ok().and_then(|bytes| bytes.try_into().ok()).ok_or(malformed)
    }

    fn hash(&mut self) -> Result<B256, Malformed> {
        self.array("a hash").map(B256::new)
    }

    /// pevm's `EvmCode`, as the bytes that are in the state.
    fn code(&mut self) -> Result<Bytes, Malformed> {
        const KIND: &str = "a contract or a delegation";
        match self.integer(4, KIND)? {
            0 => {
                let padded = self.bytes("a code")?;
                let code = prefix(padded, self.integer(8, "the length of a code")?);
                let code = code.ok_or_else(|| self.malformed("a length within the code"))?;
                self.skip_jump_table()?;
                Ok(Bytes::copy_from_slice(code))
            }
            1 => {
                let delegate = Address::new(self.array("an address")?);
                if self.version == Version::One {
                    self.take(1, "the version of a delegation")?;
                }
                Ok([EIP7702_DELEGATION_DESIGNATOR.as_slice(), delegate.as_slice()].concat().into())
            }
            _ => Err(self.malformed(KIND)),
        }
    }

    /// A `BitVec<u8>`: the name of its bit order, the width of an element, the index of the first bit, the
    /// number of bits, and the elements.
    fn skip_jump_table(&mut self) -> Result<(), Malformed> {
        const TABLE: &str = "a jump table";
        self.bytes(TABLE)?;
        self.take(2, TABLE)?;
        self.integer(8, TABLE)?;
        self.bytes(TABLE).map(drop)
    }
}

fn prefix(bytes: &[u8], length: u64) -> Option<&[u8]> {
    bytes.get(..usize::try_from(length).ok()?)
}
