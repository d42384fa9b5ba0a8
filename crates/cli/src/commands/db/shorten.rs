//! `warpline db prune` and `warpline db rewind`: remove the oldest or the newest part of a chain.

use std::{
    fs::{self, File},
    io::{BufWriter, Write as _},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_engine::EngineConfig;
use warpline_node::{
    Chain, ChainOptions, Clock, History, Snapshot, encode_block, pool::forget_transactions,
};
use warpline_storage::{Durability, block_log};
use warpline_terminal::{Printer, SUCCESS, counted, sync_folder};

use crate::shared::datadir::{
    CLUSTER_LOG, DatadirArgs, block_range, ensure_independent, ensure_no_backup, history,
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The blocks of one step of a rewind, which has them in memory.
const STEP_BLOCKS: u64 = 64;

/// The arguments of `db prune`.
#[derive(Args, Debug)]
pub(crate) struct PruneArgs {
    /// The history that stays, as for `warpline node`.
    #[arg(long, value_name = "minimal|BLOCKS|TIME", value_parser = history)]
    history: History,
    #[command(flatten)]
    datadir: DatadirArgs,
}

/// The arguments of `db rewind`.
#[derive(Args, Debug)]
pub(crate) struct RewindArgs {
    /// The number of the new head [default: the last block that is not from the future].
    #[arg(value_name = "BLOCK")]
    block: Option<u64>,
    /// Remove the blocks. Without this option, the command only says what it would remove.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    datadir: DatadirArgs,
}

fn open(datadir: &DatadirArgs) -> anyhow::Result<Chain> {
    ensure_no_backup(&datadir.directory()?)?;
    Ok(Chain::open(
        &datadir.directory()?,
        datadir.options(),
        EngineConfig::default(),
        ChainOptions::default(),
    )?)
}

pub(super) fn prune(args: &PruneArgs) -> anyhow::Result<u8> {
    let (mut chain, printer, mut reported) =
        (open(&args.datadir)?, Printer::new(true), Instant::now());
    if args.datadir.directory()?.join(CLUSTER_LOG).exists() {
        chain.keep_for_cluster();
    }
    chain.set_history(args.history);
    chain.expire(|first| {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            // A closed pipe must not stop the work.
            let _ = printer.line(format_args!("removed the states before block {first}"));
        }
    })?;
    let view = chain.database().view()?;
    printer.line(format_args!(
        "{}, states from block {}",
        block_range(&view),
        view.earliest_state()
    ))?;
    Ok(SUCCESS)
}

pub(super) fn rewind(args: &RewindArgs) -> anyhow::Result<u8> {
    let (directory, printer) = (args.datadir.directory()?, Printer::new(true));
    ensure_independent(&directory)?;
    let mut chain = open(&args.datadir)?;
    let (view, head) = (chain.database().view()?, chain.head().header.number);
    let header = |number| view.header(number)?.with_context(|| format!("no block {number}"));
    let mut last = args.block.unwrap_or(head);
    while args.block.is_none()
        && last > 0
        && header(last)?.header.timestamp > Clock::default().now()
    {
        last -= 1;
    }
    view.state_at(last)?;
    chain.peg().map_or(Ok(()), |guard| guard.check_leave(&chain, last))?;
    let end = view.lost_until().unwrap_or(head);
    ensure!(last < end, "no block would be removed: the head is block {head}");
    let count =
        |number| anyhow::Ok(view.reader(number)?.map_or(0, |it| it.transaction_count() as u64));
    let transactions = (last + 1..=head).map(count).sum::<anyhow::Result<u64>>()?;
    let transactions = counted(transactions, "readable transaction");
    let blocks = if last < head {
        format!("blocks {} to {end} with {transactions}", last + 1)
    } else {
        format!("the lost blocks {} to {end}", last + 1)
    };
    ensure!(
        args.yes,
        "this would remove {blocks}, and their receipts would become false: add --yes"
    );
    if last < head {
        let path = directory.join(format!("rewound-{}.rlp", view.head().hash));
        let mut file =
            BufWriter::new(File::create(&path).with_context(|| path.display().to_string())?);
        for number in last + 1..=head {
            view.block(number)?.map_or(Ok(()), |block| file.write_all(&encode_block(&block)))?;
        }
        file.into_inner()?.sync_all().and_then(|()| sync_folder(&directory))?;
        printer.line(format_args!("saved the blocks in {}", path.display()))?;
    }
    // A later repair could take the removed blocks from the node's own log. The database needs nothing of it.
    if block_log::last_choice(&directory)?.is_some_and(|choice| choice.finals.is_none()) {
        let log = directory.join(block_log::FOLDER);
        fs::remove_dir_all(&log).with_context(|| log.display().to_string())?;
    }
    while chain.head().header.number > last {
        let next = chain.head().header.number.saturating_sub(STEP_BLOCKS).max(last);
        let blocks =
            (next + 1..=chain.head().header.number).filter_map(|it| view.block(it).transpose());
        let transactions =
            blocks.collect::<Result<Vec<_>, _>>()?.into_iter().flat_map(|it| it.transactions);
        forget_transactions(&directory, transactions.map(|it| *it.tx_hash()))
            .context("the file mempool")?;
        ensure!(
            chain.restore(&Snapshot::without_edits(&header(next)?))?,
            "block {next} has changed"
        );
    }
    let mut writer = chain.database().writer()?;
    writer.set_lost_until(None)?;
    writer.commit(Durability::Durable)?;
    printer.line(format_args!("removed {blocks}. Rewind each other node that has them, too"))?;
    Ok(SUCCESS)
}
