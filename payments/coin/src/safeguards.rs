//! A sender's safeguards against the sequencer: a cap on the gas price, the detection of finality certificates, and
//! the check of a node's chain.
//!
//! Under version 3 of the peg's rules, a block is final only with the operators' certificate.

use std::{
    env,
    error::Error,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::ChainNode;

/// The environment variable with the highest price of gas, in wei.
pub(crate) const MAX_GAS_PRICE_ENV: &str = "WARPLINE_MAX_GAS_PRICE";
/// The default cap under version 3 of the peg's rules, in wei: 100 times the usual tip, or 105 satoshis for a payment.
pub const USUAL_CAP: u128 = 50_000_000;
/// How long the answer "no certificates" is cached. A chain can upgrade to version 3 while its clients run.
const NEGATIVE_TTL: Duration = Duration::from_secs(10);

/// The cap that the user has set for all chains, in wei. Programs call this at their start, to refuse a wrong value.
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

type Verdict = Result<(), Box<dyn Error + Send + Sync>>;

/// Decides whether a node serves the expected chain, and remembers a success.
pub(crate) struct IdentityCheck {
    check: Box<dyn Fn(&ChainNode) -> Verdict + Send + Sync>,
    /// Guards no other memory, so its ordering is relaxed.
    has_passed: AtomicBool,
}

impl IdentityCheck {
    pub(crate) fn new(check: impl Fn(&ChainNode) -> Verdict + Send + Sync + 'static) -> Self {
        Self { check: Box::new(check), has_passed: AtomicBool::new(false) }
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Relaxed)
    }

    pub(crate) fn run(&self, node: &ChainNode) -> Verdict {
        (self.check)(node)?;
        self.has_passed.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn forget(&self) {
        self.has_passed.store(false, Ordering::Relaxed);
    }
}
