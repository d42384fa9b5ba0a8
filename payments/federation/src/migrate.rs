//! Reads the old forms of a peg's files. All other modules see only today's.
//!
//! | File | Old form | Treatment |
//! |---|---|---|
//! | `peg.toml` | no `version` | it has version 1 |
//! | `addresses.jsonl` | an address has only its terms | it counts as unused, and as the oldest |
//! | a history | a handover is recorded as a theft | the follower reads the blocks from there again |
//! | a history | a block was not searched for forced withdrawals | the follower reads the newest blocks again |
//!
//! No step changes a stored byte. The follower appends the blocks that it reads again, and each such line replaces
//! those from its height on. So after a kill, the file ends with either the old lines or the new ones.

use serde::Deserialize as _;
use serde_json::{Value, json};
use warpline_peg::{EMERGENCY_BLOCKS, NotASweep, Version};

use crate::{
    addresses::Line,
    forced::ForcedRequest,
    history::{
        History,
        check::Mismatch,
        file::{BlockChanges, TreasurySpend},
    },
};

/// If the sidechain lags Bitcoin by at most this many blocks, the second reading finds every forced withdrawal whose
/// deadline is still ahead.
const MAX_LAG_BLOCKS: u32 = 36;

/// A line of a history.
#[derive(Debug)]
pub(crate) struct StoredBlock {
    pub(crate) changes: BlockChanges,
    is_searched_for_requests: bool,
}

/// The newest blocks of a history, which must be searched for forced withdrawals.
#[derive(Debug)]
pub(crate) struct Rescan {
    blocks: u32,
}

/// The version of a description that names none.
pub(crate) const fn unnamed_version() -> Version {
    Version::V1
}

/// Reads a line of the journal of addresses; `None` if it is torn.
pub(crate) fn address_line(bytes: &[u8]) -> Option<Line> {
    let mut line: Value = serde_json::from_slice(bytes).ok()?;
    if let Some(Value::Object(entry)) = line.get_mut("terms") {
        for (member, value) in [("since", json!(0)), ("asked", json!(0)), ("is_used", json!(false))]
        {
            entry.entry(member).or_insert(value);
        }
    }
    Line::deserialize(&line).ok()
}

/// Reads a line of a history; `None` if it is torn.
pub(crate) fn history_line(bytes: &[u8]) -> Option<StoredBlock> {
    let mut line: Value = serde_json::from_slice(bytes).ok()?;
    let members = line.as_object_mut()?;
    let is_searched_for_requests = members.contains_key("requests");
    members.entry("requests").or_insert(json!([]));
    Some(StoredBlock { changes: BlockChanges::deserialize(&line).ok()?, is_searched_for_requests })
}

/// Replays the lines of a file into an empty history, without the blocks that their writer may have misread.
///
/// # Errors
/// Fails if the lines are inconsistent, or belong to another peg.
pub(crate) fn restore(
    history: &mut History,
    lines: Vec<StoredBlock>,
    confirmations: u32,
) -> Result<Option<Rescan>, Mismatch> {
    let mut misread_from = None;
    let mut is_searched = true;
    for StoredBlock { changes, is_searched_for_requests } in lines {
        let height = changes.height;
        if misread_from.is_some_and(|first| first < height) {
            continue;
        }
        misread_from = may_be_misread_handover(history, &changes).then_some(height);
        is_searched = is_searched_for_requests;
        if !history.restore(changes) {
            return Err(Mismatch::History { height, file: history.file().name() });
        }
    }
    if let Some(height) = misread_from {
        history.truncate(height);
    }
    let blocks =
        confirmations.max(1).saturating_add(ForcedRequest::DEADLINE_BLOCKS + MAX_LAG_BLOCKS);
    Ok((!is_searched).then_some(Rescan { blocks }))
}

/// Whether a release without handovers may have recorded one in this line as an invalid spend. A spend after the
/// emergency timelock (90 days without a sweep) is attributed to the emergency keys instead.
fn may_be_misread_handover(history: &History, line: &BlockChanges) -> bool {
    let reason = NotASweep::NoTreasury.to_string();
    let looks_like_handover = |spend: &TreasurySpend| matches!(spend, TreasurySpend::Gone(text) if text.ends_with(&reason));
    let is_before_timelock =
        line.height.saturating_sub(history.last_sweep()) < EMERGENCY_BLOCKS.into();
    line.version.is_none() && is_before_timelock && line.sweeps.iter().any(looks_like_handover)
}

impl Rescan {
    /// Drops the blocks from `history`, so that the follower reads them again. It keeps those below `oldest`, which the
    /// bitcoin node has pruned.
    pub(crate) fn start(self, history: &mut History, oldest: u32) {
        history.truncate(history.next_height().saturating_sub(self.blocks).max(oldest));
    }
}

#[cfg(test)]
impl From<BlockChanges> for StoredBlock {
    fn from(changes: BlockChanges) -> Self {
        Self { changes, is_searched_for_requests: true }
    }
}
