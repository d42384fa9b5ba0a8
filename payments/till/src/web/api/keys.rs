//! Making, listing and revoking keys.

use axum::{
    Json,
    extract::{Path, State},
};
use serde_json::{Value, json};
use warpline_money::Msat;

use super::{Answer, Caller, error::ApiError, members::Members};
use crate::{
    KeyInfo, Permission, Shop,
    shop::{keys::key_id, rights::Key},
};

/// Makes a key that allows no more than the caller's.
pub(super) async fn create(
    caller: Caller,
    State(shop): State<Shop>,
    mut request: Members,
) -> Answer {
    caller.can(Permission::Manage)?;
    let (label, names) = (request.need("label")?, request.list::<String>("permissions")?);
    // In satoshis. This member is ours.
    let max_per_day = request.get("maxPerDay")?.map(Msat::from_sat);
    // A misspelt limit would be none.
    request.end()?;
    let mut key = Key::from(KeyInfo { label, permissions: Vec::new(), max_per_day });
    for name in &names {
        key.allow(name).map_err(|error| ApiError::invalid("permissions", error))?;
    }
    key.rights().into_iter().try_for_each(|right| caller.can(right))?;
    if names.is_empty() {
        let expected = "expected `sell`, `view`, `manage`, `pay` or `release`";
        return Err(ApiError::invalid("permissions", expected));
    }
    // Several keys could send several times the limit.
    let can_order = key.rights().iter().any(|right| right.permission() == Permission::Pay);
    if caller.info.max_per_day.is_some() && can_order {
        return Err(ApiError::Forbidden(Permission::Pay.into()));
    }
    // This member is ours too. The caller may believe that the new key replaces them.
    let others = shop.keys_with_ids()?.into_iter();
    let others = others.filter(|(_, it)| it.info.label == key.info.label);
    let others: Vec<_> = others.map(|(id, _)| id).collect();
    let secret = shop.create_key_by(key.clone(), Some(caller.info.label)).await?;
    let mut document = with_secret(&secret, &key);
    document["othersWithLabel"] = json!(others);
    Ok(document)
}

/// The members `id`, `allows` and `maxPerDay` are ours.
fn describe(id: &str, key: &Key) -> Value {
    json!({
        "id": id,
        "label": key.info.label,
        "permissions": key.btcpay_names(),
        "allows": key.rights().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "maxPerDay": key.info.max_per_day.map(Msat::sat_ceil),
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
pub(super) async fn list(caller: Caller, State(shop): State<Shop>) -> Answer {
    caller.can(Permission::Manage)?;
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

/// Revokes the key whose secret or `id` is in the path.
pub(super) async fn revoke(
    caller: Caller,
    State(shop): State<Shop>,
    Path(key): Path<String>,
) -> Result<(), ApiError> {
    // The holder of a secret can revoke it as the current key anyway.
    let id = if shop.check_key(&key)?.is_some() {
        key_id(&key)
    } else {
        caller.can(Permission::Manage)?;
        let found = shop.keys_with_ids()?.into_iter().find(|(id, _)| *id == key);
        let (id, other) = found.ok_or(ApiError::NotFound("key"))?;
        // Otherwise a thief with the web shop's key could lock the merchant out.
        other.rights().into_iter().try_for_each(|right| caller.can(right))?;
        id
    };
    shop.revoke_key(id, caller.info.label).await?;
    Ok(())
}
