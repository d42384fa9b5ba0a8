//! A development node with the contracts.

use alloy_primitives::{Address, B256, Bytes, U256, b256};
use alloy_sol_types::{SolCall as _, sol};
use serde_json::{Value, json};
use warpline_contracts::{SAT_ADDRESS, accounts_json, payment_accounts_v1};
use warpline_primitives::Key;
use warpline_regtest::DevNode;
use warpline_voucher::Chain;

sol! {
    function balanceOf(address account) external view returns (uint256);
}

/// The keys of the accounts that the node gives coins.
pub(crate) const KEYS: [B256; 3] = [
    b256!("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"),
    b256!("0x59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d"),
    b256!("0x5de4111afa1a4b94908f83103eb1f1706367c2e68ca870fc3fb9a804cdab365a"),
];

/// A running node.
pub(crate) struct Node {
    dev: DevNode,
    pub(crate) url: String,
}

impl Node {
    /// Starts a node.
    pub(crate) fn start() -> Self {
        warpline_harness::set_deadline();
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state.json");
        std::fs::write(
            &state,
            format!("{{ \"accounts\": {} }}", accounts_json(payment_accounts_v1())),
        )
        .unwrap();
        // The lowest fee of a chain whose coin is bitcoin.
        let options =
            ["--base-fee", "500000", "--no-priority-fee", "--load-state", state.to_str().unwrap()];
        let dev = DevNode::spawn(&options).unwrap();
        Self { url: dev.url().to_owned(), dev }
    }

    /// Connects with the account `index`.
    pub(crate) fn chain(&self, index: usize) -> Chain {
        Chain::connect(warpline_coin::ChainNode::new(&self.url), Key::new(KEYS[index])).unwrap()
    }

    /// Lets time pass on the chain.
    pub(crate) fn advance(&self, seconds: u64) {
        self.ask("evm_increaseTime", json!([seconds]));
        self.ask("evm_mine", json!([]));
    }

    /// Sends a transaction of one of the node's accounts. `false` if the contract refuses it.
    pub(crate) fn send(&self, from: Address, to: Address, wei: U256, data: Vec<u8>) -> bool {
        let data = Bytes::from(data);
        let call =
            json!([{ "from": from, "to": to, "value": wei, "data": data, "gas": "0xf4240" }]);
        let hash = self.ask("eth_sendTransaction", call);
        self.ask("eth_getTransactionReceipt", json!([hash]))["status"] == "0x1"
    }

    /// The tokens of an account, in thousandths of a satoshi.
    pub(crate) fn tokens(&self, account: Address) -> u64 {
        let data = Bytes::from(balanceOfCall { account }.abi_encode());
        let answer = self.ask("eth_call", json!([{ "to": SAT_ADDRESS, "data": data }, "latest"]));
        serde_json::from_value::<U256>(answer).unwrap().to()
    }

    pub(crate) fn ask(&self, method: &str, params: Value) -> Value {
        self.dev.ask(method, &params)
    }
}
