//! A sender's safeguards against the sequencer: a cap on the gas price, and the detection of finality certificates.
//!
//! Under version 3 of the peg's rules, a block is final only with the operators' certificate.

use std::{
    env,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The environment variable with the highest price of gas, in wei.
pub(crate) const MAX_GAS_PRICE_ENV: &str = "WARPLINE_MAX_GAS_PRICE";
/// The default cap under version 3 of the peg's rules, in wei: 100 times the usual tip, or 105 satoshis for a payment.
#[doc(hidden)]
pub const USUAL_CAP: u128 = 50_000_000;
/// How long the answer "no certificates" is cached. A chain can upgrade to version 3 while its clients run.
const NEGATIVE_TTL: Duration = Duration::from_secs(10);

/// The cap that the user has set for all chains, in wei. Programs call this at their start, to refuse a wrong value.
#[doc(hidden)]
pub fn chosen_gas_cap() -> Result<Option<u128>, String> {
    let Some(text) = env::var_os(MAX_GAS_PRICE_ENV).filter(|it| !it.is_empty()) else {
        return Ok(None);
    };
    let cap =
        text.to_str().and_then(|it| it.trim().replace('_', "").parse().ok()).filter(|it| *it > 0);
    cap.map(Some).ok_or_else(|| {
        format!("{MAX_GAS_PRICE_ENV}: expected a positive number of wei, such as {USUAL_CAP}")
    })
}

/// Caches whether the peg's operators sign finality certificates for the chain's blocks.
///
/// `true` never expires, so a node cannot later make the sender trust a block without a certificate.
#[derive(Debug, Default)]
pub(crate) struct CertificateSupport(Mutex<Option<(bool, Instant)>>);

impl CertificateSupport {
    pub(crate) fn get(&self) -> Option<bool> {
        self.0
            .lock()
            .filter(|(has_certificates, checked_at)| {
                *has_certificates || checked_at.elapsed() < NEGATIVE_TTL
            })
            .map(|it| it.0)
    }

    pub(crate) fn set(&self, has_certificates: bool) {
        let mut cached = self.0.lock();
        *cached = Some((has_certificates || cached.is_some_and(|it| it.0), Instant::now()));
    }
}
