//! `warpline peg`: bitcoin as the coin of a chain.

mod exit;
mod operate;
mod setup;
mod user;

use std::path::Path;

use alloy_primitives::hex;
use anyhow::{Context as _, bail};
use bitcoin::{
    Address, Amount, Network,
    address::NetworkUnchecked,
    key::{Keypair, Secp256k1},
};
use clap::{Args, Subcommand};
use warpline_bitcoind::BitcoinNode;
use warpline_federation::PegConfig;
use warpline_limits::FileLimit;

use crate::SUCCESS;

/// The actions of operators and users.
#[derive(Debug, Subcommand)]
pub(crate) enum PegCommand {
    /// Make a key for an operator or a user, and print its public key and account.
    Key(setup::KeyArgs),
    /// Describe a new peg, and print the address of its treasury.
    Create(setup::CreateArgs),
    /// Add the first payment to the treasury to the description.
    Start(setup::StartArgs),
    /// Print the genesis file of a chain with this peg.
    Genesis(setup::GenesisArgs),
    /// Hold the bitcoin together with the other operators.
    Operate(operate::OperateArgs),
    /// Print the bitcoin address that leads to an account on the chain.
    Address(user::AddressArgs),
    /// Send coins of the chain to a bitcoin address.
    Withdraw(user::WithdrawArgs),
    /// Take back a request that the operators have not accepted.
    Cancel(user::CancelArgs),
    /// Show what an operator knows.
    Status(user::StatusArgs),
    /// Take back a payment that no sweep has taken in for two weeks. It needs no operator.
    Reclaim(exit::ReclaimArgs),
    /// Pay out the treasury with the emergency keys, after 90 days without a sweep.
    Emergency(exit::EmergencyArgs),
}

/// Runs an action.
pub(crate) fn run(command: &PegCommand) -> anyhow::Result<u8> {
    match command {
        PegCommand::Key(args) => setup::key(args)?,
        PegCommand::Create(args) => setup::create(args)?,
        PegCommand::Start(args) => setup::start(args)?,
        PegCommand::Genesis(args) => setup::genesis(args)?,
        PegCommand::Operate(args) => operate::run(args)?,
        PegCommand::Address(args) => user::address(args)?,
        PegCommand::Withdraw(args) => user::withdraw(args)?,
        PegCommand::Cancel(args) => user::cancel(args)?,
        PegCommand::Status(args) => user::status(args)?,
        PegCommand::Reclaim(args) => exit::reclaim(args)?,
        PegCommand::Emergency(args) => exit::emergency(args)?,
    }
    Ok(SUCCESS)
}

/// One's own bitcoin node.
#[derive(Args, Debug)]
pub(crate) struct BitcoinArgs {
    /// The JSON-RPC of your bitcoin node, such as `http://user:password@127.0.0.1:8332`.
    #[arg(long = "bitcoin", value_name = "URL")]
    url: String,
    /// The file with the node's password, instead of a password in the URL.
    #[arg(long = "bitcoin-cookie", value_name = "FILE")]
    cookie: Option<std::path::PathBuf>,
}

impl BitcoinArgs {
    pub(crate) fn node(&self) -> anyhow::Result<BitcoinNode> {
        bitcoin_node(&self.url, self.cookie.as_deref())
    }
}

/// Connects to a bitcoin node. The password is in the URL or in a cookie file.
pub(crate) fn bitcoin_node(url: &str, cookie: Option<&Path>) -> anyhow::Result<BitcoinNode> {
    let parts = url.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"));
    let (scheme, rest) =
        parts.context("--bitcoin: expected a URL such as http://user:password@127.0.0.1:8332")?;
    let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
    let url = format!("{scheme}://{host}");
    Ok(match (cookie, login.split_once(':')) {
        (Some(cookie), _) => BitcoinNode::with_cookie(&url, cookie.to_owned()),
        (None, Some((user, password))) => BitcoinNode::new(&url, user, password),
        (None, None) => {
            bail!("--bitcoin: add user and password to the URL, or use --bitcoin-cookie")
        }
    })
}

/// Reads the description of a peg.
pub(crate) fn read(path: &Path) -> anyhow::Result<PegConfig> {
    Ok(PegConfig::read(path)?)
}

/// Refuses a description or a history from a newer program. It writes nothing.
pub(crate) fn check_versions(config: &Path, history: &Path) -> anyhow::Result<()> {
    read(config)?;
    Ok(warpline_federation::check_version(history)?)
}

/// Reads a key file of `peg key`.
fn read_key(path: &Path) -> anyhow::Result<Keypair> {
    let text = FileLimit::KEY.read_text(path).with_context(|| path.display().to_string())?;
    let secret = hex::decode(text.trim()).ok();
    let key = secret.and_then(|it| Keypair::from_seckey_slice(&Secp256k1::new(), &it).ok());
    key.with_context(|| format!("{}: expected a key from `warpline peg key`", path.display()))
}

/// Reads an amount: satoshis, or with a unit.
fn amount(text: &str) -> Result<Amount, String> {
    let sat = || text.replace('_', "").parse().ok().map(Amount::from_sat);
    let amount = sat().or_else(|| text.parse().ok());
    amount.ok_or_else(|| "expected satoshis, or an amount such as `0.1 BTC`".to_owned())
}

/// Reads a bitcoin address of the peg's network.
fn checked(address: &Address<NetworkUnchecked>, network: Network) -> anyhow::Result<Address> {
    let checked = address.clone().require_network(network);
    checked.with_context(|| format!("the peg is on the network `{network}`"))
}
