//! Payments with [coins](crate::options::Method::Coins).
//!
//! Each invoice has its own account. The shop compares the account's balance at a final block with the recorded one.
//! So it also detects internal transfers, and needs no old blocks. The shop later sweeps the balance to its first
//! account (index 0).
//!
//! ```text
//!  open: polled after each block ── a poll after its expiry ──▶ ended: polled in slow rounds for ever, and swept
//! ```

mod accounts;
mod ended;
mod open;
mod sweeps;
mod visit;

use alloy_primitives::{B256, U256};
use warpline_coin::{Accounts, Addresses, Block, ChainNode, ChainNodeError};

pub(crate) use self::accounts::{WATCHED, is_invoice_account, watch_account};
use self::{
    accounts::{Key, Pages, Watched},
    visit::{Sweeps, Visit},
};
use super::watcher_status::WatcherStatus;
use crate::{
    ledger::{Ledger, offers::Account},
    store::StoreError,
    waiting::blocking,
};

/// An invoice counts as recent for this many seconds after its expiry. Most late payments go to such invoices.
const RECENT_S: u64 = 7 * 24 * 3_600;
/// The most accounts that a poll holds in memory.
const PAGE_ACCOUNTS: usize = 1_000;

/// Where the coins of a chain go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoinPayout {
    /// The shop's accounts.
    pub addresses: Addresses,
    /// The chain ID (EIP-155).
    pub chain_id: u64,
}

impl CoinPayout {
    pub(crate) fn account(&self, index: u32) -> Account {
        Account { address: self.addresses.get(index), chain_id: self.chain_id, index }
    }
}

/// Why the watcher cannot continue, or cannot continue with one account.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WatchError {
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The node's answers prove nothing about an account.
    #[error("{0}")]
    Unproven(&'static str),
}

pub(crate) async fn watch(
    ledger: &Ledger,
    watcher_status: &WatcherStatus,
    node: ChainNode,
    accounts: Accounts,
) {
    let watcher = Watcher::new(ledger, node, accounts);
    // Only the second task sends transactions, so a slow sweep delays no payment.
    tokio::join!(open::watch(&watcher, watcher_status), ended::watch(&watcher, watcher_status));
}

/// The accounts that a command looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// Those of open and recent invoices, and those with recorded coins.
    Active,
}

/// The hash of each pending sweep's first version, with its account.
pub(crate) type PendingSweeps = Vec<(Key, B256)>;

/// The coins in the accounts of invoices at one block.
pub(crate) struct Holdings {
    pub(crate) wei: U256,
    /// Whether the recorded balances equal these, and no sweep is pending.
    pub(crate) are_recorded: bool,
}

pub(crate) struct Watcher<'a> {
    ledger: &'a Ledger,
    node: ChainNode,
    accounts: Accounts,
}

impl<'a> Watcher<'a> {
    pub(crate) const fn new(ledger: &'a Ledger, node: ChainNode, accounts: Accounts) -> Self {
        Self { ledger, node, accounts }
    }

    /// Books new payments, and sweeps all balances that exceed the fee, including those of open invoices.
    pub(crate) async fn collect(&self, scope: Scope) -> Result<PendingSweeps, WatchError> {
        let mut pending = Vec::new();
        for page in self.pages(scope) {
            pending.extend(self.collect_from(page?).await?);
        }
        Ok(pending)
    }

    /// Follows the sweeps of [`collect`](Self::collect). Returns those that still wait for a block.
    pub(crate) async fn follow(&self, sweeps: PendingSweeps) -> Result<PendingSweeps, WatchError> {
        let rows = accounts::of(&self.ledger.store, sweeps.iter().map(|(key, _)| *key))?;
        let mut pending = self.collect_from(rows).await?;
        // A busy shop always has later sweeps.
        pending.retain(|sweep| sweeps.contains(sweep));
        Ok(pending)
    }

    async fn collect_from(&self, rows: Vec<(Key, Watched)>) -> Result<PendingSweeps, WatchError> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let mut visit = Visit::new(self.newest().await?, Sweeps::All);
        self.visit(rows, &mut visit).await?;
        visit.require_balances()?;
        if let Some(failure) = visit.first_failure() {
            tracing::warn!(failure, "coins stay in an invoice's account");
        }
        Ok(visit.pending)
    }

    /// The coins in the [active](Scope::Active) accounts at `block`.
    pub(crate) async fn holdings(&self, block: Block) -> Result<Holdings, WatchError> {
        let mut holdings = Holdings { wei: U256::ZERO, are_recorded: true };
        for page in self.pages(Scope::Active) {
            let page = page?;
            let addresses: Vec<_> = page.iter().map(|(_, row)| row.account.address).collect();
            let balances = self.query(move |node| node.funds_of(&addresses, block.hash)).await?;
            for ((_, watched), funds) in page.iter().zip(balances) {
                holdings.wei = holdings.wei.saturating_add(funds);
                holdings.are_recorded &= watched.moved.is_none()
                    && watched.recorded == funds
                    && !watched.is_ahead_of(&block);
            }
        }
        Ok(holdings)
    }

    fn pages(&self, scope: Scope) -> impl Iterator<Item = Result<Vec<(Key, Watched)>, StoreError>> {
        let recent = self.ledger.now().time.saturating_sub(RECENT_S);
        let is_wanted = move |(key, watched): &(Key, Watched)| {
            scope == Scope::All || key.0 >= recent || !watched.recorded.is_zero()
        };
        let pages = Pages::new(&self.ledger.store, (0, 0), u64::MAX, PAGE_ACCOUNTS);
        pages.map(move |page| Ok(page?.into_iter().filter(is_wanted).collect()))
    }

    async fn newest(&self) -> Result<Block, WatchError> {
        self.query(ChainNode::newest).await
    }

    /// Runs RPC calls on a blocking thread.
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&ChainNode) -> Result<T, ChainNodeError> + Send + 'static,
    ) -> Result<T, WatchError> {
        let node = self.node.clone();
        Ok(blocking(move || query(&node)).await?)
    }
}
