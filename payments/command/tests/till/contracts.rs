//! `till contracts` prints fixed sets of accounts, because each change gives a chain another genesis hash.
//! The paywall refuses them, and other accounts without a key, as its receiver.

use std::path::Path;

use alloy_primitives::Address;
use bitcoin::hashes::{Hash as _, sha256};
use serde_json::Value;
use warpline_coin::issued::sub_address;
use warpline_contracts::{SAT_ADDRESS, payment_accounts};

use crate::{printed, till};

#[test]
fn the_first_set_rebuilds_an_old_chain() {
    const RELEASED: &str = "bcec13c6e8e3524e213a502513b0d233642c17351eeab4df101bce4208433c15";
    let state = printed(Path::new("."), &["contracts", "--set", "1"]);
    assert_eq!(sha256::Hash::hash(state.as_bytes()).to_string(), RELEASED);
}

#[test]
fn a_new_chain_gets_the_newest_set() {
    let state = printed(Path::new("."), &["contracts"]);
    assert_eq!(state, printed(Path::new("."), &["contracts", "--set", "2"]));
    let state: Value = state.parse().unwrap();
    for (address, code) in payment_accounts() {
        assert_eq!(state["accounts"][address.to_string()]["code"], code.to_string());
    }
    for args in [&["contracts", "--set=3"][..], &["contracts", "--set=2", "--issued-money"]] {
        assert_eq!(till(Path::new("."), args).status.code(), Some(2));
    }
}

#[test]
fn an_address_without_an_owner_is_refused() {
    let gate =
        "gate --price 5sat --upstream http://127.0.0.1:1 --chain http://127.0.0.1:1 --receiver";
    let mistyped = "0x3C44CdDdB6a900fa2b585dd299e03d12FA4298BC";
    for (address, expected) in [
        (mistyped.to_owned(), "checksum"),
        (Address::ZERO.to_string(), "nobody has the key"),
        (SAT_ADDRESS.to_string(), "nobody has the key"),
        (sub_address(1, [0; 6]).to_string(), "nobody has the key"),
    ] {
        let output = till(Path::new("."), &Vec::from_iter(gate.split(' ').chain([&*address])));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(expected), "{error}");
    }
}
