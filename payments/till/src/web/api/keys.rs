//! Making, listing and revoking API keys.

use axum::{
    Json,
    extract::{Path, State},
};
use serde_json::{Value, json};
use warpline_money::Msat;

use super::{ApiResult, Caller, error::ApiError, params::Params};
use crate::{
    KeyInfo, Permission, Shop,
    shop::{keys::key_id, rights::Key},
};

/// Makes a key that allows no more than the caller's.
pub(super) async fn create(
    caller: Caller,
    State(shop): State<Shop>,
    mut request: Params,
) -> ApiResult {
    caller.require(Permission::Manage)?;
    let (label, names) = (request.required("label")?, request.list::<String>("permissions")?);
    // In satoshis. BTCPay Server lacks this field.
    let max_per_day = request.get("maxPerDay")?.map(Msat::from_sat);
    request.deny_unknown()?;
    let mut key = Key::from(KeyInfo { label, permissions: Vec::new(), max_per_day });
    for name in &names {
        key.allow(name).map_err(|error| ApiError::invalid("permissions", error))?;
    }
    key.rights().into_iter().try_for_each(|right| caller.require(right))?;
    if names.is_empty() {
        let expected = "expected `sell`, `view`, `manage`, `pay`, `release` or `audit`";
        return Err(ApiError::invalid("permissions", expected));
    }
    // A caller with a daily limit may make no key that orders payments. Otherwise it could multiply
    // its limit by making more keys.
    if caller.info.max_per_day.is_some() && key.can_order() {
        return Err(ApiError::Forbidden(Permission::Pay.into()));
    }
    if key.lacks_limit() {
        let problem = "a key that sends money needs a daily limit in satoshis: `maxPerDay`, or \
                       `--max-per-day` of `till key`";
        return Err(ApiError::invalid("maxPerDay", problem));
    }
    // List the other keys with this label, because the caller may believe that the new key replaces
    // them.
    let others = shop.keys_with_ids()?.into_iter();
    let others = others.filter(|(_, it)| it.info.label == key.info.label);
    let others: Vec<_> = others.map(|(id, _)| id).collect();
    let secret = shop.create_key_for(key, &caller.key).await?.ok_or(ApiError::NoKey)?;
    let mut document = with_secret(&secret, &shop.find_key(&secret)?.ok_or(ApiError::NoKey)?);
    document["othersWithLabel"] = json!(others);
    Ok(document)
}

/// Checks that the caller may revoke the key with this `id`.
fn check_manages(caller: &Caller, shop: &Shop, id: &str) -> Result<(), ApiError> {
    caller.require(Permission::Manage)?;
    let found = shop.keys_with_ids()?.into_iter().find(|(other, _)| other == id);
    let (_, other) = found.ok_or(ApiError::NotFound("key"))?;
    // The caller needs every right of the other key. Otherwise a thief with the web shop's key
    // could revoke the merchant's stronger keys.
    other.rights().into_iter().try_for_each(|right| caller.require(right))
}

/// BTCPay Server has only the fields `label` and `permissions`.
fn describe(id: &str, key: &Key) -> Value {
    json!({
        "id": id,
        "label": key.info.label,
        "permissions": key.btcpay_names(),
        "allows": key.rights().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "maxPerDay": key.info.max_per_day.map(Msat::sat_ceil),
        "madeBy": key.made_by,
        "doubts": key.doubts(),
    })
}

fn with_secret(secret: &str, key: &Key) -> Json<Value> {
    let mut document = describe(&key_id(secret), key);
    document["apiKey"] = json!(secret);
    Json(document)
}

pub(super) async fn current(caller: Caller) -> Json<Value> {
    with_secret(&caller.key, &caller.rights)
}

/// Lists the keys without their secrets. BTCPay Server has no such request.
pub(super) async fn list(caller: Caller, State(shop): State<Shop>) -> ApiResult {
    caller.require(Permission::Manage)?;
    let mut keys = shop.keys_with_ids()?;
    keys.sort_by(|(_, a), (_, b)| a.info.label.cmp(&b.info.label));
    Ok(Json(keys.iter().map(|(id, key)| describe(id, key)).collect()))
}

pub(super) async fn revoke_current(
    caller: Caller,
    State(shop): State<Shop>,
) -> Result<(), ApiError> {
    shop.revoke_key(key_id(&caller.key), caller.info.label).await?;
    Ok(())
}

/// Revokes the key whose secret or `id` is in the path, and the keys that it has made.
pub(super) async fn revoke(
    caller: Caller,
    State(shop): State<Shop>,
    Path(key): Path<String>,
) -> Result<(), ApiError> {
    // Revoking by secret needs no permission: its holder could also authenticate with it, and call
    // `DELETE /api-keys/current`.
    let id = if shop.check_key(&key)?.is_some() {
        key_id(&key)
    } else {
        check_manages(&caller, &shop, &key)?;
        if shop.is_own_key(&key)? {
            return Err(ApiError::invalid("key", crate::shop::keys::OWN_KEY_STAYS));
        }
        key
    };
    shop.revoke_key(id, caller.info.label).await?;
    Ok(())
}
