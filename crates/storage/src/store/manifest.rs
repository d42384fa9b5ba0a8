//! Checks the files of the LSM tree without opening it.
//!
//! The crate lsm-tree verifies each data block that it reads, but leaves three gaps. It deletes the files that its
//! manifest does not list, without verifying the manifest. It allocates memory for a file's table of contents before it
//! verifies that table. And its errors do not name the corrupt file.
//!
//! ```text
//! current     number and checksum of the manifest
//! vNUMBER     the manifest: the files of each level with their checksums
//! tables/ID   sorted entries, which never change
//! ```

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use warpline_format::disk;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::faults::Faults;
use crate::StorageError;

/// The folder for the files of other programs, beside the tree.
pub(super) const FOREIGN: &str = "foreign";
pub(super) const CURRENT: &str = "current";

/// The contents of the file [`CURRENT`] for a manifest.
fn encode_current(number: u64, manifest: &[u8]) -> Vec<u8> {
    [&number.to_le_bytes()[..], &xxh3_128(manifest).to_le_bytes(), &[0]].concat()
}

/// Checks the manifest and the table of contents of each file. With `check_integrity`, it reads all bytes.
pub(super) fn check(
    folder: &Path,
    check_integrity: bool,
    faults: &Faults,
) -> Result<(), StorageError> {
    let path = folder.join(CURRENT);
    let found = fs::read(&path).map_err(|error| faults.read_failed(&path, error))?;
    let number = read_array(&mut &*found).map_err(|error| faults.read_failed(&path, error))?;
    let number = u64::from_le_bytes(number);
    let manifest = folder.join(format!("v{number}"));
    match fs::read(&manifest) {
        Ok(bytes) if encode_current(number, &bytes) == found => {}
        Err(error) if !super::faults::is_data_loss(&error) => {
            return Err(faults.read_failed(&manifest, error));
        }
        _ => return Err(faults.damaged(&path, format_args!("or {} is", manifest.display()))),
    }
    for (path, checksum) in
        files(&manifest).map_err(|error| faults.read_failed(&manifest, error))?
    {
        let checked = if check_integrity { check_file(&path, checksum) } else { check_toc(&path) };
        checked.map_err(|error| faults.read_failed(&path, error))?;
    }
    Ok(())
}

/// Moves the files of other programs, such as rsync or an editor, from the checked tree to the folder `quarantine`.
/// lsm-tree refuses unknown names among its tables, and deletes each table, blob and manifest that it does not need.
pub(super) fn move_foreign_files(tree: &Path, quarantine: &Path) -> Result<(), StorageError> {
    /// A crash leaves only files whose numbers are this close to those in use.
    const MAX_AHEAD: u64 = 1000;
    let number = |path: &Path, prefix| {
        let name = path.file_name()?.to_str()?.strip_prefix(prefix)?;
        name.parse::<u64>().ok().filter(|it| it.to_string() == name && path.is_file())
    };
    let current = File::open(tree.join(CURRENT)).and_then(|mut it| read_array(&mut it));
    let current = u64::from_le_bytes(current.map_err(StorageError::io(tree))?);
    let listed = files(&tree.join(format!("v{current}"))).map_err(StorageError::io(tree))?;
    let listed: BTreeSet<_> = listed.iter().filter_map(|(path, _)| number(path, "")).collect();
    let is_table = |path: &Path| {
        number(path, "").is_some_and(|id| {
            listed.contains(&id)
                || id <= listed.last().unwrap_or(&0) + MAX_AHEAD && starts_like_table(path)
        })
    };
    let may_stay_in_root = |path: &Path| {
        path.file_name().is_none_or(|name| !name.as_encoded_bytes().starts_with(b"v"))
            || number(path, "v").is_some_and(|it| {
                // A failed read must not move the manifest in use.
                it == current
                    || it <= current + 1
                        && fs::read(path)
                            .is_ok_and(|bytes| bytes.windows(4).any(|it| it == b"SFA!"))
            })
    };
    // Opening the tree reports a folder that cannot be read.
    let paths =
        |name| fs::read_dir(tree.join(name)).into_iter().flatten().flatten().map(|it| it.path());
    let foreign = paths("tables").filter(|it| !is_table(it)).chain(paths("blobs"));
    foreign
        .chain(paths("").filter(|it| !may_stay_in_root(it)))
        .try_for_each(|it| move_aside(&it, quarantine))
}

/// A crash can also leave an empty table.
fn starts_like_table(path: &Path) -> bool {
    let mut start = Vec::new();
    File::open(path).and_then(|it| it.take(3).read_to_end(&mut start)).is_ok()
        && b"LSM".starts_with(&start)
}

/// Moves a file that may belong to another program into the folder `quarantine`.
pub(super) fn move_aside(path: &Path, quarantine: &Path) -> Result<(), StorageError> {
    let mut target = quarantine.join(path.file_name().unwrap_or_default());
    while target.symlink_metadata().is_ok() {
        target.add_extension("again");
    }
    fs::create_dir_all(quarantine).and_then(|()| fs::rename(path, &target)).map_err(|error| {
        let advice =
            format!("this is no file of the database, and cannot be moved ({error}): remove it");
        StorageError::io(path)(io::Error::other(advice))
    })?;
    tracing::warn!(from = %path.display(), to = %target.display(), "moved a file that is no part of the database");
    Ok(())
}

/// The files of a manifest with their checksums.
fn files(manifest: &Path) -> io::Result<Vec<(PathBuf, u128)>> {
    let reader = sfa::Reader::new(manifest).map_err(io::Error::other)?;
    let section = reader.toc().section(b"tables").ok_or(io::ErrorKind::InvalidData)?;
    let (input, mut files) = (&mut section.buf_reader(manifest)?, Vec::new());
    for _level in 0..u8::from_le_bytes(read_array(input)?) {
        for _run in 0..u8::from_le_bytes(read_array(input)?) {
            for _file in 0..u32::from_le_bytes(read_array(input)?) {
                let (id, [_kind], checksum) =
                    (read_array(input)?, read_array(input)?, read_array(input)?);
                let _sequence_number = read_array::<8>(input)?;
                let name = format!("tables/{}", u64::from_le_bytes(id));
                files.push((manifest.with_file_name(name), u128::from_le_bytes(checksum)));
            }
        }
    }
    Ok(files)
}

pub(super) fn check_file(path: &Path, checksum: u128) -> io::Result<()> {
    let mut hasher = Xxh3::new();
    disk::read_all(File::open(path)?, |bytes| hasher.update(bytes))?;
    require_intact(hasher.digest128() == checksum)
}

/// A file ends with its table of contents (TOC) and a trailer. The trailer ends with the TOC's
/// checksum, offset and length.
fn check_toc(path: &Path) -> io::Result<()> {
    const MAX_TOC_BYTES: u64 = 1 << 16;
    let (file, mut trailer) = (File::open(path)?, [0; 32]);
    let end = file.metadata()?.len().saturating_sub(trailer.len() as u64);
    disk::read_at(&file, &mut trailer, end)?;
    let input = &mut &trailer[..];
    let checksum = u128::from_le_bytes(read_array(input)?);
    let [start, length] = [read_array(input)?, read_array(input)?].map(u64::from_le_bytes);
    require_intact(start < end)?;
    let mut toc = vec![0; length.min(MAX_TOC_BYTES) as usize];
    disk::read_at(&file, &mut toc, start)?;
    require_intact(xxh3_128(&toc) == checksum)
}

fn require_intact(is_intact: bool) -> io::Result<()> {
    is_intact
        .then_some(())
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "wrong checksum"))
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}
