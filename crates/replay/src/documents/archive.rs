//! Reads the members of a tar archive in one pass.
//!
//! A member beyond a limit ends the archive, because skipping it could take any time.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

use warpline_limits::FileLimit;

pub(super) const TAR_BLOCK: usize = 512;
/// The tar crate keeps long names, long links, pax records and sparse maps in memory.
const HEADERS: FileLimit = FileLimit::new("the headers of an archive member", 1);
/// The largest size that a ustar header can state.
const SKIPPED: FileLimit = FileLimit::new("a skipped archive member", 8 << 10);

/// The headers of one member. The reader of the archive stands at the content.
pub(super) struct Member {
    pub(super) path: PathBuf,
    /// The length of the content in the archive, without padding.
    pub(super) bytes: u64,
    kind: tar::EntryType,
}

impl Member {
    /// Skips to the next file with a wanted name. Returns `None` at the end of the archive.
    pub(super) fn find(
        reader: &mut impl Read,
        is_wanted: fn(&Path) -> bool,
    ) -> io::Result<Option<Self>> {
        while let Some(member) = Self::next(reader)? {
            let Self { path, bytes, kind } = &member;
            if (kind.is_file() || kind.is_gnu_sparse()) && is_wanted(path) {
                return Ok(Some(member));
            }
            let limit = if kind.is_file() || kind.is_gnu_sparse() { SKIPPED } else { HEADERS };
            if *bytes > limit.bytes() {
                return Err(limit.exceeded());
            }
            skip(reader, bytes + member.padding())?;
        }
        Ok(None)
    }

    /// Each call makes a new `tar::Archive`, because a `tar::Archive` borrows the reader while it
    /// iterates.
    fn next(reader: &mut impl Read) -> io::Result<Option<Self>> {
        let mut archive = tar::Archive::new(reader.take(HEADERS.bytes() + 1));
        let member = archive.entries()?.next().map(|entry| {
            let entry = entry?;
            let kind = entry.header().entry_type();
            // The size of a sparse entry includes its holes, which are not in the archive.
            let bytes =
                if kind.is_gnu_sparse() { entry.header().entry_size()? } else { entry.size() };
            Ok(Self { path: entry.path()?.into_owned(), bytes, kind })
        });
        if archive.into_inner().limit() == 0 { Err(HEADERS.exceeded()) } else { member.transpose() }
    }

    /// Reads the content, and moves the reader to the next member.
    pub(super) fn read(&self, reader: &mut impl Read) -> io::Result<Vec<u8>> {
        if self.kind.is_gnu_sparse() {
            let path = self.path.display();
            return Err(io::Error::other(format!("{path} is sparse: pack it without `--sparse`")));
        }
        let content = FileLimit::DOCUMENT.read_from(reader.take(self.bytes))?;
        if (content.len() as u64) < self.bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        skip(reader, self.padding())?;
        Ok(content)
    }

    const fn padding(&self) -> u64 {
        self.bytes.wrapping_neg() % TAR_BLOCK as u64
    }
}

/// Skips `count` bytes. Fails if there are fewer.
fn skip(reader: &mut impl Read, count: u64) -> io::Result<()> {
    if io::copy(&mut reader.take(count), &mut io::sink())? < count {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}
