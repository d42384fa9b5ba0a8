//! Making, listing and revoking keys.

use axum::{
    Json,
    extract::{Path, State},
};
use serde_json::{Value, json};
use warpline_money::Msat;

use super::{Answer, Caller, error::ApiError, members::Members};
use crate::{KeyInfo, Permission, SHOP_ID, Shop, shop::keys::key_id};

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
    let wanted = names.iter().map(|name| permission(name)).collect::<Result<Vec<_>, _>>()?;
    let permissions: Vec<_> =
        Permission::ALL.into_iter().filter(|it| wanted.contains(it)).collect();
    permissions.iter().try_for_each(|permission| caller.can(*permission))?;
    if permissions.is_empty() {
        let expected = "expected `sell`, `view`, `manage`, `pay` or `release`";
        return Err(ApiError::invalid("permissions", expected));
    }
    // Several keys could send several times the limit.
    if caller.info.max_per_day.is_some() && permissions.contains(&Permission::Pay) {
        return Err(ApiError::Forbidden(Permission::Pay));
    }
    let info = KeyInfo { label, permissions, max_per_day };
    // This member is ours too. The caller may believe that the new key replaces them.
    let others = shop.keys_with_ids()?.into_iter().filter(|(_, it)| it.label == info.label);
    let others: Vec<_> = others.map(|(id, _)| id).collect();
    let mut document =
        with_secret(&shop.create_key_by(info.clone(), Some(caller.info.label)).await?, &info);
    document["othersWithLabel"] = json!(others);
    Ok(document)
}

/// Reads our name of a permission, or one of BTCPay Server, which can end with the store.
fn permission(name: &str) -> Result<Permission, ApiError> {
    let name = name.strip_suffix(SHOP_ID).and_then(|it| it.strip_suffix(':')).unwrap_or(name);
    match Permission::ALL.into_iter().find(|it| it.btcpay_names().contains(&name)) {
        Some(permission) => Ok(permission),
        None => name.parse().map_err(|error| ApiError::invalid("permissions", error)),
    }
}

/// The members `id`, `allows` and `maxPerDay` are ours.
fn describe(id: &str, info: &KeyInfo) -> Value {
    let names = info.permissions.iter().flat_map(|it| it.btcpay_names());
    json!({
        "id": id,
        "label": info.label,
        "permissions": names.collect::<Vec<_>>(),
        "allows": info.permissions,
        "maxPerDay": info.max_per_day.map(Msat::sat_ceil),
    })
}

fn with_secret(key: &str, info: &KeyInfo) -> Json<Value> {
    let mut document = describe(&key_id(key), info);
    document["apiKey"] = json!(key);
    Json(document)
}

pub(super) async fn current(caller: Caller) -> Json<Value> {
    with_secret(&caller.key, &caller.info)
}

/// Lists the keys without their secrets. BTCPay Server has no such request.
pub(super) async fn list(caller: Caller, State(shop): State<Shop>) -> Answer {
    caller.can(Permission::Manage)?;
    let mut keys = shop.keys_with_ids()?;
    keys.sort_by(|(_, a), (_, b)| a.label.cmp(&b.label));
    Ok(Json(keys.iter().map(|(id, info)| describe(id, info)).collect()))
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
        let (id, info) = found.ok_or(ApiError::NotFound("key"))?;
        // Otherwise a thief with the web shop's key could lock the merchant out.
        info.permissions.iter().try_for_each(|permission| caller.can(*permission))?;
        id
    };
    shop.revoke_key(id, caller.info.label).await?;
    Ok(())
}
