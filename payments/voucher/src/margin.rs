//! Compares the gas that the seller pays for its payers with the money that they bring (`docs/design/paywall.md`).
//!
//! The seller sends each deposit, refund and signed transfer, and later claims each channel. All
//! fees here are estimates from the chain's present gas price.

use std::{
    collections::BTreeMap,
    num::NonZeroU8,
    sync::{Arc, OnceLock},
};

use alloy_primitives::U256;
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::spawn_blocking};
use warpline_coin::{ChainNode, ChainNodeError};
use warpline_money::Msat;
use warpline_till::Clock;

const WEI_PER_MSAT: u64 = 10_000_000;
/// An offer starts a new request for the gas price at this age, in seconds.
const REFRESH_AFTER_S: u64 = 5;
const HOUR_S: u64 = 3_600;
/// The losses of this many hours count.
const LOSS_HOURS: u64 = 24;
/// A single trial by a buyer loses less than this at the lowest fee, and raises no concern.
const TOLERATED_LOSS: Msat = Msat::from_sat(25);
/// How long a request without an offer is reported, in seconds.
const UNSOLD_S: u64 = 600;

/// A transaction whose gas the seller pays.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expense {
    Deposit,
    /// One more channel in a claim.
    Claim,
    Refund,
    /// The transfer of the scheme `exact`.
    Transfer,
}

impl Expense {
    const fn gas(self, has_amsterdam: bool) -> u64 {
        let (before, since) = match self {
            Self::Deposit => (150_000, 330_000),
            Self::Claim => (50_000, 70_000),
            Self::Refund => (120_000, 310_000),
            Self::Transfer => (80_000, 175_000),
        };
        if has_amsterdam { since } else { before }
    }
}

pub(crate) struct Margin {
    node: ChainNode,
    clock: Clock,
    /// The largest share of a payment that its gas may take. Without it, all payments are taken.
    max_percent: OnceLock<NonZeroU8>,
    state: Mutex<State>,
}

/// Times are those of [`Clock::steady`].
#[derive(Default)]
struct State {
    gas_price_wei: U256,
    has_amsterdam: bool,
    asked_at: u64,
    /// The gas beyond the income of the payments that lost money, by the hour.
    losses: BTreeMap<u64, Msat>,
    unsold_at: Option<u64>,
}

impl Margin {
    pub(crate) fn new(node: ChainNode, clock: Clock) -> Arc<Self> {
        Arc::new(Self { node, clock, max_percent: OnceLock::new(), state: Mutex::default() })
    }

    pub(crate) async fn limit(self: &Arc<Self>, percent: NonZeroU8) -> Result<(), ChainNodeError> {
        self.refresh().await?;
        assert!(self.max_percent.set(percent).is_ok(), "the limit on gas is set twice");
        Ok(())
    }

    pub(crate) fn has_limit(&self) -> bool {
        self.max_percent.get().is_some()
    }

    /// Reads the gas price.
    pub(crate) async fn refresh(self: &Arc<Self>) -> Result<(), ChainNodeError> {
        let margin = Arc::clone(self);
        spawn_blocking(move || margin.read_gas_price()).await.expect("it does not panic")
    }

    /// Reads an old gas price again in the background, if offers depend on it.
    pub(crate) fn refresh_soon(self: &Arc<Self>) {
        let Some(runtime) = Handle::try_current().ok().filter(|_| self.has_limit()) else { return };
        let (now, mut state) = (self.clock.steady(), self.state.lock());
        if now >= state.asked_at + REFRESH_AFTER_S {
            state.asked_at = now;
            let margin = Arc::clone(self);
            // After a failure, offers keep the old price. A payment reads the price itself.
            drop(runtime.spawn_blocking(move || margin.read_gas_price()));
        }
    }

    fn read_gas_price(&self) -> Result<(), ChainNodeError> {
        let found = (self.node.gas_price()?, self.node.has_amsterdam()?, self.clock.steady());
        let state = &mut *self.state.lock();
        (state.gas_price_wei, state.has_amsterdam, state.asked_at) = found;
        Ok(())
    }

    fn fee(&self, expenses: &[Expense]) -> Msat {
        let state = self.state.lock();
        let gas: u64 = expenses.iter().map(|it| it.gas(state.has_amsterdam)).sum();
        let wei = state.gas_price_wei.saturating_mul(U256::from(gas));
        Msat::new(wei.div_ceil(U256::from(WEI_PER_MSAT)).saturating_to())
    }

    /// The smallest payment that covers `expenses` within the limit. `None` without a limit.
    pub(crate) fn least(&self, expenses: &[Expense]) -> Option<Msat> {
        let percent = self.max_percent.get()?.get();
        Some(Msat::new(self.fee(expenses).get().saturating_mul(100).div_ceil(percent.into())))
    }

    /// Notes that the seller has paid `expenses` for a payer who brings `income`.
    pub(crate) fn note(&self, expenses: &[Expense], income: Msat) {
        let (loss, hour) = (self.fee(expenses).minus(income), self.clock.steady() / HOUR_S);
        let losses = &mut self.state.lock().losses;
        losses.retain(|it, _| it + LOSS_HOURS > hour);
        let sum = losses.entry(hour).or_default();
        *sum = sum.plus(loss);
    }

    /// Notes that the limit has left a request without any offer.
    pub(crate) fn note_unsold(&self) {
        self.state.lock().unsold_at = Some(self.clock.steady());
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let (now, state) = (self.clock.steady(), self.state.lock());
        if state.unsold_at.is_some_and(|it| now < it + UNSOLD_S) {
            return Some("The paywall offers no x402 payment: a transfer's gas exceeds `--max-gas-percent` of the price, or the shop has no exchange rate. Raise one of them, or check the sources of rates".to_owned());
        }
        let recent = state.losses.iter().filter(|(hour, _)| *hour + LOSS_HOURS > now / HOUR_S);
        let loss: Msat = recent.map(|(_, it)| *it).sum();
        let advice = if self.has_limit() {
            "Buyers take their deposits back almost unused. `daily_fee_budget_sat` limits this loss"
        } else {
            "Start `till gate` with `--max-gas-percent 10`, or raise the price"
        };
        (loss > TOLERATED_LOSS).then(|| {
            format!(
                "The paywall loses money on gas: small payments have cost about {} sat more than they brought, within a day. {advice}",
                loss.sat_ceil()
            )
        })
    }
}
