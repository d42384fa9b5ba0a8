//! `till withdraw`: sends the shop's money to the merchant's own wallet. Coins go through the peg of
//! their chain, and the Lightning channels are closed.
//!
//! ```text
//!  channels ── close ──▶ the node's wallet ── one transaction ─▶ the merchant's wallet
//!  outputs of a lost node ── collect ──┘
//! ```
//!
//! `Recovery` scans for the outputs of a node whose database was lost, and its `is_due(u32::MAX)` tells whether any
//! further scan is scheduled.

mod channels;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Address, Amount};
use clap::Args;
use tokio::{task::spawn_blocking, time::sleep};
use warpline_lightning::{
    LightningNode, Recovery,
    ldk_node::{BalanceDetails, PendingSweepBalance},
};
use warpline_money::Msat;
use warpline_till::{Payout, Shop, Sources, Wallet as _};

use self::channels::ChannelCloser;
use crate::{
    blocks::{self, TipPoller},
    loss, peg_out,
    serve::OpenedShop,
    transfers::allowed_receiver,
    withdrawals::{self, Sweeper},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);
const NO_MONEY: &str = "there is no money in the Lightning node. After the loss of its database, `till recover` \
                        searches for its channels";
pub(crate) const NO_PAYOUT: &str = "set `payout` in till.toml first: the public key (xpub) of the wallet that gets the \
                                    money. The shop then also needs `esplora`, `electrum` or [node]";

// A doc comment here would replace the help of the command.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Options {
    /// Close channels without their peers if these do not answer. That costs more, and the money is free only after a
    /// delay, often 144 blocks.
    #[arg(long)]
    force: bool,
    /// Leave the sidechain coins in the shop, and withdraw only the funds of its Lightning node.
    #[arg(long)]
    keep_coins: bool,
}

pub(crate) async fn run(directory: &Path, options: Options) -> anyhow::Result<()> {
    let opened = OpenedShop::new(directory).await?;
    ensure!(opened.shop.config().payout.is_some(), NO_PAYOUT);
    if let Some(node) = opened.lightning.clone() {
        let sources = opened.settings.sources()?;
        let recovery = loss::recovery(&opened.settings, directory, &opened.store).await?;
        let search = move || {
            if recovery.is_due(u32::MAX)? && recovery.is_due(sources.height()?)? {
                anstream::println!("{}", loss::SEARCHING);
                recovery.search(&sources, Recovery::ADDRESSES, Some(node.ldk()))?;
            }
            anyhow::Ok(())
        };
        // A failed scan must not block the withdrawal of the known funds.
        if let Err(error) = spawn_blocking(search).await? {
            anstream::eprintln!(
                "warning: cannot search for the money of a lost database: {error:#}"
            );
        }
    }
    withdraw(&opened, options).await
}

/// Whether the last withdrawal of `node` still needs blocks.
pub(crate) fn has_pending_withdrawal(node: &LightningNode) -> bool {
    withdrawals::is_waiting(&withdrawals::list(node.ldk()))
}

/// Sends the money to the merchant's wallet.
pub(crate) async fn withdraw(opened: &OpenedShop, options: Options) -> anyhow::Result<()> {
    let payout = opened.shop.config().payout.as_ref().context(NO_PAYOUT)?;
    let Some(node) = &opened.lightning else {
        ensure!(
            !options.keep_coins,
            "--keep-coins leaves nothing to withdraw: this shop has no Lightning node"
        );
        let coins = opened
            .coins
            .as_ref()
            .context("this shop has no Lightning node, and no coins of a chain")?;
        ensure!(!options.force, "--force closes Lightning channels, but this shop has none");
        peg_out::run(opened, coins, payout).await?;
        return print_open_transfers(&opened.shop);
    };
    let sources = opened.settings.sources()?;
    let recovery = loss::recovery(&opened.settings, &opened.directory, &opened.store).await?;
    let withdrawal = Withdrawal { opened, node, payout, sources, recovery };
    tokio::select! {
        result = withdrawal.run(options) => result,
        () = node.report_to(opened.shop.clone()) => Ok(()),
    }
}

fn print_open_transfers(shop: &Shop) -> anyhow::Result<()> {
    let promised = shop.promised()?;
    if promised > Msat::ZERO {
        anstream::println!(
            "Your shop still has to send {promised}: see `till transfers`. It can only do that after you have \
             put money into it again, with `till receive`."
        );
    }
    Ok(())
}

/// The withdrawal of a shop with a Lightning node.
struct Withdrawal<'a> {
    opened: &'a OpenedShop,
    node: &'a LightningNode,
    payout: &'a Payout,
    sources: Sources,
    recovery: Recovery,
}

impl Withdrawal<'_> {
    async fn run(&self, options: Options) -> anyhow::Result<()> {
        let Self { opened, node, payout, .. } = *self;
        let is_synced = self.sync().await?;
        // The last run may have been interrupted before it recorded its transaction.
        withdrawals::book(&opened.shop, node, &withdrawals::list(node.ldk())).await?;
        let is_empty =
            || is_synced && node.balance().total == Msat::ZERO && !has_pending_withdrawal(node);
        let mut coins_outcome = Ok(());
        if let Some(coins) = opened.coins.as_ref().filter(|_| !options.keep_coins) {
            match peg_out::run(opened, coins, payout).await {
                Ok(()) if is_empty() => return Ok(()),
                Ok(()) => {}
                Err(error) if error.is::<peg_out::TooFewCoins>() => {
                    anstream::println!("The coins of the chain stay: {error}.");
                }
                // An unreachable sidechain must not block the withdrawal from the channels. But the command must
                // fail, because its user may delete a shop that seems empty.
                Err(error) => coins_outcome = Err(error.context("the coins of the chain stay")),
            }
        }
        if is_empty() && self.recovery.is_unfinished()? {
            return self.finish().and(coins_outcome);
        }
        if is_empty() {
            coins_outcome?;
            bail!(NO_MONEY);
        }
        let total = node.balance().total;
        let plan = if total > Msat::ZERO { Some(self.plan(total).await?) } else { None };
        print_open_transfers(&opened.shop)?;
        let height = node.ldk().status().current_best_block.height;
        self.recovery.set_unfinished(true)?;
        self.drain(ChannelCloser::new(options.force, height), plan).await?;
        coins_outcome
    }

    fn finish(&self) -> anyhow::Result<()> {
        self.recovery.set_unfinished(false)?;
        anstream::println!("The money is in your wallet.");
        if self.recovery.is_due(u32::MAX)? {
            anstream::println!(
                "A channel from before the loss of the database comes back only when its peer closes it. For each \
                 one that is still open, run `till recover --peer KEY@HOST:PORT`."
            );
        }
        Ok(())
    }

    /// Asks the policy whether `amount` can leave, and returns it with the address to which it goes.
    async fn plan(&self, amount: Msat) -> anyhow::Result<(Msat, Address)> {
        let OpenedShop { shop, cashier, .. } = self.opened;
        let to = self.payout.unused_address(shop).await?;
        let planned = cashier.plan_withdrawal(amount, &to).await?;
        Ok((planned.amount, allowed_receiver(&planned, shop.config().network)?))
    }

    /// Syncs the node, and returns whether that has succeeded. Sleeps after a failure.
    async fn sync(&self) -> anyhow::Result<bool> {
        let node = self.node.clone();
        let Err(error) = spawn_blocking(move || blocks::sync(&node)).await? else {
            return Ok(true);
        };
        tracing::warn!(%error, "the Lightning node does not know the newest block yet");
        sleep(RETRY_DELAY).await;
        Ok(false)
    }

    /// Closes the channels and sweeps the wallet, until the last transaction is final.
    async fn drain(
        &self,
        mut closer: ChannelCloser,
        mut plan: Option<(Msat, Address)>,
    ) -> anyhow::Result<()> {
        let (shop, ldk) = (&self.opened.shop, self.node.ldk());
        let (mut blocks, mut sweeper) = (TipPoller::new(self.sources.clone()), Sweeper::new());
        // `collecting` is the recovered amount that has not reached the wallet; `None` while
        // unknown.
        let (mut collecting, mut shown, mut booked) = (None, String::new(), Vec::new());
        let mut was_empty = false;
        loop {
            closer.step(ldk)?;
            if blocks.poll().await?.is_some() {
                self.sync().await?;
                if collecting != Some(Amount::ZERO) {
                    collecting = self.collect(&mut blocks).await?;
                }
            }
            let sent = withdrawals::list(ldk);
            if sent != booked {
                withdrawals::book(shop, self.node, &sent).await?;
                booked = sent;
            }
            let balances = ldk.list_balances();
            let waiting = waiting_sat(&balances, collecting.unwrap_or(Amount::ZERO));
            let status = if waiting > 0 || collecting.is_none() || !ldk.list_channels().is_empty() {
                format!("Closing the channels. {waiting} sat wait for bitcoin blocks.")
            } else if balances.spendable_onchain_balance_sats > 0 {
                if sweeper.is_due() {
                    self.send(&mut sweeper, &mut plan).await?;
                }
                shown.clone()
            } else if withdrawals::is_waiting(&booked) {
                "Waiting for 6 bitcoin blocks with this transaction.".to_owned()
            } else if sweeper.is_unlisted(&booked) {
                "The transaction waits for a block.".to_owned()
            } else if !was_empty {
                // Check twice, because the output of a close is briefly in none of LDK's balances.
                sleep(POLL_INTERVAL).await;
                was_empty = self.sync().await?;
                continue;
            } else {
                if booked.is_empty() {
                    self.recovery.set_unfinished(false)?;
                    bail!(withdrawals::BELOW_FEE_ERROR);
                }
                return self.finish();
            };
            was_empty = false;
            if status != shown {
                anstream::println!("{status} You can interrupt this and start it again.");
                shown = status;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sweeps the node's on-chain wallet. The policy decides again if the balance exceeds the
    /// amount that it has allowed in `plan`.
    async fn send(
        &self,
        sweeper: &mut Sweeper,
        plan: &mut Option<(Msat, Address)>,
    ) -> anyhow::Result<()> {
        // The wallet may not have seen the last transaction yet.
        self.sync().await?;
        let amount = Msat::from_sat(self.node.ldk().list_balances().spendable_onchain_balance_sats);
        if amount == Msat::ZERO {
            return Ok(());
        }
        let (_, to) = match plan.take().filter(|(allowed, _)| amount <= *allowed) {
            Some(allowed) => plan.insert(allowed),
            None => plan.insert(self.plan(amount).await?),
        };
        sweeper.send(self.node.ldk(), amount, to)
    }

    /// Moves the outputs of a lost node into the node's wallet. Returns the amount that has not
    /// arrived yet; `None` after a failure.
    async fn collect(&self, blocks: &mut TipPoller) -> anyhow::Result<Option<Amount>> {
        let (recovery, sources, node) =
            (self.recovery.clone(), self.sources.clone(), self.node.clone());
        match spawn_blocking(move || recovery.collect(&sources, node.ldk())).await? {
            Ok(amount) => Ok(Some(amount)),
            Err(error) => {
                tracing::warn!(%error, "cannot move the recovered money: trying again");
                blocks.retry_later();
                Ok(None)
            }
        }
    }
}

/// The money that the wallet gets with later blocks, in satoshis. `collecting` is recovered money on its way there.
fn waiting_sat(balances: &BalanceDetails, collecting: Amount) -> u64 {
    let closed = balances.pending_balances_from_channel_closures.iter().map(|it| match it {
        PendingSweepBalance::PendingBroadcast { amount_satoshis, .. }
        | PendingSweepBalance::BroadcastAwaitingConfirmation { amount_satoshis, .. } => {
            *amount_satoshis
        }
        // This sweep has confirmed, so the wallet's balance includes it.
        PendingSweepBalance::AwaitingThresholdConfirmations { .. } => 0,
    });
    let unconfirmed =
        balances.total_onchain_balance_sats.saturating_sub(balances.spendable_onchain_balance_sats);
    // Take the maximum, because an unconfirmed close or sweep is in both sums.
    unconfirmed
        .max(balances.total_lightning_balance_sats + closed.sum::<u64>() + collecting.to_sat())
}
