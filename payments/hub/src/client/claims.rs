//! Claims the coins that hubs lock for the shop.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use warpline_coin::ChainNode;
use warpline_money::Msat;
use warpline_primitives::Key;
use warpline_till::{
    LightningPayment, Shop,
    store::{self, Store, StoreError},
};

use super::HubClientError;
use crate::swap::{self, Lock, Terms};

/// The claims whose preimage the chain's nodes may know, by payment hash.
const CLAIMS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new("claims of locked coins");

/// The least time that must be left to claim, in seconds. Otherwise the payer gets the money back.
const MIN_LEFT_S: u64 = 600;
/// The most that the shop claims at the same time. Operators of the chain who work with the hub could hold
/// claims back until the hub has its coins back, and has the preimages for the payers' money.
pub(crate) const MAX_AT_RISK: Msat = Msat::from_sat(1_000_000);
/// The time between two looks at the chain while coins are claimed.
const LOOK: Duration = Duration::from_millis(50);
/// The time between two looks at other moments.
const IDLE: Duration = Duration::from_secs(30);
/// A claim is sent again after this time.
const REPEAT: Duration = Duration::from_secs(10);
/// The time between a failure and the next attempt.
const RETRY: Duration = Duration::from_secs(1);

/// Coins that a hub has locked for the shop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The terms of the lock.
    pub terms: Terms,
    /// The preimage, which only the shop knows before the claim.
    pub preimage: B256,
    /// The hub's fee.
    pub fee: Msat,
}

/// What a shop does with a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimStep {
    /// Wait for a block, or for the end of other claims.
    Wait,
    /// Show the preimage to the chain.
    Claim,
    /// The shop has the coins.
    Paid,
    /// The payer gets the money back. Nothing was shown.
    Forget,
    /// The hub has its coins back, although the preimage was shown.
    Lost,
}

impl Claim {
    /// What to do if the lock has the state `lock` after a final block with the time `now`. `is_shown` says whether
    /// the preimage was shown before, and `at_risk` what other claims have at risk.
    pub fn next(&self, lock: Lock, now: u64, is_shown: bool, at_risk: Msat) -> ClaimStep {
        let deadline = self.terms.deadline_s();
        let has_time = is_shown || now.saturating_add(MIN_LEFT_S) <= deadline;
        match lock {
            Lock::Claimed(_) => ClaimStep::Paid,
            Lock::Refunded if is_shown => ClaimStep::Lost,
            Lock::Refunded => ClaimStep::Forget,
            // The coins return to the hub, unless a claim came in time.
            Lock::Locked if is_shown && now >= deadline => ClaimStep::Wait,
            _ if now >= deadline || !has_time => ClaimStep::Forget,
            Lock::Locked if is_shown || at_risk.plus(self.terms.value()) <= MAX_AT_RISK => {
                ClaimStep::Claim
            }
            Lock::Locked | Lock::Unknown => ClaimStep::Wait,
        }
    }
}

/// The open claims of a shop.
pub(super) struct Claims {
    node: ChainNode,
    key: Key,
    store: Store,
    open: Mutex<HashMap<B256, Open>>,
    new: Notify,
}

#[derive(Clone)]
struct Open {
    claim: Claim,
    /// Whether the claim is on the disk. Only then, the preimage may be shown.
    is_shown: bool,
    again: Instant,
}

impl Claims {
    pub(super) fn open(node: ChainNode, key: Key, store: Store) -> Result<Self, StoreError> {
        store.write_blocking(|transaction| {
            transaction.open_table(CLAIMS)?;
            Ok(())
        })?;
        let mut open = HashMap::new();
        for entry in store.read()?.open_table(CLAIMS)?.iter()? {
            let (hash, claim) = entry?;
            let claim = store::decode(claim.value(), "claims")?;
            let claim = Open { claim, is_shown: true, again: Instant::now() };
            open.insert(hash.value().into(), claim);
        }
        Ok(Self { node, key, store, open: Mutex::new(open), new: Notify::new() })
    }

    /// Adds a claim. Returns whether it is new.
    pub(super) fn add(&self, claim: Claim) -> bool {
        let mut open = self.open.lock();
        let hash = claim.terms.hash;
        let is_new = !open.contains_key(&hash);
        if is_new {
            open.insert(hash, Open { claim, is_shown: false, again: Instant::now() });
            self.new.notify_one();
        }
        is_new
    }

    /// Claims coins, and reports them to `shop`, until the task is cancelled.
    pub(super) async fn run(&self, shop: &Shop) {
        loop {
            let pause = match self.look(shop).await {
                Ok(()) if self.open.lock().is_empty() => IDLE,
                Ok(()) => LOOK,
                Err(error) => {
                    tracing::error!(%error, "coins wait to be claimed");
                    RETRY
                }
            };
            // New claims end the pause.
            _ = timeout(pause, self.new.notified()).await;
        }
    }

    async fn look(&self, shop: &Shop) -> Result<(), HubClientError> {
        let open: Vec<Open> = self.open.lock().values().cloned().collect();
        if open.is_empty() {
            return Ok(());
        }
        let node = self.node.clone();
        let ids = open.iter().map(|it| it.claim.terms.id()).collect();
        let (tips, locks) = blocking(move || {
            let tips = node.tips()?;
            Ok((tips, swap::states(&node, ids, tips.finalized.hash)?))
        })
        .await?;
        let value = |it: &Open| it.claim.terms.value();
        let mut at_risk: Msat = open.iter().filter(|it| it.is_shown).map(value).sum();
        let mut due = Vec::new();
        for (Open { claim, is_shown, again }, lock) in open.into_iter().zip(locks) {
            let hash = claim.terms.payment_hash();
            // A claim that comes too late gives the preimage away for nothing. After it is shown, only a final block ends the claim.
            let now = if is_shown { tips.finalized.timestamp.to() } else { tips.now };
            match claim.next(lock, now, is_shown, at_risk) {
                ClaimStep::Wait => {}
                ClaimStep::Claim if again > Instant::now() || tips.is_paused && !is_shown => {}
                ClaimStep::Claim => {
                    at_risk = if is_shown { at_risk } else { at_risk.plus(claim.terms.value()) };
                    due.push((claim, is_shown));
                }
                ClaimStep::Paid => {
                    let (amount, fee) = (claim.terms.value().plus(claim.fee), claim.fee);
                    shop.receive(LightningPayment { payment_hash: hash, amount, fee }).await?;
                    self.forget(claim.terms.hash).await?;
                }
                ClaimStep::Forget => self.forget(claim.terms.hash).await?,
                ClaimStep::Lost => {
                    let amount = claim.terms.value();
                    tracing::error!(payment = %hash, %amount, "the chain has not taken a claim in time");
                    self.forget(claim.terms.hash).await?;
                }
            }
        }
        self.claim(due).await
    }

    /// Writes claims down, and then sends them.
    async fn claim(&self, due: Vec<(Claim, bool)>) -> Result<(), HubClientError> {
        if due.is_empty() {
            return Ok(());
        }
        let (node, key) = (self.node.clone(), self.key);
        // Asking for the price of a claim must not show the preimage.
        if !blocking(move || Ok(swap::can_claim(&node, key.address)?)).await? {
            tracing::warn!(account = %key.address, "the account has no coins to pay for a claim");
            sleep(RETRY).await;
            return Ok(());
        }
        let new: Vec<Claim> =
            due.iter().filter(|(_, is_shown)| !is_shown).map(|(claim, _)| claim.clone()).collect();
        if !new.is_empty() {
            let write = move |transaction: &redb::WriteTransaction| {
                let mut table = transaction.open_table(CLAIMS)?;
                new.iter().try_for_each(|it| store::put(&mut table, "claims", it.terms.hash.0, it))
            };
            self.store.write(write).await?;
        }
        for (claim, _) in due {
            let (node, hash) = (self.node.clone(), claim.terms.hash);
            if let Some(open) = self.open.lock().get_mut(&hash) {
                (open.is_shown, open.again) = (true, Instant::now() + REPEAT);
            }
            let Claim { terms, preimage, .. } = claim;
            blocking(move || Ok(swap::send_claim(&node, &key, &terms, preimage.0)?)).await?;
        }
        Ok(())
    }

    async fn forget(&self, hash: B256) -> Result<(), StoreError> {
        let remove = move |transaction: &redb::WriteTransaction| {
            transaction.open_table(CLAIMS)?.remove(hash.0)?;
            Ok(())
        };
        self.store.write(remove).await?;
        self.open.lock().remove(&hash);
        Ok(())
    }
}

/// Runs a question that waits for a node.
async fn blocking<T: Send + 'static>(
    question: impl FnOnce() -> Result<T, HubClientError> + Send + 'static,
) -> Result<T, HubClientError> {
    let answer = spawn_blocking(question).await;
    answer.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}
