//! A program that pays with vouchers, and its chain.
//!
//! Each run starts a new chain with the sample's contracts, and repeats the same deposit.

use std::{path::Path, sync::OnceLock};

use alloy_primitives::{Address, B256, Bytes, U256, Uint, b256, keccak256};
use alloy_sol_types::{SolCall as _, SolStruct as _, SolValue as _, eip712_domain, sol};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use warpline_contracts::{CHANNELS_ADDRESS, COLLECTOR_ADDRESS, SAT_ADDRESS};
use warpline_harness::Service;
use warpline_primitives::Key;
use warpline_regtest::DevNode;
use warpline_voucher::abi::{
    ChannelConfig, Channels::depositCall, ReceiveWithAuthorization, Voucher, domain,
};

sol! {
    function balanceOf(address account) external view returns (uint256);
}

pub(crate) const SELLER: Address = Address::repeat_byte(0x5e);
pub(crate) const PRICE_MSAT: u64 = 5_000;
const DEPOSIT_MSAT: u64 = 1_000_000;
const WEI_PER_MSAT: u64 = 10_000_000;
const DELAY_S: u64 = 24 * 3_600;
const CHAIN_ID: u64 = 31_337;
/// The first account of `warpline dev`.
const SECRET: B256 = b256!("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80");

pub(crate) struct Payer {
    pub(crate) chain: DevNode,
    pub(crate) seller: Address,
    key: Key,
    channel: OnceLock<ChannelConfig>,
}

impl Payer {
    /// The fee of a claim exceeds the few vouchers. So the gate never claims by itself, however old
    /// the sample is.
    pub(crate) fn start(folder: &Path) -> Self {
        let state = folder.join("contracts.json");
        let options = ["--base-fee", "1000000000", "--load-state", state.to_str().unwrap()];
        Self::on(DevNode::spawn(&options).unwrap())
    }

    pub(crate) fn on(chain: DevNode) -> Self {
        Self { chain, seller: SELLER, key: Key::new(SECRET), channel: OnceLock::new() }
    }

    /// Opens the channel, and funds the gate's account for `fees`.
    pub(crate) fn deposit(&self, fees: &str) {
        let (payer, fees) = (self.key.address, fees.parse().unwrap());
        let config = self.channel.get_or_init(|| ChannelConfig {
            payer,
            payerAuthorizer: payer,
            receiver: self.seller,
            receiverAuthorizer: fees,
            token: SAT_ADDRESS,
            withdrawDelay: Uint::from(DELAY_S),
            salt: B256::ZERO,
        });
        let token = eip712_domain! {
            name: "Bitcoin",
            version: "1",
            chain_id: CHAIN_ID,
            verifying_contract: SAT_ADDRESS,
        };
        let transfer = ReceiveWithAuthorization {
            from: payer,
            to: COLLECTOR_ADDRESS,
            value: U256::from(DEPOSIT_MSAT),
            validAfter: U256::ZERO,
            validBefore: U256::MAX,
            nonce: keccak256((config.id(CHAIN_ID), U256::ZERO).abi_encode()),
        };
        let signature = self.sign(transfer.eip712_signing_hash(&token));
        let deposit = depositCall {
            config: config.clone(),
            amount: DEPOSIT_MSAT.into(),
            collector: COLLECTOR_ADDRESS,
            collectorData: (U256::ZERO, U256::MAX, U256::ZERO, signature)
                .abi_encode_params()
                .into(),
        };
        self.send(fees, 10_u64.pow(18), Vec::new());
        self.send(SAT_ADDRESS, DEPOSIT_MSAT * WEI_PER_MSAT, Vec::new());
        self.send(CHANNELS_ADDRESS, 0, deposit.abi_encode());
    }

    /// Pays for the channel's request with this `number`. The gate must know all earlier ones.
    pub(crate) fn buy(&self, gate: &mut Service, number: u64) {
        let answer = self.request(&gate.announced("gate"), "voucher", number, PRICE_MSAT);
        assert!(answer.unwrap().headers().contains_key("payment-response"));
    }

    /// Asks the gate at `url` for the rest of the deposit, after `number` requests. The answer may be lost.
    pub(crate) fn leave(&self, url: &str, number: u64) {
        drop(self.request(url, "refund", number, 0));
    }

    fn request(
        &self,
        url: &str,
        kind: &str,
        number: u64,
        price_msat: u64,
    ) -> Result<ureq::http::Response<ureq::Body>, ureq::Error> {
        let (config, total) = (self.channel.get().unwrap(), number * PRICE_MSAT);
        let voucher = Voucher { channelId: config.id(CHAIN_ID), maxClaimableAmount: total.into() };
        let voucher = json!({
            "channelId": voucher.channelId,
            "maxClaimableAmount": total.to_string(),
            "signature": self.sign(voucher.eip712_signing_hash(&domain(CHAIN_ID))),
        });
        let mut config = json!(config);
        config["withdrawDelay"] = DELAY_S.into();
        let payment = json!({
            "x402Version": 2,
            "accepted": { "scheme": "batch-settlement", "amount": price_msat.to_string() },
            "payload": { "type": kind, "channelConfig": config, "voucher": voucher },
        });
        let request = ureq::get(format!("{url}/blocks/tip/height"));
        request.header("payment-signature", STANDARD.encode(payment.to_string())).call()
    }

    pub(crate) const fn address(&self) -> Address {
        self.key.address
    }

    /// The tokens that claims have sent to the seller.
    pub(crate) fn seller_msat(&self) -> u64 {
        self.msat(self.seller)
    }

    pub(crate) fn own_msat(&self) -> u64 {
        self.msat(self.key.address)
    }

    fn msat(&self, account: Address) -> u64 {
        let data = Bytes::from(balanceOfCall { account }.abi_encode());
        let call = json!([{ "to": SAT_ADDRESS, "data": data }, "latest"]);
        serde_json::from_value::<U256>(self.chain.ask("eth_call", &call)).unwrap().to()
    }

    fn sign(&self, hash: B256) -> Bytes {
        self.key.sign_hash(hash).as_bytes().into()
    }

    pub(crate) fn send(&self, to: Address, wei: u64, data: Vec<u8>) {
        let (from, value, data) = (self.key.address, U256::from(wei), Bytes::from(data));
        let call = json!([{ "from": from, "to": to, "value": value, "data": data }]);
        let hash = self.chain.ask("eth_sendTransaction", &call);
        assert_eq!(self.chain.ask("eth_getTransactionReceipt", &json!([hash]))["status"], "0x1");
    }
}
