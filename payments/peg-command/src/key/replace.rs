//! Replaces a key file, which may be the only copy of its key. After a crash or an error at any point,
//! the name leads to the whole old file or to the whole new one.

use std::{
    fs::{self, File, Metadata},
    io::Write as _,
    path::Path,
};

use anyhow::{Context as _, ensure};
use warpline_format::disk::{Access, Replacement};
use warpline_limits::FileLimit;

/// Replaces the text `old` in `path` with `new`. A symbolic link stays, and its target changes.
pub(super) fn replace(path: &Path, old: &str, new: &str) -> anyhow::Result<()> {
    let before = fs::metadata(path)?;
    ensure!(before.is_file(), "only a regular file can be replaced");
    let path = path.canonicalize()?;
    let mut file =
        Replacement::open(&path, Access::Private).context("cannot write in its folder")?;
    inherit_access(file.file(), &before)?;
    file.file().write_all(new.as_bytes())?;
    // The password prompt can wait for hours. The rename must not destroy a key that another
    // program has written meanwhile.
    ensure!(FileLimit::KEY.read_text(&path)? == old, "another program has changed the file");
    file.commit().context("cannot replace the file durably: it has its old or its new content")
}

/// Copies the old file's owner and mode. A service must still read its key after root has encrypted it. Other users
/// lose their access.
#[cfg(unix)]
fn inherit_access(file: &File, before: &Metadata) -> anyhow::Result<()> {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};

    ensure!(
        before.nlink() == 1,
        "the file has another name (a hard link), which would keep the old content: remove that name"
    );
    fchown(file, Some(before.uid()), Some(before.gid())).context("cannot keep the file's owner")?;
    Ok(file.set_permissions(fs::Permissions::from_mode(before.mode() & 0o640))?)
}

#[cfg(not(unix))]
fn inherit_access(file: &File, before: &Metadata) -> anyhow::Result<()> {
    Ok(file.set_permissions(before.permissions())?)
}
