//! The gas that a call needs, found by repeated execution.
//!
//! The search follows Geth's step by step, so that the answers are the same: the order of the
//! limits it tries, the precision, and the errors that count as too little gas.
//!
//! anvil's answer is the lowest limit that suffices. Its search halves the whole range, which takes about
//! 18 executions. [`CallStyle::Anvil`] starts at the gas that the call has used, and mostly needs three.

use alloy_consensus::Header;
use alloy_eips::{eip4844::DATA_GAS_PER_BLOB, eip7825::MAX_TX_GAS_LIMIT_OSAKA};
use alloy_primitives::U256;
use alloy_rpc_types_eth::TransactionRequest;
use revm::{
    context::{
        TxEnv,
        result::{ExecutionResult, HaltReason},
    },
    inspector::NoOpInspector,
    primitives::hardfork::SpecId,
};
use warpline_engine::{Engine, ExecutionError, Inspection, SourceError};
use warpline_primitives::StateSource;

use super::{
    CallEnd, CallError, CallOptions, CallRefusal, CallRule, CallStyle, Called, Caller, on_source,
};

/// The gas of a plain payment, and the lowest gas limit of a call.
const PAYMENT: u64 = 21_000;
/// The gas that a callee gets in addition, with a payment.
const STIPEND: u64 = 2_300;
/// The lowest gas limit of a creation.
const CREATION: u64 = 53_000;
/// The gas that a transaction needs for each delegation (EIP-7702).
const DELEGATION: u64 = 25_000;

/// The result of [`estimate_gas`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GasEstimate {
    /// The call succeeds with this gas limit. A limit lower by more than 1.5 percent may fail.
    Enough(u64),
    /// The call fails, and more gas does not help.
    Fails(CallEnd),
}

/// Finds the gas that a call needs, for a call that [`call`](super::call) would execute.
///
/// The estimate is at most the gas limit of the request, or of the block if the request names none,
/// and at most the gas that the sender can pay at the price of the request.
///
/// # Errors
/// As [`call`](super::call), and [`CallRefusal::Allowance`] if that maximum is not enough.
pub fn estimate_gas<S: StateSource>(
    engine: &Engine,
    header: &Header,
    source: &S,
    request: &TransactionRequest,
    options: CallOptions<'_>,
) -> Result<GasEstimate, CallError<S::Error>> {
    CallStyle::Geth.estimate_gas(engine, header, source, request, options)
}

impl CallStyle {
    /// Finds the gas that a call needs in this style.
    ///
    /// # Errors
    /// As [`estimate_gas`].
    pub fn estimate_gas<S: StateSource>(
        self,
        engine: &Engine,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<GasEstimate, CallError<S::Error>> {
        on_source(source, |source| {
            let (caller, mut tx) =
                Caller::begin(engine, header, source, options, (request, self), NoOpInspector {})?;
            tx.gas_limit = request.gas.unwrap_or_default();
            let has_cap = !engine.vm().spec().is_for_development()
                || engine.vm().spec().dev_rules().is_some_and(|rules| rules.caps_transaction_gas);
            let search = Search { caller, tx, has_cap };
            match self {
                Self::Geth | Self::Development => search.run(options.gas_cap),
                Self::Anvil => search.run_exactly(request, options.gas_cap),
            }
        })
    }
}

/// The search for the gas limit of a call.
struct Search<'d> {
    caller: Caller<'d, NoOpInspector>,
    tx: TxEnv,
    /// Whether the chain limits the gas of a transaction (EIP-7825).
    has_cap: bool,
}

impl Search<'_> {
    fn run(mut self, gas_cap: u64) -> Result<GasEstimate, CallError<SourceError>> {
        let mut high = self.highest()?.min(gas_cap);
        let is_payment = self.is_payment()?;
        // Since Amsterdam, the gas of payments varies.
        let has_fixed_gas = is_payment && !self.caller.spec().is_enabled_in(SpecId::AMSTERDAM);
        if has_fixed_gas && self.succeeds_with(PAYMENT).is_ok_and(|succeeds| succeeds) {
            return Ok(GasEstimate::Enough(PAYMENT));
        }
        let first = self.execute_with_all(high)?;
        if !first.is_success() {
            return Ok(GasEstimate::Fails(first.end));
        }
        if is_payment && self.succeeds_with(first.max_gas_used)? {
            return Ok(GasEstimate::Enough(first.max_gas_used));
        }
        // The gas used can be less than the gas needed: some is refunded, and some is only held
        // ready for callees.
        let mut low = first.gas_used.saturating_sub(1);
        let likely = (first.max_gas_used + STIPEND).saturating_mul(64) / 63;
        if likely < high {
            if self.succeeds_with(likely)? { high = likely } else { low = likely }
        }
        while low + 1 < high && !is_close(low, high) {
            // Most calls need little more than they use, so the search stays near the lower bound.
            let middle = (low + (high - low) / 2).min(low.saturating_mul(2));
            if self.succeeds_with(middle)? { high = middle } else { low = middle }
        }
        Ok(GasEstimate::Enough(high))
    }

    /// Finds the lowest limit with which the call succeeds, within anvil's bounds.
    fn run_exactly(
        mut self,
        request: &TransactionRequest,
        gas_cap: u64,
    ) -> Result<GasEstimate, CallError<SourceError>> {
        let has_lists = request.access_list.is_some()
            || request.authorization_list.is_some()
            || request.blob_versioned_hashes.is_some();
        // anvil does not ask whether the sender can pay. Since Amsterdam, the gas of payments varies.
        let has_fixed_gas = !self.caller.spec().is_enabled_in(SpecId::AMSTERDAM);
        if !has_lists && has_fixed_gas && self.is_payment()? {
            return Ok(GasEstimate::Enough(PAYMENT));
        }
        let highest = match self.highest() {
            // For anvil, a sender with exactly the value lacks only gas.
            Err(CallError::Refused(CallRefusal::FundsForTransfer))
                if self.balance()? == self.tx.value =>
            {
                0
            }
            highest => highest?,
        };
        let mut high = highest.min(gas_cap).min(request.gas.unwrap_or(u64::MAX));
        let first = self.execute_with_all(high)?;
        if !first.is_success() {
            return Ok(GasEstimate::Fails(first.end));
        }
        // anvil takes this limit for too low, and never tries it.
        let mut low = match self.tx.kind.is_create() {
            _ if !has_fixed_gas => 0,
            true => CREATION,
            false => PAYMENT + DELEGATION * self.tx.authorization_list.len() as u64,
        };
        // Most calls need exactly what they use. Others hold some gas ready for a callee or a store.
        let used = first.max_gas_used;
        let with_reserve = (used + STIPEND).saturating_mul(64) / 63;
        let mut guesses = [used, used.saturating_sub(1), with_reserve].into_iter();
        while low + 1 < high {
            let guess = guesses.find(|guess| low < *guess && *guess < high);
            let middle = (low + (high - low) / 2).min(low.max(PAYMENT).saturating_mul(2));
            let limit = guess.unwrap_or(middle);
            if self.succeeds_with(limit)? { high = limit } else { low = limit }
        }
        Ok(GasEstimate::Enough(high))
    }

    /// Executes the call with its highest gas limit. Fails if that is too little.
    fn execute_with_all(&mut self, gas_limit: u64) -> Result<Called, CallError<SourceError>> {
        let called = self.execute(gas_limit)?.map(Called::from);
        let has_enough =
            |it: &Called| !matches!(it.end, CallEnd::Halt { reason: HaltReason::OutOfGas(_) });
        Ok(called.filter(has_enough).ok_or(CallRefusal::Allowance(gas_limit))?)
    }

    /// The highest possible gas limit of the call.
    fn highest(&mut self) -> Result<u64, CallError<SourceError>> {
        let block = self.caller.block().gas_limit;
        let wanted = Some(self.tx.gas_limit).filter(|wanted| *wanted >= PAYMENT);
        let most = wanted.unwrap_or(block).min(self.affordable()?);
        let spec = self.caller.spec();
        let is_capped = self.has_cap
            && spec.is_enabled_in(SpecId::OSAKA)
            && !spec.is_enabled_in(SpecId::AMSTERDAM);
        Ok(if is_capped { most.min(MAX_TX_GAS_LIMIT_OSAKA) } else { most })
    }

    /// The balance of the sender in wei.
    fn balance(&mut self) -> Result<U256, CallError<SourceError>> {
        let sender = self.caller.parts().0.overlay().account(self.tx.caller);
        Ok(sender.map_err(ExecutionError::StateRead)?.unwrap_or_default().balance)
    }

    /// The gas that the sender can pay.
    fn affordable(&mut self) -> Result<u64, CallError<SourceError>> {
        if self.tx.gas_price == 0 {
            return Ok(u64::MAX);
        }
        let have = self.balance()?;
        let left = have.checked_sub(self.tx.value).filter(|left| !left.is_zero());
        let mut left = left.ok_or(CallRefusal::FundsForTransfer)?;
        if !self.tx.blob_hashes.is_empty() {
            let blob_gas = U256::from(DATA_GAS_PER_BLOB) * U256::from(self.tx.blob_hashes.len());
            let blobs = blob_gas.saturating_mul(U256::from(self.tx.max_fee_per_blob_gas));
            left = left.checked_sub(blobs).filter(|left| !left.is_zero()).ok_or_else(|| {
                let (address, want) = (self.tx.caller, blobs.saturating_add(self.tx.value));
                let rule = CallRule::Funds { address, have, want };
                CallRefusal::Rule { rule, gas_limit: self.tx.gas_limit }
            })?;
        }
        Ok((left / U256::from(self.tx.gas_price)).saturating_to())
    }

    /// Whether the call is a plain payment to an account without code.
    fn is_payment(&mut self) -> Result<bool, CallError<SourceError>> {
        let Some(to) = self.tx.kind.to().filter(|_| self.tx.data.is_empty()) else {
            return Ok(false);
        };
        let to = self.caller.parts().0.overlay().account(*to);
        let to = to.map_err(ExecutionError::StateRead)?;
        Ok(to.is_none_or(|account| !account.has_code()))
    }

    fn succeeds_with(&mut self, gas_limit: u64) -> Result<bool, CallError<SourceError>> {
        Ok(self.execute(gas_limit)?.is_some_and(|result| result.is_success()))
    }

    /// Executes the call with `gas_limit`; `None` if the limit is below the intrinsic gas.
    fn execute(
        &mut self,
        gas_limit: u64,
    ) -> Result<Option<ExecutionResult>, CallError<SourceError>> {
        use CallRule::{FloorDataGas, IntrinsicGas};
        let tx = TxEnv { gas_limit, ..self.tx.clone() };
        match self.caller.execute(tx, Inspection::Off) {
            Ok(done) => Ok(Some(done.result)),
            Err(CallError::Refused(CallRefusal::Rule {
                rule: IntrinsicGas { .. } | FloorDataGas { .. },
                ..
            })) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Whether the bounds differ by less than 1.5 percent. The search ends there.
const fn is_close(low: u64, high: u64) -> bool {
    (high - low) as u128 * 1000 < high as u128 * 15
}
