//! The file that marks a backup as complete, and says what it contains.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _},
    path::{Component, Path},
};

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use anyhow::{Context as _, ensure};
use bitcoin_hashes::{HashEngine as _, sha256};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use warpline_limits::FileLimit;

const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    version: u32,
    /// The head of the database. Its files have their own checksums.
    block: u64,
    hash: B256,
    /// The SHA-256 of each other file, by name.
    files: BTreeMap<String, String>,
}

impl Manifest {
    pub(super) const FILE_NAME: &str = crate::shared::datadir::BACKUP_MANIFEST;

    /// Writes the manifest for a database with this head, and for the files `names` beside it.
    pub(super) fn write(
        directory: &Path,
        head: BlockNumHash,
        names: Vec<String>,
    ) -> io::Result<()> {
        let files = names.into_iter().map(|it| checksum(&directory.join(&it)).map(|sum| (it, sum)));
        let files = files.collect::<io::Result<_>>()?;
        let manifest = Self { version: VERSION, block: head.number, hash: head.hash, files };
        fs::write(directory.join(Self::FILE_NAME), serde_json::to_string_pretty(&manifest)? + "\n")
    }

    pub(super) fn read(directory: &Path) -> anyhow::Result<Self> {
        let path = directory.join(Self::FILE_NAME);
        let name = path.display();
        let text = FileLimit::LIST.read_text(&path).with_context(|| {
            format!("this is not a complete backup from `warpline db backup`: cannot read {name}")
        })?;
        let damaged = || format!("{name} is damaged");
        let json: Value = serde_json::from_str(&text).with_context(damaged)?;
        let version = json["version"].as_u64().with_context(damaged)?;
        ensure!(
            version <= u64::from(VERSION),
            "{name} has format version {version}, and this program reads {VERSION}: use a newer warpline"
        );
        let manifest: Self = serde_json::from_value(json).with_context(damaged)?;
        // Other paths could lead out of the data directory.
        let is_name = |part| matches!(part, Component::Normal(_));
        ensure!(manifest.files().flat_map(|it| Path::new(it).components()).all(is_name), damaged());
        Ok(manifest)
    }

    pub(super) const fn head(&self) -> BlockNumHash {
        BlockNumHash::new(self.block, self.hash)
    }

    /// The names of the files beside the database.
    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }

    /// Compares the files in `directory` with their checksums.
    pub(super) fn check_files(&self, directory: &Path) -> anyhow::Result<()> {
        for (name, expected) in &self.files {
            let is_same = checksum(&directory.join(name))? == *expected;
            ensure!(is_same, "{name} is damaged, or has changed since the backup");
        }
        Ok(())
    }
}

fn checksum(path: &Path) -> io::Result<String> {
    let (mut file, mut engine, mut buffer) = (File::open(path)?, sha256::Hash::engine(), [0; 8192]);
    while let count @ 1.. = file.read(&mut buffer)? {
        engine.input(&buffer[..count]);
    }
    Ok(sha256::Hash::from_engine(engine).to_string())
}
