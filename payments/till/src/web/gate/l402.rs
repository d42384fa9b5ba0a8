//! The challenge and the credential of L402 (github.com/lightninglabs/L402, version 0).
//!
//! The token is a macaroon. Its identifier has a version, the payment hash, and 32 random bytes.
//! The root key is stored with the shop's invoice for that hash. The token must not reveal that
//! invoice's identifier: the paywall (gate) accepts the identifier as a browser's cookie, which
//! would bypass all caveats.

use axum::http::{HeaderMap, header::AUTHORIZATION};
use bitcoin::{
    hashes::{Hash as _, sha256},
    hex::FromHex as _,
};

use super::macaroon::Macaroon;
use crate::{LightningRequest, Record, Shop, ledger::record, store::StoreError};

const VERSION: [u8; 2] = [0, 0];
/// The name of the gate in the caveat `services`.
const SERVICE: &str = "till";

/// What a credential proves.
pub(super) enum Proof {
    /// This invoice was paid.
    Paid(Box<Record>),
    /// The token is authentic, but a caveat has expired.
    Expired,
    /// The credential proves nothing, for this reason.
    Wrong(&'static str),
}

/// The value of `WWW-Authenticate` for a Lightning invoice.
pub(super) fn challenge(root_key: &[u8; 32], request: &LightningRequest) -> String {
    let token_id: [u8; 32] = rand::random();
    let identifier = [&VERSION[..], request.payment_hash.as_byte_array(), &token_id].concat();
    let caveats = vec![format!("services={SERVICE}:0").into_bytes()];
    let (token, invoice) = (Macaroon::new(root_key, identifier, caveats).encode(), &request.bolt11);
    // Older clients, such as aperture's, need `macaroon` and `invoice` as the first two parameters.
    format!(r#"L402 macaroon="{token}", invoice="{invoice}", version="0", token="{token}""#)
}

/// The token and the preimage in the header `Authorization`.
pub(super) fn credential(headers: &HeaderMap) -> Option<(&str, &str)> {
    headers.get_all(AUTHORIZATION).iter().find_map(|value| {
        let (scheme, credential) = value.to_str().ok()?.split_once(' ')?;
        let is_l402 = ["L402", "LSAT"].iter().any(|name| scheme.eq_ignore_ascii_case(name));
        credential.trim().split_once(':').filter(|_| is_l402)
    })
}

/// Checks a credential. The preimage is the proof, because the payer has it a moment before the
/// shop has recorded the payment.
pub(super) fn check(shop: &Shop, token: &str, preimage: &str) -> Result<Proof, StoreError> {
    const UNPAID: Proof = Proof::Wrong("The preimage does not belong to a token of this gate.");
    let Ok(preimage) = <[u8; 32]>::from_hex(preimage) else { return Ok(UNPAID) };
    let hash = sha256::Hash::hash(&preimage);
    let Some(record) = record::get_by_payment_hash(&shop.store().read()?, hash)? else {
        return Ok(UNPAID);
    };
    let Some(root_key) = &record.options.root_key else {
        // An invoice without a root key is from an earlier release, whose token was the invoice's
        // identifier.
        return Ok(if token.parse() == Ok(record.id) {
            Proof::Paid(record.into())
        } else {
            UNPAID
        });
    };
    let is_real = |macaroon: &Macaroon| macaroon.is_signed_by(root_key);
    let Some(macaroon) = Macaroon::decode(token).filter(is_real) else {
        return Ok(Proof::Wrong("The token is damaged, or belongs to another payment."));
    };
    let mut caveats = macaroon.caveats.iter();
    let rejection = caveats.find_map(|caveat| rejection(caveat, preimage, shop.now().time));
    Ok(rejection.unwrap_or_else(|| Proof::Paid(record.into())))
}

/// Why a caveat forbids a request at the Unix time `now`. The specification skips unknown caveats.
/// The gate rejects them, because their author relies on the attenuation.
fn rejection(caveat: &[u8], preimage: [u8; 32], now: u64) -> Option<Proof> {
    let caveat = String::from_utf8_lossy(caveat);
    let (condition, value) = caveat.split_once('=').unwrap_or_default();
    let (condition, value) = (condition.trim(), value.trim());
    let wrong_unless = |is_met: bool, reason| (!is_met).then_some(Proof::Wrong(reason));
    match condition {
        "preimage" => wrong_unless(
            <[u8; 32]>::from_hex(value) == Ok(preimage),
            "A caveat of the token has another preimage.",
        ),
        "services" => wrong_unless(
            value.split(',').any(|service| service.trim().split(':').next() == Some(SERVICE)),
            "A caveat limits the token to other services.",
        ),
        _ if condition.ends_with("valid_until") => match value.parse::<u64>() {
            Ok(end) => (now >= end).then_some(Proof::Expired),
            Err(_) => Some(Proof::Wrong("The caveat `valid_until` needs a time in Unix seconds.")),
        },
        _ => Some(Proof::Wrong(
            "The gate obeys only the caveats `services`, `preimage` and `till_valid_until`.",
        )),
    }
}
