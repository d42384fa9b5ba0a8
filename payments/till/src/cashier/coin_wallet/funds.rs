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
    receive::coins::{Scope, Watcher},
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

    /// The coins and tokens of the shop, without late payments to old invoices that it has not seen yet.
    ///
    /// # Errors
    /// Fails if the node does not answer or has another chain, or if the database fails.
    pub async fn total(&self) -> Result<Msat, CoinError> {
        let block = self.newest().await?;
        self.total_at(block, self.watcher().holdings(block).await?.wei).await
    }

    /// `of_invoices` is the wei in the accounts of invoices.
    async fn total_at(&self, block: Block, of_invoices: U256) -> Result<Msat, CoinError> {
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
        self.collect_within(Scope::All).await
    }

    pub(super) async fn collect_within(&self, scope: Scope) -> Result<(), CoinError> {
        // The watcher does not check the chain's identifier.
        self.on_chain(|_| Ok(())).await?;
        let watcher = self.watcher();
        let mut awaited = watcher.collect(scope).await?;
        let start = Instant::now();
        while let Some(&(_, first)) = awaited.first() {
            if start.elapsed() > CONFIRMATION_TIMEOUT {
                return Err(CoinError::Pending(first));
            }
            sleep(POLL_INTERVAL).await;
            awaited = watcher.follow(awaited).await?;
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
            Ok(!is_sponsoring && it.calls.is_idle().map_err(cause::<CoinError>)?)
        })
        .await
    }

    /// Whether `block` has all transactions of the first account. An older block would show booked payments as a
    /// surplus.
    async fn has_all_transactions(&self, block: Block) -> Result<bool, CoinError> {
        self.on_chain(move |wallet| {
            let sent = wallet.node.transactions_of(wallet.account, "pending")?;
            Ok(wallet.node.nonce_at(wallet.account, &block)? >= sent)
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
        let expected = || self.shop.journal()?.balance(warpline_money::Account::Coins);
        let (booked, block) = (expected()?, self.newest().await?);
        let holdings = self.watcher().holdings(block).await?;
        let difference = i128::from(self.total_at(block, holdings.wei).await?.get()) - booked;
        let is_idle = holdings.are_recorded
            && self.has_all_transactions(block).await?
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
