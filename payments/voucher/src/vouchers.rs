//! Takes vouchers for the gate of a shop, and claims them.

mod claiming;

use std::{collections::HashMap, fmt, path::PathBuf, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall as _, SolValue as _};
use axum::http::HeaderMap;
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use tokio::task::spawn_blocking;
use warpline_coin::Receipt;
use warpline_contracts::COLLECTOR_ADDRESS;
use warpline_money::Msat;
use warpline_till::{
    AttachedPayments, Clock, Cost, Later, Taken, journal,
    store::{Store, StoreError},
};

pub use self::claiming::Claimed;
use crate::{
    Chain, ChainError,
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
                let (id, channel) =
                    (id.value().into(), Channel::decode(channel.value()).map_err(damaged)?);
                book(transaction, id, &channel)?;
                Ok((id, channel))
            });
            entries.collect::<Result<HashMap<_, _>, StoreError>>()
        });
        let channels = Mutex::new(read.await?);
        let (chain_id, authorizer) = (chain.id(), chain.key().address);
        let offer = Offer { chain_id, receiver, authorizer, delay_s };
        Ok(Self { inner: Arc::new(Inner { chain, store, clock, offer, claims, channels }) })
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

    /// Takes in the state of a channel, and books new claims, whoever has sent them. After a crash,
    /// [`open`](Self::open) or the next look books the rest.
    fn update(&self, id: B256, channel: &mut Channel, state: crate::chain::OnChain) {
        let is_claimed = state.claimed > channel.on_chain.claimed;
        channel.update(state, self.inner.clock.now());
        if is_claimed {
            let channel = channel.clone();
            drop(self.inner.store.write(move |it| book(it, id, &channel)));
        }
    }

    fn book_gas(&self, receipt: Receipt) {
        let now = self.inner.clock.now();
        drop(self.inner.store.write(move |it| journal::record_gas(it, &receipt, "vouchers", now)));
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
            if now.checked_sub(channel.seen_at).is_none_or(|age| age >= offer.delay_s / 2) {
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
            Some(channel) => self.update(id, channel, state),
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
        self.book_gas(receipt);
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
        self.book_gas(receipt);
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

fn book(transaction: &WriteTransaction, id: B256, channel: &Channel) -> Result<(), StoreError> {
    let is_for_shop = channel.config.receiver == channel.config.receiverAuthorizer;
    let total = Msat::new(channel.on_chain.claimed);
    journal::record_vouchers(transaction, id, total, is_for_shop, channel.seen_at)
}

fn damaged(source: serde_json::Error) -> StoreError {
    StoreError::Damaged { table: NAME, source: Arc::new(source) }
}
