//! Why another operator gives no signature: an error message, and a machine-readable code for the
//! proposer.
//!
//! A code is only a hint, because a peer can lie. The proposer may retry with another fee rate, but
//! only within its own limits.

use std::fmt;

use serde::{Deserialize, Serialize};
use warpline_peg::Refusal;

/// The JSON fields beside `error` in an error response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
pub(crate) enum RefusalCode {
    /// The peer signs only fee rates in this range.
    FeeRate { min_sat_per_kwu: u64, max_sat_per_kwu: u64 },
    /// The peer's node seems to have other blocks.
    OtherBranch,
    /// The peer's `peg.toml` has a version without finality votes.
    OtherRules,
    /// Any other cause, or a code of a later release.
    #[serde(other)]
    Other,
}

impl RefusalCode {
    pub(crate) fn of(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::FeeRate { min, max, .. } => Self::FeeRate {
                min_sat_per_kwu: min.to_sat_per_kwu(),
                max_sat_per_kwu: max.to_sat_per_kwu(),
            },
            Refusal::Anchor { .. } => Self::OtherBranch,
            _ => Self::Other,
        }
    }
}

/// A peer has refused, has not answered, or has sent an unusable signature.
#[derive(Debug)]
pub struct PeerError {
    pub(crate) message: String,
    pub(crate) code: RefusalCode,
}

impl PeerError {
    /// Reads the code in the `body` of a refusal.
    pub(crate) fn read(message: String, body: &[u8]) -> Self {
        // A reverse proxy in front of the peer answers without a code.
        Self { message, code: serde_json::from_slice(body).unwrap_or(RefusalCode::Other) }
    }
}

impl From<String> for PeerError {
    fn from(message: String) -> Self {
        Self { message, code: RefusalCode::Other }
    }
}

/// The refusals of one round.
#[derive(Debug)]
pub struct PeerErrors(pub(crate) Vec<PeerError>);

impl PeerErrors {
    pub(crate) fn codes(&self) -> impl Iterator<Item = RefusalCode> {
        self.0.iter().map(|it| it.code)
    }
}

impl fmt::Display for PeerErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let messages: Vec<_> = self.0.iter().map(|it| it.message.as_str()).collect();
        f.write_str(&messages.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FEE: &str = "the fee rate must be between 300 and 1500 sat/kwu, found 5000";

    #[test]
    fn only_the_code_of_a_refusal_counts() {
        let range = RefusalCode::FeeRate { min_sat_per_kwu: 300, max_sat_per_kwu: 1_500 };
        let coded =
            r#"{"error":"no","code":"fee_rate","min_sat_per_kwu":300,"max_sat_per_kwu":1500}"#;
        for (message, body, expected) in [
            ("no", coded, range),
            ("no", r#"{"error":"no","code":"other_branch"}"#, RefusalCode::OtherBranch),
            (FEE, r#"{"code":"of_a_later_release","more":1}"#, RefusalCode::Other),
            ("no", r#"{"error":"no","code":"other_rules"}"#, RefusalCode::OtherRules),
            (FEE, "{}", RefusalCode::Other),
            ("Bad Gateway", "<html>", RefusalCode::Other),
        ] {
            assert_eq!(
                PeerError::read(message.to_owned(), body.as_bytes()).code,
                expected,
                "{body}"
            );
        }
    }
}
