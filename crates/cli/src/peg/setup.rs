//! Keys, and the description that all operators and nodes share.

use std::{
    fs::OpenOptions,
    io::Write as _,
    path::{Path, PathBuf},
};

use alloy_primitives::hex;
use anyhow::{Context as _, bail};
use bitcoin::{Network, OutPoint, XOnlyPublicKey, secp256k1::SecretKey};
use clap::Args;
use warpline_federation::{FirstTreasury, PegConfig, account_key};
use warpline_peg::Group;

use super::{BitcoinArgs, read, read_key};
use crate::table::Printer;

#[derive(Args, Debug)]
pub(crate) struct KeyArgs {
    /// The new file. If it exists, the command only prints the public key.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(super) fn key(args: &KeyArgs) -> anyhow::Result<()> {
    if !args.file.exists() {
        // Nearly every number is a valid key.
        let key = std::iter::repeat_with(rand::random::<[u8; 32]>)
            .find(|bytes| SecretKey::from_slice(bytes).is_ok());
        write_new(&args.file, &format!("{}\n", hex::encode(key.unwrap_or_default())), true)?;
    }
    let key = read_key(&args.file)?;
    let printer = Printer::new(true);
    printer.line(format_args!("public key: {}", key.x_only_public_key().0))?;
    Ok(printer.line(format_args!("account:    {}", account_key(&key).address))?)
}

/// Writes a file that must not exist yet. Only its owner can read a secret one.
fn write_new(path: &Path, text: &str, is_secret: bool) -> anyhow::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    if is_secret {
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }
    let file = options.open(path);
    let mut file = file.with_context(|| format!("cannot create {}", path.display()))?;
    file.write_all(text.as_bytes())?;
    Ok(file.sync_all()?)
}

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// The new file with the description.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The bitcoin network: `bitcoin`, `signet`, `testnet4` or `regtest`.
    #[arg(long)]
    network: Network,
    /// The public keys of the operators.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    operators: Vec<XOnlyPublicKey>,
    /// How many operators must sign.
    #[arg(long, value_name = "N")]
    threshold: usize,
    /// The public keys that can pay out the treasury after 90 days without a sweep. They should belong to
    /// other people.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', required = true)]
    emergency: Vec<XOnlyPublicKey>,
    /// How many emergency keys must sign.
    #[arg(long, value_name = "N", default_value_t = 1)]
    emergency_threshold: usize,
    /// The confirmations that a sweep needs before the chain has the coins.
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    confirmations: u32,
}

pub(super) fn create(args: &CreateArgs) -> anyhow::Result<()> {
    let config = PegConfig {
        network: args.network,
        confirmations: args.confirmations,
        operators: Group::new(args.threshold, args.operators.clone()).context("--operators")?,
        emergency: Group::new(args.emergency_threshold, args.emergency.clone())
            .context("--emergency")?,
        replaced: Vec::new(),
        treasury: None,
    };
    write_new(&args.file, &toml::to_string(&config)?, false)?;
    let printer = Printer::new(true);
    let (file, address) = (args.file.display(), config.peg().treasury_address());
    printer.line(format_args!("Pay the reserve for fees to the treasury: {address}"))?;
    Ok(printer.line(format_args!("Then run: warpline peg start {file} TRANSACTION:OUTPUT"))?)
}

#[derive(Args, Debug)]
pub(crate) struct StartArgs {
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
    let mut config = read(&args.file)?;
    if let Some(treasury) = config.treasury {
        bail!("the peg has started with {}", treasury.output);
    }
    let node = args.bitcoin.node()?;
    let (newest, _) = node.best_block()?;
    let found = node.unspent(&[args.output])?.pop().flatten();
    let (output, confirmations) =
        found.with_context(|| format!("{} is not an unspent output in a block", args.output))?;
    let address = config.peg().treasury_address();
    if output.script_pubkey != address.script_pubkey() {
        bail!("{} does not pay to {address}", args.output);
    }
    let min = config.genesis_coins() * 2;
    if output.value < min {
        bail!("{} has {}, but the reserve must be at least {min}", args.output, output.value);
    }
    let height = newest.saturating_add(1).saturating_sub(confirmations);
    config.treasury = Some(FirstTreasury { output: args.output, value: output.value, height });
    // A rename replaces the file in one step.
    let new = args.file.with_extension("new");
    std::fs::write(&new, toml::to_string(&config)?)?;
    std::fs::rename(&new, &args.file)?;
    let line = format!(
        "The treasury has {}. Give {} to all operators and nodes.",
        output.value,
        args.file.display()
    );
    Ok(Printer::new(true).line(format_args!("{line}"))?)
}

#[derive(Args, Debug)]
pub(crate) struct GenesisArgs {
    /// The file with the description.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The chain id. Choose one that no other chain uses.
    #[arg(long, value_name = "N")]
    chain_id: u64,
}

pub(super) fn genesis(args: &GenesisArgs) -> anyhow::Result<()> {
    let genesis = serde_json::to_string_pretty(&read(&args.file)?.genesis(args.chain_id))?;
    Ok(Printer::new(true).line(format_args!("{genesis}"))?)
}
