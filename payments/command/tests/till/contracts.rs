//! `till contracts` prints fixed sets of accounts, because each change gives a chain another genesis hash.

use std::path::Path;

use bitcoin::hashes::{Hash as _, sha256};
use serde_json::Value;
use warpline_contracts::payment_accounts_v2;

use crate::{printed, till};

#[test]
fn the_default_is_the_output_of_the_releases() {
    const RELEASED: &str = "bcec13c6e8e3524e213a502513b0d233642c17351eeab4df101bce4208433c15";
    for (args, warns) in [(&["contracts"][..], true), (&["contracts", "--set", "1"], false)] {
        let output = till(Path::new("."), args);
        assert!(output.status.success());
        assert_eq!(sha256::Hash::hash(&output.stdout).to_string(), RELEASED);
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("--set 2"), warns);
    }
}

#[test]
fn a_new_chain_chooses_the_second_set() {
    let state: Value = printed(Path::new("."), &["contracts", "--set", "2"]).parse().unwrap();
    for (address, code) in payment_accounts_v2() {
        assert_eq!(state["accounts"][address.to_string()]["code"], code.to_string());
    }
    for args in [&["contracts", "--set=3"][..], &["contracts", "--set=2", "--issued-money"]] {
        assert_eq!(till(Path::new("."), args).status.code(), Some(2));
    }
}
