//! The format versions of a peg's files: the [description](crate::Description), the
//! [history](crate::history::History) and the journal of deposit addresses.
//!
//! The description names its version with the key `version`. In the other files, any line can have
//! this member. A line without it has version 1. [`migrate`](crate::migrate) reads the old forms.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader},
    num::NonZeroU32,
    path::Path,
};

use serde::{Deserialize, de::DeserializeOwned};
use warpline_format::Newer;
use warpline_limits::{FileLimit, parse_toml};

/// The newest format of the history. Version 2 adds changes of the operator set. Version 3 adds
/// transactions that pay peg-outs out of order.
pub(crate) const HISTORY_VERSION: u32 = 3;
/// The newest format of the addresses.
pub(crate) const ADDRESSES_VERSION: u32 = 1;

/// The part of a file or line that all versions share.
#[derive(Deserialize)]
struct Versioned {
    version: Option<NonZeroU32>,
}

/// Checks the version of a history or an address book, without changing the file. A missing file
/// passes.
///
/// # Errors
/// Fails if the file cannot be read, or with a [`Newer`] if a newer program has written to it.
pub fn check_version(path: &Path) -> io::Result<()> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file.map_err(|error| with_path(path, &error))?,
    };
    BufReader::new(file).split(b'\n').try_for_each(|line| {
        check_line(path, &line.map_err(|error| with_path(path, &error))?, HISTORY_VERSION)
    })
}

pub(crate) fn check_line(path: &Path, line: &[u8], newest: u32) -> io::Result<()> {
    // A killed process may have left an incomplete line.
    let Ok(Versioned { version: Some(found) }) = serde_json::from_slice(line) else {
        return Ok(());
    };
    Newer::check(path, found.get(), newest).map_err(io::Error::other)
}

/// Reads a TOML file. The version comes first, because a newer file may have unknown keys.
pub(crate) fn read_toml<T: DeserializeOwned>(path: &Path, newest: u32) -> io::Result<T> {
    let text = FileLimit::CONFIG.read_text(path).map_err(|error| with_path(path, &error))?;
    let invalid = |error| with_path(path, &error);
    let Versioned { version } = parse_toml(&text).map_err(invalid)?;
    Newer::check(path, version.map_or(1, NonZeroU32::get), newest).map_err(io::Error::other)?;
    parse_toml(&text).map_err(invalid)
}

pub(crate) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
