//! Requests for withdrawals: `warpline peg withdraw`, `cancel` and `status`.
//!
//! A request waits in the peg's contract until the operators accept it. Until then, the sender can cancel it. A key can
//! have two [accounts](crate::key::Accounts).

use std::path::PathBuf;

use alloy_primitives::Bytes;
use alloy_sol_types::{SolEvent as _, sol};
use anyhow::{Context as _, ensure};
use bitcoin::{Address, Amount, address::NetworkUnchecked};
use clap::Args;
use serde_json::json;
use warpline_coin::peg::{Request, State};
use warpline_coin::{gas::GasBudget, outbox::Call, satoshis, wei};
use warpline_federation::{ChainNode, Description, PEG_ADDRESS, Peers, Quote};
use warpline_peg::Group;
use warpline_primitives::Key;
use warpline_terminal::Printer;

use super::{
    account::{AccountArgs, gas_cost, request},
    advice::{note, url_argument, warn},
    key::{Accounts, public::checked_list},
    operators::{Status, check_started},
    options::{amount, payee},
    progress::{Sent, await_pending, explain},
    repeat::{AgainArg, Earlier, RepeatGuard},
};

sol! {
    interface PegContract {
        event Requested(uint256 indexed id, address indexed sender, uint64 amount, uint64 maxFee, bytes script);
    }
}

/// Upper bounds for the gas limits of a request and of its cancellation.
const WITHDRAW_GAS: GasBudget = GasBudget::new(300_000, 1_200_000);
const CANCEL_GAS: GasBudget = GasBudget::new(80_000, 120_000);

#[derive(Args, Debug)]
pub struct WithdrawArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The bitcoin address.
    #[arg(value_name = "ADDRESS", value_parser = crate::options::bitcoin_address)]
    to: Address<NetworkUnchecked>,
    /// The amount: satoshis, or with a unit such as `0.1 BTC`. `all` leaves only the gas for a cancellation.
    #[arg(value_parser = withdraw_amount)]
    amount: WithdrawAmount,
    /// The highest fee that you pay. Operators accept the request when fees are low enough.
    #[arg(long, value_name = "AMOUNT", default_value = "5000", value_parser = amount)]
    max_fee: Amount,
    /// An operator's address. The command then compares the request with the present fees and limits.
    #[arg(long, value_name = "URL")]
    operator: Option<String>,
    #[command(flatten)]
    again: AgainArg,
    #[command(flatten)]
    account: AccountArgs,
}

/// How much of the balance a withdrawal takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WithdrawAmount {
    All,
    Exact(Amount),
}

fn withdraw_amount(text: &str) -> Result<WithdrawAmount, String> {
    if ["all", "max"].iter().any(|it| text.trim().eq_ignore_ascii_case(it)) {
        return Ok(WithdrawAmount::All);
    }
    amount(text).map(WithdrawAmount::Exact).map_err(|error| format!("{error}, or `all`"))
}

pub(super) fn withdraw(args: &WithdrawArgs) -> anyhow::Result<()> {
    let peg = Description::read(&args.file)?;
    let to = payee(&args.to, &peg.peg())?;
    check_started(&peg)?;
    let (accounts, node) = args.account.open()?;
    peg.check_node(&node).with_context(|| format!("nothing was sent: {}", args.file.display()))?;
    let exact = match args.amount {
        WithdrawAmount::Exact(amount) => Some(amount),
        WithdrawAmount::All => None,
    };
    let guard = RepeatGuard::open(&node, &accounts)?;
    let withdrawal = Withdrawal { accounts: &accounts, to: &to, amount: exact };
    if let Some(id) = withdrawal.refuse_repeat(&node, &guard, args.again.or_if(exact.is_none()))? {
        return report(args, &to, request(&node, id).map(|it| Amount::from_sat(it.amount))?, id);
    }
    let amount = match args.amount {
        WithdrawAmount::Exact(amount) => amount,
        WithdrawAmount::All => max_amount(args, &accounts, &node)?,
    };
    check_limits(args, amount, &peg)?;
    let sent = send_request(args, amount, &to, &accounts, &node)?.succeed()?;
    let unknown =
        || format!("the transaction {sent} has made the request, but its number is unknown");
    let id = node.request_of(sent).with_context(unknown)?.with_context(unknown)?;
    report(args, &to, amount, id)
}

/// The largest amount that leaves the gas for the request and for its cancellation.
fn max_amount(
    args: &WithdrawArgs,
    accounts: &Accounts,
    node: &ChainNode,
) -> anyhow::Result<Amount> {
    let (gas, mut amounts) =
        (gas_cost(node, node.gas(WITHDRAW_GAS.plus(CANCEL_GAS))?)?, Vec::new());
    for key in accounts.all() {
        amounts.push(satoshis(node.funds(key.address)?.saturating_sub(gas)));
    }
    amounts.retain(|it| *it > Amount::ZERO);
    let command = args.account.command("move");
    ensure!(amounts.len() < 2, "first join the coins of the key's two accounts with `{command}`");
    amounts.pop().with_context(|| format!("{} has no coins to withdraw", accounts.wallet.address))
}

/// The members that identify a request. They omit the highest fee: to raise it, the user cancels the first request.
pub(super) struct Withdrawal<'a> {
    pub(super) accounts: &'a Accounts,
    pub(super) to: &'a Address,
    /// `None` stands for any amount.
    pub(super) amount: Option<Amount>,
}

impl Withdrawal<'_> {
    /// Fails for a repeat. Returns the id of the request if an interrupted run has sent it.
    pub(super) fn refuse_repeat(
        &self,
        node: &ChainNode,
        guard: &RepeatGuard,
        again: AgainArg,
    ) -> anyhow::Result<Option<u64>> {
        let senders: Vec<_> = self.accounts.all().map(|key| key.address.into_word()).collect();
        let topics = json!([PegContract::Requested::SIGNATURE_HASH, null, senders]);
        for log in guard.recent_logs(again, PEG_ADDRESS, &topics)? {
            let PegContract::PegContractEvents::Requested(event) = log.decode()?;
            let id = event.id.saturating_to();
            let is_equal = event.script[..] == *self.to.script_pubkey().as_bytes()
                && self.amount.is_none_or(|amount| amount.to_sat() == event.amount);
            if is_equal && request(node, id)?.state != State::Cancelled {
                let action = &format!("this request (number {id}, --max-fee {})", event.maxFee);
                return Ok(guard.judge(again, Some(Earlier::from(&log)), action)?.map(|_| id));
            }
        }
        Ok(None)
    }
}

fn report(args: &WithdrawArgs, to: &Address, amount: Amount, id: u64) -> anyhow::Result<()> {
    let printer = Printer::new(true);
    printer.line(format_args!("request {id}: {amount} to {to}"))?;
    let cancel = args.account.command(&format!("cancel {id}"));
    printer.line(format_args!("Until the operators accept it, `{cancel}` takes it back."))?;
    let operator = args.operator.as_deref().map_or_else(|| "OPERATOR_URL".to_owned(), url_argument);
    note(format_args!("if it waits, `warpline peg status {operator} --request {id}` says why"));
    Ok(())
}

/// Refuses a request that the operators cannot accept, and warns if it must wait.
fn check_limits(args: &WithdrawArgs, amount: Amount, peg: &Description) -> anyhow::Result<()> {
    let (limits, sat) = (peg.limits(), amount.to_sat());
    let (mut treasury, mut quote) = (None, None);
    if let Some(url) = &args.operator {
        let status =
            Status::check(single_response(Peers::new(vec![url.clone()]).status())?, url, peg)?;
        if let Some(reason) = &status.not_signing {
            ensure!(!status.is_stopped, "the peg has stopped: {reason}");
            warn(format_args!("the operator signs nothing now: {reason}"));
        }
        payee(&args.to, &peg.peg().handed_to(status.operators))?;
        (treasury, quote) = (Some(status.treasury.value), status.quote);
    }
    let (percent, min_daily_limit_sat) = (limits.outflow_percent, limits.max_peg_in.to_sat());
    let rule = format!(
        "the daily limit is {percent} % of the treasury, or {min_daily_limit_sat} satoshis if that is more"
    );
    let largest = limits.max_treasury.max(peg.treasury.map_or(Amount::ZERO, |it| it.value));
    let max = limits.max_outflow(treasury.unwrap_or(largest)).to_sat();
    let max = quote.as_ref().map_or(max, |it| it.max_withdrawal_sat);
    ensure!(sat <= max, "{rule}. No request above {max} satoshis is paid: withdraw in parts");
    if treasury.is_none() && sat > min_daily_limit_sat {
        warn(format_args!(
            "{rule}. This request waits until the treasury holds {} satoshis. To avoid that, cancel it and \
             withdraw in parts. With --operator, the command checks the treasury first",
            sat.saturating_mul(100).div_ceil(percent)
        ));
    }
    if let Some(Quote { available_today_sat: left, withdrawal_fee_sat: fee, .. }) = quote {
        if sat > left {
            warn(format_args!("{rule}. Only {left} satoshis are left today, so the request waits"));
        }
        if args.max_fee.to_sat() < fee {
            warn(format_args!(
                "a withdrawal alone costs {fee} satoshis now, so the request may wait for lower fees. To avoid \
                 that, cancel it and use `--max-fee {fee}`"
            ));
        }
    }
    Ok(())
}

/// Sends the request from the first account of the key that can afford it.
fn send_request(
    args: &WithdrawArgs,
    amount: Amount,
    to: &Address,
    accounts: &Accounts,
    node: &ChainNode,
) -> anyhow::Result<Sent> {
    let (value, gas) = (wei(amount), gas_cost(node, node.gas(WITHDRAW_GAS.plus(CANCEL_GAS))?)?);
    let needed = value.saturating_add(gas);
    let mut funded = Vec::new();
    for key in accounts.all() {
        funded.push((key, node.funds(key.address)?));
    }
    let best = funded.iter().min_by_key(|(_, funds)| needed.saturating_sub(*funds));
    let &(key, funds) = best.context("the key has no account")?;
    let mut shortage = format!(
        "{} has {}, and needs some for gas: withdraw at most {} satoshis",
        key.address,
        satoshis(funds),
        satoshis(funds.saturating_sub(gas)).to_sat()
    );
    if funded.iter().filter(|(_, funds)| *funds > gas).count() > 1 {
        let command = args.account.command("move");
        shortage +=
            &format!(", or first join the coins of the key's two accounts with `{command}`");
    }
    ensure!(funds > value, shortage);
    let explain = |error| explain(ChainNode::explain(error), (funds < needed).then_some(shortage));
    let sent = Sent::new(node, key, ChainNode::withdrawal(to, amount, args.max_fee), explain)?;
    if funds < needed {
        warn(format_args!("{} may need more coins for gas to cancel the request", key.address));
    }
    Ok(sent)
}

#[derive(Args, Debug)]
pub struct CancelArgs {
    /// The number of the request.
    request: u64,
    #[command(flatten)]
    account: AccountArgs,
}

pub(super) fn cancel(args: &CancelArgs) -> anyhow::Result<()> {
    let (accounts, node) = args.account.open()?;
    let Request { sender, state, .. } = request(&node, args.request)?;
    let key = accounts.all().find(|it| it.address == sender);
    let key = key.with_context(|| format!("the request belongs to another account, {sender}"))?;
    ensure!(state == State::Open, "the request is accepted or cancelled already");
    if await_pending(&node, &accounts)? && request(&node, args.request)?.state == State::Cancelled {
        note("the pending transaction has cancelled the request, so nothing more was sent");
    } else {
        send_cancellation(&node, key, &accounts.wallet, args.request)?;
    }
    Printer::new(true).line("The coins are in your account again.")?;
    if sender != accounts.wallet.address {
        note(format_args!("wallets show these coins after `{}`", args.account.command("move")));
    }
    Ok(())
}

fn send_cancellation(node: &ChainNode, key: &Key, wallet: &Key, id: u64) -> anyhow::Result<()> {
    let (gas, sender) = (gas_cost(node, node.gas(CANCEL_GAS)?)?, key.address);
    let mut lacks_gas = node.funds(sender)? < gas;
    // `peg move` empties the key's second account, so the main account funds the gas.
    if lacks_gas
        && sender != wallet.address
        && node.funds(wallet.address)? >= gas.saturating_add(gas)
    {
        Sent::new(node, wallet, Call::new(sender, gas, Bytes::new()), Into::into)?.succeed()?;
        lacks_gas = false;
    }
    let sat = satoshis(gas).to_sat().saturating_add(1);
    let shortage = lacks_gas
        .then(|| format!("{sender} has no coins left for gas: send {sat} satoshis to it first"));
    let explain = |error| explain(ChainNode::explain(error), shortage);
    Sent::new(node, key, ChainNode::cancellation(id), explain)?.succeed().map(drop)
}

#[derive(Args, Debug)]
pub struct StatusArgs {
    /// The operator's address.
    #[arg(value_name = "URL", default_value = "http://127.0.0.1:8650")]
    operator: String,
    /// Show only the state of the request with this number: why it waits, or which bitcoin transaction has paid it.
    #[arg(long, value_name = "N")]
    request: Option<u64>,
}

pub(super) fn status(args: &StatusArgs) -> anyhow::Result<()> {
    let operator = Peers::new(vec![args.operator.clone()]);
    let answer = match args.request {
        Some(id) => serde_json::to_value(single_response(operator.request(id))?)?,
        None => single_response(operator.status())?,
    };
    Printer::new(true).line(format_args!("{answer:#}"))?;
    if let Ok(operators) = serde_json::from_value::<Group>(answer["operators"].clone()) {
        note(format_args!(
            "for `peg replace`, the present operators are {}",
            checked_list(operators.keys())
        ));
    }
    if let Some(reason) = answer["not_signing"].as_str() {
        warn(format_args!("the operator signs nothing now: {reason}"));
    }
    Ok(())
}

/// The answer of a single operator.
fn single_response<T>(mut answers: Vec<Result<T, String>>) -> anyhow::Result<T> {
    answers.pop().context("the operator does not answer")?.map_err(anyhow::Error::msg)
}
