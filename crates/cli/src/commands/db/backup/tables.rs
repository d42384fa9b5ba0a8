//! Copies the folder with the tables of a database. Most of its files never change, so backups can share them.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Component, Path},
};

use anyhow::{Context as _, ensure};
use warpline_storage::{CheckpointFile, Database};

/// The bytes that a copy has written, and those that it shares with an earlier backup.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Copied {
    pub(super) new: u64,
    pub(super) shared: u64,
}

/// Whether the database in `directory` has such a folder. An older one is a single file.
pub(super) fn exist(directory: &Path) -> bool {
    directory.join(Database::FOLDER_NAME).is_dir()
}

/// The files of a database that no process writes.
pub(super) fn list(directory: &Path) -> anyhow::Result<Vec<CheckpointFile>> {
    let (root, mut files) = (directory.join(Database::FOLDER_NAME), Vec::new());
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        let path = root.join(&folder);
        for entry in fs::read_dir(&path).with_context(|| path.display().to_string())? {
            let name = format!("{folder}{}", entry?.file_name().display());
            if name == "foreign" || name == "scratch" {
                continue;
            }
            let metadata = fs::metadata(root.join(&name))
                .with_context(|| root.join(&name).display().to_string())?;
            if metadata.is_dir() {
                folders.push(name + "/");
            } else if !name.ends_with(".damaged") {
                files.push(CheckpointFile { name, length: metadata.len(), contents: None });
            }
        }
    }
    Ok(files)
}

/// Copies `files` between two data directories. A file that the backup `base` has with the same length and time
/// becomes a hard link. The caller verifies the checksums of the result.
pub(super) fn copy(
    files: &[CheckpointFile],
    [source, target]: [&Path; 2],
    base: Option<&Path>,
) -> anyhow::Result<Copied> {
    let base = base.filter(|base| exist(base));
    let old = base.map(list).transpose()?.unwrap_or_default();
    let (growing, mut copied) = ([newest(files), newest(&old)].concat(), Copied::default());
    for CheckpointFile { name, length, contents } in files {
        let is_inside = Path::new(name).components().all(|it| matches!(it, Component::Normal(_)));
        ensure!(is_inside, "{name} is no file of a database");
        let path = |directory: &Path| directory.join(Database::FOLDER_NAME).join(name);
        let (from, to) = (path(source), path(target));
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        if let Some(contents) = contents {
            fs::write(to, contents)?;
            continue;
        }
        let failed = || format!("cannot copy {}", from.display());
        let file = File::open(&from).with_context(failed)?;
        let modified = file.metadata()?.modified()?;
        let is_same =
            |it: fs::Metadata| it.len() == *length && it.modified().ok() == Some(modified);
        let is_sorted_file = name.starts_with("tree/tables/") || name.starts_with("tree/pages/");
        let is_final = is_sorted_file || name.ends_with(".seg") && !growing.contains(&name);
        if let Some(old) =
            base.map(path).filter(|it| is_final && fs::metadata(it).is_ok_and(is_same))
        {
            fs::hard_link(old, to)
                .context("--base needs hard links: keep both backups on one file system")?;
            copied.shared += length;
        } else {
            let mut copy = File::create_new(to)?;
            copied.new += io::copy(&mut file.take(*length), &mut copy).with_context(failed)?;
            // Without the time, the next backup only copies more.
            let _ = copy.set_modified(modified);
        }
    }
    Ok(copied)
}

/// The last segment file of each folder, to which a database appends.
fn newest(files: &[CheckpointFile]) -> Vec<&String> {
    let last = |folder| files.iter().map(|it| &it.name).filter(|it| it.starts_with(folder)).max();
    ["blocks/", "history/"].into_iter().filter_map(last).collect()
}
