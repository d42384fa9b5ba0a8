//! The part of `till recover` that scans the sidechain accounts of invoices that the database
//! lacks.
//!
//! Each invoice gets its own account, derived from the seed phrase by index. Index 0 is the shop's
//! main account.

use std::{collections::HashSet, time::Duration};

use alloy_primitives::Address;
use anyhow::{Context as _, ensure};
use tokio::task::spawn_blocking;
use warpline_coin::{Accounts, ChainNode};

use crate::{config::seed, serve::OpenedShop};

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Sweeps the accounts of lost invoices to the main account, and lets new invoices skip their
/// indexes.
pub(super) async fn collect(opened: &OpenedShop, gap_limit: u32) -> anyhow::Result<()> {
    let chain_id = opened.settings.chain.as_ref().context("the shop has no chain")?.id;
    let (node, accounts) = (opened.settings.chain()?, Accounts::new(&seed(&opened.directory)?));
    let invoices = opened.shop.list(0, usize::MAX, |record| record.account.is_some())?;
    // Leave out the invoices that the database has. The shop sweeps their accounts anyway, and
    // books the coins as payments.
    let known = invoices.iter().filter_map(|it| Some(it.account?.address)).collect();
    // Indexes never go down, so `skip_to(0, 0)` only reads them.
    let next = opened.store.skip_to(0, 0).await?.account;
    let search = Search { node, accounts, chain_id, known };
    let (moved, end) = spawn_blocking(move || search.run(next, gap_limit)).await??;
    opened.store.skip_to(0, end).await?;
    anstream::println!(
        "Accounts of forgotten invoices whose coins the shop has collected: {moved}."
    );
    Ok(())
}

struct Search {
    node: ChainNode,
    accounts: Accounts,
    chain_id: u64,
    known: HashSet<Address>,
}

impl Search {
    /// Returns the number of emptied accounts, and the first index that the search has not tried.
    fn run(&self, next: u32, gap_limit: u32) -> anyhow::Result<(usize, u32)> {
        let Self { node, accounts, chain_id, known } = self;
        let (addresses, main_account) = (accounts.addresses(), accounts.key(0).address);
        let (mut start, mut end, mut moved) = (1, next.saturating_add(gap_limit), 0);
        while start < end {
            let block = node.newest()?;
            let all = (start..end).map(|index| (index, addresses.get(index)));
            let (indexes, unknown): (Vec<_>, Vec<_>) =
                all.filter(|(_, address)| !known.contains(address)).unzip();
            let funds = node.funds_of(&unknown, block.hash)?;
            // Most used accounts were swept already, so only their nonces show that they were used.
            let params = unknown.iter().map(|address| serde_json::json!([address, "latest"]));
            let nonces: Vec<alloy_primitives::U64> =
                node.ask_all("eth_getTransactionCount", params)?;
            start = end;
            for ((index, funds), nonce) in indexes.into_iter().zip(funds).zip(nonces) {
                if !funds.is_zero() || !nonce.is_zero() {
                    end = end.max(index.saturating_add(1).saturating_add(gap_limit));
                }
                if funds.is_zero() {
                    continue;
                }
                let sweep = node.sign_sweep(
                    &accounts.key(index),
                    main_account,
                    *chain_id,
                    &node.newest()?,
                )?;
                if let Some((sweep, _)) = sweep {
                    let receipt = node.wait(node.submit(&sweep)?, CONFIRMATION_TIMEOUT)?;
                    let has_moved = receipt.is_some_and(|it| it.has_succeeded());
                    ensure!(
                        has_moved,
                        "the transaction {} has not arrived: run the command again",
                        sweep.hash
                    );
                    moved += 1;
                }
            }
        }
        Ok((moved, end))
    }
}
