//! `till withdraw`: sends the shop's money to the merchant's own wallet. Coins go through the peg of
//! their chain, and the Lightning channels are closed.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use bitcoin::Address;
use tokio::time::sleep;
use warpline_lightning::{
    LightningNode,
    ldk_node::{
        PendingSweepBalance,
        payment::{PaymentDetails, PaymentDirection, PaymentKind, PaymentStatus},
    },
};
use warpline_money::Msat;
use warpline_till::{Payout, Shop, Wallet as _};

use crate::{peg_out, serve::Opened, transfers::allowed_receiver};

const LOOK: Duration = Duration::from_secs(1);
const NO_MONEY: &str = "there is no money in the Lightning node";

pub(crate) async fn run(directory: PathBuf) -> anyhow::Result<()> {
    let opened = Opened::new(&directory).await?;
    let payout = opened.shop.config().payout.as_ref().context(
        "set `payout` in till.toml first: the public key (xpub) of the wallet that gets the money. The shop then also \
         needs `esplora` or [node]",
    )?;
    let Some(node) = &opened.lightning else {
        let coins = opened
            .coins
            .as_ref()
            .context("this shop has no Lightning node, and no coins of a chain")?;
        peg_out::run(&opened, coins, payout).await?;
        return show_promised(&opened.shop);
    };
    // The last run may have been interrupted before it recorded its transaction.
    for payment in transactions(node) {
        record(&opened.shop, &payment).await?;
    }
    if let Some(coins) = &opened.coins {
        match peg_out::run(&opened, coins, payout).await {
            Ok(()) if node.balance().total == Msat::ZERO => return Ok(()),
            Ok(()) => {}
            // A chain that is away must not lock the money in the channels.
            Err(error) => anstream::eprintln!("warning: the coins of the chain: {error:#}"),
        }
    }
    let to = allowed(&opened, node, payout).await?;
    show_promised(&opened.shop)?;
    tokio::select! {
        result = withdraw(&opened.shop, node, &to) => result,
        () = node.report_to(opened.shop.clone()) => Ok(()),
    }
}

fn show_promised(shop: &Shop) -> anyhow::Result<()> {
    let promised = shop.promised()?;
    if promised > Msat::ZERO {
        anstream::println!(
            "Your shop still has to send {promised}: see `till transfers`. It can only do that after you have \
             put money into it again, with `till receive`."
        );
    }
    Ok(())
}

/// Asks the policy whether the money can leave, and returns the address to which it goes.
async fn allowed(
    opened: &Opened,
    node: &LightningNode,
    payout: &Payout,
) -> anyhow::Result<Address> {
    let amount = node.balance().total;
    ensure!(amount > Msat::ZERO, NO_MONEY);
    let to = payout.unused_address(&opened.shop).await?;
    let planned = opened.cashier.plan_withdrawal(amount, &to).await?;
    allowed_receiver(&planned, opened.shop.config().network)
}

/// The transactions with which the node has paid. Nothing else makes any.
fn transactions(node: &LightningNode) -> Vec<PaymentDetails> {
    node.ldk().list_payments_with_filter(|payment| {
        payment.direction == PaymentDirection::Outbound
            && matches!(payment.kind, PaymentKind::Onchain { .. })
    })
}

async fn record(shop: &Shop, payment: &PaymentDetails) -> anyhow::Result<Msat> {
    let amount = Msat::new(payment.amount_msat.unwrap_or_default());
    if let PaymentKind::Onchain { txid, .. } = payment.kind {
        shop.record_withdrawal(txid, amount).await?;
    }
    Ok(amount)
}

async fn withdraw(shop: &Shop, node: &LightningNode, to: &Address) -> anyhow::Result<()> {
    let ldk = node.ldk();
    let mut shown = None;
    loop {
        for channel in ldk.list_channels().iter().filter(|channel| channel.is_usable) {
            // A channel that is closing already refuses, and stays in the list for a while.
            let _ = ldk.close_channel(&channel.user_channel_id, channel.counterparty_node_id);
        }
        let balances = ldk.list_balances();
        let closed = balances.pending_balances_from_channel_closures.iter().map(|it| match it {
            PendingSweepBalance::PendingBroadcast { amount_satoshis, .. }
            | PendingSweepBalance::BroadcastAwaitingConfirmation { amount_satoshis, .. } => {
                *amount_satoshis
            }
            // The wallet has these coins.
            PendingSweepBalance::AwaitingThresholdConfirmations { .. } => 0,
        });
        let waiting = balances.total_lightning_balance_sats + closed.sum::<u64>();
        if ldk.list_channels().is_empty() && waiting == 0 {
            break;
        }
        if shown != Some(waiting) {
            anstream::println!(
                "Closing the channels. {waiting} sat wait for bitcoin blocks. You can interrupt this and \
                 start it again."
            );
            shown = Some(waiting);
        }
        sleep(LOOK).await;
    }
    ensure!(ldk.list_balances().spendable_onchain_balance_sats > 0, NO_MONEY);
    let id = ldk.onchain_payment().send_all_to_address(to, false, None)?;
    let is_sent = |payment: &PaymentDetails| matches!(payment.kind, PaymentKind::Onchain { txid, .. } if txid == id);
    let find = || transactions(node).into_iter().find(is_sent);
    let payment = loop {
        match find() {
            Some(payment) => break payment,
            None => sleep(LOOK).await,
        }
    };
    let amount = record(shop, &payment).await?;
    anstream::println!("{amount} are on their way to {to}: transaction {id}");
    anstream::println!("Waiting for a bitcoin block with this transaction.");
    // The node sends the transaction in the background, and again if it gets lost.
    while !find().is_some_and(|it| it.status == PaymentStatus::Succeeded) {
        sleep(LOOK).await;
    }
    Ok(())
}
