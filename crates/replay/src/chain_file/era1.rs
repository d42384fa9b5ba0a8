//! Reads an era1 file as the RLP of its blocks in a row.
//!
//! The file is a list of entries: a type of two bytes, a length of four, two zeros, and the data. Headers and bodies are
//! compressed in Snappy's frame format. The import computes receipts and total difficulties itself, so the reader skips
//! them. Specification: <https://github.com/eth-clients/e2store-format-specs/blob/main/formats/era1.md>

use std::{
    fmt,
    io::{self, Cursor, Read},
};

use alloy_rlp::{Decodable as _, Header};

use super::MAX_BLOCK_BYTES;

/// The start of the first entry, which has no data.
pub(super) const MAGIC: &[u8] = b"e2\0\0";

/// The length of an entry without its data.
const HEAD_BYTES: u64 = 8;

const BEACON_BLOCK: u16 = 1;
const BEACON_STATE: u16 = 2;
const HEADER: u16 = 3;
const BODY: u16 = 4;
/// The last entry of a file.
const INDEX: u16 = u16::from_le_bytes(*b"f2");

/// The blocks of one or more era1 files.
pub(super) struct Era1<R> {
    file: R,
    /// The RLP of the current block. The cursor is at the first byte that the caller has not read.
    block: Cursor<Vec<u8>>,
    /// Whether the last entry was the end of a file.
    is_complete: bool,
    /// The offset of the current entry in the file.
    offset: u64,
    /// The number of the last complete block.
    number: Option<u64>,
}

/// A problem, and its place in the era1 file.
#[derive(Debug)]
struct Failure {
    offset: u64,
    after_block: Option<u64>,
    problem: io::Error,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.after_block {
            Some(number) => write!(f, "after block {number}, {}", self.problem),
            None => self.problem.fmt(f),
        }
    }
}

impl std::error::Error for Failure {}

/// The offset in the era1 file at which `error` occurred; `None` if the error has another origin.
pub(super) fn offset_of(error: &io::Error) -> Option<u64> {
    Some(error.get_ref()?.downcast_ref::<Failure>()?.offset)
}

impl<R: Read> Era1<R> {
    pub(super) fn new(file: R) -> Self {
        Self { file, block: Cursor::default(), is_complete: false, offset: 0, number: None }
    }

    /// The RLP of the next block; empty at the end.
    fn next_block(&mut self) -> io::Result<Vec<u8>> {
        let mut header: Option<Vec<u8>> = None;
        loop {
            let mut head = Vec::new();
            self.file.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
            let (kind, length) = match *head {
                [] if self.is_complete => return Ok(Vec::new()),
                [a, b, c, d, e, f, 0, 0] => {
                    (u16::from_le_bytes([a, b]), u32::from_le_bytes([c, d, e, f]))
                }
                _ if (head.len() as u64) < HEAD_BYTES => return Err(invalid("is cut off")),
                _ => return Err(invalid("has a malformed entry")),
            };
            self.is_complete = kind == INDEX;
            let mut data = self.file.by_ref().take(length.into());
            let mut block = None;
            match (kind, header.take()) {
                (HEADER, None) => header = Some(decompress(&mut data)?),
                (BODY, Some(header)) => {
                    let number = alloy_consensus::Header::decode(&mut header.as_slice());
                    let rlp = join(&header, &decompress(&mut data)?)?;
                    block = Some((number.ok().map(|header| header.number), rlp));
                }
                (BODY, None) | (_, Some(_)) => return Err(invalid("has an incomplete block")),
                (BEACON_BLOCK | BEACON_STATE, _) => {
                    return Err(io::Error::other(
                        "this era file has beacon blocks: use an era1 file",
                    ));
                }
                _ => drop(io::copy(&mut data, &mut io::sink())?),
            }
            if data.limit() > 0 {
                return Err(invalid("is cut off"));
            }
            self.offset += HEAD_BYTES + u64::from(length);
            if let Some((number, rlp)) = block {
                self.number = number;
                return Ok(rlp);
            }
        }
    }
}

impl<R: Read> Read for Era1<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.position() == self.block.get_ref().len() as u64 {
            let block = self.next_block().map_err(|problem| {
                let (offset, after_block) = (self.offset, self.number);
                io::Error::new(problem.kind(), Failure { offset, after_block, problem })
            })?;
            self.block = Cursor::new(block);
        }
        self.block.read(buffer)
    }
}

fn decompress(data: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut decoder = snap::read::FrameDecoder::new(data).take(MAX_BLOCK_BYTES);
    decoder.read_to_end(&mut bytes).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => invalid("is cut off"),
        _ => invalid(&format!("is damaged ({error})")),
    })?;
    if decoder.limit() == 0 { Err(invalid("has a block that is too large")) } else { Ok(bytes) }
}

/// The block with this header, and with the lists in `body`.
fn join(header: &[u8], mut body: &[u8]) -> io::Result<Vec<u8>> {
    let lists =
        Header::decode_bytes(&mut body, true).map_err(|_| invalid("has a malformed body"))?;
    let mut block = Vec::new();
    Header { list: true, payload_length: header.len() + lists.len() }.encode(&mut block);
    block.extend([header, lists].concat());
    if block.len() as u64 > MAX_BLOCK_BYTES {
        return Err(invalid("has a block that is too large"));
    }
    Ok(block)
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the era1 file {problem}: get it again"))
}
