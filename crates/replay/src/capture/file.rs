//! The file format of captures: a fixed head, followed by a compressed payload.
//!
//! The head contains the length and the checksum of the payload. So the reader detects damage
//! before it decodes the payload, and a file can contain several captures in a row.

use std::{
    fmt,
    io::{self, Read as _},
};

use alloy_primitives::{B256, Keccak256};

use super::{Capture, chain::ChainProblem, wire::Payload};

/// The format version that this program writes, and the newest version that it reads.
pub const CAPTURE_VERSION: u16 = 1;

/// The first bytes of a capture. The first byte is not ASCII, so that programs do not treat the file
/// as text. The last two bytes detect transfers that convert line ends.
const MAGIC: [u8; 8] = *b"\x89WLCAP\r\n";

/// Length of the head: magic, version, compression, chain id, length of the payload, length of the
/// compressed payload, checksum.
pub(crate) const HEAD: usize = 8 + 2 + 1 + 8 + 8 + 8 + 32;
/// Length of the part of the head that the checksum covers.
const CHECKED: usize = HEAD - 32;

/// The payload is not compressed.
const STORED: u8 = 0;
/// The payload is one zstd frame.
const ZSTD: u8 = 1;

/// The zstd level. Higher levels take much longer and save little space.
const LEVEL: i32 = 9;

/// The largest payload that this program writes or reads, in bytes.
const MAX_PAYLOAD_BYTES: u64 = 1 << 30;

/// A capture cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum CaptureError {
    /// The data does not start with the magic bytes of a capture.
    #[error("not a capture")]
    NotACapture,
    /// The capture has a newer format version.
    #[error(
        "the capture has version {found}, this program reads up to {CAPTURE_VERSION}: use a newer warpline, or create \
         the capture again with this one"
    )]
    Newer {
        /// The capture's version.
        found: u16,
    },
    /// The data ends before the capture does.
    #[error("the capture is cut off after {found} of {expected} bytes: fetch or convert it again")]
    Truncated {
        /// The length of the whole capture, or of its head if the head is incomplete.
        expected: u64,
        /// The length of the data.
        found: u64,
    },
    /// The data has changed since the capture was written.
    #[error(
        "the capture is damaged: expected checksum {stated}, found {computed}; fetch or convert it again"
    )]
    Checksum {
        /// The checksum in the head.
        stated: B256,
        /// The checksum of the data.
        computed: B256,
    },
    /// This program does not know the compression method.
    #[error("unknown compression {0}")]
    UnknownCompression(u8),
    /// zstd failed.
    #[error("cannot compress or decompress the capture: {0}")]
    Compression(#[source] io::Error),
    /// The payload is larger than this program allows.
    #[error("the capture has {claimed} bytes when decompressed, the limit is {limit}")]
    TooLarge {
        /// The length of the payload.
        claimed: u64,
        /// The limit.
        limit: u64,
    },
    /// The decompressed payload does not have the length that the head states.
    #[error("the payload has {found} bytes, expected {expected}")]
    PayloadLength {
        /// The length in the head.
        expected: u64,
        /// The length of the payload. Reading stops one byte after the expected length.
        found: u64,
    },
    /// A part cannot be decoded.
    #[error("{part}: malformed RLP: {source}")]
    Malformed {
        /// The part.
        part: CapturePart,
        /// The decoder's error.
        source: alloy_rlp::Error,
    },
    /// A list is not in ascending order, or has duplicates or slots with the value zero.
    #[error("{part}: not in ascending order, or with duplicate or empty entries")]
    NotCanonical {
        /// The part.
        part: CapturePart,
    },
    /// The state has an unknown kind, or contains both accounts and trie nodes.
    #[error(
        "invalid state of kind {kind}: expected only accounts (kind 0) or only trie nodes (kind 1)"
    )]
    State {
        /// The kind in the file.
        kind: u8,
    },
    /// The chain rules are invalid.
    #[error("rules: {0}")]
    Chain(#[from] ChainProblem),
}

/// A part of a capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CapturePart {
    /// The payload as a whole.
    Payload,
    /// The header of the parent.
    ParentHeader,
    /// The accounts of a snapshot.
    Accounts,
    /// The slots of an account.
    Slots,
    /// The trie nodes of a witness.
    Nodes,
    /// The codes.
    Codes,
    /// The hashes of ancestors.
    BlockHashes,
    /// The access list.
    AccessList,
    /// The rules of the chain.
    Rules,
}

impl fmt::Display for CapturePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Payload => "payload",
            Self::ParentHeader => "parent header",
            Self::Accounts => "accounts",
            Self::Slots => "slots",
            Self::Nodes => "trie nodes",
            Self::Codes => "codes",
            Self::BlockHashes => "block hashes",
            Self::AccessList => "access list",
            Self::Rules => "rules",
        })
    }
}

impl Capture {
    /// Whether `bytes` start with the magic bytes of a capture.
    pub fn is_capture(bytes: &[u8]) -> bool {
        bytes.starts_with(&MAGIC)
    }

    /// The number of bytes that follow the head of a capture; `None` if `head` is not a valid head.
    pub(crate) fn length_after_head(head: &[u8]) -> Option<u64> {
        Head::read(head).ok().map(|head| head.packed)
    }

    /// Encodes the capture in the format that `docs/engine/formats.md` describes.
    ///
    /// Equal captures give equal bytes if they are compressed by the same version of zstd.
    ///
    /// # Errors
    /// If the payload is larger than the limit, or cannot be compressed.
    pub fn encode(&self) -> Result<Vec<u8>, CaptureError> {
        let payload = alloy_rlp::encode(Payload::of(self));
        let length = payload.len() as u64;
        within_limit(length)?;
        let packed = zstd::bulk::compress(&payload, LEVEL).map_err(CaptureError::Compression)?;
        Ok(sealed(ZSTD, self.chain.chain_id(), length, &packed))
    }

    /// Decodes the capture at the start of `bytes`, and returns it with its encoded length.
    ///
    /// # Errors
    /// If `bytes` do not start with a capture, or the capture is damaged or has a newer version.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), CaptureError> {
        let head = Head::read(bytes)?;
        let end = (HEAD as u64).saturating_add(head.packed);
        let whole = usize::try_from(end).ok().and_then(|end| bytes.get(..end));
        let Some(whole) = whole else {
            return Err(CaptureError::Truncated { expected: end, found: bytes.len() as u64 });
        };
        let (checked, packed) = (&whole[..CHECKED], &whole[HEAD..]);
        let computed = checksum(checked, packed);
        if computed != head.checksum {
            return Err(CaptureError::Checksum { stated: head.checksum, computed });
        }
        let payload = match head.compression {
            STORED => packed.to_vec(),
            ZSTD => unpacked(packed, head.payload)?,
            unknown => return Err(CaptureError::UnknownCompression(unknown)),
        };
        let found = payload.len() as u64;
        if found != head.payload {
            return Err(CaptureError::PayloadLength { expected: head.payload, found });
        }
        let payload: Payload = alloy_rlp::decode_exact(&payload)
            .map_err(|source| CaptureError::Malformed { part: CapturePart::Payload, source })?;
        Ok((payload.into_capture(head.chain_id)?, whole.len()))
    }
}

struct Head {
    compression: u8,
    chain_id: u64,
    /// Length of the payload.
    payload: u64,
    /// Length of the compressed payload.
    packed: u64,
    checksum: B256,
}

impl Head {
    fn read(bytes: &[u8]) -> Result<Self, CaptureError> {
        if !Capture::is_capture(bytes) {
            return Err(CaptureError::NotACapture);
        }
        let mut rest = bytes.get(MAGIC.len()..).unwrap_or_default();
        let cut = || CaptureError::Truncated { expected: HEAD as u64, found: bytes.len() as u64 };
        // Check the version first: the head of a newer version may have another layout.
        let version = u16::from_be_bytes(take(&mut rest).ok_or_else(cut)?);
        if version > CAPTURE_VERSION {
            return Err(CaptureError::Newer { found: version });
        }
        if version == 0 {
            return Err(CaptureError::NotACapture);
        }
        let mut read = || {
            Some(Self {
                compression: u8::from_be_bytes(take(&mut rest)?),
                chain_id: u64::from_be_bytes(take(&mut rest)?),
                payload: u64::from_be_bytes(take(&mut rest)?),
                packed: u64::from_be_bytes(take(&mut rest)?),
                checksum: take::<32>(&mut rest)?.into(),
            })
        };
        let head = read().ok_or_else(cut)?;
        within_limit(head.payload)?;
        Ok(head)
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

fn within_limit(claimed: u64) -> Result<(), CaptureError> {
    if claimed > MAX_PAYLOAD_BYTES {
        return Err(CaptureError::TooLarge { claimed, limit: MAX_PAYLOAD_BYTES });
    }
    Ok(())
}

/// Adds the head to the compressed payload.
fn sealed(compression: u8, chain_id: u64, length: u64, packed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD + packed.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&CAPTURE_VERSION.to_be_bytes());
    bytes.push(compression);
    bytes.extend_from_slice(&chain_id.to_be_bytes());
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(&(packed.len() as u64).to_be_bytes());
    let checksum = checksum(&bytes, packed);
    bytes.extend_from_slice(checksum.as_slice());
    bytes.extend_from_slice(packed);
    bytes
}

fn checksum(head: &[u8], packed: &[u8]) -> B256 {
    let mut hasher = Keccak256::new();
    hasher.update(head);
    hasher.update(packed);
    hasher.finalize()
}

/// Decompresses at most `length + 1` bytes. The buffer grows with the data, so that a wrong length
/// in the head cannot cause a large allocation.
fn unpacked(packed: &[u8], length: u64) -> Result<Vec<u8>, CaptureError> {
    let mut payload = Vec::new();
    zstd::Decoder::with_buffer(packed)
        .and_then(|decoder| decoder.take(length.saturating_add(1)).read_to_end(&mut payload))
        .map_err(CaptureError::Compression)?;
    Ok(payload)
}
