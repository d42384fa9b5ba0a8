//! `warpline peg init`, `create`, `start` and `genesis`: create the [description](warpline_federation::Description) of
//! a peg, and the genesis file of its chain.
//!
//! The first payment to the [treasury](warpline_peg::Treasury) funds the reserve. *Maker* in a flag means sequencer.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Amount, Network, OutPoint, XOnlyPublicKey};
use clap::Args;
use warpline_federation::{Description, FirstTreasury, PegConfig};
use warpline_peg::Group;
use warpline_terminal::{Printer, write_new};

use super::{
    advice::{note, quoted, warn},
    key::public::TypedKey,
    options::BitcoinArgs,
};

/// The options that `peg init` and `peg create` share.
#[derive(Args, Clone, Debug)]
struct Custody {
    /// The new file with the description.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The bitcoin network: `bitcoin`, `signet`, `testnet4` or `regtest`.
    #[arg(long)]
    network: Network,
    /// The public keys of the operators, best from `warpline peg key --checked`.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    operators: Vec<TypedKey>,
    /// The threshold of the multisig: how many operators must sign. Recommended: three of four.
    #[arg(long, value_name = "N")]
    threshold: usize,
    /// The public keys that can pay out the treasury after 90 days without a sweep. They should belong to
    /// other people.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    emergency: Vec<TypedKey>,
    /// How many emergency keys must sign.
    #[arg(long, value_name = "N", default_value_t = 1)]
    emergency_threshold: usize,
    /// The confirmations that a sweep needs before the chain has the coins.
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    confirmations: u32,
}

#[derive(Args, Debug)]
pub struct InitArgs {
    #[command(flatten)]
    custody: Custody,
    /// The public keys with which the sequencer signs blocks, from `warpline peg key`. Name a spare one too.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    makers: Vec<TypedKey>,
    /// The chain id. Choose one that no other chain uses.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..1 << 63))]
    chain_id: u64,
    /// Add the precompile for confidential payments. Other clients cannot execute such a chain.
    #[arg(long)]
    confidential: bool,
}

#[derive(Args, Debug)]
pub struct CreateArgs {
    #[command(flatten)]
    custody: Custody,
    /// The public keys that may sign blocks, from `warpline peg key`. Recommended: nodes then take no other
    /// blocks.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',')]
    makers: Vec<TypedKey>,
    /// The chain id. Choose one that no other chain uses. Commands then refuse chains with another id.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..1 << 63))]
    chain_id: Option<u64>,
    /// The version of the peg. Recommended: 3, where the operators make blocks final [default: 2].
    #[arg(long, value_name = "2|3", value_parser = clap::value_parser!(u32).range(2..=3))]
    rules: Option<u32>,
    /// Add the precompile for confidential payments. It needs `--rules 3`, and other clients cannot execute such a chain.
    #[arg(long)]
    confidential: bool,
}

pub(super) fn init(args: &InitArgs) -> anyhow::Result<()> {
    let InitArgs { custody, makers, chain_id, confidential } = args;
    create(&CreateArgs {
        custody: custody.clone(),
        makers: makers.clone(),
        chain_id: Some(*chain_id),
        rules: Some(3),
        confidential: *confidential,
    })
}

pub(super) fn create(args: &CreateArgs) -> anyhow::Result<()> {
    let custody = &args.custody;
    let config = PegConfig {
        network: custody.network,
        confirmations: custody.confirmations,
        operators: Group::new(custody.threshold, keys(&custody.operators))
            .context("--operators")?,
        emergency: Group::new(custody.emergency_threshold, keys(&custody.emergency))
            .context("--emergency")?,
        replaced: Vec::new(),
        treasury: None,
    };
    let mut description = Description::new(config);
    if let Some(chain_id) = args.chain_id {
        description = description.with_chain_id(chain_id);
    }
    if !args.makers.is_empty() {
        description = description.with_makers(1, keys(&args.makers))?;
    }
    if args.rules == Some(3) {
        description = description.with_version_3(Some(rand::random::<[u8; 32]>().into()))?;
    }
    if args.confidential {
        description =
            description.with_confidential_time(0).context("--confidential needs --rules 3")?;
    }
    write_new(&custody.file, &description.to_toml(), false)?;
    super::weakness::peg_warnings(&description).for_each(warn);
    if args.makers.is_empty() {
        warn_of_unsigned_blocks();
    }
    match super::weakness::finality_warning(&description) {
        Some(it) => warn(format_args!(
            "{it}. For final blocks, use `warpline peg init`, which has --rules 3"
        )),
        None => super::weakness::quorum_warning(&description.operators).into_iter().for_each(note),
    }
    args.chain_id.and_then(super::weakness::chain_id_warning).into_iter().for_each(warn);
    ask_for_verification(args);
    let printer = Printer::new(true);
    let (file, address) = (custody.file.display(), description.peg().treasury_address());
    let min = smallest_reserve(&description).to_sat();
    printer.line(format_args!("Pay the reserve for fees to the treasury: {address}"))?;
    printer.line(format_args!("Pay at least {min} satoshis, and wait for a confirmation."))?;
    printer.line(format_args!("Pay this address only once: it gives no account any coins."))?;
    Ok(printer.line(format_args!(
        "Then run: warpline peg start {file} TRANSACTION:OUTPUT --bitcoin URL"
    ))?)
}

fn keys(typed: &[TypedKey]) -> Vec<XOnlyPublicKey> {
    typed.iter().map(|it| it.key).collect()
}

/// No holder can sign with a wrong key, and the first payment fixes the keys.
fn ask_for_verification(CreateArgs { custody, makers, .. }: &CreateArgs) {
    let all = custody.operators.iter().chain(&custody.emergency).chain(makers);
    let plain = all.filter(|it| !it.has_checksum).count();
    if plain > 0 {
        warn(format_args!(
            "keys without a checksum: {plain}. A wrong digit can lock the treasury, and the content of a key \
             file would publish its secret. `warpline peg key FILE --checked` prints a safer form"
        ));
    }
    note(format_args!(
        "before the first payment, let the holder of each key run `warpline peg verify {} --key FILE`",
        quoted(custody.file.display())
    ));
}

pub(super) fn warn_of_unsigned_blocks() {
    warn(
        "without --makers, blocks are unsigned, and a node trusts the server that it follows to order \
         them. `warpline peg makers` can name sequencers later",
    );
}

/// The first treasury must back the coins that the genesis block gives the operators for gas, and hold as much again
/// for fees.
fn smallest_reserve(config: &PegConfig) -> Amount {
    config.genesis_coins() * 2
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
}

pub(super) fn start(args: &StartArgs) -> anyhow::Result<()> {
    let config = Description::read(&args.file)?;
    if let Some(treasury) = config.treasury {
        bail!("the peg has started with {}", treasury.output);
    }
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
    super::weakness::chain_id_warning(chain_id).into_iter().for_each(warn);
    if description.version() > 1 && description.treasury.is_none() {
        warn(
            "after `peg start`, this command prints another genesis file, which also names the first \
             treasury. Both work, but all nodes need the same one",
        );
    }
    let genesis = serde_json::to_string_pretty(&description.genesis(chain_id))?;
    Ok(Printer::new(true).line(format_args!("{genesis}"))?)
}
