//! `warpline import --captures`: a thread that captures blocks while later ones are imported.

use std::{
    path::Path,
    sync::mpsc::{Receiver, SyncSender, channel, sync_channel},
    thread::{self, JoinHandle},
};

use anyhow::{Context as _, anyhow};
use warpline_chain::ChainConfig;
use warpline_node::{BlockOnParent, Chain, ChainReader, ImportProgress};
use warpline_replay::{CaptureFolder, IndexRow};

/// Imported blocks that wait for their capture. `--prune.blocks` keeps more states, and the tries before
/// these blocks are in memory.
const MAX_WAITING: usize = 16;

/// Captures imported blocks until it is finished.
pub(super) struct Captures {
    numbers: SyncSender<u64>,
    thread: JoinHandle<anyhow::Result<u64>>,
    /// The next block to capture; `None` before the first block of a file.
    next: Option<u64>,
    /// The number of blocks that reorganisations have removed.
    reverted: u64,
}

impl Captures {
    /// Starts to capture blocks of `chain` to the directory `path`.
    pub(super) fn start(path: &Path, chain: &mut Chain) -> anyhow::Result<Self> {
        let folder = CaptureFolder::open(path)?;
        let (numbers, waiting) = sync_channel(MAX_WAITING);
        // `numbers` limits the number of blocks in this channel, too.
        let (sender, new) = channel();
        chain.capture_to(sender);
        let (reader, config) = (chain.reader().clone(), chain.config().clone());
        let thread = thread::Builder::new()
            .name("capture".into())
            .spawn(move || capture_all(&waiting, &new, &reader, &config, folder))
            .context("cannot start a thread")?;
        Ok(Self { numbers, thread, next: None, reverted: 0 })
    }

    /// Prepares for the next chain file.
    pub(super) const fn begin_file(&mut self) {
        (self.next, self.reverted) = (None, 0);
    }

    /// Captures the blocks since the last call. Returns false if the thread has failed.
    pub(super) fn follow(&mut self, progress: &ImportProgress) -> bool {
        let ImportProgress { number, reverted, offset, .. } = *progress;
        if offset == 0 {
            // No block yet.
            return true;
        }
        // After a reorganisation, other blocks have the numbers of the removed ones.
        let next = self.next.unwrap_or(number) - (reverted - self.reverted);
        self.reverted = reverted;
        self.next = Some(next.max(number + 1));
        // The genesis block has no parent.
        (next.max(1)..=number).all(|number| self.numbers.send(number).is_ok())
    }

    /// Waits for the last capture, and returns the number of new ones.
    pub(super) fn finish(self) -> anyhow::Result<u64> {
        drop(self.numbers);
        self.thread.join().map_err(|_| anyhow!("the thread that captures blocks has panicked"))?
    }
}

/// Captures the blocks with these numbers. Those in `new` have their parents with them. All others were
/// known, or a reorganisation has added them.
fn capture_all(
    numbers: &Receiver<u64>,
    new: &Receiver<BlockOnParent>,
    reader: &ChainReader,
    config: &ChainConfig,
    mut folder: CaptureFolder,
) -> anyhow::Result<u64> {
    let mut added = 0;
    let mut next: Option<BlockOnParent> = None;
    for number in numbers {
        while let Some(block) = next.take().or_else(|| new.try_recv().ok()) {
            if block.block.number() >= number {
                next = Some(block);
                break;
            }
        }
        let block = match next.take_if(|next| next.block.number() == number) {
            Some(block) => block,
            None => {
                let view = reader.written(None)?;
                // A reorganisation may have made the chain shorter.
                let Some(hash) = view.hash(number)? else { continue };
                if folder.has(hash) {
                    continue;
                }
                let read = BlockOnParent::read(&view, number);
                read.with_context(|| format!("cannot read block {number}"))?
            }
        };
        if folder.has(block.block.hash) {
            continue;
        }
        let capture =
            block.capture(config).with_context(|| format!("cannot capture block {number}"))?;
        folder.add(IndexRow::of(&capture)?, &capture.encode()?)?;
        added += 1;
    }
    folder.sync()?;
    Ok(added)
}
