//! An account in a pool. It registers and collects when an action needs that.

use alloy_primitives::{Address, B256, B512, Bytes, U256, aliases::U48};
use alloy_sol_types::{Revert, SolCall, SolError as _, SolEvent as _, SolInterface as _, sol};
use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use serde_json::json;
use warpline_coin::{
    Block, ChainNode, ChainNodeError,
    confidential::{Contract, Holding, Party, Pool, ViewKey, bytes_of, isOpenCall, registration},
    issued::{IssuedMoney, Log},
};
use warpline_primitives::Key;

use super::money::{Money, open_pool};
use crate::{
    account::AccountArgs,
    key::{Accounts, read_key},
    pay::destination::account,
    progress::{self, await_pending, succeed, warn_if_syncing},
};

sol! {
    interface Token {
        function approve(address spender, uint256 amount);
        error AccountFrozen(address);
        error AccountNotAllowed(address);
        error Paused();
    }
}

const OTHER_KEY: &str =
    "this account has registered another view key, so only that key can read its balance";

#[derive(Args, Debug)]
pub struct WalletArgs {
    /// The address of the pool.
    #[arg(long, env = "WARPLINE_POOL", value_name = "ADDRESS", value_parser = account)]
    pool: Address,
    #[command(flatten)]
    account: AccountArgs,
}

/// Reads the key, and waits for the transactions of an interrupted command.
pub(super) fn connect(args: &AccountArgs) -> anyhow::Result<(Key, ChainNode)> {
    let (accounts, node) = (Accounts::of(&read_key(&args.key)?), ChainNode::new(&args.rpc));
    await_pending(&node, &accounts)?;
    warn_if_syncing(&node);
    let sum_of_zeros = json!({ "to": warpline_chain::ChainSpec::CONFIDENTIAL_PRECOMPILE, "input": format!("0x03{}", "00".repeat(256)) });
    ensure!(
        !node.ask::<Bytes>("eth_call", json!([sum_of_zeros, "pending"]))?.is_empty(),
        "this chain lacks the precompile for confidential payments: check --rpc. A development node needs --confidential, also for a fork or a saved state"
    );
    Ok((accounts.wallet, node))
}

pub(super) fn explain(error: ChainNodeError) -> anyhow::Error {
    use Token::TokenErrors as Error;
    let ChainNodeError::Refused { reason, .. } = &error else {
        return progress::explain(error, None);
    };
    match (Revert::abi_decode(reason), Error::abi_decode(reason)) {
        (Ok(it), _) => anyhow!(it.reason),
        (_, Ok(Error::AccountFrozen(it))) => anyhow!("the issuer has frozen {}", it.0),
        (_, Ok(Error::AccountNotAllowed(it))) => {
            anyhow!("the issuer has not allowed {} to receive the token", it.0)
        }
        (_, Ok(Error::Paused(_))) => anyhow!("the issuer has paused the token"),
        _ => progress::explain(
            error,
            Some("check that your account has coins for the network fee".to_owned()),
        ),
    }
}

pub(super) struct Wallet {
    pub(super) pool: Pool,
    pub(super) money: Money,
    pub(super) secret: B512,
    key: Key,
    view: ViewKey,
}

impl Wallet {
    pub(super) fn open(args: &WalletArgs) -> anyhow::Result<Self> {
        let (key, node) = connect(&args.account)?;
        let (pool, money) = open_pool(&node, args.pool)?;
        let secret = pool.secret_of(&key)?;
        Ok(Self { pool, money, secret, key, view: ViewKey::new(&secret) })
    }

    /// A proof must fit the newest balance, whether it is final or not.
    pub(super) fn latest(&self) -> anyhow::Result<Block> {
        Ok(self.pool.node.ask("eth_getBlockByNumber", json!(["latest", false]))?)
    }

    fn holding(&self) -> anyhow::Result<Holding> {
        Ok(self.pool.holding(self.key.address, self.latest()?.hash)?)
    }

    fn ask_token<C: SolCall>(&self, call: &C) -> anyhow::Result<C::Return> {
        Ok(self.pool.node.view(self.pool.token, call, self.latest()?.hash)?)
    }

    fn ask_pool(&self, call: &impl SolCall<Return = U48>) -> anyhow::Result<u64> {
        Ok(self.pool.node.view(self.pool.address, call, self.latest()?.hash)?.to())
    }

    fn send(&self, to: Address, call: &impl SolCall) -> anyhow::Result<B256> {
        let sent = self
            .pool
            .node
            .send(&self.key, to, U256::ZERO, call.abi_encode().into())
            .map_err(explain)?;
        succeed(&self.pool.node, sent).map(|()| sent)
    }

    pub(super) fn register(&self) -> anyhow::Result<String> {
        match self.holding()?.key() {
            Some(key) => ensure!(key == self.view.public(), OTHER_KEY),
            None => {
                _ = self.send(
                    self.pool.address,
                    &Contract::registerCall { keyAndProof: registration(&self.view) },
                )?
            }
        }
        Ok(format!("{} takes confidential payments", self.key.address))
    }

    /// The available and the pending money.
    pub(super) fn total(&self) -> anyhow::Result<u64> {
        let Some(holding) = Some(self.holding()?).filter(|it| it.key().is_some()) else {
            crate::advice::note(format!("{} has not registered in this pool", self.key.address));
            return Ok(0);
        };
        let (available, pending) =
            self.view.available(&holding).zip(self.view.pending(&holding)).context(OTHER_KEY)?;
        Ok(available + pending)
    }

    pub(super) fn deposit(&self, amount: &str) -> anyhow::Result<String> {
        let units = self.money.read(amount)?;
        let public = self
            .ask_token(&IssuedMoney::accountOfCall { owner: self.key.address })?
            .balance
            .saturating_to();
        ensure!(
            units <= public,
            "nothing was sent: {} has only {}",
            self.key.address,
            self.money.show(public)
        );
        let room = self
            .ask_pool(&Contract::capCall {})?
            .saturating_sub(self.ask_pool(&Contract::totalCall {})?);
        ensure!(
            units <= room,
            "nothing was sent: the pool's cap leaves room for {}",
            self.money.show(room)
        );
        self.register()?;
        self.send(
            self.pool.token,
            &Token::approveCall { spender: self.pool.address, amount: U256::from(units) },
        )?;
        let sent =
            self.send(self.pool.address, &Contract::depositCall { amount: U48::from(units) })?;
        Ok(format!("deposited {}: {sent}", self.money.show(units)))
    }

    /// The account's state, after `units` have become available.
    pub(super) fn ready_for(&self, units: u64) -> anyhow::Result<Holding> {
        if self.view.available(&self.holding()?) < Some(units) {
            let total = self.total()?;
            ensure!(
                units <= total,
                "this needs {}, but your private balance is {}",
                self.money.show(units),
                self.money.show(total)
            );
            self.send(self.pool.address, &Contract::collectCall {})?;
        }
        self.holding()
    }

    pub(super) fn withdraw(&self, amount: &str) -> anyhow::Result<String> {
        let units = if amount.eq_ignore_ascii_case("all") {
            self.total()?
        } else {
            self.money.read(amount)?
        };
        ensure!(units > 0, "your private balance is empty");
        let proven = self
            .view
            .withdraw(&self.ready_for(units)?, units)
            .context("the balance has changed: try again")?;
        let call = Contract::withdrawCall {
            amount: U48::from(units),
            copy: proven.copy.map(B256::new),
            proof: proven.proof.into(),
        };
        match self.send(self.pool.address, &call) {
            Err(error) if error.to_string().contains("daily limit") => anyhow::bail!(
                "{error}: all users share {} until midnight UTC. Withdraw less, or wait",
                self.money.show(self.ask_pool(&Contract::dailyLimitCall {})?)
            ),
            sent => Ok(format!("withdrew {}: {}", self.money.show(units), sent?)),
        }
    }

    /// The public key of an account that can be paid.
    pub(super) fn key_of(&self, to: Address) -> anyhow::Result<[u8; 32]> {
        ensure!(to != self.key.address, "{to} is your own account");
        let known = self.ask_token(&IssuedMoney::accountOfCall { owner: to })?;
        ensure!(!known.isFrozen, "the issuer has frozen {to}");
        ensure!(
            known.isAllowed || self.ask_token(&isOpenCall {})?,
            "the issuer has not allowed {to} to receive the token"
        );
        let key = self.pool.holding(to, self.latest()?.hash)?.key();
        key.with_context(|| format!("{to} has not registered: its owner must open Private on the wallet page, or run `warpline confidential register`"))
    }

    pub(super) fn pay(
        &self,
        holding: &Holding,
        to: Address,
        tag: B256,
        units: u64,
    ) -> anyhow::Result<String> {
        let receiver = self.key_of(to)?;
        let proven = self
            .view
            .pay(holding, receiver, self.pool.auditor.0, units)
            .context("the balance has changed: try again")?;
        let sent = self.send(
            self.pool.address,
            &Contract::payCall {
                to,
                tag,
                copy: proven.copy.map(B256::new),
                proof: proven.proof.into(),
            },
        )?;
        Ok(format!("paid {} to {to}: {sent}", self.money.show(units)))
    }

    /// The account's last payment to `to` with this tag, and its amount.
    pub(super) fn last_payment(
        &self,
        to: Address,
        tag: B256,
    ) -> anyhow::Result<Option<(Log, u64)>> {
        let topics = json!([
            Contract::Paid::SIGNATURE_HASH,
            self.key.address.into_word(),
            to.into_word(),
            tag
        ]);
        let logs = self.pool.node.logs(self.pool.address, &topics, 0..=self.latest()?.number.to());
        let Some(log) =
            logs.context("the search for earlier payments needs a node with all logs")?.pop()
        else {
            return Ok(None);
        };
        let Contract::ContractEvents::Paid(paid) = log.decode_as()? else {
            anyhow::bail!("the node returns other events than those asked for")
        };
        Ok(Some((
            log,
            self.view.amount(&bytes_of(&paid.amount), Party::Sender).context(OTHER_KEY)?,
        )))
    }
}
