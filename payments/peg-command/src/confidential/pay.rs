//! `warpline confidential pay`: pays an encrypted amount of a stablecoin. A payment's public *tag* names the invoice.

use std::time::Duration;

use alloy_primitives::{Address, B256};
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use serde::Deserialize;
use warpline_http::{Client, Request, Settings};

use super::wallet::{Wallet, WalletArgs};
use crate::pay::destination::{Destination, Payer, account};

/// For this long, in seconds, an equal payment needs `--again`.
const DUPLICATE_WINDOW_S: u64 = 24 * 3_600;

#[derive(Args, Debug)]
pub struct PayArgs {
    /// An account, or the link of a shop's invoice.
    to: String,
    /// For example `12.50`. For an invoice, the command checks it against the price.
    amount: Option<String>,
    /// Pay although your last payment to this account has the same amount, and is less than a day old.
    #[arg(long)]
    again: bool,
    #[command(flatten)]
    wallet: WalletArgs,
}

pub(super) fn pay(args: &PayArgs) -> anyhow::Result<String> {
    let wallet = Wallet::open(&args.wallet)?;
    let given_units = args.amount.as_deref().map(|it| wallet.money.parse(it)).transpose()?;
    let (to, tag, units) = match args.to.trim() {
        link if link.contains(':') => resolve_invoice(&wallet, link)?,
        text => {
            (account(text)?, B256::ZERO, given_units.context("name the amount after the account")?)
        }
    };
    ensure!(
        given_units.is_none_or(|it| it == units),
        "nothing was sent: the invoice asks for {}",
        wallet.money.format(units)
    );
    wallet.recipient_key(to)?;
    let reject_duplicate = |first_block| {
        if !args.again
            && let Some((log, paid)) = wallet.payments(first_block, Some((to, tag)))?.pop()
            && wallet.amount(&paid)? == units
        {
            let paid_at =
                wallet.pool.node.block(log.block_number.to())?.map_or(0, |it| it.timestamp.to());
            let age_s = wallet.latest()?.timestamp.to::<u64>().saturating_sub(paid_at);
            ensure!(
                age_s > DUPLICATE_WINDOW_S,
                "nothing was sent: the transaction {} has made the same payment. To pay a second time, add --again",
                log.transaction_hash
            );
        }
        Ok(())
    };
    let scanned_to_block = wallet.pool.node.newest()?.number.to();
    reject_duplicate(0)?;
    let holding = wallet.prepare_spend(units)?;
    // Check again, because a gas sponsor (a relayer) may just have sent the call of an interrupted command. If it does
    // so later, the balance changes, and the contract rejects the proof of the second payment.
    reject_duplicate(scanned_to_block)?;
    wallet.pay(&holding, to, tag, units)
}

/// The receiver, the tag and the amount that an invoice or its payment URI asks for.
fn resolve_invoice(wallet: &Wallet, link: &str) -> anyhow::Result<(Address, B256, u64)> {
    #[derive(Deserialize)]
    struct PaymentMethods {
        status: String,
        /// The payment URIs for stablecoins.
        #[serde(default)]
        issued: Vec<String>,
    }
    let (chain_id, mut uris) = (wallet.pool.node.chain_id()?, vec![link.to_owned()]);
    if !link.starts_with("ethereum:") {
        let payer = Payer { network: bitcoin::Network::Bitcoin, chain_id, has_hub: false };
        let Destination::Shop { url } = payer.read(link)? else {
            bail!("expected an account, or the link of an invoice")
        };
        let answer = Client::new(Settings::within(Duration::from_secs(30)))
            .fetch(&Request::get(&url))
            .context("the shop does not show this invoice")?;
        let PaymentMethods { status, issued } = serde_json::from_slice(&answer.body)
            .ok()
            .context("the link is no invoice of a shop")?;
        ensure!(status == "New", "nothing was sent, because the invoice has the status {status:?}");
        uris = issued;
    }
    let prefix = format!("ethereum:{}@{chain_id}/pay?address=", wallet.pool.address);
    let read = |uri: &String| {
        let (to, rest) = uri.strip_prefix(&prefix)?.split_once("&bytes32=")?;
        let (tag, units) = rest.split_once("&uint256=")?;
        Some((to.parse().ok()?, tag.parse().ok()?, units.parse().ok()?))
    };
    uris.iter().find_map(read).context("this invoice takes no payment through this pool")
}
