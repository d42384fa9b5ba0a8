//! What a sender does not leave to the sequencer: the highest price of gas, and when a transaction counts.

use std::{
    env,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The environment variable with the highest price of gas, in wei.
pub(crate) const MAX_GAS_PRICE: &str = "WARPLINE_MAX_GAS_PRICE";
/// The cap on a sidechain of version 3, in wei: 100 times the usual tip, or 105 satoshis for a payment.
#[doc(hidden)]
pub const USUAL_CAP: u128 = 50_000_000;
/// A chain can get version 3 while its clients run.
const ASK_AGAIN: Duration = Duration::from_secs(10);

/// The cap that the user has set for all chains, in wei. Programs call this at their start, to refuse a wrong value.
#[doc(hidden)]
pub fn chosen_gas_cap() -> Result<Option<u128>, String> {
    let Some(text) = env::var_os(MAX_GAS_PRICE).filter(|it| !it.is_empty()) else {
        return Ok(None);
    };
    let cap =
        text.to_str().and_then(|it| it.trim().replace('_', "").parse().ok()).filter(|it| *it > 0);
    cap.map(Some).ok_or_else(|| {
        format!("{MAX_GAS_PRICE}: expected a positive number of wei, such as {USUAL_CAP}")
    })
}

/// Remembers whether the operators of a chain countersign its blocks. That never ends.
#[derive(Debug, Default)]
pub(crate) struct Countersigned(Mutex<Option<(bool, Instant)>>);

impl Countersigned {
    pub(crate) fn get(&self) -> Option<bool> {
        self.0
            .lock()
            .filter(|(is_true, asked)| *is_true || asked.elapsed() < ASK_AGAIN)
            .map(|it| it.0)
    }

    pub(crate) fn note(&self, is_true: bool) {
        let mut known = self.0.lock();
        *known = Some((is_true || known.is_some_and(|it| it.0), Instant::now()));
    }
}
