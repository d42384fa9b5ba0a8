//! The commands `warpline peg` and `warpline confidential`, for a sidechain whose coin is bitcoin.
//!
//! The commands read the peg from its [description](warpline_federation::Description). [`warpline_peg`] explains how
//! the operators hold the bitcoin.
//!
//! | Modules | Content |
//! |---|---|
//! | `setup`, `verify`, `amend`, `weakness` | create, check and change `peg.toml`, and refuse weak settings |
//! | `operate`, `replace` | run an operator, and vote for a handover |
//! | `key`, `address`, `account`, `pay`, `user` | a user's keys, deposits, payments and withdrawals |
//! | `repeat` | the guard against a repeated payment, for all commands that move money |
//! | `force`, `exit`, `payout` | forced withdrawals, refunds, and payouts of the treasury |
//! | `audit` | proof of reserves |
//! | `page` | the wallet page |
//! | `confidential` | confidential payments |
//!
//! The wallet page holds no user's key, and shares `pay` with `warpline peg pay` (`docs/design/peg.md#the-wallet-page`).

mod account;
mod address;
mod advice;
mod amend;
mod audit;
pub mod confidential;
mod exit;
mod force;
mod key;
mod operate;
mod operators;
mod options;
mod page;
mod pay;
mod payout;
mod progress;
mod repeat;
mod replace;
mod setup;
mod user;
mod verify;
mod weakness;

use clap::Subcommand;
use warpline_terminal::SUCCESS;

pub use self::{
    key::read_key,
    operate::{Opened, OperateArgs, Signer},
    options::bitcoin_node,
    page::test_accounts,
};

/// The actions of operators and users.
#[derive(Debug, Subcommand)]
pub enum PegCommand {
    /// Make a key for an operator or a user, and print its public key and account.
    Key(key::KeyArgs),
    /// Describe a new two-way peg, and print the multisig address of its treasury.
    Init(setup::InitArgs),
    /// Check that the description names your key, before anybody pays the treasury.
    Verify(verify::VerifyArgs),
    /// Record the first payment to the multisig treasury in the description.
    Start(setup::StartArgs),
    /// Print the genesis file of a sidechain with this peg.
    Genesis(setup::GenesisArgs),
    /// Move a sidechain to newer rules: signed blocks in version 2, and blocks that the operators make final in version 3.
    Upgrade(amend::UpgradeArgs),
    /// Rotate the keys of the sequencers from a block on.
    Makers(amend::MakersArgs),
    /// Check the peg-ins after a deep Bitcoin reorg, and list the replaced blocks in the description.
    Replaced(amend::ReplacedArgs),
    /// Run a signer of the federation, which holds the bitcoin in a multisig.
    Operate(operate::OperateArgs),
    /// Vote for other operators or another threshold. The federation hands the treasury over while the chain runs.
    Replace(replace::ReplaceArgs),
    /// Peg-in: print the bitcoin deposit address of an account on the sidechain.
    Address(address::AddressArgs),
    /// Show a key's balance on the sidechain.
    Balance(account::AccountArgs),
    /// Pay an account, a payment request, a shop's invoice or a Lightning invoice with coins of the sidechain.
    Pay(pay::PayArgs),
    /// Move the coins of a key's former account to the account that wallets show.
    Move(account::AccountArgs),
    /// Peg-out: withdraw coins of the sidechain to a bitcoin address.
    Withdraw(user::WithdrawArgs),
    /// Forced withdrawal: publish a peg-out request on Bitcoin, if the sequencer censors it.
    Force(force::ForceArgs),
    /// Cancel a peg-out request that the operators have not accepted.
    Cancel(user::CancelArgs),
    /// Show the status of the bridge as an operator sees it, as JSON.
    Status(user::StatusArgs),
    /// Proof of reserves: compare the treasury with the coins of the sidechain, and list the balances.
    Audit(audit::AuditArgs),
    /// Take back an unswept deposit after its timelock of two weeks. It needs no operator.
    Reclaim(exit::ReclaimArgs),
    /// Pay out the treasury with the emergency multisig, after its timelock of 90 days without a sweep.
    Emergency(payout::EmergencyArgs),
    /// Print PSBTs that pay out the treasury, for the operators or the emergency keys to sign with Bitcoin Core.
    Payout(payout::PayoutArgs),
    /// Print the output descriptor of the treasury, with which Bitcoin Core can watch or spend it.
    Descriptor(payout::DescriptorArgs),
}

/// Runs an action.
pub fn run(command: &PegCommand) -> anyhow::Result<u8> {
    warpline_coin::chosen_gas_cap().map_err(anyhow::Error::msg)?;
    match command {
        PegCommand::Key(args) => key::key(args)?,
        PegCommand::Init(args) => setup::init(args)?,
        PegCommand::Verify(args) => verify::verify(args)?,
        PegCommand::Start(args) => setup::start(args)?,
        PegCommand::Genesis(args) => setup::genesis(args)?,
        PegCommand::Upgrade(args) => amend::upgrade(args)?,
        PegCommand::Makers(args) => amend::makers(args)?,
        PegCommand::Replaced(args) => amend::replaced(args)?,
        PegCommand::Operate(args) => operate::run(args)?,
        PegCommand::Replace(args) => replace::replace(args)?,
        PegCommand::Address(args) => address::address(args)?,
        PegCommand::Balance(args) => account::balance(args)?,
        PegCommand::Pay(args) => return pay::pay(args),
        PegCommand::Move(args) => account::move_coins(args)?,
        PegCommand::Withdraw(args) => user::withdraw(args)?,
        PegCommand::Force(args) => force::force(args)?,
        PegCommand::Cancel(args) => user::cancel(args)?,
        PegCommand::Status(args) => user::status(args)?,
        PegCommand::Audit(args) => return audit::run(args),
        PegCommand::Reclaim(args) => exit::reclaim(args)?,
        PegCommand::Emergency(args) => payout::emergency(args)?,
        PegCommand::Payout(args) => payout::payout(args)?,
        PegCommand::Descriptor(args) => payout::descriptor(args)?,
    }
    Ok(SUCCESS)
}
