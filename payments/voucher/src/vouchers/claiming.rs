//! Claims vouchers on the chain, and keeps the file for watchtowers up to date.
//!
//! The seller must claim a voucher before the payer's delayed withdrawal completes. The file has pre-signed
//! [claims](crate::Claims), which a watchtower sends if the seller is offline.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use alloy_primitives::{Address, B256, U256};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use warpline_money::Msat;

use super::{Inner, Vouchers};
use crate::{Chain, ChainError, Claims, ClaimsError, chain::SendError, channel::Channel};

/// How often the file with claims is written.
const EXPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How often the outbox is polled while it has calls, and otherwise.
const OUTBOX_INTERVALS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
/// The chain is polled this many times within one withdrawal delay.
const POLLS_PER_DELAY: u64 = 24;
/// Vouchers are claimed at this age, so that one transaction covers many.
const CLAIM_AFTER_S: u64 = 24 * 3_600;
/// The value in wei of a millisatoshi, the smallest unit of the bitcoin token.
const WEI_PER_MSAT: u128 = 10_000_000;

/// The result of [`Vouchers::claim_all`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimed {
    /// The value of the vouchers in bitcoin that this call has claimed.
    pub amount: Msat,
    /// The accounts that get it.
    pub receivers: BTreeSet<Address>,
    /// The smallest units of stablecoins that this call has claimed, by the token.
    pub issued: BTreeMap<Address, U256>,
    /// The transactions.
    pub transactions: Vec<B256>,
    /// The value of vouchers whose channel lacks the deposit, because the payer has withdrawn it.
    pub uncovered: Msat,
    /// The value of unclaimed vouchers for other chains.
    pub on_other_chains: Msat,
}

/// The file for watchtowers. Dropping this value writes it a last time.
struct ClaimsFile<'a> {
    vouchers: &'a Vouchers,
    written: Option<Claims>,
}

impl ClaimsFile<'_> {
    fn update(&mut self) {
        let signed = self.vouchers.claims();
        if self.written.as_ref() != Some(&signed) {
            match signed.write(&self.vouchers.inner.claims) {
                Ok(()) => self.written = Some(signed),
                Err(error) => tracing::error!(%error, "cannot write the claims for watchers"),
            }
        }
    }
}

impl Drop for ClaimsFile<'_> {
    fn drop(&mut self) {
        self.update();
    }
}

impl Vouchers {
    /// Claims vouchers: after a day, and before a payer can withdraw the deposit. It also writes the file
    /// for watchtowers every minute, and when the task is cancelled. It never returns.
    pub async fn run(&self) {
        let ((), (), ()) =
            tokio::join!(self.claim_loop(), self.outbox_loop(), self.inner.sponsor.run());
    }

    /// Follows the claims for which no call waits: after a timeout, or after a restart.
    async fn outbox_loop(&self) {
        loop {
            let chain = self.inner.chain.clone();
            // The outbox reports a failure that lasts as a concern.
            let polled = spawn_blocking(move || chain.poll()).await;
            let is_idle = matches!(polled, Ok(Ok(false)));
            tokio::time::sleep(OUTBOX_INTERVALS[usize::from(is_idle)]).await;
        }
    }

    async fn claim_loop(&self) {
        if !self.inner.offer.has_channels {
            return;
        }
        let Inner { offer, clock, .. } = &*self.inner;
        let (mut file, mut polled_at) = (ClaimsFile { vouchers: self, written: None }, 0);
        loop {
            file.update();
            if clock.steady() >= polled_at + offer.delay_s / POLLS_PER_DELAY {
                let started_at = clock.steady();
                let outcome = self.claim().await;
                if let Err(error) = &outcome {
                    tracing::error!(%error, "cannot claim vouchers. This is tried again");
                }
                // A poll without the node's answers has seen no withdrawal, so the next one follows in a minute.
                if !matches!(outcome, Err(ClaimsError::Chain(ChainError::Node(_)))) {
                    polled_at = started_at;
                }
            }
            tokio::time::sleep(EXPORT_INTERVAL).await;
        }
    }

    /// Signed claims for all that payers owe.
    pub fn claims(&self) -> Claims {
        self.sign(|channel| channel.unclaimed() > 0)
    }

    fn sign(&self, is_due: impl Fn(&Channel) -> bool) -> Claims {
        let mut due: Vec<_> =
            self.inner.channels.lock().values().filter(|it| is_due(it)).cloned().collect();
        // Sort for a deterministic result, so that an unchanged file is not rewritten.
        due.sort_by_key(|channel| (channel.config.payer, channel.config.salt));
        Claims::sign(&due, self.inner.chain.id(), self.inner.chain.key())
    }

    /// Claims what payers owe since a day, and all from payers who want to withdraw. Amounts that are
    /// smaller than the fee stay unclaimed.
    ///
    /// # Errors
    /// Fails if the chain refuses a claim, or the node does not answer.
    pub async fn claim(&self) -> Result<(), ClaimsError> {
        self.claim_due().await?;
        self.settle(|it| it.config.token != warpline_contracts::SAT_ADDRESS).await.map(drop)
    }

    /// Transfers claimed tokens to their receivers. Such tokens remain in the contract after a
    /// payer's refund, and while an issuer blocks them.
    async fn settle(&self, is_wanted: impl Fn(&Channel) -> bool) -> Result<Vec<B256>, ClaimsError> {
        let accounts: BTreeSet<_> = self
            .inner
            .channels
            .lock()
            .values()
            .filter(|it| is_wanted(it))
            .map(|it| (it.config.receiver, it.config.token))
            .collect();
        let mut sent = Vec::new();
        for (receiver, token) in accounts {
            let chain = self.inner.chain.clone();
            let settled = spawn_blocking(move || chain.settle(receiver, token))
                .await
                .expect("it does not panic");
            sent.extend(settled.transpose().map(|it| it.map(|it| it.transaction_hash)));
        }
        Ok(sent.into_iter().collect::<Result<_, _>>()?)
    }

    async fn claim_due(&self) -> Result<(), ClaimsError> {
        let open = |channel: &Channel| channel.unclaimed() > 0;
        let owing = || -> Vec<_> {
            let channels = self.inner.channels.lock();
            channels.iter().filter(|(_, it)| open(it)).map(|(id, _)| *id).collect()
        };
        let ids = owing();
        if ids.is_empty() {
            return Ok(());
        }
        self.refresh_channels(ids.clone()).await?;
        let chain = self.inner.chain.clone();
        let cost =
            spawn_blocking(move || chain.cost_per_channel()).await.expect("it does not panic")?;
        let fee = cost / WEI_PER_MSAT;
        let fee_msat = Msat::new(fee.try_into().unwrap_or(u64::MAX));
        let now = self.inner.clock.now();
        let claims = self.sign(|channel| {
            let is_withdrawing = channel.on_chain.leaving > 0;
            let is_old = now.abs_diff(channel.owed_since) >= CLAIM_AFTER_S;
            let threshold = match channel.config.token {
                warpline_contracts::SAT_ADDRESS => fee,
                // Without a rate, a claim risks only its fee, and waiting risks the whole amount.
                token => self.inner.checks.margin.in_token(token, fee_msat).unwrap_or(0),
            };
            channel.unclaimed() > threshold && (is_withdrawing || is_old)
        });
        self.send(claims, ids).await.map(drop)
    }

    /// Claims all vouchers now, whatever the fee is, and sends all claimed tokens to their receivers. When this
    /// returns, the books have the claims, also those of watchtowers.
    ///
    /// # Errors
    /// Fails if the chain refuses a claim, or if the node or the database fails. Calling it again does no harm.
    pub async fn claim_all(&self) -> Result<Claimed, ClaimsError> {
        let Inner { chain, channels, store, .. } = &*self.inner;
        let (mut claimed, mut ids) = (Claimed::default(), Vec::new());
        let known: Vec<_> = channels.lock().clone().into_iter().collect();
        for (id, channel) in known {
            if channel.config.id(chain.id()) == id {
                ids.extend((channel.unclaimed() > 0).then_some(id));
            } else {
                claimed.on_other_chains = claimed
                    .on_other_chains
                    .plus(channel.in_bitcoin(channel.unclaimed()).unwrap_or_default());
            }
        }
        self.refresh_channels(ids.clone()).await?;
        let mut due: Vec<_> =
            ids.iter().filter_map(|id| channels.lock().get(id).cloned()).collect();
        let uncovered = |it: &Channel| it.charged.saturating_sub(it.on_chain.balance);
        claimed.uncovered = due.iter().filter_map(|it| it.in_bitcoin(uncovered(it))).sum();
        due.retain(|it| it.unclaimed() > uncovered(it));
        for channel in &due {
            let units = channel.unclaimed() - uncovered(channel);
            if let Some(amount) = channel.in_bitcoin(units) {
                claimed.amount = claimed.amount.plus(amount);
                claimed.receivers.insert(channel.config.receiver);
            } else {
                *claimed.issued.entry(channel.config.token).or_default() += U256::from(units);
            }
        }
        claimed.transactions = self.send(Claims::sign(&due, chain.id(), chain.key()), ids).await?;
        claimed.transactions.extend(self.settle(|_| true).await?);
        // This books the fees of the claims that a killed process has sent.
        let chain = chain.clone();
        let polled = spawn_blocking(move || chain.poll()).await.expect("it does not panic");
        polled.map_err(SendError::from)?;
        // Writes are ordered, so this empty one waits until all earlier ones are durable.
        store.write(|_| Ok(())).await.map_err(std::io::Error::other)?;
        Ok(claimed)
    }

    /// Sends claims for channels among `ids`, and books them. Returns the transactions.
    async fn send(&self, claims: Claims, ids: Vec<B256>) -> Result<Vec<B256>, ClaimsError> {
        let chain = self.inner.chain.clone();
        let sent = spawn_blocking(move || claims.send(&chain)).await.expect("it does not panic")?;
        for receipt in &sent {
            tracing::info!(transaction = %receipt.transaction_hash, "claimed vouchers");
        }
        if !sent.is_empty() {
            self.refresh_channels(ids).await?;
        }
        Ok(sent.iter().map(|receipt| receipt.transaction_hash).collect())
    }

    /// The chain on which the vouchers are claimed.
    pub fn chain(&self) -> &Chain {
        &self.inner.chain
    }

    /// Reads the state of known channels from the chain.
    async fn refresh_channels(&self, ids: Vec<B256>) -> Result<(), ChainError> {
        let states = self.fetch_states(ids.clone()).await?;
        let mut channels = self.inner.channels.lock();
        for (id, state) in ids.iter().zip(states) {
            if let Some(channel) = channels.get_mut(id) {
                self.update(*id, channel, state);
                drop(self.save(*id, channel));
            }
        }
        Ok(())
    }
}
