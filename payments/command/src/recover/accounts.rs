//! The part of `till recover` that finds coins of a chain in the accounts of forgotten invoices.

use std::{collections::HashSet, time::Duration};

use alloy_primitives::Address;
use anyhow::{Context as _, ensure};
use tokio::task::spawn_blocking;
use warpline_coin::{Accounts, ChainNode};

use crate::{config::seed, serve::Opened};

/// How long a move of coins may wait for its block.
const PATIENCE: Duration = Duration::from_secs(60);

/// Moves such coins to the shop's first account, and lets new invoices skip their accounts.
pub(super) async fn collect(opened: &Opened, gap_limit: u32) -> anyhow::Result<()> {
    let chain_id = opened.settings.chain.as_ref().context("the shop has no chain")?.id;
    let (node, accounts) = (opened.settings.chain()?, Accounts::new(&seed(&opened.directory)?));
    let invoices = opened.shop.list(0, usize::MAX, |record| record.account.is_some())?;
    // The shop moves the coins of its own invoices, and books them as payments.
    let known = invoices.iter().filter_map(|it| Some(it.account?.address)).collect();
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
        let (addresses, own) = (accounts.addresses(), accounts.key(0).address);
        let (mut start, mut end, mut moved) = (1, next.saturating_add(gap_limit), 0);
        while start < end {
            let block = node.newest()?;
            let all = (start..end).map(|index| (index, addresses.get(index)));
            let (indexes, unknown): (Vec<_>, Vec<_>) =
                all.filter(|(_, address)| !known.contains(address)).unzip();
            let funds = node.funds_of(&unknown, block.hash)?;
            // The lost shop has emptied most of its accounts, so their transactions show how far it came.
            let params = unknown.iter().map(|address| serde_json::json!([address, "latest"]));
            let counts: Vec<alloy_primitives::U64> =
                node.ask_all("eth_getTransactionCount", params)?;
            start = end;
            for ((index, funds), count) in indexes.into_iter().zip(funds).zip(counts) {
                if !funds.is_zero() || !count.is_zero() {
                    end = end.max(index.saturating_add(1).saturating_add(gap_limit));
                }
                if funds.is_zero() {
                    continue;
                }
                let sweep =
                    node.sign_sweep(&accounts.key(index), own, *chain_id, &node.newest()?)?;
                if let Some((sweep, _)) = sweep {
                    let receipt = node.wait(node.submit(&sweep)?, PATIENCE)?;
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
