//! `warpline peg upgrade`, `makers` and `replaced`: changes to the [description](warpline_federation::Description) of a
//! running chain.
//!
//! Version 2 of the peg's rules adds signed blocks, and `makers` changes the sequencers that sign them. In version 3,
//! the operators also sign blocks to make them final. `replaced` records the bitcoin blocks that the chain references,
//! but that a reorg has removed.

use std::path::{Path, PathBuf};

use alloy_primitives::U64;
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use serde_json::json;
use warpline_federation::{ChainNode, Description, DescriptionError, Follower};
use warpline_terminal::Printer;

use super::{
    advice::note,
    key::public::public_keys,
    options::BitcoinArgs,
    setup::rewrite,
    weakness::{self, RiskArgs},
};

/// The blocks until an upgrade, in which the operators restart their nodes.
const UPGRADE_DELAY_BLOCKS: u64 = 600;

/// A description and its chain.
#[derive(Args, Debug)]
struct ChainArgs {
    /// The file with the description. The command changes it.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The JSON-RPC of your own node of the chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
}

#[derive(Args, Debug)]
pub struct UpgradeArgs {
    #[command(flatten)]
    chain: ChainArgs,
    /// The block of the hard fork. Restart the sequencer before it [default: 600 after the newest block].
    #[arg(long, value_name = "N")]
    block: Option<u64>,
    /// The public keys that may sign blocks from then on, from `warpline peg key`.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',')]
    makers: Vec<String>,
    /// The version to move to. In version 3, the operators make blocks final. That step needs no hard fork.
    #[arg(long, value_name = "2|3", default_value_t = 2, value_parser = clap::value_parser!(u32).range(2..=3))]
    rules: u32,
    #[command(flatten)]
    risks: RiskArgs,
}

pub(super) fn upgrade(args: &UpgradeArgs) -> anyhow::Result<()> {
    let (file, node) = (&args.chain.file, ChainNode::new(&args.chain.rpc));
    let old = Description::read(file)?;
    let makers = public_keys("--makers", &args.makers)?;
    if args.rules == 3 {
        ensure!(
            args.block.is_none() && args.makers.is_empty(),
            "--rules 3 takes neither --block nor --makers: `warpline peg makers` changes the sequencers"
        );
        ensure!(
            old.check_node(&node)?.is_some(),
            "the chain has version 1: run this command without --rules, and wait for its block"
        );
        rewrite(file, &args.risks.accept(old.with_version_3()?, &[])?)?;
        return Ok(Printer::new(true).line(format_args!(
            "{} has version 3. Restart all nodes with it, and then all operators. Payments become final again when a quorum of them runs.", file.display()
        ))?);
    }
    match (old.check_node(&node), old.upgrade_block()) {
        (Ok(Some(_)), _) => {
            bail!(
                "the chain has version 2 already: `warpline peg makers` changes its sequencers, and --rules 3 moves it on"
            )
        }
        (Ok(None), Some(planned)) if args.block.is_none() => {
            bail!("the upgrade is planned for block {planned}: add --block to change the plan")
        }
        (Ok(None) | Err(DescriptionError::MissedUpgrade(_)), _) => {}
        (Err(error), _) => return Err(error.into()),
    }
    let head = head(&node)?;
    let block = args.block.unwrap_or_else(|| head.saturating_add(UPGRADE_DELAY_BLOCKS));
    check_future(block, head)?;
    let genesis = node.block(0)?.context("the node has no genesis block")?.hash;
    let mut new = old.clone().with_chain_id(node.chain_id()?).with_upgrade(block, genesis)?;
    // A postponed upgrade keeps its sequencers.
    let sequencers = if makers.is_empty() { old.makers_at(u64::MAX) } else { &makers };
    if !sequencers.is_empty() {
        new = new.with_makers(block, sequencers.to_vec())?;
    }
    let weaknesses = weakness::of_sequencers(&new);
    let new = args.risks.accept(new, &weaknesses)?;
    rewrite(file, &new)?;
    let printer = Printer::new(true);
    printer.line(format_args!(
        "The chain gets version 2 in block {block}. Its newest block is {head}."
    ))?;
    print_steps(file, &new, block)
}

#[derive(Args, Debug)]
pub struct MakersArgs {
    #[command(flatten)]
    chain: ChainArgs,
    /// The first block of these keys. If the chain stands still, choose its next block. Otherwise leave time
    /// to restart all nodes.
    #[arg(long, value_name = "N")]
    block: u64,
    /// All public keys that may sign blocks from then on. They replace the former ones.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    makers: Vec<String>,
    #[command(flatten)]
    risks: RiskArgs,
}

pub(super) fn makers(args: &MakersArgs) -> anyhow::Result<()> {
    let (file, node) = (&args.chain.file, ChainNode::new(&args.chain.rpc));
    let old = Description::read(file)?;
    let makers = public_keys("--makers", &args.makers)?;
    let id = old.check_node(&node)?;
    let (block, head) = (args.block, head(&node)?);
    check_future(block, head)?;
    let before = old.maker_changes();
    let new = old.without_missed_makers(&node, head)?.with_planned_makers(block, makers, head)?;
    ensure!(
        id.is_none_or(|id| new.has_id(id)),
        "the genesis block fixes the sequencers of block 1: choose a later --block"
    );
    let weaknesses = weakness::of_sequencers(&new);
    let new = args.risks.accept(new, &weaknesses)?;
    rewrite(file, &new)?;
    let printer = Printer::new(true);
    let after = new.maker_changes();
    for from in before.into_iter().filter(|it| *it != block) {
        let outcome = match (after.contains(&from), from <= head) {
            (true, true) => continue,
            (true, false) => "stays planned",
            (false, true) => "is removed: the chain has passed that block without it",
            (false, false) => "is removed: this one replaces it",
        };
        printer.line(format_args!("The change of sequencers in block {from} {outcome}."))?;
    }
    printer.line(format_args!(
        "These sequencers sign from block {block} on. The newest block is {head}."
    ))?;
    print_steps(file, &new, block)
}

fn head(node: &ChainNode) -> anyhow::Result<u64> {
    Ok(node.ask::<U64>("eth_blockNumber", json!([]))?.to())
}

fn check_future(block: u64, head: u64) -> anyhow::Result<()> {
    ensure!(
        block > head,
        "--block {block}: the chain is at block {head} already, so choose a later one"
    );
    Ok(())
}

fn print_steps(file: &Path, description: &Description, block: u64) -> anyhow::Result<()> {
    let (printer, file) = (Printer::new(true), file.display());
    printer.line(format_args!(
        "Restart all nodes and operators with {file} before block {block}, and give it to the users."
    ))?;
    if description.has_makers() {
        printer.line(format_args!(
            "A sequencer needs --peg.maker-key, and --peg.peer or --peg.alone."
        ))?;
    }
    Ok(())
}

#[derive(Args, Debug)]
pub struct ReplacedArgs {
    #[command(flatten)]
    chain: ChainArgs,
    #[command(flatten)]
    bitcoin: BitcoinArgs,
}

pub(super) fn replaced(args: &ReplacedArgs) -> anyhow::Result<()> {
    let (file, node) = (&args.chain.file, ChainNode::new(&args.chain.rpc));
    let old = Description::read(file)?;
    old.check_node(&node)?;
    if old.rules().settles_reorgs {
        note(
            "the operators of this peg settle a reorganisation by themselves. Use a changed file only if they cannot: see docs/sidechain/repair.md",
        );
    }
    // Read the sidechain's head before the `Follower` scans Bitcoin. A later head could reference a bitcoin block that
    // the follower has not read, and that block would look reorged.
    let head = head(&node)?;
    let bitcoin =
        Follower::open(&old, args.bitcoin.node(old.network)?, &file.with_extension("history"))?;
    bitcoin.update()?;
    let entries = bitcoin.replacements(&node, head)?;
    let (printer, name) = (Printer::new(true), file.display());
    printer.line(format_args!("Bitcoin confirms all credits up to block {head} of the chain."))?;
    if entries.iter().all(|it| old.replacements().contains(it)) {
        return Ok(printer.line(format_args!("{name} needs no change."))?);
    }
    for entry in &entries {
        printer
            .line(format_args!("replaced: {} counts as height {}", entry.block, entry.height))?;
    }
    rewrite(file, &old.with_replaced(&entries))?;
    Ok(printer.line(format_args!("Restart all nodes and operators with {name}."))?)
}
