//! An account in a pool. It registers and collects when an action needs that.

use std::path::PathBuf;

use alloy_primitives::{Address, B256, B512, U256, aliases::U48};
use alloy_sol_types::{SolCall, SolEvent as _};
use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::json;
use warpline_coin::{
    Block,
    confidential::{
        Contract, Holding, Party, Pool, ViewKey, bytes_of, isOpenCall, parse_secret, registration,
    },
    issued::{IssuedMoney, Log},
};
use warpline_limits::FileLimit;
use warpline_primitives::Key;

use super::{
    money::{Money, open_pool, require_version_2},
    send::{Token, ask_sponsor, connect, transact},
};
use crate::{account::AccountArgs, pay::destination::account};

const OTHER_KEY: &str = "this account has registered another view key, so only that key can read its balance: check --view-key";

#[derive(Args, Debug)]
pub struct WalletArgs {
    /// The address of the pool.
    #[arg(long, env = "WARPLINE_POOL", value_name = "ADDRESS", value_parser = account)]
    pool: Address,
    #[command(flatten)]
    account: AccountArgs,
    /// A server of `warpline confidential sponsor` that pays your gas.
    #[arg(long, value_name = "URL", value_parser = crate::page::web)]
    sponsor: Option<String>,
    /// An exported view key, if your account's signature does not give it.
    #[arg(long, value_name = "FILE")]
    view_key: Option<PathBuf>,
}

/// Reads the file of a view key or of an auditor's key.
pub(super) fn read_secret(file: &std::path::Path) -> anyhow::Result<B512> {
    let name = file.display().to_string();
    ensure!(
        parse_secret(&name).is_err(),
        "expected the name of a file, but found a key: save it in a file"
    );
    parse_secret(&FileLimit::KEY.read_text(file).context(name.clone())?)
        .map_err(|it| anyhow::anyhow!("{name}: {it}"))
}

/// The receiver must act before it can be paid.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotReady {
    #[error(
        "{0} has not registered: its owner must open Private on the wallet page, or run `warpline confidential register`"
    )]
    Unregistered(Address),
    #[error("{0} is replacing its view key, which takes at most ten minutes")]
    ReplacingKey(Address),
}

pub(super) struct Wallet {
    pub(super) pool: Pool,
    pub(super) money: Money,
    /// The secret of the present view key.
    pub(super) secret: B512,
    pub(super) key: Key,
    view: ViewKey,
    sponsor: Option<String>,
}

impl Wallet {
    pub(super) fn open(args: &WalletArgs) -> anyhow::Result<Self> {
        let (key, node) = connect(&args.account)?;
        let (pool, money) = open_pool(&node, args.pool)?;
        if args.sponsor.is_some() {
            require_version_2(&pool).context("--sponsor")?;
        }
        let at = node.latest()?.hash;
        let secret = match &args.view_key {
            Some(file) => read_secret(file).context("--view-key")?,
            None => pool.secret_of(&key, pool.status(key.address, at)?.seed)?,
        };
        let view = pool.with_earlier_keys(&ViewKey::new(&secret), key.address, at)?;
        match pool.holding(key.address, at)?.key() {
            Some(registered) => ensure!(registered == view.public(), OTHER_KEY),
            // The money would be lost with that file.
            None => ensure!(
                args.view_key.is_none(),
                "{} has not registered: remove --view-key, or check --key",
                key.address
            ),
        }
        Ok(Self { pool, money, secret, key, view, sponsor: args.sponsor.clone() })
    }

    /// A proof must fit the newest balance, whether it is final or not.
    pub(super) fn latest(&self) -> anyhow::Result<Block> {
        Ok(self.pool.node.latest()?)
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

    fn auditor(&self) -> anyhow::Result<[u8; 32]> {
        Ok(self
            .pool
            .node
            .view(self.pool.address, &Contract::auditorCall {}, self.latest()?.hash)?
            .0)
    }

    fn send(&self, call: &impl SolCall) -> anyhow::Result<B256> {
        match &self.sponsor {
            Some(url) => ask_sponsor(url, &self.pool, &self.key, call),
            None => transact(&self.pool.node, &self.key, self.pool.address, call),
        }
    }

    pub(super) fn register(&self) -> anyhow::Result<String> {
        if self.holding()?.key().is_none() {
            self.send(&Contract::registerCall { keyAndProof: registration(&self.view) })?;
        }
        Ok(format!("{} takes confidential payments", self.key.address))
    }

    pub(super) fn replace_key(&self) -> anyhow::Result<String> {
        require_version_2(&self.pool)?;
        // A page that has stolen one signature could also have asked for those of predictable seeds.
        let seed = B256::new(rand::random());
        let next = ViewKey::new(&self.pool.secret_of(&self.key, seed)?.0);
        self.send(&Contract::beginKeyChangeCall {})?;
        let (wrapped, proof) =
            self.view.hand_over(&self.holding()?, &next, self.auditor()?).context(OTHER_KEY)?;
        let sent = self
            .send(&Contract::replaceKeyCall {
                keyAndProof: registration(&next),
                seed,
                wrappedKey: wrapped.into(),
                proof: proof.into(),
            })
            .context("the old view key may still be in use: repeat the command")?;
        crate::advice::note(
            "exported keys read no later payment: give your shop a new file from `view-key`, and restart it",
        );
        Ok(format!("replaced the view key: {sent}"))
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
        ensure!(
            self.sponsor.is_none(),
            "a sponsor cannot send the token's `approve`, so a deposit needs your own coins: remove --sponsor"
        );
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
        let cap = self.ask_pool(&Contract::capCall {})?;
        ensure!(
            cap > 0,
            "nothing was sent: the pool's cap is 0 until the issuer calls `setLimits`"
        );
        let room = cap.saturating_sub(self.ask_pool(&Contract::totalCall {})?);
        ensure!(
            units <= room,
            "nothing was sent: the pool's cap leaves room for {}",
            self.money.show(room)
        );
        self.register()?;
        transact(
            &self.pool.node,
            &self.key,
            self.pool.token,
            &Token::approveCall { spender: self.pool.address, amount: U256::from(units) },
        )?;
        let sent = self.send(&Contract::depositCall { amount: U48::from(units) })?;
        Ok(format!("deposited {}: {sent}", self.money.show(units)))
    }

    /// The account's state, after `units` have become available.
    pub(super) fn ready_for(&self, units: u64) -> anyhow::Result<Holding> {
        let total = self.total()?;
        ensure!(
            units <= total,
            "this needs {}, but your private balance is {}",
            self.money.show(units),
            self.money.show(total)
        );
        // A wallet that collected only when it needs the money would publish a bound on the amount.
        if self.holding()?.has_pending() {
            self.send(&Contract::collectCall {})?;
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
        match self.send(&call) {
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
        let at = self.latest()?;
        let key = self.pool.holding(to, at.hash)?.key().ok_or(NotReady::Unregistered(to))?;
        ensure!(
            self.pool.status(to, at.hash)?.closedUntil <= at.timestamp.to(),
            NotReady::ReplacingKey(to)
        );
        let known = self.ask_token(&IssuedMoney::accountOfCall { owner: to })?;
        ensure!(!known.isFrozen, "the issuer has frozen {to}");
        ensure!(
            known.isAllowed || self.ask_token(&isOpenCall {})?,
            "the issuer has not allowed {to} to receive the token"
        );
        Ok(key)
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
            .pay(holding, receiver, self.auditor()?, units)
            .context("the balance has changed: try again")?;
        let sent = self.send(&Contract::payCall {
            to,
            tag,
            copy: proven.copy.map(B256::new),
            proof: proven.proof.into(),
        })?;
        Ok(format!("paid {} to {to}: {sent}", self.money.show(units)))
    }

    /// The account's payments from the block `first` on, oldest first. `only` selects a receiver and a tag.
    pub(super) fn payments(
        &self,
        first: u64,
        only: Option<(Address, B256)>,
    ) -> anyhow::Result<Vec<(Log, Contract::Paid)>> {
        let (to, tag) = only.map(|(to, tag)| (to.into_word(), tag)).unzip();
        let topics = json!([Contract::Paid::SIGNATURE_HASH, self.key.address.into_word(), to, tag]);
        let logs =
            self.pool.node.logs(self.pool.address, &topics, first..=self.latest()?.number.to());
        let decode = |log: Log| match log.decode_as()? {
            Contract::ContractEvents::Paid(paid) => Ok((log, paid)),
            _ => anyhow::bail!("the node returns other events than those asked for"),
        };
        logs.context("the search for earlier payments needs a node with all logs")?
            .into_iter()
            .map(decode)
            .collect()
    }

    /// Decrypts one of the account's payments.
    pub(super) fn amount(&self, paid: &Contract::Paid) -> anyhow::Result<u64> {
        self.view.amount(&bytes_of(&paid.amount), Party::Sender).context(OTHER_KEY)
    }
}
