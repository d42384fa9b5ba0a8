//! The coins of a key on the chain: `warpline peg balance` and `warpline peg move`.

use std::{path::PathBuf, time::Duration};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::sol;
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use warpline_coin::satoshis;
use warpline_federation::{ChainNode, ChainNodeError, PEG_ADDRESS};
use warpline_http::shown;

use super::{
    advice::{note, quoted, url_argument},
    key::Accounts,
    read_key,
};
use crate::table::Printer;

/// The gas limit of a plain payment, with room for a rising base fee.
const PAYMENT_GAS: u64 = 30_000;
/// How long a command waits for a block with its transaction.
const PATIENCE: Duration = Duration::from_secs(120);

sol! {
    struct Request { address sender; uint64 amount; uint8 state; uint64 maxFee; bytes script; }

    function requestsFrom(uint256 id, uint256 count) returns (Request[] found);
    function operators(uint256 index) returns (address account);
    function threshold() returns (uint256 needed);
}

/// A user's key, and a node of the chain.
#[derive(Args, Debug)]
pub(crate) struct AccountArgs {
    /// The key of your account, from `warpline peg key`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The JSON-RPC of a node of the chain.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8545")]
    rpc: String,
}

impl AccountArgs {
    /// Reads the key, and checks that the node's chain has the contract of a peg.
    pub(super) fn open(&self) -> anyhow::Result<(Accounts, ChainNode)> {
        let (accounts, node) = (Accounts::of(&read_key(&self.key)?), ChainNode::new(&self.rpc));
        let chain = node.chain_id()?;
        let needed = node.require(PEG_ADDRESS);
        match needed.and_then(|()| node.view(PEG_ADDRESS, &thresholdCall {}, node.newest()?.hash)) {
            Ok(needed) if !needed.is_zero() => Ok((accounts, node)),
            Err(error @ ChainNodeError::Connection { .. }) => Err(error.into()),
            _ => bail!(
                "the chain {chain} at {} has no peg, so nothing was sent: name a node of the peg's chain \
                 with --rpc",
                shown(&self.rpc)
            ),
        }
    }

    /// The command `warpline peg ACTION` with these options.
    pub(super) fn command(&self, action: &str) -> String {
        let (key, rpc) = (quoted(self.key.display()), url_argument(&self.rpc));
        format!("warpline peg {action} --key {key} --rpc {rpc}")
    }
}

pub(super) fn balance(args: &AccountArgs) -> anyhow::Result<()> {
    let (Accounts { wallet, former }, node) = args.open()?;
    let (printer, sat) = (Printer::new(true), node.balance(wallet.address)?.to_sat());
    printer.line(format_args!("{sat} satoshis in the account {}", wallet.address))?;
    if let Some(former) = former {
        let sat = node.balance(former.address)?.to_sat();
        printer.line(format_args!("{sat} satoshis in the former account {}", former.address))?;
        if sat > 0 && !is_operator(&node, former.address)? {
            note(format_args!("wallets show these coins after `{}`", args.command("move")));
        }
    }
    Ok(())
}

pub(super) fn move_coins(args: &AccountArgs) -> anyhow::Result<()> {
    let (Accounts { wallet, former }, node) = args.open()?;
    let former = former.context("this key has no former account: wallets show all its coins")?;
    let (from, to) = (former.address, wallet.address);
    ensure!(!is_operator(&node, from)?, "{from} is an operator's account, and needs coins for gas");
    let value = node.funds(from)?.saturating_sub(gas_cost(&node, PAYMENT_GAS)?);
    ensure!(!value.is_zero(), "the former account {from} has no coins to move");
    succeed(&node, node.send(&former, to, value, Bytes::new())?)?;
    let sat = satoshis(value).to_sat();
    Ok(Printer::new(true).line(format_args!("moved {sat} satoshis from {from} to {to}"))?)
}

fn is_operator(node: &ChainNode, account: Address) -> anyhow::Result<bool> {
    let at = node.newest()?.hash;
    for index in 0..warpline_peg::Group::MAX_KEYS {
        match node.view(PEG_ADDRESS, &operatorsCall { index: U256::from(index) }, at) {
            // The getter reverts after the last one.
            Err(ChainNodeError::Refused { .. }) => break,
            Err(error) => return Err(error.into()),
            Ok(operator) if operator == account => return Ok(true),
            Ok(_) => {}
        }
    }
    Ok(false)
}

/// The account that has made a request, and whether the request is open.
pub(super) fn request(node: &ChainNode, id: u64) -> anyhow::Result<(Address, bool)> {
    const OPEN: u8 = 1;
    let latest: warpline_coin::Block =
        node.ask("eth_getBlockByNumber", serde_json::json!(["latest", false]))?;
    let call = requestsFromCall { id: U256::from(id), count: U256::ONE };
    let found = node.view(PEG_ADDRESS, &call, latest.hash)?.pop();
    let found = found.with_context(|| format!("the chain has no request {id}: check --rpc"))?;
    Ok((found.sender, found.state == OPEN))
}

/// The wei that an account needs for this much gas. A transaction offers twice the base fee, and a tip.
pub(super) fn gas_cost(node: &ChainNode, gas: u64) -> anyhow::Result<U256> {
    let price = node.gas_price()?.saturating_add(node.newest()?.base_fee_per_gas.to());
    Ok(price.saturating_mul(U256::from(gas)))
}

/// Waits until a block has the transaction.
pub(super) fn succeed(node: &ChainNode, transaction: B256) -> anyhow::Result<()> {
    let unknown = || {
        format!(
            "no block has the transaction {transaction} yet: look for it before you repeat the command"
        )
    };
    let receipt = node.wait(transaction, PATIENCE).with_context(unknown)?.with_context(unknown)?;
    ensure!(receipt.has_succeeded(), "the transaction {transaction} has failed");
    Ok(())
}
