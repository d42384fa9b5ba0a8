//! `warpline import`: imports chain files into the database.

mod captures;
mod progress;
mod stop;

use std::{num::NonZeroU64, path::PathBuf, time::Duration};

use anyhow::Context as _;
use clap::Args;
use warpline_node::{Chain, ImportError, ImportFileError, ImportProgress, import_file};
use warpline_replay::{ChainFile, ChainFileError, Rejection};
use warpline_storage::StorageError;
use warpline_terminal::{BAD, FAILURE, Printer, SUCCESS, Styled, counted};

use self::{
    captures::Captures,
    progress::{Display, rate},
    stop::Stop,
};
use crate::shared::{
    datadir::{DatadirArgs, TakingInArgs, ensure_independent, ensure_no_backup},
    options::{ConditionArgs, EngineArgs, FileArg},
};

/// The arguments of `import`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline import chain.rlp --datadir data            blocks that geth or `warpline export` exported
  warpline import chain.rlp.gz --prune.blocks 1000    keep only the last thousand states
  warpline import chain.rlp --captures blocks/        also write the blocks for `warpline replay`

Start an interrupted import again to continue it.

Exit status: 0 all blocks imported, 1 an invalid block or a damaged file, 2 unusable arguments or
database.")]
pub(crate) struct ImportArgs {
    /// Chain files from geth's `export` or `warpline export`, plain or compressed; `-` for standard
    /// input.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<FileArg>,
    /// Also write each block with a witness of its state to this directory, for `warpline replay` and
    /// `warpline survey`.
    #[arg(long, value_name = "DIR")]
    captures: Option<PathBuf>,
    /// Flush to disk (fsync) after each N new blocks, so that a crash loses at most N [default: write in
    /// the background, and flush at the end].
    #[arg(long, value_name = "N")]
    durable_every: Option<NonZeroU64>,
    #[command(flatten)]
    datadir: DatadirArgs,
    #[command(flatten)]
    engine: EngineArgs,
    #[command(flatten)]
    taking_in: TakingInArgs,
    #[cfg(feature = "peg")]
    #[command(flatten)]
    peg: crate::shared::peg::PegArgs,
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &ImportArgs) -> anyhow::Result<u8> {
    let engine = args.engine.config(ConditionArgs::default());
    let directory = args.datadir.directory()?;
    ensure_no_backup(&directory)?;
    ensure_independent(&directory)?;
    #[cfg(feature = "peg")]
    args.peg.check_versions(&directory)?;
    // Listen before the database opens, so that no signal is missed.
    let stop = Stop::at_signals()?;
    let mut chain = Chain::open(
        &directory,
        args.datadir.options(),
        engine,
        args.taking_in.options(&args.datadir),
    )?;
    chain.set_history(args.taking_in.history);
    #[cfg(feature = "peg")]
    args.peg.bind_once(&mut chain)?;
    if let Some(guard) = chain.peg() {
        guard.source()?;
    }
    let printer = Printer::new(true);
    let mut captures =
        args.captures.as_deref().map(|path| Captures::start(path, &mut chain)).transpose()?;
    let imported = import_files(args, &stop, &mut chain, &printer, captures.as_mut());
    let captured = captures.map(Captures::finish);
    let head = match &imported {
        // The chain in memory may be ahead of the disk. Open the database again to find the stored
        // head.
        Err(error) if error.is::<StorageError>() => {
            drop(chain);
            let stored = args.datadir.open().and_then(|database| Ok(database.view()?));
            stored.ok().map(|view| view.head().clone())
        }
        _ => Some(chain.head().clone()),
    };
    if let Some(head) = head {
        printer.line(format_args!("head: block {} {}", head.header.number, head.hash))?;
    }
    let status = imported?;
    if let (Some(captured), Some(path)) = (captured, &args.captures) {
        printer.line(format_args!(
            "{} added to {}",
            counted(captured?, "capture"),
            path.display()
        ))?;
    }
    Ok(status)
}

/// Imports the files until one fails or a signal arrives. Returns the exit status.
fn import_files(
    args: &ImportArgs,
    stop: &Stop,
    chain: &mut Chain,
    printer: &Printer,
    mut captures: Option<&mut Captures>,
) -> anyhow::Result<u8> {
    let mut display = Display::new();
    for file in &args.files {
        let named = || file.to_string();
        if stop.asked().is_some() {
            break;
        }
        let blocks = open(file).with_context(named)?;
        let is_era1 = blocks.is_era1();
        display.begin()?;
        if let Some(captures) = &mut captures {
            captures.begin_file();
        }
        let mut done = ImportProgress::default();
        let every = args.durable_every.unwrap_or(NonZeroU64::MAX);
        let imported = import_file(chain, blocks, every, |progress| {
            done = *progress;
            display.show(progress);
            let goes_on = captures.as_mut().is_none_or(|captures| captures.follow(progress));
            goes_on && stop.asked().is_none()
        });
        let elapsed = display.end();
        // After a storage error, the imported blocks may not be on disk: print no summary.
        let failed = imported.map_or_else(unless_storage, |_| Ok(None)).with_context(named)?;
        printer.line(summary(file, &done, elapsed))?;
        if done.side_blocks > 0 || done.reverted > 0 {
            printer.line(format_args!(
                "{} on side branches; {} removed from the chain by reorganisations",
                counted(done.side_blocks, "block"),
                counted(done.reverted, "block"),
            ))?;
        }
        if let Some(error) = failed {
            let reason = if is_era1 { without_offset(&error, &done) } else { error.to_string() };
            printer.line(format_args!("{} {}: {reason}", Styled(BAD, "failed"), named()))?;
            // An imported block proves that the file belongs to this chain.
            if let Some(number) = unconnected(&error).filter(|_| done.imported == 0) {
                printer.line(hint(number, chain.head().header.number))?;
            }
            return Ok(FAILURE);
        }
    }
    let Some(signal) = stop.asked() else { return Ok(SUCCESS) };
    printer.line(format_args!("stopped by {}", signal.name()))?;
    Ok(signal.status())
}

fn open(file: &FileArg) -> Result<ChainFile, ChainFileError> {
    match file {
        FileArg::Standard => Ok(ChainFile::from_reader(std::io::stdin())),
        FileArg::File(path) => ChainFile::open(path),
    }
}

/// Separates errors of the database from all others, after which the imported blocks are on disk.
fn unless_storage(error: ImportFileError) -> Result<Option<ImportFileError>, StorageError> {
    match error {
        ImportFileError::Storage(error) => Err(error),
        ImportFileError::Block { number, offset, source } => match *source {
            ImportError::Storage(error) => Err(error),
            other => Ok(Some(ImportFileError::Block { number, offset, source: Box::new(other) })),
        },
        other => Ok(Some(other)),
    }
}

/// The message for an era1 file, whose blocks have no offset that a user could find.
fn without_offset(error: &ImportFileError, done: &ImportProgress) -> String {
    match error {
        ImportFileError::Block { number: Some(number), source, .. } => {
            format!("block {number}: {source}")
        }
        ImportFileError::Block { source, .. } if done.imported + done.known == 0 => {
            format!("the first block: {source}")
        }
        ImportFileError::Block { source, .. } => {
            format!("the block after block {}: {source}", done.number)
        }
        other => other.to_string(),
    }
}

/// The number of the refused block, if its parent is unknown.
fn unconnected(error: &ImportFileError) -> Option<u64> {
    let ImportFileError::Block { number, source, .. } = error else { return None };
    let is_unconnected = matches!(**source, ImportError::Rejected(Rejection::UnknownParent { .. }));
    number.filter(|_| is_unconnected)
}

/// Why the parent of a file's first new block may be unknown.
fn hint(number: u64, head: u64) -> String {
    if number > head + 1 {
        format!("the file starts after the head, block {head}, or belongs to another chain")
    } else {
        format!(
            "the file may belong to another chain: no block up to the head, {head}, is its parent"
        )
    }
}

fn summary(file: &FileArg, done: &ImportProgress, elapsed: Duration) -> String {
    format!(
        "{file}: {} imported, {} already known; {}, {:.1} Mgas in {:.2} s ({:.1} Mgas/s)",
        counted(done.imported, "block"),
        done.known,
        counted(done.transactions, "transaction"),
        rate(done.gas, Duration::from_secs(1)) / 1e6,
        elapsed.as_secs_f64(),
        rate(done.gas, elapsed) / 1e6,
    )
}
