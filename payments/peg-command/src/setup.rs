//! `warpline peg init`, `start` and `genesis`: create the [description](warpline_federation::Description) of
//! a peg, and the genesis file of its chain.
//!
//! The first payment to the [treasury](warpline_peg::Treasury) funds the reserve. *Maker* in a flag means sequencer.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Amount, Network, OutPoint};
use clap::Args;
use warpline_federation::{Description, FirstTreasury, PegConfig};
use warpline_peg::{Group, Version};
use warpline_terminal::{Printer, write_new};

use super::{
    advice::{note, quoted, warn},
    key::public::public_keys,
    options::BitcoinArgs,
    weakness::{self, RiskArgs, SAFE_CONFIRMATIONS},
};

#[derive(Args, Debug)]
pub struct InitArgs {
    /// The new file with the description.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The bitcoin network: `bitcoin`, `signet`, `testnet4` or `regtest`.
    #[arg(long)]
    network: Network,
    /// The public keys of the operators, from `warpline peg key`.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    operators: Vec<String>,
    /// The threshold of the multisig: how many operators must sign. Recommended: three of four.
    #[arg(long, value_name = "N")]
    threshold: usize,
    /// The public keys that can pay out the treasury after 90 days without a sweep. They should belong to
    /// other people.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    emergency: Vec<String>,
    /// How many emergency keys must sign. It can never change [default: a majority].
    #[arg(long, value_name = "N")]
    emergency_threshold: Option<usize>,
    /// The confirmations that a sweep needs before the chain has the coins.
    #[arg(long, value_name = "N", default_value_t = SAFE_CONFIRMATIONS, value_parser = clap::value_parser!(u32).range(1..=144))]
    confirmations: u32,
    /// The public keys with which the sequencer signs blocks, from `warpline peg key`. Name a spare one too.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    makers: Vec<String>,
    /// The chain id. Choose one that no other chain uses.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..1 << 63))]
    chain_id: u64,
    /// Add the precompile for confidential payments. Other clients cannot execute such a chain.
    #[arg(long)]
    confidential: bool,
    #[command(flatten)]
    risks: RiskArgs,
}

pub(super) fn init(args: &InitArgs) -> anyhow::Result<()> {
    let operators = public_keys("--operators", &args.operators)?;
    let emergency = public_keys("--emergency", &args.emergency)?;
    let emergency_threshold = args.emergency_threshold.unwrap_or(emergency.len() / 2 + 1);
    let config = PegConfig {
        network: args.network,
        confirmations: args.confirmations,
        operators: Group::new(args.threshold, operators).context("--operators")?,
        emergency: Group::new(emergency_threshold, emergency).context("--emergency")?,
        treasury: None,
    };
    let mut description = Description::new(config, Version::NEWEST)
        .with_chain_id(args.chain_id)
        .with_makers(1, public_keys("--makers", &args.makers)?)?
        .with_salt(rand::random::<[u8; 32]>().into())?;
    if args.confidential {
        description = description.with_confidential_time(0)?;
    }
    let weaknesses = weakness::of_peg(&description, &description.operators);
    let description = args.risks.accept(description, &weaknesses)?;
    write_new(&args.file, &description.to_toml(), false)?;
    weakness::quorum_hint(&description.operators).into_iter().for_each(note);
    let file = quoted(args.file.display());
    // No holder can sign with a wrong key, and the first payment fixes the keys.
    note(format_args!(
        "before the first payment, let the holder of each key run `warpline peg verify {file} --key FILE`"
    ));
    let printer = Printer::new(true);
    let address = description.peg().treasury_address();
    let min = smallest_reserve(&description).to_sat();
    printer.line(format_args!("Pay the reserve for fees to the treasury: {address}"))?;
    printer.line(format_args!("Pay at least {min} satoshis, and wait for a confirmation."))?;
    printer.line(format_args!("Pay this address only once: it gives no account any coins."))?;
    Ok(printer.line(format_args!(
        "Then run: warpline peg start {file} TRANSACTION:OUTPUT --bitcoin URL --bitcoin-cookie FILE"
    ))?)
}

/// The first treasury must back the coins that the genesis block gives the operators for gas, and hold as much again
/// for fees.
fn smallest_reserve(description: &Description) -> Amount {
    description.genesis_coins() * 2
}

/// Replaces the file atomically, so that a crash or a full disk leaves the former description.
pub(super) fn rewrite(path: &Path, description: &Description) -> anyhow::Result<()> {
    let write = || -> io::Result<()> {
        // A symbolic link keeps pointing to the description.
        let path = path.canonicalize()?;
        if fs::read(&path)?.contains(&b'#') {
            let old = path.with_added_extension("old");
            fs::copy(&path, &old)?;
            warn(format_args!("the new description has no comments: {} keeps them", old.display()));
        }
        warpline_format::disk::replace(&path, |file| {
            file.write_all(description.to_toml().as_bytes())
        })
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[derive(Args, Debug)]
pub struct StartArgs {
    /// The file with the description.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The payment to the treasury: the transaction, and the number of the output.
    #[arg(value_name = "TRANSACTION:OUTPUT")]
    output: OutPoint,
    #[command(flatten)]
    bitcoin: BitcoinArgs,
    #[command(flatten)]
    risks: RiskArgs,
}

pub(super) fn start(args: &StartArgs) -> anyhow::Result<()> {
    let config = Description::read(&args.file)?;
    if let Some(treasury) = config.treasury {
        bail!("the peg has started with {}", treasury.output);
    }
    // An editor or an earlier release may have written the file, and this step makes its settings permanent.
    let mut weaknesses = weakness::of_peg(&config, &config.operators);
    weaknesses.retain(|weakness| {
        !config.accepted_risks().contains(&weakness.risk)
            || args.risks.accepted.contains(&weakness.risk)
    });
    let config = args.risks.accept(config, &weaknesses)?;
    let node = args.bitcoin.node_on(config.network)?;
    let (newest, found) = loop {
        let best = node.best_block()?;
        let found = node.unspent(&[args.output])?.pop().flatten();
        // A new block between the two RPC calls would give the wrong height.
        if node.best_block()? == best {
            break (best.0, found);
        }
    };
    let (output, confirmations) = found.with_context(|| {
        format!(
            "{} is not an unspent output in a block: check it, or wait for its confirmation",
            args.output
        )
    })?;
    let address = config.peg().treasury_address();
    if output.script_pubkey != address.script_pubkey() {
        bail!("{} does not pay to {address}", args.output);
    }
    let min = smallest_reserve(&config);
    if output.value < min {
        bail!("{} has {}, but the reserve must be at least {min}", args.output, output.value);
    }
    let height = newest.saturating_add(1).saturating_sub(confirmations);
    let first = FirstTreasury { output: args.output, value: output.value, height };
    rewrite(&args.file, &config.with_treasury(first))?;
    let line = format!(
        "The treasury has {}. Give {} to all operators and nodes.",
        output.value,
        args.file.display()
    );
    Ok(Printer::new(true).line(format_args!("{line}"))?)
}

#[derive(Args, Debug)]
pub struct GenesisArgs {
    /// The file with the description.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The chain id. Choose one that no other chain uses [default: that of the description].
    #[arg(long, value_name = "N")]
    chain_id: Option<u64>,
}

pub(super) fn genesis(args: &GenesisArgs) -> anyhow::Result<()> {
    let (description, file) = (Description::read(&args.file)?, args.file.display());
    let chain_id = args.chain_id.or_else(|| description.chain_id());
    let chain_id = chain_id.with_context(|| format!("{file} names no chain id: add --chain-id"))?;
    let described_id = description.chain_id().unwrap_or(chain_id);
    ensure!(
        described_id == chain_id,
        "--chain-id {chain_id}: {file} names the chain id {described_id}"
    );
    weakness::of_chain_id(&description, chain_id).into_iter().for_each(warn);
    if description.rules().binds_contract && description.treasury.is_none() {
        warn(
            "after `peg start`, this command prints another genesis file, which also names the first \
             treasury. Both work, but all nodes need the same one",
        );
    }
    let genesis = serde_json::to_string_pretty(&description.genesis(chain_id))?;
    Ok(Printer::new(true).line(format_args!("{genesis}"))?)
}
