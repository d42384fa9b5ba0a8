//! The blocks that `replay --follow` has judged, and the file that keeps them across restarts.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write as _},
    path::Path,
};

use alloy_primitives::{B256, keccak256};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use warpline_limits::FileLimit;

use super::verdict::Verdict;

const SCHEMA: &str = "warpline.follow.v1";
/// The deepest reorganisation that the verifier follows, in blocks.
const MAX_DEPTH: usize = 256;
/// The file keeps the first failures of each kind, up to this number.
const MAX_FAILURES: usize = 1_000;

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Position {
    chain_id: u64,
    /// The first judged block. Its parent is taken on trust.
    pub(super) first: u64,
    /// The hash of block 0, if the node has it.
    pub(super) genesis: Option<B256>,
    /// The hashes of the latest blocks, by number. Each is the parent of the next.
    pub(super) hashes: BTreeMap<u64, B256>,
    pub(super) failures: BTreeMap<u64, Verdict>,
}

impl Position {
    pub(super) const fn new(chain_id: u64, first: u64, genesis: Option<B256>) -> Self {
        Self { chain_id, first, genesis, hashes: BTreeMap::new(), failures: BTreeMap::new() }
    }

    /// Keeps other verifiers from the file, as long as the result lives.
    pub(super) fn lock(path: &Path) -> anyhow::Result<File> {
        let file = File::create(path.with_added_extension("lock"))
            .with_context(|| format!("cannot write beside {}: set --position", path.display()))?;
        file.try_lock()
            .with_context(|| format!("another verifier uses {}: set --position", path.display()))?;
        Ok(file)
    }

    /// `None` if there is no file.
    pub(super) fn read(path: &Path, chain_id: u64) -> anyhow::Result<Option<Self>> {
        let read = || {
            let file: Value = serde_json::from_str(&FileLimit::CONFIG.read_text(path)?)?;
            ensure!(
                file["schema"] == SCHEMA,
                "its schema is {}, but this program reads {SCHEMA}",
                file["schema"]
            );
            let position = Self::deserialize(&file["position"])?;
            ensure!(position.document() == file, "its checksum is wrong");
            ensure!(
                position.chain_id == chain_id,
                "it belongs to chain {}, but the node serves chain {chain_id}",
                position.chain_id
            );
            Ok(position)
        };
        path.exists().then(read).transpose().with_context(|| {
            format!("cannot continue {}; name another file with --position", path.display())
        })
    }

    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        warpline_format::disk::replace(&std::path::absolute(path)?, |file| {
            file.write_all(self.document().to_string().as_bytes())
        })
    }

    fn document(&self) -> Value {
        let position = json!(self);
        json!({ "schema": SCHEMA, "checksum": keccak256(position.to_string()), "position": position })
    }

    pub(super) fn next(&self) -> u64 {
        self.hashes.last_key_value().map_or(self.first, |(number, _)| number + 1)
    }

    pub(super) fn push(&mut self, hash: B256) {
        self.hashes.insert(self.next(), hash);
        if self.hashes.len() > MAX_DEPTH + 1 {
            self.hashes.pop_first();
        }
    }

    pub(super) fn note(&mut self, number: u64, verdict: Verdict) {
        self.failures.remove(&number);
        if verdict != Verdict::Verified
            && self.failures.values().filter(|it| **it == verdict).count() < MAX_FAILURES
        {
            self.failures.insert(number, verdict);
        }
    }

    /// Forgets the blocks from `number` on.
    pub(super) fn cut(&mut self, number: u64) {
        self.hashes.split_off(&number);
        self.failures.split_off(&number);
    }

    /// Why the chain does not count as verified. An invalid block comes before the others.
    pub(super) fn objection(&self) -> Option<String> {
        let (number, verdict) =
            self.failures.iter().min_by_key(|(_, it)| **it != Verdict::Invalid)?;
        Some(format!("block {number}: {}", verdict.name()))
    }
}
