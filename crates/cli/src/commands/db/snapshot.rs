//! `warpline db snapshot`: writes the state after one block to a file, for `warpline init --snapshot`.

use std::path::Path;

use alloy_eips::BlockNumHash;
use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_node::{backup::request_state, snapshot};
use warpline_storage::{Database, StorageError, block_log};
use warpline_terminal::{Output, Printer, SUCCESS};

use crate::shared::{
    block_chain::warn,
    datadir::{DatadirArgs, TREASURY_HISTORY, open_recovered},
    options::FileArg,
};

/// The arguments of `db snapshot`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline db snapshot chain.snapshot --datadir data
  warpline db snapshot - --block 5000 | zstd > chain.snapshot.zst")]
pub(crate) struct SnapshotArgs {
    /// Output file; `-` for standard output.
    #[arg(value_name = "FILE|-")]
    file: FileArg,
    /// Number of the block, or the last one that the consensus client has finalized [default: on a chain with a peg the
    /// last block that Bitcoin anchors, with a consensus client the finalized one, otherwise the newest].
    #[arg(long, value_name = "N|finalized", value_parser = block)]
    block: Option<Block>,
    #[command(flatten)]
    datadir: DatadirArgs,
}

#[derive(Clone, Copy, Debug)]
enum Block {
    Number(u64),
    Finalized,
}

fn block(text: &str) -> Result<Block, &'static str> {
    match text {
        "finalized" => Ok(Block::Finalized),
        _ => {
            text.parse().map(Block::Number).map_err(|_| "expected a decimal number, or `finalized`")
        }
    }
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &SnapshotArgs) -> anyhow::Result<u8> {
    let (directory, file) = (args.datadir.directory()?, &args.file);
    let ending = file.path().and_then(Path::extension);
    ensure!(
        ending.is_none_or(|it| it != "gz" && it != "zst"),
        "{file}: a snapshot is not compressed. Choose another name, or pipe `-` to a compressor"
    );
    let history = directory.join(TREASURY_HISTORY);
    let has_default_anchor = args.block.is_none() && history.exists();
    let anchor = has_default_anchor.then(|| last_anchor(&history)).transpose()?;
    let finals = block_log::last_choice(&directory)?.and_then(|last| last.finals);
    let finalized = finals.map(|[_, finalized]| finalized.number);
    let number = match args.block {
        Some(Block::Number(number)) => Some(number),
        None if has_default_anchor || finalized.is_none() => anchor.map(|anchor| anchor.number),
        // A node that starts from a snapshot cannot leave the branch of its block.
        Some(Block::Finalized) | None => {
            Some(finalized.filter(|number| *number > 0).with_context(|| {
                let (place, advice) = (directory.display(), "wait, or give --block a number");
                format!("no consensus client has finalized a block in {place}: {advice}")
            })?)
        }
    };

    let mut output = Output::open(file.path(), &[&directory.join(Database::FILE_NAME), &history])?;
    let printer = Printer::new(!output.is_stdout());
    let block = write(args, number, &mut output).with_context(|| match anchor {
        Some(anchor) => format!("no snapshot of the anchored block {} was written", anchor.number),
        None => "no snapshot was written".into(),
    })?;
    ensure!(
        anchor.is_none_or(|anchor| anchor == block),
        "this node has another block {} than Bitcoin anchors: let it catch up, or use another node",
        block.number
    );
    output.finish().with_context(|| file.to_string())?;
    printer.line(format_args!(
        "snapshot of block {} {} written to {file}",
        block.number, block.hash
    ))?;
    if anchor.is_none() && finalized.is_some_and(|last| last < block.number) {
        let risk = "a node that starts from it cannot leave its branch: use --block finalized";
        warn(file, &format_args!("block {} is not final, and {risk}", block.number));
    }
    Ok(SUCCESS)
}

fn write(
    args: &SnapshotArgs,
    number: Option<u64>,
    output: &mut Output,
) -> anyhow::Result<BlockNumHash> {
    let directory = args.datadir.directory()?;
    Ok(match open_recovered(&directory, args.datadir.options()) {
        Err(error) if matches!(error.downcast_ref(), Some(StorageError::InUse { .. })) => {
            snapshot::copy(&mut request_state(&directory, number)?, output)?
        }
        database => snapshot::write(&database?.view()?, number, output)?,
    })
}

#[cfg(feature = "peg")]
fn last_anchor(history: &Path) -> anyhow::Result<BlockNumHash> {
    let anchor = warpline_federation::stored_anchor(history)?.context(
        "Bitcoin anchors no block of this chain yet, so no node could verify a snapshot: wait for the \
         first sweep",
    )?;
    Ok(BlockNumHash::new(anchor.block, anchor.hash.into()))
}

#[cfg(not(feature = "peg"))]
fn last_anchor(_: &Path) -> anyhow::Result<BlockNumHash> {
    anyhow::bail!("this build lacks the feature `peg`: name the last anchored block with --block")
}
