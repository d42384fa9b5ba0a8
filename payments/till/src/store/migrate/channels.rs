//! The migration to version 10 for payment channels that are still in JSON. All channels are in postcard afterwards.
//!
//! Postcard stores no names, so the order and the types of these fields are the format.

use alloy_primitives::{Address, B256, Bytes, aliases::U40};
use redb::WriteTransaction;
use serde::{Deserialize, Serialize};

use super::rows::{self, Table};
use crate::store::StoreError;

const CHANNELS: Table<[u8; 32]> = Table::new("channels");

#[derive(Serialize, Deserialize)]
struct Channel {
    config: Config,
    charged: u128,
    signed: u128,
    signature: Bytes,
    on_chain: OnChain,
    seen_at: u64,
    owed_since: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    payer: Address,
    payer_authorizer: Address,
    receiver: Address,
    receiver_authorizer: Address,
    token: Address,
    withdraw_delay: U40,
    salt: B256,
}

#[derive(Serialize, Deserialize)]
struct OnChain {
    balance: u128,
    claimed: u128,
    leaving: u128,
    leaving_since: u64,
    refunds: u64,
}

pub(super) fn compact(transaction: &WriteTransaction) -> Result<(), StoreError> {
    // An entry in postcard starts with 20, the length of an address, so it is no JSON.
    rows::replace(transaction, CHANNELS, |entry| {
        postcard::to_vec(&serde_json::from_slice::<Channel>(entry).ok()?).ok()
    })
}
