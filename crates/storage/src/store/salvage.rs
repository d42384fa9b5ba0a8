//! Reads what the files of damaged tables still show. The tree and the segment files are independent witnesses.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use warpline_format::frame;

use super::{
    BlockId, Record,
    disk::{STREAMS, TREE},
    faults::Faults,
    log::{self, Parse},
    manifest,
    segments::{Place, Segment, Stream},
    tree::Tree,
};
use crate::tables::{CONFIRMED, HEAD, Table, version_of};

/// After a damaged record, the search for the next one ends after this many bytes.
const MAX_GAP_BYTES: usize = 16 << 20;

/// The last block that the tree, the segment files or the mark of the last sync in `folder` names.
pub(crate) fn last_block(folder: &Path, parse: Parse) -> Option<u64> {
    let newest = blocks_backwards(folder, parse).next();
    let end = newest.as_ref().map_or(0, |(_, record)| record.end());
    let unreadable = log::last_sync(folder).filter(|(synced, _)| *synced > end);
    unreadable
        .map(|(_, number)| number)
        .or(newest.map(|(block, _)| block.number))
        .max(last_in_tree(&folder.join(TREE)))
}

fn last_in_tree(folder: &Path) -> Option<u64> {
    manifest::check(folder, false, &Faults::default()).ok()?;
    let tree = Tree::open(folder, 0, Arc::default()).ok()?.snapshot();
    let number = |table, key| Some(version_of(&tree.get(table, key).ok()??));
    number(Table::Own, HEAD).max(number(Table::Meta, CONFIRMED.as_bytes()))
}

/// The intact blocks in the segment files in `folder`, newest first.
pub(crate) fn blocks_backwards(
    folder: &Path,
    parse: Parse,
) -> impl Iterator<Item = (BlockId, Record)> + use<> {
    let stream = Stream::open(folder.join(STREAMS[0]), &[], false, Arc::default()).ok();
    let files = stream.as_ref().and_then(|it| it.strays().ok()).unwrap_or_default();
    let of_file = move |(start, path): (u64, PathBuf)| {
        let length = usize::try_from(fs::metadata(path).ok()?.len()).ok()?;
        Some(
            blocks_in(&stream.as_ref()?.segment(start, Arc::default()), length, parse)
                .into_iter()
                .rev(),
        )
    };
    let mut lowest = u64::MAX;
    files.into_iter().rev().filter_map(of_file).flatten().filter(move |(block, _)| {
        // A later record with this number or a lower one has removed the block from the chain.
        let is_in_chain = block.number < lowest;
        lowest = lowest.min(block.number);
        is_in_chain
    })
}

fn blocks_in(segment: &Arc<Segment>, end: usize, parse: Parse) -> Vec<(BlockId, Record)> {
    let record = |at: usize, length| {
        Record::Stored(Arc::clone(segment), Place { position: segment.start + at as u64, length })
    };
    let block_at = |at| parse(record(at, end - at)).ok().map(|(block, length)| (at, block, length));
    let next_intact = |from: usize| {
        let bytes =
            segment.read(segment.start + from as u64, MAX_GAP_BYTES.min(end - from)).ok()?;
        let mut frames = (1..bytes.len()).filter(|at| frame::split(&bytes[*at..]).is_some());
        frames.find_map(|at| block_at(from + at))
    };
    let (mut blocks, mut next) = (Vec::new(), 0);
    while let Some((at, block, length)) = block_at(next).or_else(|| next_intact(next)) {
        blocks.push((block, record(at, length)));
        next = at + length;
    }
    blocks
}
