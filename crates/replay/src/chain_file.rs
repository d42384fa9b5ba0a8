//! Chain files: the RLP of all blocks of a chain in a row, as geth's `export` and `import` use
//! them. An era1 file is read as the chain file of its blocks.
//!
//! A chain can be larger than memory, so [`ChainFile`] holds only one block at a time. It decodes
//! only the length of each block. Call [`decode_block`](crate::decode_block) for the contents, on
//! any thread. Each block comes with its offset in the file, for error messages.

mod era1;

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Write},
    mem,
    path::{Path, PathBuf},
};

use flate2::write::GzEncoder;

use crate::{
    InputProblem,
    documents::{Peeked, Stream},
};

/// The limit for the length of a block. It is enough for blocks with a gas limit of one
/// billion, because each byte of call data costs at least 4 gas.
pub const MAX_BLOCK_BYTES: u64 = 1 << 28;

/// Size of the read and write buffers.
const BUFFER_BYTES: usize = 1 << 20;

/// Number of bytes that identify the compression of a file.
const MAGIC_BYTES: usize = 4;

/// The shortest payload for which RLP encodes the length in separate bytes.
const LONG_LIST: u64 = 56;

/// An iterator over the blocks of a chain file. It ends after the first error.
///
/// Offsets are in bytes from the start of the decompressed file. For an [era1 file](Self::is_era1), they count only the
/// RLP of its blocks.
///
/// ```
/// use warpline_replay::{ChainFile, ChainFileWriter};
///
/// let mut writer = ChainFileWriter::plain(Vec::new());
/// writer.append(&[0xc2, 1, 2])?;
/// writer.append(&[0xc1, 3])?;
/// let bytes = writer.finish()?;
///
/// let file = ChainFile::from_reader(std::io::Cursor::new(bytes));
/// let blocks = file.collect::<Result<Vec<_>, _>>()?;
/// assert_eq!((blocks[1].offset, blocks[1].rlp.as_slice()), (3, [0xc1, 3].as_slice()));
/// # Ok::<(), warpline_replay::ChainFileError>(())
/// ```
pub struct ChainFile {
    source: Source,
    /// The offset of the next block.
    offset: u64,
    is_era1: bool,
    failed: bool,
}

/// An encoded block of a chain file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBlock {
    /// The offset of the block.
    pub offset: u64,
    /// The encoded block. Only its length has been checked.
    pub rlp: Vec<u8>,
}

/// A chain file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum ChainFileError {
    /// The file cannot be read, or its compressed data is damaged.
    #[error("the chain file cannot be read from byte {offset}: {source}")]
    Unreadable {
        /// The offset at which reading failed. In an era1 file, it is the start of the entry in that file.
        offset: u64,
        /// The reason.
        source: io::Error,
    },
    /// The file cannot be decompressed.
    #[error(transparent)]
    Compression(Box<InputProblem>),
    /// There is no RLP list at the offset of a block.
    #[error(
        "no block starts at byte {offset}: found {found:#04x}, an RLP list starts with 0xc0 or more"
    )]
    NotAList {
        /// The offset.
        offset: u64,
        /// The byte at the offset.
        found: u8,
    },
    /// The length of the list is encoded in more bytes than necessary.
    #[error("the block at byte {offset} has a malformed length")]
    Length {
        /// The offset of the block.
        offset: u64,
    },
    /// The block is longer than the limit.
    #[error("the block at byte {offset} has {claimed} bytes, the limit is {MAX_BLOCK_BYTES}")]
    TooLong {
        /// The offset of the block.
        offset: u64,
        /// The length of the block.
        claimed: u64,
    },
    /// The file ends in the middle of a block.
    #[error("the block at byte {offset} is cut off after {found} of {expected} bytes")]
    Truncated {
        /// The offset of the block. All blocks before it are complete.
        offset: u64,
        /// The length of the block, or of its length prefix if that is cut off.
        expected: u64,
        /// The number of bytes in the file.
        found: u64,
    },
    /// The bytes to append are not exactly one RLP list.
    #[error("cannot append a block: the {found} bytes are not exactly one RLP list")]
    NotABlock {
        /// The number of bytes.
        found: usize,
    },
    /// The chain file cannot be written.
    #[error("the chain file cannot be written: {0}")]
    Unwritable(#[source] io::Error),
}

enum Source {
    Stream(BufReader<Stream>),
    /// A stream whose compression is not known yet, because nothing has been read.
    Unread(Stream),
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Stream(stream) => stream.read(buffer),
            Self::Unread(stream) => stream.read(buffer),
        }
    }
}

/// A named pipe, which is opened at the first read: opening it blocks until a writer opens it too.
struct NamedPipe {
    path: PathBuf,
    file: Option<File>,
}

impl Read for NamedPipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(File::open(&self.path)?),
        };
        file.read(buffer)
    }
}

impl ChainFile {
    /// Opens the chain file at `path`, which may be compressed with gzip or zstd. A named pipe is
    /// opened only when the first block is read.
    ///
    /// # Errors
    /// If the file cannot be opened or decompressed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, ChainFileError> {
        let path = path.as_ref();
        let unreadable = |source| ChainFileError::Unreadable { offset: 0, source };
        if !fs::metadata(path).map_err(unreadable)?.is_file() {
            return Ok(Self::from_reader(NamedPipe { path: path.to_owned(), file: None }));
        }
        let mut file = Self::from_reader(BufReader::new(File::open(path).map_err(unreadable)?));
        file.detect_compression()?;
        Ok(file)
    }

    /// Reads a chain file from `reader`, for example from standard input. The data may be
    /// compressed. Reading starts with the first block.
    pub fn from_reader(reader: impl Read + Send + 'static) -> Self {
        Self { source: Source::Unread(Box::new(reader)), offset: 0, is_era1: false, failed: false }
    }

    /// Detects the compression of an unread stream.
    fn detect_compression(&mut self) -> Result<(), ChainFileError> {
        if let Source::Unread(stream) = &mut self.source {
            let stream = mem::replace(stream, Box::new(io::empty()));
            let peeked = Peeked::uncompressed(stream, MAGIC_BYTES)
                .map_err(|problem| ChainFileError::Compression(Box::new(problem)))?;
            self.is_era1 = peeked.head.starts_with(era1::MAGIC);
            let stream = peeked.into_stream();
            let stream = if self.is_era1 { Box::new(era1::Era1::new(stream)) } else { stream };
            let stream = BufReader::with_capacity(BUFFER_BYTES, stream);
            self.source = Source::Stream(stream);
        }
        Ok(())
    }

    /// Whether the file is an era1 file, so that the offsets of its blocks are no places in the file. For a pipe or a
    /// reader, this is known only after the first block.
    pub const fn is_era1(&self) -> bool {
        self.is_era1
    }

    fn read_block(&mut self) -> Result<Option<RawBlock>, ChainFileError> {
        self.detect_compression()?;
        let offset = self.offset;
        let mut rlp = Vec::new();
        self.extend(&mut rlp, 1)?;
        let Some(first) = rlp.first().copied() else { return Ok(None) };
        let payload = match first {
            0..0xc0 => return Err(ChainFileError::NotAList { offset, found: first }),
            0xc0..=0xf7 => u64::from(first - 0xc0),
            0xf8.. => {
                let digits = u64::from(first - 0xf7);
                self.extend(&mut rlp, 1 + digits)?;
                if (rlp.len() as u64) < 1 + digits {
                    let found = rlp.len() as u64;
                    return Err(ChainFileError::Truncated { offset, expected: 1 + digits, found });
                }
                let length = rlp.iter().skip(1).fold(0, |sum, digit| sum << 8 | u64::from(*digit));
                if rlp.get(1) == Some(&0) || length < LONG_LIST {
                    return Err(ChainFileError::Length { offset });
                }
                length
            }
        };
        let expected = payload.saturating_add(rlp.len() as u64);
        if expected > MAX_BLOCK_BYTES {
            return Err(ChainFileError::TooLong { offset, claimed: expected });
        }
        self.extend(&mut rlp, expected)?;
        let found = rlp.len() as u64;
        if found < expected {
            return Err(ChainFileError::Truncated { offset, expected, found });
        }
        self.offset += expected;
        Ok(Some(RawBlock { offset, rlp }))
    }

    /// Reads until `rlp` has `length` bytes or the file ends. The buffer grows with the data, so
    /// that a wrong length prefix cannot cause a large allocation.
    fn extend(&mut self, rlp: &mut Vec<u8>, length: u64) -> Result<(), ChainFileError> {
        let (offset, missing) = (self.offset, length.saturating_sub(rlp.len() as u64));
        let read = self.source.by_ref().take(missing).read_to_end(rlp);
        read.map_err(|source| unreadable_at(offset, source))?;
        Ok(())
    }
}

fn unreadable_at(offset: u64, source: io::Error) -> ChainFileError {
    ChainFileError::Unreadable { offset: era1::offset_of(&source).unwrap_or(offset), source }
}

impl Iterator for ChainFile {
    type Item = Result<RawBlock, ChainFileError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let block = self.read_block().transpose();
        self.failed = block.as_ref().is_some_and(Result::is_err);
        block
    }
}

impl RawBlock {
    /// The offset of the next block.
    pub const fn end(&self) -> u64 {
        self.offset + self.rlp.len() as u64
    }
}

/// Writes a chain file.
pub struct ChainFileWriter<W: Write> {
    sink: Sink<W>,
    offset: u64,
}

enum Sink<W: Write> {
    Plain(BufWriter<W>),
    Gzip(GzEncoder<BufWriter<W>>),
}

impl<W: Write> ChainFileWriter<W> {
    /// Writes an uncompressed chain file.
    pub fn plain(writer: W) -> Self {
        Self { sink: Sink::Plain(BufWriter::with_capacity(BUFFER_BYTES, writer)), offset: 0 }
    }

    /// Writes a chain file that is compressed with gzip.
    pub fn gzip(writer: W) -> Self {
        let writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
        Self { sink: Sink::Gzip(GzEncoder::new(writer, flate2::Compression::default())), offset: 0 }
    }

    /// Appends an encoded block and returns its offset.
    ///
    /// # Errors
    /// If the bytes are not exactly one RLP list, or cannot be written.
    pub fn append(&mut self, rlp: &[u8]) -> Result<u64, ChainFileError> {
        let mut rest = rlp;
        let list = alloy_rlp::Header::decode(&mut rest);
        if !list.is_ok_and(|header| header.list && header.payload_length == rest.len()) {
            return Err(ChainFileError::NotABlock { found: rlp.len() });
        }
        match &mut self.sink {
            Sink::Plain(writer) => writer.write_all(rlp),
            Sink::Gzip(writer) => writer.write_all(rlp),
        }
        .map_err(ChainFileError::Unwritable)?;
        let offset = self.offset;
        self.offset += rlp.len() as u64;
        Ok(offset)
    }

    /// Writes all buffered data and returns the writer. Without this call, write errors can be
    /// lost.
    ///
    /// # Errors
    /// If the data cannot be written.
    pub fn finish(self) -> Result<W, ChainFileError> {
        let writer = match self.sink {
            Sink::Plain(writer) => writer,
            Sink::Gzip(writer) => writer.finish().map_err(ChainFileError::Unwritable)?,
        };
        let mut writer =
            writer.into_inner().map_err(|error| ChainFileError::Unwritable(error.into_error()))?;
        writer.flush().map_err(ChainFileError::Unwritable)?;
        Ok(writer)
    }
}
