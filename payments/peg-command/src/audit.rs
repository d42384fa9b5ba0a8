//! `warpline peg audit`: compares the [treasury](warpline_peg::Treasury) with the liabilities, and lists them at the
//! last final block. Before version 3, that is the last [anchor](warpline_peg::Anchor).
//!
//! The command trusts the bitcoin node, but not the chain's node. It executes all blocks up to the
//! audited one itself, which also finds the accounts that only contracts have paid. A state
//! snapshot can replace this replay.

mod blocks;
mod replay;
mod report;
mod requests;
mod state;
mod statement;
mod text;

use std::path::PathBuf;

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use anyhow::{Context as _, ensure};
use clap::Args;
use indicatif::ProgressBar;
use warpline_chain::{Genesis, PegRules as _};
use warpline_federation::{
    ChainNode, Description, Follower, OperatorError, TreasuryRecord, WriteOff, verify_chain,
};
use warpline_limits::FileLimit;
use warpline_terminal::{FAILURE, Printer, SUCCESS, Target, ensure_other, is_broken_pipe};

use self::{
    replay::{InvalidChain, Replay},
    report::{Liabilities, Report},
    state::AuditedState,
    statement::Statement,
};
use super::options::BitcoinArgs;

#[derive(Args, Debug)]
pub struct AuditArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    bitcoin: BitcoinArgs,
    /// The JSON-RPC of any node of the chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
    /// The genesis file, if its accounts or forks differ from the output of `warpline peg genesis`.
    #[arg(long, value_name = "FILE")]
    chain: Option<PathBuf>,
    /// List the balances at the last anchor on Bitcoin. They lack the later final payments.
    #[arg(long)]
    anchor: bool,
    /// Take the balances from this file of `warpline db snapshot`. The node then needs no older blocks.
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Credits without a deposit that the reserve pays for, as in `warpline peg operate`.
    #[arg(long, value_name = "BLOCK:SATOSHIS")]
    write_off: Option<WriteOff>,
    /// Write the result as JSON. Without a file, or with `-`, it replaces the text.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    json: Option<PathBuf>,
}

/// Runs the command and returns the exit status.
pub(super) fn run(args: &AuditArgs) -> anyhow::Result<u8> {
    let description = Description::read(&args.file)?;
    if let Some(json) = &args.json {
        [&args.file]
            .into_iter()
            .chain(&args.chain)
            .chain(&args.snapshot)
            .try_for_each(|it| ensure_other(json, it))?;
    }
    let target = Target::open(args.json.as_deref())?;
    let report = audit(args, &description)?;
    let printer = Printer::new(!matches!(target, Some(Target::Stdout)));
    let written = target.map_or(Ok(()), |target| target.write(&report));
    match written.and_then(|()| Ok(text::print(&printer, &report)?)) {
        Err(error) if !is_broken_pipe(&error) => Err(error),
        // A closed pipe must not turn a failed audit into a success.
        _ => Ok(if report.problems.is_empty() { SUCCESS } else { FAILURE }),
    }
}

fn audit(args: &AuditArgs, description: &Description) -> anyhow::Result<Report> {
    let node = ChainNode::new(&args.rpc);
    super::progress::warn_if_syncing(&node);
    let replay = replay_from_genesis(args, description, &node)?;
    if args.snapshot.is_none() {
        node.block(1)
            .context("cannot read block 1: choose a node with all blocks, or add --snapshot")?;
    }
    let history = args.file.with_extension("history");
    let bitcoin = Follower::open(description, args.bitcoin.node(description.network)?, &history)?;
    // The bar appears only on a terminal.
    let bar = ProgressBar::no_length().with_finish(indicatif::ProgressFinish::AndClear);
    let cover =
        verify_chain(&bitcoin, &node, args.write_off, args.snapshot.is_none(), |done, head| {
            bar.set_length(head);
            bar.set_position(done);
        });
    let record = bitcoin.treasury_record();
    let mut report = Report::new(&record, description.network, node.chain_id()?);
    match cover {
        Ok(cover) => {
            let extra_sat =
                replay.minted_sat().saturating_sub(description.genesis_coins().to_sat());
            report.problems.extend(cover.check().err().map(|fault| fault.to_string()));
            report.compare(Liabilities::new(&cover, extra_sat));
        }
        Err(error)
            if error.fault().is_some() || matches!(error, OperatorError::Replaced { .. }) =>
        {
            report.problems.push(error.to_string())
        }
        Err(error) => return Err(error.into()),
    }
    let audited = match final_block(description, &bitcoin, &record, &node) {
        Ok(final_block) => {
            report.final_block = Some(final_block.map_or(0, |block| block.number));
            if args.anchor { anchor_of(&record) } else { final_block }
        }
        Err(_) if args.anchor => anchor_of(&record),
        // The error must not hide that the audit has failed.
        Err(error) if !report.problems.is_empty() => {
            report.problems.push(error.to_string());
            return Ok(report);
        }
        Err(error) => return Err(error),
    };
    let state = match &args.snapshot {
        Some(path) => {
            let anchor = audited.context("the audit lists the genesis block: remove --snapshot")?;
            AuditedState::read(path, anchor, &replay, &bitcoin)
                .with_context(|| path.display().to_string())
        }
        None => {
            // Replay to the anchor first, which proves that the audited block descends from it.
            let mut targets = anchor_of(&record).into_iter().chain(audited);
            targets
                .try_fold(replay, |replay, it| replay_to(replay, &node, it, &bar))
                .and_then(|it| AuditedState::of(&it))
        }
    };
    match state {
        Ok(state) => {
            let unknown = "the balances lack the uncredited deposits: the snapshot names an unknown bitcoin block";
            report.problems.extend(state.credits.is_none().then(|| unknown.to_owned()));
            let paid = (record.treasury.paid, record.deferred.as_slice());
            report.add(Statement::new(&state, paid, &record.credits, description.network)?);
        }
        Err(error) if error.is::<InvalidChain>() => report.problems.push(error.to_string()),
        Err(error) => return Err(error),
    }
    Ok(report)
}

/// Starts with the genesis file whose accounts give the state root of the chain's first block.
fn replay_from_genesis(
    args: &AuditArgs,
    description: &Description,
    node: &ChainNode,
) -> anyhow::Result<Replay> {
    let id = description.check_node(node)?;
    let first = blocks::fetch(node, 0..=0)?.pop().context("the node has no genesis block")?;
    let start = |json: &str| -> anyhow::Result<Option<Replay>> {
        Replay::new(&Genesis::from_json(json.as_bytes())?, &first, description.contract_upgrade())
    };
    if let Some(path) = &args.chain {
        let file_name = || path.display().to_string();
        let json = FileLimit::GENESIS.read_text(path).with_context(file_name)?;
        let replay = start(&json).with_context(file_name)?;
        return replay
            .with_context(|| format!("{} is not the genesis file of the chain", file_name()));
    }
    // A genesis file from before `peg start` has another peg id (the hash of the description), because the first
    // treasury was unknown then. So use the chain's id, which `check_node` has verified.
    let [described_id, id] = [description.id(), id.unwrap_or_default()].map(|id| id.to_string());
    start(&description.genesis(node.chain_id()?).to_string().replace(&described_id, &id))?.context(
        "the chain starts with other accounts than `warpline peg genesis` gives it: pass its genesis \
         file with --chain",
    )
}

fn anchor_of(record: &TreasuryRecord) -> Option<BlockNumHash> {
    record.anchor.map(|it| (it.block, B256::new(it.hash)).into())
}

/// The last final block; `None` for the genesis block. `bitcoin` has verified the node's finality certificates.
fn final_block(
    description: &Description,
    bitcoin: &Follower,
    record: &TreasuryRecord,
    node: &ChainNode,
) -> anyhow::Result<Option<BlockNumHash>> {
    let anchor = anchor_of(record);
    let anchor_number = anchor.map_or(0, |block| block.number);
    if let Some((_, decided)) = bitcoin.decided() {
        return Ok(if decided.number > anchor_number { Some(decided) } else { anchor });
    }
    // Without a certificate, any block after the anchor may have a final payment.
    ensure!(
        !description.rules().is_countersigned || node.latest()?.number.to::<u64>() <= anchor_number,
        "the node shows no valid certificate, so the last final block is unknown: choose a node with \
         --peg.config. --anchor lists the balances without the later payments"
    );
    Ok(anchor)
}

/// Executes the blocks up to `last`.
fn replay_to(
    mut replay: Replay,
    node: &ChainNode,
    last: BlockNumHash,
    bar: &ProgressBar,
) -> anyhow::Result<Replay> {
    let missing_anchor = InvalidChain::LacksAnchor { number: last.number, hash: last.hash };
    if replay.head() == last {
        return Ok(replay);
    } else if node.block(last.number)?.is_none_or(|block| block.hash != last.hash) {
        return Err(missing_anchor.into());
    }
    bar.set_length(last.number);
    blocks::for_each(node, replay.head().number + 1..=last.number, |block| {
        bar.set_position(block.number());
        Ok(replay.execute(block)?)
    })?;
    if replay.head() != last {
        return Err(missing_anchor.into());
    }
    replay.check_state_root()?;
    Ok(replay)
}
