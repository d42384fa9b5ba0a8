//! Takes vouchers for the gate of a shop, and claims them.

use std::{collections::HashMap, fmt, path::PathBuf, sync::Arc, time::Duration};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall as _, SolValue as _};
use axum::http::HeaderMap;
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition};
use tokio::task::spawn_blocking;
use warpline_contracts::COLLECTOR_ADDRESS;
use warpline_till::{
    AttachedPayments, Clock, Cost, Later, Taken,
    store::{Store, StoreError},
};

use crate::{
    Chain, ChainError, Claims, ClaimsError,
    abi::{
        ChannelConfig,
        Channels::{claimCall, depositCall, multicallCall, refundCall},
    },
    channel::{Channel, Refusal},
    claims,
    message::{Deposit, Offer, Payload, Payment, Problem, SignedVoucher, Wish},
};

const NAME: &str = "channels";
/// The channels by their identifier.
const CHANNELS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);

/// The delays that the contract allows, in seconds.
const DELAYS_S: std::ops::RangeInclusive<u64> = 900..=2_592_000;
/// How often the file with claims is written.
const TICK: Duration = Duration::from_secs(60);
/// The number of looks at the chain while a payer waits for a withdrawal.
const LOOKS_PER_DELAY: u64 = 24;
/// Vouchers wait this long for others that are claimed together with them, in seconds.
const CLAIM_AFTER_S: u64 = 24 * 3_600;
/// The gas for one more channel in a claim.
const GAS_PER_CHANNEL: u128 = 50_000;
/// The value in wei of the smallest unit of tokens.
const WEI_PER_UNIT: u128 = 10_000_000;

/// How a seller takes vouchers.
#[derive(Clone, Debug)]
pub struct VouchersConfig {
    /// The account that gets the money.
    pub receiver: Address,
    /// How long payers wait for a withdrawal, in seconds. The seller must not stop for so long.
    pub delay_s: u64,
    /// The file to which signed claims are written, for watchers.
    pub claims: PathBuf,
}

/// Vouchers cannot be taken.
#[derive(Debug, thiserror::Error)]
pub enum VouchersError {
    /// The contract does not allow the delay.
    #[error("payers cannot wait {0} s for a withdrawal: choose from 15 minutes to 30 days")]
    Delay(u64),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Takes vouchers. Cheap to clone.
///
/// The channels are in memory and on the disk. A voucher changes both, and the payer gets the answer when the
/// change is on the disk. So after a crash, the seller has every voucher for which a payer got an answer.
#[derive(Clone)]
pub struct Vouchers {
    inner: Arc<Inner>,
}

struct Inner {
    chain: Chain,
    store: Store,
    clock: Clock,
    offer: Offer,
    claims: PathBuf,
    channels: Mutex<HashMap<B256, Channel>>,
}

impl fmt::Debug for Vouchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vouchers").field("offer", &self.inner.offer).finish_non_exhaustive()
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::WrongTotal => Self::WrongTotal,
            Refusal::NotCovered => Self::NotCovered,
        }
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        tracing::error!(%error, "cannot keep a voucher");
        Self::Unavailable
    }
}

impl From<ChainError> for Problem {
    fn from(error: ChainError) -> Self {
        tracing::error!(%error, "cannot read a payment channel");
        Self::Unavailable
    }
}

impl Vouchers {
    /// Reads the known channels from `store`. The key of `chain` signs the claims.
    ///
    /// # Errors
    /// Fails if the contract does not allow the delay, or if the database fails.
    pub async fn open(
        config: VouchersConfig,
        store: Store,
        chain: Chain,
        clock: Clock,
    ) -> Result<Self, VouchersError> {
        let VouchersConfig { receiver, delay_s, claims } = config;
        if !DELAYS_S.contains(&delay_s) {
            return Err(VouchersError::Delay(delay_s));
        }
        let read = store.write(|transaction| {
            let table = transaction.open_table(CHANNELS)?;
            let entries = table.iter()?.map(|entry| {
                let (id, channel) = entry?;
                let channel = Channel::decode(channel.value());
                Ok((B256::from(id.value()), channel.map_err(damaged)?))
            });
            entries.collect::<Result<HashMap<_, _>, StoreError>>()
        });
        let channels = Mutex::new(read.await?);
        let (chain_id, authorizer) = (chain.id(), chain.key().address);
        let offer = Offer { chain_id, receiver, authorizer, delay_s };
        Ok(Self { inner: Arc::new(Inner { chain, store, clock, offer, claims, channels }) })
    }

    /// Claims vouchers: after a day, and before a payer can withdraw the deposit. It also writes the file
    /// for watchers every minute. It never returns.
    pub async fn run(&self) {
        let Inner { offer, clock, claims, .. } = &*self.inner;
        let (mut written, mut looked_at) = (None, 0);
        loop {
            let signed = self.claims();
            if written.as_ref() != Some(&signed) {
                match signed.write(claims) {
                    Ok(()) => written = Some(signed),
                    Err(error) => tracing::error!(%error, "cannot write the claims for watchers"),
                }
            }
            if clock.now() >= looked_at + offer.delay_s / LOOKS_PER_DELAY {
                looked_at = clock.now();
                if let Err(error) = self.claim().await {
                    tracing::error!(%error, "cannot claim vouchers. This is tried again");
                }
            }
            tokio::time::sleep(TICK).await;
        }
    }

    /// Signed claims for all that payers owe.
    pub fn claims(&self) -> Claims {
        self.sign(|channel| channel.unclaimed() > 0)
    }

    fn sign(&self, is_due: impl Fn(&Channel) -> bool) -> Claims {
        let mut due: Vec<_> =
            self.inner.channels.lock().values().filter(|it| is_due(it)).cloned().collect();
        // A map has no order, and equal claims should look equal.
        due.sort_by_key(|channel| (channel.config.payer, channel.config.salt));
        Claims::sign(&due, self.inner.chain.id(), self.inner.chain.key())
    }

    /// Claims what payers owe since a day, and all from payers who want to withdraw. Amounts that are
    /// smaller than the fee stay.
    ///
    /// # Errors
    /// Fails if the chain refuses a claim, or the node does not answer.
    pub async fn claim(&self) -> Result<(), ClaimsError> {
        let open = |channel: &Channel| channel.unclaimed() > 0;
        let owing = || -> Vec<_> {
            let channels = self.inner.channels.lock();
            channels.iter().filter(|(_, it)| open(it)).map(|(id, _)| *id).collect()
        };
        let ids = owing();
        if ids.is_empty() {
            return Ok(());
        }
        self.look(ids.clone()).await?;
        let chain = self.inner.chain.clone();
        let price = spawn_blocking(move || chain.gas_price()).await.expect("it does not panic")?;
        let fee = price.saturating_mul(GAS_PER_CHANNEL) / WEI_PER_UNIT;
        let now = self.inner.clock.now();
        let claims = self.sign(|channel| {
            let is_leaving = channel.on_chain.leaving > 0;
            let is_old = now >= channel.owed_since.saturating_add(CLAIM_AFTER_S);
            u128::from(channel.unclaimed()) > fee && (is_leaving || is_old)
        });
        let chain = self.inner.chain.clone();
        let sent = spawn_blocking(move || claims.send(&chain)).await.expect("it does not panic")?;
        for receipt in &sent {
            tracing::info!(transaction = %receipt.transaction_hash, "claimed vouchers");
        }
        if !sent.is_empty() {
            self.look(ids).await?;
        }
        Ok(())
    }

    /// Reads the state of known channels from the chain.
    async fn look(&self, ids: Vec<B256>) -> Result<(), ChainError> {
        let (states, now) = (self.read(ids.clone()).await?, self.inner.clock.now());
        let mut channels = self.inner.channels.lock();
        for (id, state) in ids.iter().zip(states) {
            if let Some(channel) = channels.get_mut(id) {
                channel.update(state, now);
                drop(self.save(*id, channel));
            }
        }
        Ok(())
    }

    async fn read(&self, ids: Vec<B256>) -> Result<Vec<crate::chain::OnChain>, ChainError> {
        let chain = self.inner.chain.clone();
        spawn_blocking(move || chain.look(&ids)).await.expect("it does not panic")
    }

    /// Writes a channel. Changes reach the disk in the order of the calls, also if the future is dropped.
    fn save(&self, id: B256, channel: &Channel) -> Later<'static, Result<(), StoreError>> {
        let entry = serde_json::to_vec(channel).map_err(damaged);
        Box::pin(self.inner.store.write(move |transaction| {
            transaction.open_table(CHANNELS)?.insert(id.0, entry?.as_slice())?;
            Ok(())
        }))
    }

    async fn answer(&self, payment: Result<Payment, Problem>, cost: &Cost) -> Taken {
        let (problem, id) = match payment {
            Ok(payment) => {
                let id = payment.payload.voucher.channel_id;
                match self.take_payment(payment, id, cost).await {
                    Ok(taken) => return taken,
                    Err(problem) => (problem, id),
                }
            }
            Err(problem) => (problem, B256::ZERO),
        };
        // Only the payer can cause this problem, because the signature is checked before.
        let is_for_payer = problem == Problem::WrongTotal;
        let channel = self.inner.channels.lock().get(&id).filter(|_| is_for_payer).cloned();
        let channel = channel.as_ref().map(|channel| (channel, id));
        Taken::Refused(self.inner.offer.ask(cost, Some(problem), channel))
    }

    async fn take_payment(
        &self,
        Payment { accepted, payload }: Payment,
        id: B256,
        cost: &Cost,
    ) -> Result<Taken, Problem> {
        let Payload { channel_config: config, voucher, wish } = payload;
        let Offer { chain_id, .. } = self.inner.offer;
        if !self.inner.offer.covers(&config) || config.id(chain_id) != id {
            return Err(Problem::Config);
        }
        if !voucher.is_signed_by(config.payerAuthorizer, chain_id) {
            return Err(Problem::Signature);
        }
        let is_sale = !matches!(wish, Wish::Refund { .. });
        if is_sale && accepted.amount < cost.least.get() {
            return Err(Problem::Price);
        }
        match wish {
            Wish::Voucher => self.charge(config, voucher, accepted.amount, None).await,
            Wish::Deposit { deposit } => {
                self.deposit(config, voucher, &deposit, accepted.amount).await
            }
            Wish::Refund { amount } => self.refund(config, voucher, amount).await,
        }
    }

    /// Takes a voucher with a valid signature. It asks the chain only about new channels, about those that
    /// it has not asked about for long, and if the deposit is used up.
    async fn charge(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        amount: u64,
        deposit: Option<(B256, u64)>,
    ) -> Result<Taken, Problem> {
        let SignedVoucher { channel_id: id, max_claimable_amount: total, signature } = voucher;
        let Inner { offer, clock, channels, .. } = &*self.inner;
        let charge = || {
            let now = clock.now();
            let mut channels = channels.lock();
            let channel = channels.get_mut(&id).ok_or(Refusal::NotCovered)?;
            // A withdrawal that was announced since could end before the voucher is claimed.
            if now >= channel.seen_at.saturating_add(offer.delay_s / 2) {
                return Err(Refusal::NotCovered);
            }
            channel.charge(total, signature.clone(), amount, now)?;
            Ok((channel.clone(), self.save(id, channel)))
        };
        let charged = match charge() {
            Err(Refusal::NotCovered) => {
                self.discover(&config, id).await?;
                charge()
            }
            charged => charged,
        };
        let (channel, saved) = charged?;
        saved.await?;
        let vouchers = self.clone();
        let undo = move || {
            if let Some(channel) = vouchers.inner.channels.lock().get_mut(&id) {
                channel.give_back(amount);
                drop(vouchers.save(id, channel));
            }
        };
        let receipt = offer.confirm(&channel, id, deposit, Some(amount));
        Ok(Taken::Paid { receipt, undo: Box::new(undo) })
    }

    /// Reads the state of a channel that can be new. Channels without a deposit are not remembered,
    /// because strangers can invent any number of them.
    async fn discover(&self, config: &ChannelConfig, id: B256) -> Result<(), Problem> {
        let state = self.read(vec![id]).await?.into_iter().next().unwrap_or_default();
        let now = self.inner.clock.now();
        let mut channels = self.inner.channels.lock();
        match channels.get_mut(&id) {
            Some(channel) => channel.update(state, now),
            None if state.balance > 0 => {
                channels.insert(id, Channel::new(config.clone(), state, now));
            }
            None => {}
        }
        Ok(())
    }

    /// Sends the payer's deposit to the chain, and takes the voucher.
    async fn deposit(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        deposit: &Deposit,
        amount: u64,
    ) -> Result<Taken, Problem> {
        let id = voucher.channel_id;
        self.discover(&config, id).await?;
        // The gate pays no fee for a deposit whose voucher it will refuse.
        let (charged, covered) = self
            .inner
            .channels
            .lock()
            .get(&id)
            .map_or((0, 0), |channel| (channel.charged, channel.covered()));
        let total = voucher.max_claimable_amount;
        if Some(total) != charged.checked_add(amount) {
            return Err(Problem::WrongTotal);
        }
        if total > covered.saturating_add(deposit.amount) {
            return Err(Problem::NotCovered);
        }
        let permission = &deposit.authorization.erc3009_authorization;
        let times = [permission.valid_after, permission.valid_before].map(U256::from);
        let data = (times[0], times[1], permission.salt, permission.signature.clone());
        let call = depositCall {
            config: config.clone(),
            amount: deposit.amount.into(),
            collector: COLLECTOR_ADDRESS,
            collectorData: data.abi_encode_params().into(),
        };
        let chain = self.inner.chain.clone();
        let sent =
            spawn_blocking(move || chain.send_for_payer(&call)).await.expect("it does not panic");
        let receipt = sent.map_err(|error| {
            tracing::warn!(%error, "the chain refuses a deposit");
            Problem::Deposit
        })?;
        self.discover(&config, id).await?;
        let deposit = (receipt.transaction_hash, deposit.amount);
        self.charge(config, voucher, amount, Some(deposit)).await
    }

    /// Returns unused tokens to the payer at once, after claiming what the payer owes.
    async fn refund(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        wanted: Option<u64>,
    ) -> Result<Taken, Problem> {
        let id = voucher.channel_id;
        self.discover(&config, id).await?;
        let (amount, claim) = {
            let mut channels = self.inner.channels.lock();
            let channel = channels.get_mut(&id).ok_or(Problem::Empty)?;
            if voucher.max_claimable_amount != channel.charged {
                return Err(Problem::WrongTotal);
            }
            let unused = channel.unused();
            let amount = wanted.map_or(unused, |wanted| wanted.min(unused));
            if amount == 0 {
                return Err(Problem::Empty);
            }
            // New vouchers cannot use these tokens.
            channel.returning += amount;
            (amount, (channel.unclaimed() > 0).then(|| claims::row(channel)))
        };
        let claim = claim.map(|row| claimCall { voucherClaims: vec![row] }.abi_encode());
        let refund = refundCall { config: config.clone(), amount: amount.into() }.abi_encode();
        let data = claim.into_iter().chain([refund]).map(Bytes::from).collect();
        let chain = self.inner.chain.clone();
        let sent = spawn_blocking(move || chain.send_for_payer(&multicallCall { data })).await;
        let sent = sent.expect("it does not panic");
        let seen = self.discover(&config, id).await;
        let mut channels = self.inner.channels.lock();
        let channel = channels.get_mut(&id).ok_or(Problem::Empty)?;
        // A transaction that still waits can return the tokens later.
        if !matches!(sent, Err(ChainError::Waiting(_))) {
            channel.returning -= amount;
        }
        let receipt = sent.map_err(|error| {
            tracing::warn!(%error, "the chain refuses a refund");
            Problem::Refund
        })?;
        seen?;
        drop(self.save(id, channel));
        let refund = Some((receipt.transaction_hash, amount));
        Ok(Taken::Done(self.inner.offer.confirm(channel, id, refund, None)))
    }
}

impl AttachedPayments for Vouchers {
    fn ask(&self, cost: &Cost) -> HeaderMap {
        self.inner.offer.ask(cost, None, None)
    }

    fn take<'a>(&'a self, headers: &mut HeaderMap, cost: &'a Cost) -> Later<'a, Option<Taken>> {
        let payment = Payment::take(headers);
        Box::pin(async move { Some(self.answer(payment?, cost).await) })
    }
}

fn damaged(source: serde_json::Error) -> StoreError {
    StoreError::Damaged { table: NAME, source: Arc::new(source) }
}
