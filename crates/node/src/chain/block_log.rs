//! The *block log*: blocks of any branch, and the fork choices among them, in a folder of append-only files.
//!
//! A block gets two records: its RLP, which can precede the execution, and a mark that it is valid. A choice is appended
//! before the fsync, and again after it. So one flipped bit cannot lose it, and a start can tell a lost block from one
//! that a crash has interrupted. The second record of each pair needs no fsync.

pub(super) mod loss;
pub(super) mod migrate;
mod records;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    ops::Range,
    path::{Path, PathBuf},
    thread::{self, JoinHandle},
};

use alloy_eips::BlockNumHash;
use alloy_primitives::{B256, map::B256Map};
use warpline_format::disk::{read_at, sync_folder};
use warpline_primitives::RecoveredBlock;
use warpline_storage::StorageError;

pub(super) use self::records::{Choice, ChoiceStatus};
use self::records::{FileName, Record};
use super::{Arrival, encode_block};

/// The folder with the log of a consensus client.
pub(super) const CONSENSUS: &str = "consensus";
/// The folder with the blocks that a sidechain has removed.
pub(super) const LEFT: &str = "left";
/// The next file is prepared when the newest one has this size.
const FILE_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 16 << 20 };

#[derive(Debug)]
pub(super) struct BlockLog {
    folder: PathBuf,
    /// The highest block of each file.
    files: BTreeMap<FileName, u64>,
    blocks: B256Map<Logged>,
    choice: Option<Choice>,
    /// A file with a choice that this process has synced.
    choice_file: Option<FileName>,
    /// The file that this process has [noted](loss) as needed.
    needed_file: Option<FileName>,
    newest: (FileName, File),
    /// Creates the next file, so that no answer waits for the fsync of the folder.
    next: Option<JoinHandle<io::Result<(FileName, File)>>>,
    needs_sync: bool,
    /// Whether an fsync has failed. The kernel may have dropped the dirty pages, and report success next time.
    has_failed: bool,
}

#[derive(Debug)]
struct Logged {
    number: u64,
    parent: B256,
    file: FileName,
    bytes: Range<u64>,
    is_valid: bool,
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> StorageError + use<> {
    let path = path.to_owned();
    move |source| StorageError::Io { path: path.clone(), source }
}

/// The newest choice of the consensus client in a data directory, whose node may be running.
pub(super) fn last_choice(directory: &Path) -> Result<Option<Choice>, StorageError> {
    Ok(newest_choice(&directory.join(CONSENSUS))?.map(|(_, choice)| choice))
}

/// The newest choice of the log in `folder`, and its file.
fn newest_choice(folder: &Path) -> Result<Option<(FileName, Choice)>, StorageError> {
    let mut last = None;
    let mut names = FileName::list(folder).map_err(io_error(folder))?;
    while let Some(name) = names.pop().filter(|_| last.is_none()) {
        let visit = |record: Record<'_>, _| {
            if let Record::Choice(choice) = record {
                last = Some((name, choice))
            }
        };
        name.scan(folder, visit)?;
    }
    Ok(last)
}

/// The final block of the consensus client in a data directory, by default block 0. `None` if no client has chosen a head.
pub fn logged_final_block(directory: &Path) -> Result<Option<u64>, StorageError> {
    Ok(last_choice(directory)?.map(|choice| choice.finals[1].number))
}

impl BlockLog {
    /// Opens or creates the log in `folder`. Also returns its choices, oldest first.
    pub(super) fn open(folder: PathBuf) -> Result<(Self, Vec<Choice>), StorageError> {
        let (mut files, mut blocks, mut choices) =
            (BTreeMap::new(), B256Map::<Logged>::default(), Vec::new());
        let mut newest = None;
        for file in FileName::list(&folder).map_err(io_error(&folder))? {
            let (highest, path): (&mut u64, _) =
                (files.entry(file).or_default(), file.path(&folder));
            let skipped = file.scan(&folder, |record, bytes| {
                newest = Some(file);
                match record {
                    Record::Block { id: BlockNumHash { number, hash }, parent, .. } => {
                        *highest = number.max(*highest);
                        blocks
                            .insert(hash, Logged { number, parent, file, bytes, is_valid: false });
                    }
                    Record::Valid(hash) => {
                        _ = blocks.entry(hash).and_modify(|it| it.is_valid = true)
                    }
                    Record::Choice(choice) => choices.push(choice),
                }
            });
            if let bytes @ 1.. = skipped? {
                tracing::warn!(file = %path.display(), bytes, "damaged or unfinished records are left out");
            }
        }
        let name = newest.or(files.keys().last().copied()).unwrap_or_else(|| FileName::after(None));
        let open = || {
            fs::create_dir_all(&folder).and_then(|()| sync_folder(&folder.join("..")))?;
            // A killed node may have left records that only the kernel has.
            name.open(&folder).and_then(|file| file.sync_data().map(|()| (name, file)))
        };
        let (newest, choice) =
            (open().map_err(io_error(&name.path(&folder)))?, choices.last().copied());
        files.entry(name).or_default();
        Ok((
            Self {
                folder,
                files,
                blocks,
                choice,
                choice_file: None,
                needed_file: None,
                newest,
                next: None,
                needs_sync: false,
                has_failed: false,
            },
            choices,
        ))
    }

    pub(super) const fn choice(&self) -> Option<Choice> {
        self.choice
    }

    pub(super) fn parent_of(&self, hash: B256) -> Option<B256> {
        Some(self.blocks.get(&hash)?.parent)
    }

    /// The valid blocks after block `number`, parents first.
    pub(super) fn valid_after(&self, number: u64) -> Vec<B256> {
        let mut valid: Vec<_> =
            self.blocks.iter().filter(|(_, it)| it.is_valid && it.number > number).collect();
        valid.sort_unstable_by_key(|(hash, it)| (it.number, **hash));
        valid.into_iter().map(|(hash, _)| *hash).collect()
    }

    /// `None` if the log lacks the block, or its record is damaged.
    pub(super) fn read(&mut self, hash: B256) -> Result<Option<Arrival>, StorageError> {
        let Some(Logged { file, bytes, .. }) = self.blocks.get(&hash) else { return Ok(None) };
        let (path, mut frame) = (file.path(&self.folder), vec![0; bytes.clone().count()]);
        File::open(&path)
            .and_then(|it| read_at(&it, &mut frame, bytes.start))
            .map_err(io_error(&path))?;
        if let Ok(Some((Record::Block { rlp, .. }, _))) = file.decode(&frame)
            && let Ok(block) = Arrival::decode(rlp)
        {
            return Ok(Some(block));
        }
        tracing::error!(file = %path.display(), %hash, "a block is damaged, and is left out");
        self.blocks.remove(&hash);
        Ok(None)
    }

    pub(super) fn is_valid(&self, hash: B256) -> bool {
        self.blocks.get(&hash).is_some_and(|it| it.is_valid)
    }

    /// Appends a block that may be invalid.
    pub(super) fn append(&mut self, block: &RecoveredBlock) -> Result<(), StorageError> {
        self.rotate()?;
        let (number, parent, file) = (block.number(), block.header.parent_hash, self.newest.0);
        let id = BlockNumHash::new(number, block.hash);
        let bytes = self.write(&Record::Block { id, parent, rlp: &encode_block(block) })?;
        self.blocks.insert(block.hash, Logged { number, parent, file, bytes, is_valid: false });
        self.files.entry(file).and_modify(|highest| *highest = number.max(*highest));
        self.needs_sync = true;
        Ok(())
    }

    /// Marks an appended block as valid, or forgets it.
    pub(super) fn judge(&mut self, hash: B256, is_valid: bool) -> Result<(), StorageError> {
        if let Some(logged) = self.blocks.remove(&hash).filter(|_| is_valid) {
            self.blocks.insert(hash, Logged { is_valid, ..logged });
            self.write(&Record::Valid(hash))?;
        }
        Ok(())
    }

    /// Appends a valid block, unless the log has it.
    pub(super) fn add(&mut self, block: &RecoveredBlock) -> Result<(), StorageError> {
        if self.is_valid(block.hash) {
            return Ok(());
        }
        self.append(block).and_then(|()| self.judge(block.hash, true))
    }

    /// Appends a choice, unless it repeats the last one.
    pub(super) fn choose(&mut self, choice: Choice) -> Result<(), StorageError> {
        if self.choice.map(Choice::synced) != Some(choice.synced()) {
            self.rotate()?;
            self.write(&Record::Choice(choice))?;
            if choice.status == ChoiceStatus::Closed {
                self.write(&Record::Choice(choice))?;
            }
            (self.choice, self.needs_sync) = (Some(choice), true);
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        if self.needs_sync {
            self.check()?;
            let synced = self.newest.1.sync_data();
            (self.has_failed, self.needs_sync) = (synced.is_err(), synced.is_err());
            synced.map_err(self.failed())?;
        }
        if let Some(choice) = self.choice.filter(|it| it.status == ChoiceStatus::Appended) {
            (self.choice, self.choice_file) = (Some(choice.synced()), Some(self.newest.0));
            // The choice is durable. On a full disk, the next record reports the error.
            let _ = self.write(&Record::Choice(choice.synced()));
        }
        // After a failure, the next sync tries again.
        if let Some(file) = self.choice_file.filter(|file| self.needed_file != Some(*file)) {
            self.needed_file = loss::write(&self.folder, file).ok().map(|()| file);
        }
        Ok(())
    }

    /// Ends the log with its `last` choice, which the database has.
    pub(super) fn close(&mut self, last: Option<Choice>) -> Result<(), StorageError> {
        let Some(last) = last else { return self.sync() };
        self.choose(Choice { status: ChoiceStatus::Closed, ..last })?;
        self.sync()?;
        self.choice_file = None;
        self.needed_file = None;
        loss::remove(&self.folder)
    }

    /// Deletes the files that have only blocks up to `number`.
    pub(super) fn prune(&mut self, number: u64) {
        let Some(first_kept) = self.choice_file else { return };
        let is_old = |_: &FileName, highest: &mut u64| *highest <= number;
        let old: Vec<_> =
            self.files.extract_if(..first_kept, is_old).map(|it| it.0.path(&self.folder)).collect();
        if !old.is_empty() {
            self.blocks.retain(|_, block| self.files.contains_key(&block.file));
            // A file that stays is harmless. The next start finds it again.
            let delete = move || old.into_iter().for_each(|path| drop(fs::remove_file(path)));
            let _ = thread::Builder::new().name("log".into()).spawn(delete);
        }
    }

    /// Prepares the next file when the newest one is full, and turns to it when that needs no wait.
    fn rotate(&mut self) -> Result<(), StorageError> {
        let length = self.newest.1.metadata().map_err(self.failed())?.len();
        let is_due = |next: &mut JoinHandle<_>| {
            next.is_finished() && !self.needs_sync || length > 4 * FILE_BYTES
        };
        // After a failure, the newest file grows until another attempt succeeds.
        if let Some(Ok(Ok(next))) = self.next.take_if(is_due).map(JoinHandle::join) {
            self.sync()?;
            self.files.insert(next.0, 0);
            self.newest = next;
        } else if length >= FILE_BYTES && self.next.is_none() {
            let (name, folder) = (FileName::after(self.files.keys().last()), self.folder.clone());
            let create = move || Ok((name, name.open(&folder)?));
            self.next = thread::Builder::new().name("log".into()).spawn(create).ok();
        }
        Ok(())
    }

    /// Returns the place of the record. A failure can leave a part of it, which readers skip.
    fn write(&self, record: &Record<'_>) -> Result<Range<u64>, StorageError> {
        self.check()?;
        let (frame, mut file) = (self.newest.0.encode(record), &self.newest.1);
        let start = file.metadata().map_err(self.failed())?.len();
        file.write_all(&frame).map_err(self.failed())?;
        Ok(start..start + frame.len() as u64)
    }

    pub(super) fn check(&self) -> Result<(), StorageError> {
        match self.has_failed {
            true => Err(self.failed()(io::Error::other(
                "an fsync has failed: check the disk, and restart the node",
            ))),
            false => Ok(()),
        }
    }

    fn failed(&self) -> impl Fn(io::Error) -> StorageError {
        |source| StorageError::Io { path: self.newest.0.path(&self.folder), source }
    }
}
