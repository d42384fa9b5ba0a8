//! `warpline export`: writes the chain to a file that `import` and geth read.

use std::path::Path;

use anyhow::Context as _;
use clap::Args;
use warpline_node::encode_block;
use warpline_replay::{ChainFileError, ChainFileWriter};
use warpline_terminal::{Output, Printer, SUCCESS, counted};

use crate::shared::{datadir::DatadirArgs, options::FileArg};

/// The arguments of `export`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline export chain.rlp.gz                        all blocks but the genesis block
  warpline export - --first 100 --last 199 > part.rlp blocks 100 to 199")]
pub(crate) struct ExportArgs {
    /// Output file; `-` for standard output. A name that ends in `.gz` compresses the file.
    #[arg(value_name = "FILE|-")]
    file: FileArg,
    #[command(flatten)]
    datadir: DatadirArgs,
    /// Number of the first block.
    #[arg(long, value_name = "N", default_value_t = 1)]
    first: u64,
    /// Number of the last block [default: the newest].
    #[arg(long, value_name = "N")]
    last: Option<u64>,
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &ExportArgs) -> anyhow::Result<u8> {
    let database = args.datadir.open()?;
    let view = database.view()?;
    let head = view.head().header.number;
    let last = args.last.unwrap_or(head);
    anyhow::ensure!(last <= head, "no block {last}: the newest is block {head}");
    anyhow::ensure!(
        args.first <= last || (args.last.is_none() && args.first == head + 1),
        "no blocks from {} to {last}",
        args.first
    );
    view.require_blocks(args.first..=last)
        .with_context(|| format!("only --first {} or later is possible", view.complete_from()))?;
    let named = || args.file.to_string();
    let path = args.file.path();
    let has_extension =
        |expected: &str| path.and_then(Path::extension).is_some_and(|it| it == expected);
    anyhow::ensure!(!has_extension("zst"), "{}: the only compression is gzip (`.gz`)", named());
    let output = Output::open(path, &[database.path()])?;
    let printer = Printer::new(!output.is_stdout());
    let is_compressed = has_extension("gz");
    let mut writer =
        if is_compressed { ChainFileWriter::gzip(output) } else { ChainFileWriter::plain(output) };
    let mut blocks = 0_u64;
    for number in args.first..=last {
        let block = view.block(number)?.with_context(|| format!("block {number} is missing"))?;
        writer.append(&encode_block(&block)).map_err(unwritable).with_context(named)?;
        blocks += 1;
    }
    let output = writer.finish().map_err(unwritable).with_context(named)?;
    output.finish().with_context(named)?;
    printer.line(format_args!("{} exported to {}", counted(blocks, "block"), named()))?;
    Ok(SUCCESS)
}

/// Unwraps the error of the system: the caller treats a closed pipe differently from a full disk.
fn unwritable(error: ChainFileError) -> anyhow::Error {
    match error {
        ChainFileError::Unwritable(error) => error.into(),
        error => error.into(),
    }
}
