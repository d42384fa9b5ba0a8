//! `till report`: the events and balances of a stablecoin, for its regulator.
//!
//! The token's ERC-20 contract, `IssuedMoney`, keeps a numbered list of its holders. A payment to a
//! sub-address reaches the account of its holder.

use std::{collections::BTreeSet, io};

use alloy_primitives::{Address, B256, U256, utils::format_units};
use anyhow::{Context as _, ensure};
use clap::Args;
use jiff::Timestamp;
use serde_json::json;
use warpline_coin::{
    Block, ChainNode,
    issued::{IssuedMoney, IssuedMoneyEvents as Event, Log, tag},
};
use warpline_input::CheckedAddress;

/// The most blocks in one `eth_getLogs` request.
const MAX_BLOCKS: u64 = 1_000;

/// The arguments of `till report`.
#[derive(Args, Debug)]
pub struct ReportArgs {
    /// The address of the token contract.
    #[arg(value_name = "ADDRESS", value_parser = CheckedAddress::parse)]
    token: Address,
    /// A node of the chain, with all blocks.
    #[arg(long, value_name = "URL")]
    chain: String,
    /// The last block of the report [default: the newest].
    #[arg(long, value_name = "NUMBER")]
    block: Option<u64>,
    /// Print the accounts with their balances after the last block, and not the events.
    #[arg(long)]
    balances: bool,
}

/// A token contract, and the last block of the report.
struct TokenReport {
    node: ChainNode,
    token: Address,
    decimals: u8,
    last: Block,
}

pub(crate) fn run(args: &ReportArgs) -> anyhow::Result<()> {
    let (node, token) = (ChainNode::new(&args.chain), args.token);
    node.require(token)?;
    let last = match args.block {
        Some(number) => node.block(number)?.context("the chain does not have this block yet")?,
        None => node.newest()?,
    };
    let decimals = node.view(token, &IssuedMoney::decimalsCall {}, last.hash)?;
    let report = TokenReport { node, token, decimals, last };
    if args.balances { report.print_balances() } else { report.print_events() }
}

alloy_sol_types::sol! {
    // The token's events that the `IssuedMoney` bindings lack.
    interface Extensions {
        event AuthorizationCanceled(address indexed authorizer, bytes32 indexed nonce);
        event RoleChanged(address indexed account, uint8 role, bool hasIt);
        event MinterConfigured(address indexed minter, uint256 allowance);
        event PauseChanged(address indexed sender, bool isPaused);
    }
}

/// The name of an event, the account that it is about, another account, and an amount.
type Row = (&'static str, Address, Option<Address>, Option<U256>);

fn row(log: &Log) -> anyhow::Result<Row> {
    use Extensions::ExtensionsEvents as Event;
    /// The event names for revoking and granting each role, indexed by `RoleChanged.role`.
    const ROLES: [[&str; 2]; 4] = [
        ["remove lister", "add lister"],
        ["remove freezer", "add freezer"],
        ["remove pauser", "add pauser"],
        ["remove redeemer", "add redeemer"],
    ];
    Ok(match log.decode() {
        Ok(Event::AuthorizationCanceled(it)) => ("cancel signature", it.authorizer, None, None),
        Ok(Event::RoleChanged(it)) => (
            ROLES.get(usize::from(it.role)).context("the token has an unknown role")?
                [usize::from(it.hasIt)],
            it.account,
            None,
            None,
        ),
        Ok(Event::MinterConfigured(it)) => ("limit minter", it.minter, None, Some(it.allowance)),
        Ok(Event::PauseChanged(it)) => {
            (if it.isPaused { "pause" } else { "unpause" }, it.sender, None, None)
        }
        Err(_) => describe(log.decode()?),
    })
}

fn describe(event: Event) -> Row {
    match event {
        Event::Transfer(it) if it.from.is_zero() => ("issue", it.to, None, Some(it.value)),
        Event::Transfer(it) if it.to.is_zero() => ("redeem", it.from, None, Some(it.value)),
        // A payment to a sub-address emits two transfers. This is the second, from there to the
        // holder.
        Event::Transfer(it) if tag(it.from).is_some() => {
            ("forward", it.from, Some(it.to), Some(it.value))
        }
        Event::Transfer(it) => ("transfer", it.from, Some(it.to), Some(it.value)),
        Event::Approval(it) => ("approve", it.owner, Some(it.spender), Some(it.value)),
        Event::AuthorizationUsed(it) => ("use signature", it.authorizer, None, None),
        Event::Listed(it) => ("list", it.account, None, None),
        Event::Allowed(it) if it.isAllowed => ("allow", it.account, None, None),
        Event::Allowed(it) => ("disallow", it.account, None, None),
        Event::Frozen(it) if it.isFrozen => ("freeze", it.account, None, None),
        Event::Frozen(it) => ("unfreeze", it.account, None, None),
        Event::HandoverOffered(it) => ("offer handover", it.issuer, Some(it.next), None),
        Event::IssuerChanged(it) => ("change issuer", it.before, Some(it.issuer), None),
    }
}

impl TokenReport {
    /// Calls `visit` with each event up to the last block.
    fn events(
        &self,
        mut visit: impl FnMut(u64, B256, Row) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let last = self.last.number.to::<u64>();
        for start in (0..=last).step_by(usize::try_from(MAX_BLOCKS)?) {
            let blocks = start..=last.min(start + MAX_BLOCKS - 1);
            for log in self.node.logs(self.token, &json!([]), blocks)? {
                visit(log.block_number.to(), log.transaction_hash, row(&log)?)?;
            }
        }
        Ok(())
    }

    fn amount(&self, units: U256) -> anyhow::Result<String> {
        Ok(format_units(units, self.decimals)?)
    }

    fn print_events(&self) -> anyhow::Result<()> {
        let mut table = csv::Writer::from_writer(io::stdout());
        table.write_record([
            "block",
            "time",
            "transaction",
            "event",
            "account",
            "other",
            "amount",
        ])?;
        let mut time = (u64::MAX, String::new());
        self.events(|number, transaction, event| {
            if time.0 != number {
                let block = self.node.block(number)?.context("the node has lost a block")?;
                time =
                    (number, Timestamp::from_second(block.timestamp.saturating_to())?.to_string());
            }
            let (name, account, other, amount) = event;
            let amount = amount.map(|amount| self.amount(amount)).transpose()?;
            table.write_record([
                number.to_string(),
                time.1.clone(),
                transaction.to_string(),
                name.to_owned(),
                account.to_string(),
                other.map(|other| other.to_string()).unwrap_or_default(),
                amount.unwrap_or_default(),
            ])?;
            Ok(())
        })?;
        Ok(table.flush()?)
    }

    fn print_balances(&self) -> anyhow::Result<()> {
        let mut accounts = BTreeSet::new();
        self.events(|_, _, event| {
            let (_, account, other, _) = event;
            accounts.extend([Some(account), other].into_iter().flatten());
            Ok(())
        })?;
        let mut table = csv::Writer::from_writer(io::stdout());
        table.write_record(["number", "account", "allowed", "frozen", "balance"])?;
        let mut sum = U256::ZERO;
        for owner in accounts {
            let call = IssuedMoney::accountOfCall { owner };
            let account = self.node.view(self.token, &call, self.last.hash)?;
            let balance = account.balance.to::<U256>();
            // Skip addresses that are no listed holders (number 0) and have no balance, such as
            // sub-addresses and spenders.
            if account.number == 0 && balance.is_zero() {
                continue;
            }
            sum += balance;
            table.write_record([
                account.number.to_string(),
                owner.to_string(),
                account.isAllowed.to_string(),
                account.isFrozen.to_string(),
                self.amount(balance)?,
            ])?;
        }
        table.flush()?;
        let supply =
            self.node.view(self.token, &IssuedMoney::totalSupplyCall {}, self.last.hash)?;
        ensure!(
            sum == supply,
            "the balances add up to {}, but there are {} tokens. Use a node with all blocks",
            self.amount(sum)?,
            self.amount(supply)?
        );
        Ok(())
    }
}
