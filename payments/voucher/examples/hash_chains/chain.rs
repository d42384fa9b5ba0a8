//! A development chain with the bitcoin token and `HashChains.sol`.

use std::{fs, path::Path, time::Duration};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{Eip712Domain, SolCall, SolValue as _, eip712_domain, sol};
use anyhow::{Result, ensure};
use serde_json::json;
use warpline_coin::ChainNode;
use warpline_contracts::{SAT_ADDRESS, accounts_json, payment_accounts_v1};
use warpline_primitives::Key;
use warpline_regtest::DevNode;
use warpline_solidity::Artifact;

sol! {
    #[derive(Default)]
    struct Terms { uint32 channel; uint64 baseTotal; uint64 unitPrice; uint32 length; bytes32 tip; }
    #[derive(Default)]
    struct Claim { Terms terms; uint8 v; bytes32 r; bytes32 s; uint32 count; bytes32 link; }
    function open(address[] signers, uint64 deposit);
    function claim(Claim[] claims);
    function count() returns (uint32);
    function channels(uint256) returns (address signer, uint64 deposit, address funder, uint64 claimed, uint256 endsAt);
    function approve(address spender, uint256 amount);
    function balanceOf(address owner) returns (uint64);
}

const SELLER: Address = Address::repeat_byte(0x5e);
/// The number of channels that fit into the gas of one transaction.
const AT_ONCE: usize = 64;

/// The account with all coins and tokens.
pub(crate) fn funder() -> Key {
    Key::new(B256::with_last_byte(1))
}

pub(crate) struct Market {
    pub(crate) node: ChainNode,
    pub(crate) contract: Address,
    pub(crate) domain: Eip712Domain,
}

impl Market {
    pub(crate) fn at(url: &str, contract: Address) -> Result<Self> {
        let node = ChainNode::new(url);
        let domain = eip712_domain! { name: "Hash chains", chain_id: node.chain_id()?, verifying_contract: contract, };
        Ok(Self { node, contract, domain })
    }

    /// Starts the chain, and funds a channel for each signer.
    pub(crate) fn open(
        folder: &Path,
        signers: &[Address],
        deposit: u64,
    ) -> Result<(DevNode, Self)> {
        let state = folder.join("state.json");
        fs::write(&state, format!("{{ \"accounts\": {} }}", accounts_json(payment_accounts_v1())))?;
        // At a higher fee, the paywall refuses the deposits as too small.
        let fees = ["--base-fee", "500000", "--no-priority-fee"];
        let dev =
            DevNode::spawn(&[&fees[..], &["--load-state", &state.to_string_lossy()]].concat())?;
        dev.ask("anvil_setBalance", &json!([funder().address, U256::from(u128::MAX)]));
        let code = Artifact::embedded(include_str!("artifacts/HashChains.json")).bytecode;
        let code = Bytes::from([&code[..], &(SAT_ADDRESS, SELLER).abi_encode()].concat());
        let market = Self::at(dev.url(), dev.deploy(&code.to_string()).parse()?)?;
        market.send(SAT_ADDRESS, U256::from(10_u64.pow(19)), Vec::new())?;
        market.send(
            SAT_ADDRESS,
            U256::ZERO,
            approveCall { spender: market.contract, amount: U256::MAX }.abi_encode(),
        )?;
        for signers in signers.chunks(AT_ONCE) {
            market.call(&openCall { signers: signers.to_vec(), deposit })?;
        }
        Ok((dev, market))
    }

    fn send(&self, to: Address, value: U256, input: Vec<u8>) -> Result<()> {
        let sent = self.node.send(&funder(), to, value, input.into())?;
        ensure!(
            self.node.wait(sent, Duration::from_mins(5))?.is_some_and(|it| it.has_succeeded()),
            "{sent} has failed"
        );
        Ok(())
    }

    fn call(&self, call: &impl SolCall) -> Result<()> {
        self.send(self.contract, U256::ZERO, call.abi_encode())
    }

    pub(crate) fn channels(&self) -> Result<Vec<channelsReturn>> {
        let at = self.node.newest()?.hash;
        (0..self.node.view(self.contract, &countCall {}, at)?)
            .map(|it| Ok(self.node.view(self.contract, &channelsCall(U256::from(it)), at)?))
            .collect()
    }

    /// Claims all channels, and returns the seller's tokens. It also tries one link too many, and one claim twice.
    pub(crate) fn claim(&self, claims: &[Claim]) -> Result<u64> {
        let greedy = Claim { count: claims[0].count + 1, ..claims[0].clone() };
        ensure!(
            self.call(&claimCall { claims: vec![greedy] }).is_err(),
            "the contract pays for a link that nobody has sent"
        );
        for claims in claims.chunks(AT_ONCE).chain([&claims[..1]]) {
            self.call(&claimCall { claims: claims.to_vec() })?;
        }
        Ok(self.node.view(
            SAT_ADDRESS,
            &balanceOfCall { owner: SELLER },
            self.node.newest()?.hash,
        )?)
    }
}
