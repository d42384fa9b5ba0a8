//! A multisig of two owners, from the compiled contracts in Safe's own package.

use std::fs;

use alloy_primitives::{Address, B256, Bytes, TxKind, U256};
use alloy_sol_types::{SolCall, SolValue as _, sol};
use serde_json::Value;
use warpline_coin::{
    ChainNode,
    outbox::{Call, Calls},
};
use warpline_primitives::Key;
use warpline_testkit::wait_for;

const ARTIFACTS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../dev/tools/node_modules/@safe-global/safe-smart-account/build/artifacts/contracts"
);

sol! {
    function setup(address[], uint256, address, bytes, address, address, uint256, address);
    function nonce() returns (uint256);
    function getMessageHash(bytes) returns (bytes32);
    function getTransactionHash(address, uint256, bytes, uint8, uint256, uint256, uint256, address, address, uint256) returns (bytes32);
    function execTransaction(address, uint256, bytes, uint8, uint256, uint256, uint256, address, address, bytes);
}

/// An account with coins, which waits for the success of each transaction.
pub(super) struct Sender(pub(super) ChainNode, pub(super) Key);

impl Sender {
    fn confirm(&self, sent: B256) {
        assert!(
            wait_for("a final block", || self.0.wait(sent, Default::default()).unwrap())
                .has_succeeded()
        );
    }

    pub(super) fn deploy(&self, code: Bytes) -> Address {
        let nonce = self.0.transactions_of(self.1.address, "pending").unwrap();
        let creation = Call::new(TxKind::Create, U256::ZERO, code);
        self.confirm(Calls::in_memory(self.0.clone(), self.1).send(creation).unwrap());
        self.1.address.create(nonce)
    }

    pub(super) fn send(&self, to: Address, call: &impl SolCall) {
        self.confirm(self.0.send(&self.1, to, U256::ZERO, call.abi_encode().into()).unwrap());
    }

    pub(super) fn view<C: SolCall>(&self, to: Address, call: &C) -> C::Return {
        self.0.view(to, call, self.0.latest().unwrap().hash).unwrap()
    }
}

pub(super) struct Safe {
    pub(super) address: Address,
    pub(super) sender: Sender,
    owners: [Key; 2],
}

impl Safe {
    pub(super) fn deploy(sender: Sender) -> Self {
        let deploy = |folder: &str, name: &str, arguments: &[u8]| {
            let file = fs::read(format!("{ARTIFACTS}/{folder}/{name}.sol/{name}.json"))
                .expect("run dev/install-tools");
            let artifact: Value = serde_json::from_slice(&file).unwrap();
            let code: Bytes = artifact["bytecode"].as_str().unwrap().parse().unwrap();
            sender.deploy([&code[..], arguments].concat().into())
        };
        let handler = deploy("handler", "CompatibilityFallbackHandler", &[]);
        let address = deploy("proxies", "SafeProxy", &deploy(".", "Safe", &[]).abi_encode());
        let mut owners = [1, 2].map(|it| Key::new(B256::repeat_byte(it)));
        owners.sort_by_key(|it| it.address);
        let (accounts, none) = (owners.iter().map(|it| it.address).collect(), Address::ZERO);
        sender.send(
            address,
            &setupCall::new((
                accounts,
                U256::from(2),
                none,
                Bytes::new(),
                handler,
                none,
                U256::ZERO,
                none,
            )),
        );
        Self { address, sender, owners }
    }

    fn signatures(&self, hash: B256) -> Bytes {
        self.owners.iter().flat_map(|it| it.sign_hash(hash).as_bytes()).collect()
    }

    /// The signature that the Safe accepts by ERC-1271.
    pub(super) fn sign(&self, digest: B256) -> Bytes {
        self.signatures(self.sender.view(self.address, &getMessageHashCall(digest.into())))
    }

    pub(super) fn execute(&self, to: Address, data: Bytes) {
        let (nonce, zero, none) =
            (self.sender.view(self.address, &nonceCall {}), U256::ZERO, Address::ZERO);
        let hash = self.sender.view(
            self.address,
            &getTransactionHashCall::new((
                to,
                zero,
                data.clone(),
                0,
                zero,
                zero,
                zero,
                none,
                none,
                nonce,
            )),
        );
        self.sender.send(
            self.address,
            &execTransactionCall::new((
                to,
                zero,
                data,
                0,
                zero,
                zero,
                zero,
                none,
                none,
                self.signatures(hash),
            )),
        );
    }

    /// Executes the lines with an address and calldata that a command has printed.
    pub(super) fn execute_printed(&self, output: &str) {
        for (to, data) in output.lines().filter_map(|it| it.split_once(' ')) {
            self.execute(to.parse().unwrap(), data.parse().unwrap());
        }
    }
}
