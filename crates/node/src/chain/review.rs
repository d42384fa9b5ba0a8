//! Tells a node's health what its database lacks: blocks, intact files, or space.

use std::io;

use warpline_storage::{Space, StorageError};

use super::{ChainReader, ChainView};
use crate::{
    health::{Concern, Condition, Health},
    knowledge::{Knowledge, Stage},
};

impl ChainView {
    /// What a node with this view and this health knows.
    pub(super) fn knowledge(&self, health: &Health) -> Knowledge {
        let (head, stored) = (self.head().header.number, self.stored());
        let (stage, is_directed) = health.stage(head, stored.lost_until().unwrap_or(0));
        Knowledge {
            stage,
            blocks: self.complete_from()..=head,
            has_gap: stored.lacks(1),
            is_directed,
        }
    }
}

impl ChainReader {
    /// What the node knows now.
    pub(crate) fn knowledge(&self) -> Knowledge {
        self.view().knowledge(self.health())
    }

    /// Reports lost blocks, a nearly full disk, damage that any read has found, and a failed compaction.
    pub(crate) fn review_database(&self) {
        let (health, known) = (self.health(), self.knowledge());
        match known.stage {
            Stage::Healing(_) => health.raise(Concern::Healing, known),
            _ => health.clear(Concern::Healing),
        }
        // The health has the result.
        let _ = self.check_space();
        match self.database().fault() {
            Some(fault) if fault.is_damage() => _ = health.set(Condition::Unfit(fault.to_string())),
            Some(fault) => {
                health.raise(Concern::Database, format_args!("blocks cannot be written: {fault}"))
            }
            None => {}
        }
    }

    /// Fails if new blocks would take the space that a stop, a start or a prune needs. Bitcoin Core also stops early.
    pub(crate) fn check_space(&self) -> Result<(), StorageError> {
        let Some(Space { free, reserve }) = self.space().filter(|it| it.free < it.reserve) else {
            self.health().clear(Concern::DiskSpace);
            return Ok(());
        };
        let reason = format!(
            "the disk is nearly full, with {:.1} MB of free space and a reserve of {:.1} MB: make room, or stop the node \
             and run `warpline db prune`",
            free as f64 / 1e6,
            reserve as f64 / 1e6
        );
        self.health().raise(Concern::DiskSpace, &reason);
        let path = self.database().path().parent().map(Into::into).unwrap_or_default();
        Err(StorageError::Io { path, source: io::Error::new(io::ErrorKind::StorageFull, reason) })
    }
}
