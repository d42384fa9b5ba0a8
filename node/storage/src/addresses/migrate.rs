//! Converts the index files of earlier releases. The name of a file has its version.

use std::{fs::File, io, path::Path};

use redb::{StorageBackend as _, backends::FileBackend};
use warpline_format::{disk, frame};

use super::{
    checked::{CheckedFile, PAGE_BYTES, damaged},
    remove,
};
use crate::{StorageError, directory::builder};

const OLDER_FILE_NAMES: [&str; 2] = ["addresses-1.redb", "addresses-2.redb"];

/// Whether an older version of the index is beside `path`.
pub(super) fn has_older_file(path: &Path) -> bool {
    OLDER_FILE_NAMES.iter().any(|name| path.with_file_name(name).exists())
}

/// Migrates and deletes the index files of older versions beside `path`. If the copy fails, later
/// searches rebuild the index.
pub(super) fn run(path: &Path) -> Result<(), StorageError> {
    for (version, older) in (1..).zip(OLDER_FILE_NAMES.map(|name| path.with_file_name(name))) {
        // Version 1 has only the checksums of redb.
        let inspect =
            || warpline_migration::inspect(builder().set_check_integrity_on_open(true), &older);
        if older.exists()
            && (version > 1 || inspect().is_ok())
            && let Err(error) = copy(&older, version, path)
        {
            tracing::warn!(%error, "the index of addresses cannot be migrated");
            remove(path)?;
        }
        remove(&older)?;
    }
    Ok(())
}

/// Converts an older file of the address index to the current page format. Version 1 is a plain redb file, and version
/// 2 has a 4-byte checksum for each page.
fn copy(from: &Path, version: u32, to: &Path) -> io::Result<()> {
    let (from, mut stored) =
        (File::open(from)?, vec![0; if version == 1 { PAGE_BYTES } else { PAGE_BYTES + 4 }]);
    let to = CheckedFile(FileBackend::new(File::create(to)?));
    for (index, offset) in (0..).zip((0..from.metadata()?.len()).step_by(stored.len())) {
        disk::read_at(&from, &mut stored, offset)?;
        let page = if version == 1 { Some(&*stored) } else { frame::legacy::page(&stored) };
        to.write(index * PAGE_BYTES as u64, page.ok_or_else(damaged)?)?;
    }
    Ok(to.sync_data()?)
}
