//! Reads whole files and streams, up to a limit, and turns their bytes into text.
//!
//! A pipe or a decompressor does not tell its length in advance. So a long stream goes to a temporary
//! file until it ends, and an endless stream takes little memory.

use std::{
    borrow::Cow,
    fmt,
    fs::File,
    io::{self, BufWriter, ErrorKind, Read, Seek as _},
    path::Path,
};

use encoding_rs::{Encoding, UTF_8};

/// The part of a stream that goes straight into memory.
const IN_MEMORY_BYTES: u64 = 24 << 20;
/// The first bytes of a file, which show whether the file is text.
const HEAD_BYTES: u64 = 4 << 10;

/// The largest size of one kind of file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLimit {
    kind: &'static str,
    mib: u64,
}

impl FileLimit {
    /// Keys, certificates, seed phrases, cookies and other secrets.
    pub const KEY: Self = Self::new("a key file", 1);
    /// Settings in TOML or JSON.
    pub const CONFIG: Self = Self::new("a configuration file", 4);
    /// Bytecode, ABIs and the artefacts of compilers.
    pub const CONTRACT: Self = Self::new("a contract file", 64);
    /// Lists of payments, claims, bounds or skipped tests.
    pub const LIST: Self = Self::new("a list", 256);
    /// Statements of banks.
    pub const BANK: Self = Self::new("a bank statement", 256);
    /// Genesis files.
    pub const GENESIS: Self = Self::new("a genesis file", 1024);
    /// Snapshots, witnesses and blockchain tests, after decompression.
    pub const DOCUMENT: Self = Self::new("a document", 1024);
    /// Files with the state of a development chain.
    pub const STATE_DUMP: Self = Self::new("a state dump", 1024);
    /// Exported audit logs.
    pub const AUDIT_LOG: Self = Self::new("an audit log", 4096);

    /// A limit in MiB. Errors name the `kind`, which has an article: "a key file".
    pub const fn new(kind: &'static str, mib: u64) -> Self {
        Self { kind, mib }
    }

    /// The limit in bytes.
    pub const fn bytes(self) -> u64 {
        self.mib << 20
    }

    /// The error for input above the limit. Its kind is [`ErrorKind::FileTooLarge`].
    pub fn exceeded(self) -> io::Error {
        let message = format!("larger than {} MiB, the limit for {}", self.mib, self.kind);
        io::Error::new(ErrorKind::FileTooLarge, message)
    }

    /// Reads a file, a device or a named pipe.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if the limit is [exceeded](Self::exceeded).
    pub fn read(self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let (file, length) = self.open(path.as_ref())?;
        self.read_expecting(file, length)
    }

    /// Reads a text file, which [`decode`] takes for UTF-8.
    ///
    /// # Errors
    /// Fails like [`read`](Self::read), and if the file is not text.
    pub fn read_text(self, path: impl AsRef<Path>) -> io::Result<String> {
        let (mut file, length) = self.open(path.as_ref())?;
        let mut head = Vec::new();
        file.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        if head.contains(&0) && Encoding::for_bom(&head).is_none() {
            let Self { kind, mib } = self;
            return Err(invalid(format!(
                "binary data, but {kind} is UTF-8 text of at most {mib} MiB"
            )));
        }
        into_text(self.read_expecting(head.as_slice().chain(file), length)?)
    }

    /// Reads a stream of text to its end.
    ///
    /// # Errors
    /// Fails like [`read_from`](Self::read_from), and if the stream is not text.
    pub fn read_text_from(self, stream: impl Read) -> io::Result<String> {
        into_text(self.read_from(stream)?)
    }

    /// Reads a stream to its end.
    ///
    /// # Errors
    /// Fails like [`read`](Self::read), and if a long stream does not fit into the temporary folder.
    pub fn read_from(self, stream: impl Read) -> io::Result<Vec<u8>> {
        self.read_expecting(stream, 0)
    }

    /// Opens a file. The returned length is zero for pipes and devices.
    fn open(self, path: &Path) -> io::Result<(File, u64)> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        if length > self.bytes() { Err(self.exceeded()) } else { Ok((file, length)) }
    }

    fn read_expecting(self, stream: impl Read, length: u64) -> io::Result<Vec<u8>> {
        let mut stream = stream.take(self.bytes() + 1);
        let mut bytes = Vec::new();
        reserve(&mut bytes, length)?;
        let in_memory = IN_MEMORY_BYTES.max(length + 1);
        let is_long = stream.by_ref().take(in_memory).read_to_end(&mut bytes)? as u64 == in_memory;
        let rest = is_long.then(|| spill(&mut stream, &mut bytes)).transpose()?.flatten();
        if stream.limit() == 0 {
            return Err(self.exceeded());
        }
        if let Some(mut rest) = rest {
            reserve(&mut bytes, rest.stream_position()?)?;
            rest.rewind()?;
            rest.read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    }
}

/// Some bytes are no text in their encoding.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {} is not {}: save the file as UTF-8", self.line(), encoding.name())]
pub struct DecodeError {
    /// The encoding of the byte order mark, or else the expected one.
    pub encoding: &'static Encoding,
    /// The text before these bytes. It can be a secret, so no message has it.
    pub before: String,
}

impl DecodeError {
    /// The number of the line with these bytes, from 1.
    pub fn line(&self) -> usize {
        self.before.split('\n').count()
    }
}

impl fmt::Debug for DecodeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        invalid(error.to_string())
    }
}

/// Turns bytes into text. A byte order mark of UTF-8 or UTF-16 overrides `encoding`, and is no part of the text.
///
/// # Errors
/// Fails at bytes that the encoding lacks, and at a zero, which binary data and UTF-16 without a mark have.
pub fn decode<'b>(
    bytes: &'b [u8],
    encoding: &'static Encoding,
) -> Result<Cow<'b, str>, DecodeError> {
    let (text, encoding, is_damaged) = encoding.decode(bytes);
    let damage = if is_damaged { text.find(['\0', '\u{fffd}']) } else { text.find('\0') };
    match damage {
        Some(at) => Err(DecodeError { encoding, before: text[..at].to_owned() }),
        None => Ok(text),
    }
}

fn into_text(mut bytes: Vec<u8>) -> io::Result<String> {
    let length = match decode(&bytes, UTF_8)? {
        Cow::Owned(text) => return Ok(text),
        Cow::Borrowed(text) => text.len(),
    };
    // The text is the end of the bytes. A copy would double the memory of a large file.
    bytes.drain(..bytes.len() - length);
    String::from_utf8(bytes).map_err(io::Error::other)
}

/// Copies a stream to a temporary file. Falls back to `memory`, because a container may have no
/// writable folder.
fn spill(stream: &mut impl Read, memory: &mut Vec<u8>) -> io::Result<Option<File>> {
    let Ok(file) = tempfile::tempfile() else { return stream.read_to_end(memory).map(|_| None) };
    let mut file = BufWriter::with_capacity(1 << 20, file);
    let copied = io::copy(stream, &mut file).and_then(|_| Ok(file.into_inner()?));
    copied.map(Some).map_err(|error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
            io::Error::other(format!("no room for a temporary file, set TMPDIR: {error}"))
        }
        _ => error,
    })
}

fn reserve(bytes: &mut Vec<u8>, more: u64) -> io::Result<()> {
    Ok(bytes.try_reserve_exact(usize::try_from(more).unwrap_or(usize::MAX))?)
}

fn invalid(message: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        FileLimit::KEY.read_text(&file).map_err(|error| error.to_string())
    }

    #[test]
    fn a_stream_may_reach_the_limit() {
        for mib in [1, IN_MEMORY_BYTES >> 20, (IN_MEMORY_BYTES >> 20) + 2] {
            let limit = FileLimit::new("a test", mib);
            let stream = |end: &'static [u8]| io::repeat(1).take(limit.bytes() - 2).chain(end);
            let bytes = limit.read_from(stream(b"ab")).unwrap();
            assert_eq!(bytes.len() as u64, limit.bytes());
            assert!(bytes.ends_with(b"\x01ab"));
            assert_eq!(
                limit.read_from(stream(b"abc")).unwrap_err().kind(),
                ErrorKind::FileTooLarge
            );
        }
    }

    #[test]
    fn a_file_may_reach_the_limit() {
        assert_eq!(text(&vec![b'a'; 1 << 20]).unwrap().len(), 1 << 20);
        let error = text(&vec![b'a'; (1 << 20) + 1]).unwrap_err();
        assert_eq!(error, "larger than 1 MiB, the limit for a key file");
    }

    #[test]
    fn text_may_have_a_byte_order_mark() {
        for bytes in [&b"\xef\xbb\xbfa\xc3\xa9"[..], b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"] {
            assert_eq!(text(bytes).unwrap(), "aé");
        }
    }

    #[test]
    fn other_encodings_are_refused() {
        assert_eq!(text(b"a\n\xe9").unwrap_err(), "line 2 is not UTF-8: save the file as UTF-8");
        assert!(text(b"\xff\xfea\0b").unwrap_err().starts_with("line 1 is not UTF-16LE"));
        assert!(text(b"a\0b\0").unwrap_err().starts_with("binary data"));
    }
}
