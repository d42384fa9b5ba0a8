//! A directory that gets its name only when all its files are on the disk.

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io,
    path::{self, Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use warpline_terminal::{lock_folder, sync_folder};

const SUFFIX: &str = ".warpline-unfinished";

/// An unfinished directory. Dropping it removes it. After a kill, the next attempt does.
#[derive(Debug)]
pub(crate) struct Staging {
    path: PathBuf,
    target: PathBuf,
    _lock: File,
}

impl Staging {
    /// Starts a directory for `target`, which must be new or empty.
    pub(crate) fn create(target: &Path) -> anyhow::Result<Self> {
        let target = path::absolute(target)?;
        ensure_empty(&target)?;
        // An existing directory can be a mount point, which no rename replaces.
        let path = if target.exists() {
            target.join(SUFFIX)
        } else {
            let mut name = OsString::from(".");
            name.push(target.file_name().context("the directory has no name")?);
            name.push(SUFFIX);
            target.with_file_name(name)
        };
        let named = || path.display().to_string();
        ensure!(!path.is_symlink(), "{} is a symbolic link: remove it", named());
        fs::create_dir_all(&path).with_context(named)?;
        let lock = lock_folder(&path, &path.with_added_extension("lock"))
            .with_context(named)?
            .with_context(|| format!("another command is writing {}", target.display()))?;
        for name in names(&path).with_context(named)? {
            let old = path.join(name);
            fs::remove_file(&old).or_else(|_| fs::remove_dir_all(&old)).with_context(named)?;
        }
        Ok(Self { path, target, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the files to the target. The file `last` appears there after all others.
    pub(crate) fn finish(self, last: &str) -> anyhow::Result<()> {
        sync_tree(&self.path)?;
        ensure_empty(&self.target)?;
        if !self.path.starts_with(&self.target) {
            fs::rename(&self.path, &self.target)?;
            return Ok(self.target.parent().map_or(Ok(()), sync_folder)?);
        }
        let mut names = names(&self.path)?;
        names.sort_by_key(|name| name == last);
        for name in &names {
            fs::rename(self.path.join(name), self.target.join(name))?;
            sync_folder(&self.target)?;
        }
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn ensure_empty(target: &Path) -> anyhow::Result<()> {
    let is_empty = match names(target) {
        Ok(names) => names.iter().all(|name| {
            Path::new(name).file_stem() == Some(SUFFIX.as_ref()) || name == "lost+found"
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(error).with_context(|| target.display().to_string()),
    };
    ensure!(
        is_empty,
        "{} is not empty: move it aside, or choose a new directory",
        target.display()
    );
    Ok(())
}

fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
}

fn sync_tree(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        return OpenOptions::new().write(true).open(path)?.sync_all();
    }
    names(path)?.iter().try_for_each(|name| sync_tree(&path.join(name)))?;
    sync_folder(path)
}
