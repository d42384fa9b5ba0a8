//! Counts the shop's coins, collects them in its first account, and compares them with the books.
//!
//! Tokens wrap [coins](crate::options::Method::Coins) like WETH, and come from payment channels. The shop sweeps the
//! deposit account of each invoice to the first account (index 0).

use std::time::Instant;

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolCall as _, sol};
use tokio::time::sleep;
use warpline_coin::{Block, ChainNodeError, gas::GasBudget, outbox::Call};
use warpline_money::Msat;

use super::{CONFIRMATION_TIMEOUT, CoinError, CoinWallet, POLL_INTERVAL};
use crate::{
    intents::cause,
    ledger::{
        journal::{Kind, Line, in_msat},
        transfers,
    },
    receive::coins::Watcher,
    sponsor,
};

sol! {
    function balanceOf(address owner) external view returns (uint256);
    function withdraw(uint256 amount) external;
}

/// Upper bound on the gas that turns tokens into coins.
const UNWRAP_GAS: GasBudget = GasBudget::new(60_000, 80_000);

/// Whether `call` turns tokens of the contract `token` into coins.
pub(super) fn is_unwrapping(call: &Call, token: Address) -> bool {
    call.to == token.into() && call.input.starts_with(&withdrawCall::SELECTOR)
}

impl CoinWallet {
    fn watcher(&self) -> Watcher<'_> {
        Watcher::new(self.shop.ledger(), self.node.clone(), (*self.accounts).clone())
    }

    async fn newest(&self) -> Result<Block, CoinError> {
        self.on_chain(|it| Ok(it.node.newest()?)).await
    }

    /// The coins and tokens in all accounts of the shop.
    ///
    /// # Errors
    /// Fails if the node does not answer or has another chain, or if the database fails.
    pub async fn total(&self) -> Result<Msat, CoinError> {
        self.total_at(self.newest().await?).await
    }

    async fn total_at(&self, block: Block) -> Result<Msat, CoinError> {
        let of_invoices = self.watcher().rediscover(block).await?;
        self.on_chain(move |it| {
            let coins = it.node.funds_at(it.account, block.hash)?.saturating_add(of_invoices);
            Ok(in_msat(coins).plus(it.tokens(&block)?))
        })
        .await
    }

    /// The coins in the first account that remain after paying for `gas`.
    ///
    /// # Errors
    /// Fails if the node does not answer or has another chain.
    pub async fn available(&self, gas: u64) -> Result<Msat, CoinError> {
        self.on_chain(move |it| Ok(in_msat(it.node.funds(it.account)?).minus(it.cost(gas)?))).await
    }

    /// The price of `gas` now.
    pub(super) fn cost(&self, gas: u64) -> Result<Msat, CoinError> {
        Ok(in_msat(self.node.gas_price()?.saturating_mul(U256::from(gas))))
    }

    /// The token balance of the first account at `block`. One token unit is a millisatoshi.
    fn tokens(&self, block: &Block) -> Result<Msat, CoinError> {
        match self.node.require(self.token) {
            Err(ChainNodeError::NoContract(_)) => return Ok(Msat::ZERO),
            exists => exists?,
        }
        let units =
            self.node.view(self.token, &balanceOfCall { owner: self.account }, block.hash)?;
        Ok(Msat::new(units.saturating_to()))
    }

    /// Moves the coins of all invoices to the first account, and turns its tokens into coins. Amounts below their
    /// fee stay.
    ///
    /// # Errors
    /// Fails if the chain takes no transactions. Another call continues the work.
    pub async fn collect(&self) -> Result<(), CoinError> {
        let mut watcher = self.watcher();
        watcher.rediscover(self.newest().await?).await?;
        // Wait only for the first batch of sweeps. A busy shop always has later ones.
        let (mut awaited, start) = (watcher.collect().await?, Instant::now());
        while let Some(&first) = awaited.first() {
            if start.elapsed() > CONFIRMATION_TIMEOUT {
                return Err(CoinError::Pending(first));
            }
            sleep(POLL_INTERVAL).await;
            let pending = watcher.collect().await?;
            awaited.retain(|it| pending.contains(it));
        }
        self.on_chain(Self::unwrap_tokens).await
    }

    fn unwrap_tokens(&self) -> Result<(), CoinError> {
        let tokens = self.tokens(&self.node.newest()?)?;
        if tokens <= self.cost(self.node.gas(UNWRAP_GAS)?)? {
            return Ok(());
        }
        let input = withdrawCall { amount: U256::from(tokens.get()) }.abi_encode();
        self.execute(Call::new(self.token, U256::ZERO, input), "vouchers")
    }

    /// Whether the books have the fees of all calls of the first account.
    async fn has_booked_calls(&self) -> Result<bool, CoinError> {
        self.on_chain(|it| {
            let is_sponsoring = sponsor::has_pending(it.shop.store(), it.node.chain_id()?)?;
            Ok(!is_sponsoring && it.calls.pending().map_err(cause::<CoinError>)?.is_empty())
        })
        .await
    }

    /// Books the difference between the shop's coins and its books, and returns it in
    /// millisatoshis. It is positive if the chain has more. Nothing is booked if the difference is
    /// below a satoshi, or while a payment is under way.
    ///
    /// # Errors
    /// The errors of [`total`](Self::total).
    pub async fn reconcile(&self) -> Result<i128, CoinError> {
        self.poll_calls().await?;
        let expected = || self.shop.journal()?.balance(warpline_money::internal::Account::Coins);
        let (booked, block) = (expected()?, self.newest().await?);
        let difference = i128::from(self.total_at(block).await?.get()) - booked;
        let is_idle = self.watcher().agrees_with(block).await?
            && transfers::active(&self.shop.store().read()?)?.iter().all(|it| it.is_peg_out())
            && self.has_booked_calls().await?
            && expected()? == booked;
        let amount = Msat::new(u64::try_from(difference.unsigned_abs()).unwrap_or(u64::MAX));
        if !is_idle || amount < Msat::from_sat(1) {
            return Ok(0);
        }
        let kind = if difference > 0 { Kind::Surplus } else { Kind::Shortfall };
        let line =
            Line { kind, amount, at: self.shop.now().time, document: "difference".to_owned() };
        self.shop.store().write(move |it| line.record(it, block.hash)).await?;
        Ok(difference)
    }
}
