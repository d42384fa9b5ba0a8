//! `warpline peg pay`. It first searches the chain for a duplicate, because a payment cannot be
//! undone.
//!
//! A Lightning invoice is paid through a hub, by a submarine [`swap`].

pub(crate) mod destination;
pub(crate) mod swap;

use std::{
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, U256};
use anyhow::{Context as _, bail, ensure};
use bitcoin::Amount;
use clap::Args;
use serde::Deserialize;
use warpline_coin::{
    Receipt, WEI_PER_SAT,
    gas::GasBudget,
    outbox::{Call, Depth},
    wei,
};
use warpline_contracts::SWAP_ADDRESS;
use warpline_federation::{ChainNode, Description};
use warpline_http::{Client, Request, Settings};
use warpline_primitives::Key;
use warpline_terminal::{FAILURE, Printer, SUCCESS};

use self::{
    destination::{Destination, Invoice, Payer},
    swap::{Hub, State, Swap},
};
use super::{
    account::{
        AccountArgs, gas_cost,
        history::{Search, Transaction},
        payment_gas_limit,
    },
    advice::{note, warn},
    options::amount,
    progress::{INCLUSION_TIMEOUT, POLL_INTERVAL, Sent, explain},
    repeat::{AgainArg, CANNOT_SEARCH, Earlier, RepeatGuard, Repeated},
};

/// How many blocks with transactions of the account are searched for a duplicate payment, and for a
/// swap's HTLC.
const DUPLICATE_SEARCH_BLOCKS: usize = 200;
const HTLC_SEARCH_BLOCKS: usize = 1_000;
/// How far the clock of an invoice's issuer may be ahead.
const MAX_CLOCK_SKEW_S: u64 = 3_600;
/// Upper bound for the gas limits of a lock and of its refund.
const SWAP_GAS: GasBudget = GasBudget::new(140_000, 300_000);

#[derive(Args, Debug)]
pub struct PayArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// An account, a payment URI (`ethereum:…`), the link of a payment request or of a shop's invoice, or a
    /// Lightning invoice.
    to: String,
    /// The amount, unless TO names it: satoshis, or with a unit such as `0.1 BTC`.
    #[arg(value_parser = amount)]
    amount: Option<Amount>,
    /// The hub that pays Lightning invoices for your coins.
    #[arg(long, value_name = "URL")]
    hub: Option<String>,
    /// The highest fee of the hub [default: 2 % and 100 satoshis].
    #[arg(long, value_name = "AMOUNT", value_parser = amount, requires = "hub")]
    max_fee: Option<Amount>,
    #[command(flatten)]
    again: AgainArg,
    /// Wait this many seconds for the operators to make the payment final. Exit with status 1 if it is sent, but not final by then.
    #[arg(long, value_name = "SECONDS")]
    final_within: Option<u64>,
    #[command(flatten)]
    account: AccountArgs,
}

/// A payment of one command.
struct Payment<'a> {
    args: &'a PayArgs,
    node: ChainNode,
    key: Key,
    guard: RepeatGuard,
}

pub(super) fn pay(args: &PayArgs) -> anyhow::Result<u8> {
    let peg = Description::read(&args.file)?;
    if let Some(weakness) = crate::weakness::of_version(&peg) {
        ensure!(
            args.final_within.is_none(),
            "nothing was sent, because --final-within needs version 3: {weakness}"
        );
        warn(weakness);
    }
    let (accounts, node) = args.account.open()?;
    peg.check_node(&node).with_context(|| format!("nothing was sent: {}", args.file.display()))?;
    let (network, has_hub) = (peg.network, args.hub.is_some());
    let payer = Payer { network, chain_id: node.chain_id()?, has_hub };
    let destination = match payer.read(&args.to)? {
        Destination::Shop { url } => fetch_payment_method(payer, &url)?,
        destination => destination,
    };
    let guard = RepeatGuard::open(&node, &accounts)?;
    let payment = Payment { args, node, key: accounts.wallet, guard };
    match destination {
        Destination::Account { account, value, .. } => payment.to_account(account, value),
        Destination::Lightning(invoice) => payment.by_lightning(&invoice).map(|()| SUCCESS),
        Destination::Bitcoin { .. } | Destination::Shop { .. } => {
            bail!("only `warpline peg withdraw` reaches a bitcoin address")
        }
    }
}

/// Chooses a payment method for a shop's invoice: coins if the shop is on this chain, or else
/// Lightning.
fn fetch_payment_method(payer: Payer, url: &str) -> anyhow::Result<Destination> {
    #[derive(Deserialize)]
    struct PaymentMethods {
        status: String,
        coins: Option<String>,
        lightning: Option<String>,
    }
    let client = Client::new(Settings::within(Duration::from_secs(30)));
    let answer = client.fetch(&Request::get(url)).context("the shop does not show this invoice")?;
    let PaymentMethods { status, coins, lightning } =
        serde_json::from_slice(&answer.body).ok().context("the link is no invoice of a shop")?;
    ensure!(status == "New", "nothing was sent, because the invoice has the status {status:?}");
    let mut methods =
        [coins, lightning].into_iter().flatten().filter_map(|it| payer.read(&it).ok());
    methods
        .next()
        .context("the shop takes neither coins of this chain nor Lightning for this invoice")
}

impl Payment<'_> {
    fn to_account(&self, to: Address, requested: Option<U256>) -> anyhow::Result<u8> {
        let value = self.value(requested)?;
        ensure!(to != self.key.address, "{to} is your own account");
        // The payment is sent, so an error of the node counts as "not final" (`Some(None)`), and not as a failed payment.
        let report_with = |hash: B256, receipt: Option<Option<Receipt>>| {
            let (sat, hash) =
                (in_satoshis(value), receipt.flatten().map_or(hash, |it| it.transaction_hash));
            ensure!(
                receipt.flatten().is_none_or(|it| it.has_succeeded()),
                "the transaction {hash} has failed"
            );
            let is_paid = receipt != Some(None);
            let (state, status) = if is_paid { ("paid", SUCCESS) } else { ("not final:", FAILURE) };
            Printer::new(true).line(format_args!("{state} {sat} satoshis to {to}: {hash}"))?;
            Ok(status)
        };
        let final_within = self.args.final_within.map(Duration::from_secs);
        let report = |hash| {
            report_with(hash, final_within.map(|it| self.node.wait(hash, it).ok().flatten()))
        };
        match self.guard.judge(self.args.again, self.earlier_payment(to, value)?, "this payment") {
            Ok(Some(pending)) => report(pending),
            Ok(None) => {
                self.check_funds(value, payment_gas_limit(&self.node, to)?)?;
                let sent = self.send(to, value, Bytes::new())?;
                let Some(timeout) = final_within else { return report(sent.succeed()?) };
                let receipt = sent.wait(Depth::Settled, timeout).ok().flatten();
                report_with(sent.newest(), Some(receipt))
            }
            Err(error) => match error.downcast_ref() {
                // A script repeats the command until the payment is final.
                Some(Repeated { hash, is_final: false, .. }) if final_within.is_some() => {
                    note(&error);
                    report(*hash)
                }
                _ => Err(error),
            },
        }
    }

    /// The newest equal payment. Payments leave no logs, so the search needs the node's states.
    fn earlier_payment(&self, to: Address, value: U256) -> anyhow::Result<Option<Earlier>> {
        let after = self.guard.search_after(self.args.again)?;
        let history = self.search(DUPLICATE_SEARCH_BLOCKS, 0).run(after, None)?;
        let earlier = history.entries.iter().filter(|entry| !entry.has_failed).find_map(|entry| {
            let sent = entry.transaction.as_ref()?;
            let is_equal =
                sent.from == self.key.address && sent.to == Some(to) && sent.value == value;
            is_equal.then_some(Earlier { hash: sent.hash, block: entry.block })
        });
        ensure!(
            earlier.is_some() || self.args.again.again || !history.may_lack_sent(),
            CANNOT_SEARCH
        );
        Ok(earlier)
    }

    /// Starts a swap, or continues the one that an earlier command has started.
    fn by_lightning(&self, invoice: &Invoice) -> anyhow::Result<()> {
        let value =
            self.value(Some(U256::from(invoice.amount_msat) * U256::from(WEI_PER_SAT / 1_000)))?;
        ensure!(!self.args.again.again, "--again: a Lightning invoice can be paid only once");
        let hub = self.args.hub.as_deref().map(Hub::new);
        let sent = self.sent_since(invoice.created_at.saturating_sub(MAX_CLOCK_SKEW_S))?;
        let locks = sent.iter().filter(|it| it.to == Some(SWAP_ADDRESS));
        let mut swaps = locks.filter_map(|it| Swap::locked_by(it.from, it.value, &it.input));
        let swap = match swaps.find(|it| it.terms.hash == invoice.hash) {
            Some(swap) if swap.state(&self.node)? != State::Refunded => {
                note("you have locked coins for this invoice before, so no more are locked");
                swap
            }
            _ => {
                let hub = hub.as_ref().context("a Lightning invoice needs --hub URL")?;
                self.lock(hub, invoice, value)?
            }
        };
        // Repeat the order, because the hub drops it if the HTLC takes more than ten minutes to
        // confirm.
        if let (Some(hub), State::Locked) = (&hub, swap.state(&self.node)?)
            && let Err(error) = hub.order(&invoice.bolt11, &swap.terms)
        {
            tracing::debug!(%error, "the hub may have finished the payment");
        }
        let preimage = self.await_swap(&swap)?;
        let (sat, fee) = (in_satoshis(value), in_satoshis(swap.terms.amount.saturating_sub(value)));
        let line =
            format!("paid {sat} satoshis by Lightning for a fee of {fee}: preimage {preimage}");
        Ok(Printer::new(true).line(line)?)
    }

    fn lock(&self, hub: &Hub, invoice: &Invoice, value: U256) -> anyhow::Result<Swap> {
        let (swap, fee) = hub.quote(&self.node, self.key.address, invoice)?;
        let default_max_fee = value / U256::from(50) + wei(Amount::from_sat(100));
        ensure!(
            fee <= self.args.max_fee.map_or(default_max_fee, wei),
            "nothing was sent: the hub asks for a fee of {} satoshis. To pay it, raise --max-fee",
            in_satoshis(fee)
        );
        self.check_funds(swap.terms.amount, self.node.gas(SWAP_GAS)?)?;
        // Order before locking: if the hub refused afterwards, the coins would stay locked until
        // the deadline.
        hub.order(&invoice.bolt11, &swap.terms).context("nothing was sent")?;
        self.send(SWAP_ADDRESS, swap.terms.amount, swap.lock.clone())?.succeed()?;
        Ok(swap)
    }

    /// Returns the preimage, or takes the coins back if the deadline has passed.
    fn await_swap(&self, swap: &Swap) -> anyhow::Result<B256> {
        let start = Instant::now();
        loop {
            let left_s = swap.terms.deadline.saturating_sub(self.node.newest()?.timestamp.to());
            match swap.state(&self.node)? {
                State::Claimed(preimage) => return Ok(preimage),
                State::Refunded => {
                    bail!("the payment has failed, and the coins are in your account again")
                }
                State::Locked if left_s.is_zero() => {
                    self.send(SWAP_ADDRESS, U256::ZERO, swap.refund.clone())?.succeed()?;
                }
                _ => ensure!(
                    start.elapsed() < INCLUSION_TIMEOUT,
                    "the hub has not finished the payment yet. Repeat the command to look again. In {} \
                     hours, the same command takes the coins back",
                    left_s.div_ceil(U256::from(3_600))
                ),
            }
            sleep(POLL_INTERVAL);
        }
    }

    fn search(&self, max_blocks: usize, since: u64) -> Search<'_> {
        Search { node: &self.node, account: self.key.address, sent_only: true, max_blocks, since }
    }

    /// The account's successful transactions, newest first.
    fn sent_since(&self, time: u64) -> anyhow::Result<Vec<Transaction>> {
        let history = self.search(HTLC_SEARCH_BLOCKS, time).run(0, None)?;
        if history.may_lack_sent() {
            warn("the node has pruned old states, so the command sees only your latest payments");
        }
        let entries = history.entries.into_iter().filter(|entry| !entry.has_failed);
        let sent = entries.filter_map(|entry| entry.transaction);
        Ok(sent.filter(|transaction| transaction.from == self.key.address).collect())
    }

    /// The amount in wei, from the destination or from the command line.
    fn value(&self, requested: Option<U256>) -> anyhow::Result<U256> {
        let given = self.args.amount.map(wei);
        let value = requested.or(given).context("name the amount after the account")?;
        // The wallet page marks a request with a few wei, less than a millisatoshi.
        let unmarked = value - value % U256::from(WEI_PER_SAT / 1_000);
        ensure!(
            given.is_none_or(|given| given == unmarked),
            "the request asks for {} satoshis: leave the amount out",
            in_satoshis(value)
        );
        ensure!(!value.is_zero(), "the amount must be above 0");
        Ok(value)
    }

    fn check_funds(&self, value: U256, gas: u64) -> anyhow::Result<()> {
        let account = self.key.address;
        let spendable = self.node.funds(account)?.saturating_sub(gas_cost(&self.node, gas)?);
        ensure!(
            value <= spendable,
            "nothing was sent: {account} can pay at most {} satoshis, because gas needs coins too",
            spendable / U256::from(WEI_PER_SAT)
        );
        Ok(())
    }

    fn send(&self, to: Address, value: U256, input: Bytes) -> anyhow::Result<Sent> {
        Sent::new(&self.node, &self.key, Call::new(to, value, input), |it| explain(it, None))
    }
}

/// An amount in wei as satoshis, with all decimals that it needs.
fn in_satoshis(wei: U256) -> String {
    let (whole, part) = wei.div_rem(U256::from(WEI_PER_SAT));
    let exact = format!("{whole}.{:010}", part.to::<u64>());
    exact.trim_end_matches('0').trim_end_matches('.').to_owned()
}
