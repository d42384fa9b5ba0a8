//! Takes [vouchers](crate::abi::Voucher) for the paywall of a shop, [claims](crate::Claims) them, and books the claims in
//! the merchant's journal.

mod claiming;
mod taking;

use std::{collections::HashMap, fmt, num::NonZeroU8, path::PathBuf, sync::Arc};

use alloy_primitives::{Address, B256};
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use tokio::task::spawn_blocking;
use warpline_money::Msat;
use warpline_till::{
    Clock, Later, journal,
    sponsor::Sponsor,
    store::{Store, StoreError},
};

pub use self::claiming::Claimed;
use crate::{Chain, ChainError, channel::Channel, offers::SellerTerms};

const TABLE_NAME: &str = "channels";
/// The channels by their identifier.
const CHANNELS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(TABLE_NAME);

/// The withdrawal delays that the contract allows, in seconds.
const DELAYS_S: std::ops::RangeInclusive<u64> = 900..=2_592_000;

/// How a seller takes vouchers.
#[derive(Clone, Debug)]
pub struct VouchersConfig {
    /// The account that gets the money.
    pub receiver: Address,
    /// The withdrawal delay of payers, in seconds. The seller must not be offline for this long.
    pub delay_s: u64,
    /// The file to which signed claims are written, for watchtowers.
    pub claims: PathBuf,
    /// Whether payers may pay with the chain's bitcoin, and not only with stablecoins.
    pub takes_bitcoin: bool,
    /// The largest share of a deposit or a signed transfer that its gas may cost, in percent.
    pub max_gas_percent: NonZeroU8,
    /// The most that the seller spends on its payers' gas in 24 hours.
    pub daily_fee_budget: Msat,
}

impl VouchersConfig {
    /// The default of [`max_gas_percent`](Self::max_gas_percent).
    pub const MAX_GAS_PERCENT: NonZeroU8 = NonZeroU8::new(10).expect("it is not zero");
    /// The default of [`daily_fee_budget`](Self::daily_fee_budget).
    pub const DAILY_FEE_BUDGET: Msat = Msat::from_sat(10_000);

    /// A seller that takes bitcoin, with the default limits on gas.
    pub const fn new(receiver: Address, delay_s: u64, claims: PathBuf) -> Self {
        Self {
            receiver,
            delay_s,
            claims,
            takes_bitcoin: true,
            max_gas_percent: Self::MAX_GAS_PERCENT,
            daily_fee_budget: Self::DAILY_FEE_BUDGET,
        }
    }
}

/// Vouchers cannot be taken.
#[derive(Debug, thiserror::Error)]
pub enum VouchersError {
    /// The contract does not allow the delay.
    #[error("payers cannot wait {0} s for a withdrawal: choose from 15 minutes to 30 days")]
    Delay(u64),
    /// The node does not tell the gas price.
    #[error(transparent)]
    Chain(#[from] ChainError),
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
    sponsor: Sponsor,
    offer: SellerTerms,
    claims: PathBuf,
    channels: Mutex<HashMap<B256, Channel>>,
    checks: taking::Checks,
}

impl fmt::Debug for Vouchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vouchers").field("offer", &self.inner.offer).finish_non_exhaustive()
    }
}

impl Vouchers {
    /// Reads the known channels from `store`. The key of `chain` signs the claims. `sponsor` is the shop's gas
    /// sponsor, if it has one on this chain. That sponsor has its own budget.
    ///
    /// # Errors
    /// Fails if the contract does not allow the delay, or if the node or the database fails.
    pub async fn open(
        config: VouchersConfig,
        store: Store,
        chain: Chain,
        clock: Clock,
        sponsor: Option<Sponsor>,
    ) -> Result<Self, VouchersError> {
        let VouchersConfig {
            receiver,
            delay_s,
            claims,
            takes_bitcoin,
            max_gas_percent,
            daily_fee_budget,
        } = config;
        if !DELAYS_S.contains(&delay_s) {
            return Err(VouchersError::Delay(delay_s));
        }
        let sponsor = sponsor
            .unwrap_or_else(|| chain.sponsor(store.clone(), clock.clone(), daily_fee_budget));
        let read = store.write(|transaction| {
            let table = transaction.open_table(CHANNELS)?;
            let entries = table.iter()?.map(|entry| {
                let (id, channel) = entry?;
                let (id, channel) =
                    (id.value().into(), Channel::decode(channel.value()).map_err(damaged)?);
                book_claims(transaction, id, &channel)?;
                Ok((id, channel))
            });
            entries.collect::<Result<HashMap<_, _>, StoreError>>()
        });
        let channels = Mutex::new(read.await?);
        let chain = chain.with_store(&store, clock.clone());
        let (chain_id, authorizer) = (chain.id(), chain.key().address);
        let offer = SellerTerms {
            chain_id,
            receiver: takes_bitcoin.then_some(receiver),
            authorizer,
            delay_s,
            has_exact: sponsor.has_budget(),
            has_channels: chain.has_channels,
        };
        let checks = taking::Checks::new(&chain, &clock, max_gas_percent).await?;
        let inner = Inner { chain, store, clock, sponsor, offer, claims, channels, checks };
        Ok(Self { inner: Arc::new(inner) })
    }

    async fn fetch_states(
        &self,
        ids: Vec<B256>,
    ) -> Result<Vec<crate::chain::OnChainState>, ChainError> {
        let chain = self.inner.chain.clone();
        spawn_blocking(move || chain.channel_states(&ids)).await.expect("it does not panic")
    }

    /// Writes a channel. Changes reach the disk in the order of the calls, also if the future is dropped.
    fn save(&self, id: B256, channel: &Channel) -> Later<'static, Result<(), StoreError>> {
        let entry = channel.encode();
        Box::pin(self.inner.store.write(move |transaction| {
            transaction.open_table(CHANNELS)?.insert(id.0, entry.as_slice())?;
            Ok(())
        }))
    }

    /// Applies the on-chain state of a channel, and books new claims, including those of
    /// watchtowers. After a crash, [`open`](Self::open) or the next poll books the rest.
    fn update(&self, id: B256, channel: &mut Channel, state: crate::chain::OnChainState) {
        // Both numbers only rise. A node that lags would bring back a deposit that the payer has got back.
        if state.claimed < channel.on_chain.claimed || state.refunds < channel.on_chain.refunds {
            return;
        }
        let is_claimed = state.claimed > channel.on_chain.claimed;
        channel.update(state, self.inner.clock.now());
        if is_claimed {
            let channel = channel.clone();
            drop(self.inner.store.write(move |it| book_claims(it, id, &channel)));
        }
    }
}

fn book_claims(
    transaction: &WriteTransaction,
    id: B256,
    channel: &Channel,
) -> Result<(), StoreError> {
    let is_for_shop = channel.config.receiver == channel.config.receiverAuthorizer;
    // Only bitcoin is booked here. The shop's stablecoin indexer books tokens when they reach the merchant's account.
    let Some(total) = channel.in_bitcoin(channel.on_chain.claimed) else { return Ok(()) };
    journal::record_vouchers(transaction, id, total, is_for_shop, channel.seen_at)
}

fn damaged(source: serde_json::Error) -> StoreError {
    StoreError::Damaged { table: TABLE_NAME, source: Arc::new(source) }
}
