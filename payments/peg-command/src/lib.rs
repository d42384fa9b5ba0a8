//! `warpline peg`: bitcoin as the coin of a chain.
#![doc(hidden)] // Only the program uses these names, so they are not part of the Rust API.

mod account;
mod address;
mod advice;
mod amend;
mod audit;
mod exit;
mod key;
mod operate;
mod operators;
mod progress;
mod setup;
mod user;

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Address, Amount, Network, address::NetworkUnchecked};
use clap::{Args, Subcommand};
use warpline_bitcoind::BitcoinNode;
use warpline_federation::PegConfig;
use warpline_terminal::SUCCESS;

pub use self::key::read_key;
use self::{advice::warn, key::write_new};

/// The actions of operators and users.
#[derive(Debug, Subcommand)]
pub enum PegCommand {
    /// Make a key for an operator or a user, and print its public key and account.
    Key(key::KeyArgs),
    /// Describe a new two-way peg, and print the multisig address of its treasury.
    Create(setup::CreateArgs),
    /// Record the first payment to the multisig treasury in the description.
    Start(setup::StartArgs),
    /// Print the genesis file of a sidechain with this peg.
    Genesis(setup::GenesisArgs),
    /// Plan the hard fork that gives a sidechain of version 1 the second contract and signed blocks.
    Upgrade(amend::UpgradeArgs),
    /// Rotate the keys of the sequencers (block makers) from a block on.
    Makers(amend::MakersArgs),
    /// Check the peg-ins after a deep Bitcoin reorg, and list the replaced blocks in the description.
    Replaced(amend::ReplacedArgs),
    /// Run a signer of the federation, which holds the bitcoin in a multisig.
    Operate(operate::OperateArgs),
    /// Peg-in: print the bitcoin deposit address of an account on the sidechain.
    Address(address::AddressArgs),
    /// Show a key's balance on the sidechain.
    Balance(account::AccountArgs),
    /// Move the coins of a key's former account to the account that wallets show.
    Move(account::AccountArgs),
    /// Peg-out: withdraw coins of the sidechain to a bitcoin address.
    Withdraw(user::WithdrawArgs),
    /// Cancel a peg-out request that the operators have not accepted.
    Cancel(user::CancelArgs),
    /// Show the status of the bridge as an operator sees it, as JSON.
    Status(user::StatusArgs),
    /// Proof of reserves: compare the treasury with the coins of the sidechain, and list the balances at the last anchor.
    Audit(audit::AuditArgs),
    /// Take back an unswept deposit after its timelock of two weeks. It needs no operator.
    Reclaim(exit::ReclaimArgs),
    /// Pay out the treasury with the emergency multisig, after its timelock of 90 days without a sweep.
    Emergency(exit::EmergencyArgs),
}

/// Runs an action.
pub fn run(command: &PegCommand) -> anyhow::Result<u8> {
    match command {
        PegCommand::Key(args) => key::key(args)?,
        PegCommand::Create(args) => setup::create(args)?,
        PegCommand::Start(args) => setup::start(args)?,
        PegCommand::Genesis(args) => setup::genesis(args)?,
        PegCommand::Upgrade(args) => amend::upgrade(args)?,
        PegCommand::Makers(args) => amend::makers(args)?,
        PegCommand::Replaced(args) => amend::replaced(args)?,
        PegCommand::Operate(args) => operate::run(args)?,
        PegCommand::Address(args) => address::address(args)?,
        PegCommand::Balance(args) => account::balance(args)?,
        PegCommand::Move(args) => account::move_coins(args)?,
        PegCommand::Withdraw(args) => user::withdraw(args)?,
        PegCommand::Cancel(args) => user::cancel(args)?,
        PegCommand::Status(args) => user::status(args)?,
        PegCommand::Audit(args) => return audit::run(args),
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

    /// Connects to the node, and checks its network.
    pub(crate) fn node_on(&self, network: Network) -> anyhow::Result<BitcoinNode> {
        let node = self.node()?;
        let found = node.state()?.network;
        ensure!(
            found == network,
            "--bitcoin: the node is on the network `{found}`, but the peg is on `{network}`"
        );
        Ok(node)
    }
}

/// Connects to a bitcoin node. The password is in the URL or in a cookie file.
pub fn bitcoin_node(url: &str, cookie: Option<&Path>) -> anyhow::Result<BitcoinNode> {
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

/// Reads the bitcoin address to which a user sends own money.
fn payee(address: &Address<NetworkUnchecked>, peg: &PegConfig) -> anyhow::Result<Address> {
    let address = checked(address, peg.network)?;
    ensure!(
        address != peg.peg().treasury_address(),
        "{address} is the treasury, and nobody is credited for a payment to it: use an address of your wallet"
    );
    Ok(address)
}
