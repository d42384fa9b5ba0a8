//! The demo's lending market, with test dollars and a price feed. The faucet's account owns all three.

use std::time::Duration;

use alloy_consensus::TxEip1559;
use alloy_eips::eip2718::Encodable2718 as _;
use alloy_primitives::{Address, B256, Bytes, TxKind, U256, aliases::U192};
use alloy_sol_types::{SolCall, SolValue as _, sol};
use anyhow::{Context as _, bail, ensure};
use bitcoin::Amount;
use serde_json::json;
use warpline_coin::{
    ChainNode, Fate,
    outbox::{Call, Calls, Depth},
    wei,
};
use warpline_peg_command::test_accounts;
use warpline_primitives::Key;
use warpline_solidity::{Artifact, PRICE_FEED, TOKEN};

use super::{chain::CHAIN_ID, parts::Parts};

/// The price of one bitcoin in test dollars, for the market and the shop.
pub(super) const PRICE: u128 = 100_000;
/// The market refuses loans if the price is ten minutes old.
pub(super) const REPORT_EVERY: Duration = Duration::from_secs(60);
/// One test dollar in the token's smallest unit.
const DOLLAR: u128 = 10_u128.pow(18);
/// The cash that the market can lend, and the cash with which a test account pays interest.
const LENT: u128 = 1_000_000 * DOLLAR;
const POCKET: u128 = 100 * DOLLAR;
/// The coins of the hub, and of each test account but the first. The first account starts with a deposit.
pub(super) const COINS: Amount = Amount::from_sat(10_000_000);
/// Enough for each transaction here, and below the cap of EIP-7825.
const GAS: u64 = 16_000_000;

sol! {
    function transfer(address to, uint256 value);
    function approve(address spender, uint256 value);
    function report(uint192 price);
    function deposit(uint128 amount);
    function spread(uint256 shard);
}

/// The contracts. Their addresses follow from the owner's first three nonces, so they are known before they exist.
pub(super) struct Market {
    owner: Key,
    pub(super) cash: Address,
    pub(super) feed: Address,
    pub(super) address: Address,
}

/// The receiver, the value in wei, and the input of a transaction.
pub(super) type Step = (TxKind, U256, Vec<u8>);

impl Market {
    pub(super) fn of(owner: Key) -> Self {
        let [cash, feed, address] = [0, 1, 2].map(|nonce| owner.address.create(nonce));
        Self { owner, cash, feed, address }
    }

    /// Deploys the contracts, lends cash, and gives coins and cash to the test accounts and coins to `hub`.
    /// The steps `more` follow the three contracts.
    pub(super) fn open(
        &self,
        parts: &Parts,
        node: &ChainNode,
        hub: Address,
        more: Vec<Step>,
    ) -> anyhow::Result<()> {
        let Self { owner, cash, feed, address: market } = *self;
        let lending = Artifact::all().find(|it| it.contract == "LendingParallel");
        let lending = lending.context("the program lacks the lending contract")?;
        let mut steps = vec![
            create(&TOKEN, &("Test dollar", "USD", U256::from(2 * LENT)).abi_encode_params()),
            create(&PRICE_FEED, &(vec![owner.address],).abi_encode_params()),
            create(lending, &(cash, feed).abi_encode_params()),
            call(cash, &approveCall { spender: market, value: U256::from(LENT) }),
            call(market, &depositCall { amount: LENT }),
            call(market, &spreadCall { shard: U256::from(owner.address[19] % 64) }),
            self.price(),
        ];
        steps.splice(3..3, more);
        let accounts = test_accounts().map(|it| it.address);
        steps
            .extend(accounts.map(|to| call(cash, &transferCall { to, value: U256::from(POCKET) })));
        let funded = accounts.into_iter().skip(1).chain([hub]);
        steps.extend(funded.map(|to| (to.into(), wei(COINS), Vec::new())));
        // Without estimates of gas, no step waits for the block of the step before it.
        let fee = node.gas_price()?.saturating_to::<u128>();
        let send = |(nonce, (to, value, input)): (u64, Step)| {
            let signed = owner.sign(TxEip1559 {
                chain_id: CHAIN_ID,
                nonce,
                gas_limit: GAS,
                max_fee_per_gas: fee.saturating_mul(2),
                max_priority_fee_per_gas: fee,
                to,
                value,
                input: input.into(),
                ..TxEip1559::default()
            });
            node.ask("eth_sendRawTransaction", json!([Bytes::from(signed.inner().encoded_2718())]))
        };
        let sent: Result<Vec<B256>, _> = (0..).zip(steps).map(send).collect();
        sent?.into_iter().try_for_each(|hash| confirm(parts, node, hash))
    }

    /// The outbox of the owner's account.
    pub(super) fn outbox(&self, node: &ChainNode) -> Calls {
        let feed = self.feed.into();
        Calls::in_memory(node.clone(), self.owner).taking_over(move |call| call.to == feed)
    }

    /// Reports the price again, unless the last report still waits, and waits for the block.
    pub(super) fn report(&self, parts: &Parts, outbox: &Calls) -> anyhow::Result<()> {
        let (to, value, input) = self.price();
        await_call(parts, outbox, outbox.ensure(Call::new(to, value, input), None)?).map(drop)
    }

    /// Gives test dollars, with which a borrower pays interest. Returns the hash of the final transaction.
    pub(super) fn give(&self, parts: &Parts, outbox: &Calls, to: Address) -> anyhow::Result<B256> {
        let (token, value, input) =
            call(self.cash, &transferCall { to, value: U256::from(POCKET) });
        await_call(parts, outbox, outbox.send(Call::new(token, value, input))?)
    }

    fn price(&self) -> Step {
        call(self.feed, &reportCall { price: U192::from(PRICE * DOLLAR) })
    }
}

/// Pays coins, and returns the hash of the transaction once a final block has it.
pub(super) fn pay(
    parts: &Parts,
    outbox: &Calls,
    to: Address,
    amount: Amount,
) -> anyhow::Result<B256> {
    await_call(parts, outbox, outbox.send(Call::new(to, wei(amount), Bytes::new()))?)
}

fn await_call(parts: &Parts, outbox: &Calls, id: B256) -> anyhow::Result<B256> {
    let receipt = parts.wait("a transaction", || {
        match outbox.wait(id, Depth::Settled, Duration::ZERO)? {
            Fate::Included(receipt) => Ok(Some(receipt)),
            Fate::Replaced => Ok(None),
            Fate::Pending | Fate::Refused(_) => bail!("no final block has it"),
        }
    })?;
    let hash = receipt.filter(|it| it.has_succeeded()).map(|it| it.transaction_hash);
    hash.with_context(|| format!("the transaction {id} has failed"))
}

/// Waits until a final block has the transaction, and checks its success.
fn confirm(parts: &Parts, node: &ChainNode, hash: B256) -> anyhow::Result<()> {
    let receipt = parts.wait("a transaction", || {
        node.wait(hash, Duration::ZERO)?.context("no final block has it")
    })?;
    ensure!(receipt.has_succeeded(), "the transaction {hash} has failed");
    Ok(())
}

fn create(contract: &Artifact, arguments: &[u8]) -> Step {
    (TxKind::Create, U256::ZERO, [&contract.bytecode[..], arguments].concat())
}

fn call(contract: Address, call: &impl SolCall) -> Step {
    (contract.into(), U256::ZERO, call.abi_encode())
}
