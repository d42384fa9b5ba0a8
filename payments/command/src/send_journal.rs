//! Keeps a payment on disk until `till send` has reported its result.
//!
//! A Lightning invoice can be paid only once, but a sidechain account any number of times. If the
//! command is killed and run again, it must not pay twice. So it finds the first request here, and
//! repeats it with the same idempotency key.

use std::{
    fs::{self, File, TryLockError},
    io::{Seek as _, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use alloy_primitives::{hex, keccak256};
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use warpline_limits::FileLimit;

/// After this time, an equal command may mean a new payment, such as the next month's rent.
const REPEAT_WITHIN: Duration = Duration::from_hours(1);

/// A request for a payment.
#[derive(Deserialize, Serialize)]
pub(crate) struct JournalEntry {
    #[serde(rename = "once")]
    pub(crate) idempotency_key: String,
    pub(crate) body: Value,
}

/// The file of a payment. Its command holds a lock on it.
pub(crate) struct SendJournal {
    path: PathBuf,
    file: File,
}

impl SendJournal {
    /// Opens the file for the payment with this `description`. Equal commands that run at the same time get one each.
    pub(crate) fn open(directory: &Path, description: &str) -> anyhow::Result<Self> {
        let name = hex::encode(&keccak256(description)[..8]);
        for number in 0..u16::MAX {
            let path = directory.join(format!("send-{name}-{number}.json"));
            let file =
                File::options().read(true).write(true).create(true).truncate(false).open(&path);
            let file = file.with_context(|| format!("cannot create {}", path.display()))?;
            match file.try_lock() {
                Ok(()) => {
                    // Fsync the directory. If a power failure lost the new file, a repeated command
                    // would pay twice.
                    warpline_format::disk::sync_folder(&path.with_file_name("."))?;
                    return Ok(Self { path, file });
                }
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => return Err(error.into()),
            }
        }
        anyhow::bail!("too many equal payments are under way")
    }

    /// The request of an interrupted command. A torn entry counts as none, because its request was
    /// never sent.
    pub(crate) fn read(&self) -> anyhow::Result<Option<JournalEntry>> {
        // Read through the locked handle. The path may name another command's file, and Windows
        // lets no other handle read a locked file.
        (&self.file).rewind()?;
        Ok(serde_json::from_slice(&FileLimit::CONFIG.read_from(&self.file)?).ok())
    }

    /// Whether the request is so old that this command may not be its repetition.
    pub(crate) fn is_old(&self) -> bool {
        let written = self.file.metadata().and_then(|it| it.modified());
        written.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > REPEAT_WITHIN))
    }

    pub(crate) fn write(&self, entry: &JournalEntry) -> anyhow::Result<()> {
        self.clear()?;
        (&self.file).write_all(&serde_json::to_vec(entry)?)?;
        Ok(self.file.sync_all()?)
    }

    /// Lets the same command make a new payment.
    pub(crate) fn clear(&self) -> anyhow::Result<()> {
        self.file.set_len(0)?;
        (&self.file).rewind()?;
        Ok(self.file.sync_all()?)
    }

    fn is_empty(&self) -> bool {
        self.file.metadata().is_ok_and(|it| it.len() == 0)
    }
}

impl Drop for SendJournal {
    fn drop(&mut self) {
        if self.is_empty() {
            // An empty file that stays does no harm.
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_command_finds_the_last_request() {
        let directory = tempfile::tempdir().unwrap();
        let open = || SendJournal::open(directory.path(), "rent").unwrap();
        let key = |file: &SendJournal| file.read().unwrap().map(|it| it.idempotency_key);
        let first = open();
        for idempotency_key in ["a long first key", "second"] {
            first
                .write(&JournalEntry {
                    idempotency_key: idempotency_key.to_owned(),
                    body: Value::Null,
                })
                .unwrap();
            assert_eq!(key(&first).as_deref(), Some(idempotency_key));
        }
        assert_eq!(key(&open()), None);
        first.file.unlock().unwrap();
        assert_eq!(key(&open()).as_deref(), Some("second"));
    }
}
