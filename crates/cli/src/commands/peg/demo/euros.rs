//! The demo's issued euros, and their confidential pool. The demo's shop takes both.

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolCall as _, SolValue as _};
use anyhow::anyhow;
use serde_json::{Value, json};
use warpline_coin::{
    confidential::{parse_view_key, registration},
    issued::IssuedMoney::{allowCall, issueCall},
};
use warpline_contracts::{CONFIDENTIAL_MONEY, issued_money};
use warpline_limits::FileLimit;
use warpline_peg_command::test_accounts;

use super::{
    chain,
    market::{COINS, Step},
    parts::Parts,
};

pub(super) const AUDITOR_KEY: &str = "keys/auditor.key";
const VIEW_KEY: &str = "keys/merchant.view";
/// In cents: what each test account gets, and both limits of the pool.
const POCKET: u64 = 50_000;
const LIMIT: u64 = 100_000_000;

pub(super) struct Euros {
    pub(super) token: Address,
    pub(super) pool: Address,
    merchant: Address,
}

impl Euros {
    /// The addresses follow from the issuer's fourth and fifth nonce. `None` for a folder of an earlier release.
    pub(super) fn of(parts: &Parts, issuer: Address) -> anyhow::Result<Option<Self>> {
        let merchant = parts
            .folder
            .join(AUDITOR_KEY)
            .exists()
            .then(|| chain::key(parts, "merchant"))
            .transpose()?;
        Ok(merchant.map(|it| Self {
            token: issuer.create(3),
            pool: issuer.create(4),
            merchant: it.address,
        }))
    }

    /// Deploys both contracts, and gives out euros.
    pub(super) fn steps(&self, parts: &Parts) -> anyhow::Result<Vec<Step>> {
        let auditor = parse_view_key(&FileLimit::KEY.read_text(parts.folder.join(AUDITOR_KEY))?)
            .map_err(|it| anyhow!(it))?;
        let arguments = (self.token, registration(&auditor), LIMIT, LIMIT).abi_encode_params();
        let codes = [
            issued_money("Test euro", "EUR", 2, true).into(),
            [&CONFIDENTIAL_MONEY.bytecode[..], &arguments].concat(),
        ];
        let issues = test_accounts()
            .map(|it| issueCall { to: it.address, amount: U256::from(POCKET) }.abi_encode());
        let calls = issues.into_iter().chain([allowCall { account: self.merchant }.abi_encode()]);
        let mut steps = codes.map(|it| (alloy_primitives::TxKind::Create, U256::ZERO, it)).to_vec();
        steps.extend(calls.map(|it| (self.token.into(), U256::ZERO, it)));
        steps.push((self.merchant.into(), warpline_coin::wei(COINS / 100), Vec::new()));
        Ok(steps)
    }

    /// Lets the merchant receive confidential payments.
    pub(super) fn register(&self, parts: &Parts, rpc: &str) -> anyhow::Result<()> {
        parts
            .run(&format!(
                "confidential view-key {VIEW_KEY} --key keys/merchant.key --pool {} --rpc {rpc}",
                self.pool
            ))
            .map(drop)
    }

    /// The shop's `[[chain.tokens]]`.
    pub(super) fn settings(&self) -> Value {
        json!([
            { "address": self.token, "currency": "EUR", "receiver": self.merchant },
            { "address": self.pool, "currency": "EUR", "receiver": self.merchant, "view_key": format!("../{VIEW_KEY}") },
        ])
    }
}
