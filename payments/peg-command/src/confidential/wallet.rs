//! An account in a [pool](warpline_coin::confidential::Pool). It registers its
//! [view key](warpline_coin::confidential::ViewKey) and collects its pending payments on demand.
//!
//! The view key is derived from a signature of the account. Incoming payments are *pending* until `collect` adds them
//! to the spendable balance.

use std::path::PathBuf;

use alloy_primitives::{Address, B256, B512, U256, aliases::U48};
use alloy_sol_types::{SolCall, SolEvent as _};
use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::{Value, json};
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
    money::{Denomination, open_pool, require_version_2},
    send::{Token, connect, send_via_sponsor, transact},
};
use crate::{
    account::AccountArgs,
    pay::destination::account,
    repeat::{AgainArg, Earlier, RepeatGuard},
};

const WRONG_VIEW_KEY: &str = "this account has registered another view key, so only that key can read its balance: check --view-key";

#[derive(Args, Debug)]
pub struct WalletArgs {
    /// The address of the pool.
    #[arg(long, env = "WARPLINE_POOL", value_name = "ADDRESS", value_parser = account)]
    pool: Address,
    #[command(flatten)]
    account: AccountArgs,
    /// A server of `warpline confidential sponsor` that pays your gas.
    #[arg(long, value_name = "URL", value_parser = crate::page::http_url)]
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
pub(super) enum RecipientNotReady {
    #[error(
        "{0} has not registered: its owner must open Private on the wallet page, or run `warpline confidential register`"
    )]
    Unregistered(Address),
    #[error("{0} is replacing its view key, which takes at most ten minutes")]
    ReplacingKey(Address),
}

pub(super) struct Wallet {
    pub(super) pool: Pool,
    pub(super) money: Denomination,
    /// The secret of the present view key.
    pub(super) secret: B512,
    pub(super) key: Key,
    view: ViewKey,
    sponsor: Option<String>,
    guard: RepeatGuard,
}

impl Wallet {
    pub(super) fn open(args: &WalletArgs) -> anyhow::Result<Self> {
        let (key, node, guard) = connect(&args.account)?;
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
            Some(registered) => ensure!(registered == view.public(), WRONG_VIEW_KEY),
            // Never register a key from a file. The account could not derive it again, so losing the file would lose
            // the money.
            None => ensure!(
                args.view_key.is_none(),
                "{} has not registered: remove --view-key, or check --key",
                key.address
            ),
        }
        Ok(Self { pool, money, secret, key, view, sponsor: args.sponsor.clone(), guard })
    }

    /// A proof must fit the newest balance, whether it is final or not.
    pub(super) fn latest(&self) -> anyhow::Result<Block> {
        Ok(self.pool.node.latest()?)
    }

    fn holding(&self) -> anyhow::Result<Holding> {
        Ok(self.pool.holding(self.key.address, self.latest()?.hash)?)
    }

    fn view_token<C: SolCall>(&self, call: &C) -> anyhow::Result<C::Return> {
        Ok(self.pool.node.view(self.pool.token, call, self.latest()?.hash)?)
    }

    fn view_pool(&self, call: &impl SolCall<Return = U48>) -> anyhow::Result<u64> {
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
            Some(url) => send_via_sponsor(url, &self.pool, &self.key, call),
            None => transact(&self.pool.node, &self.key, self.pool.address, call),
        }
    }

    /// Fails for a repeat. Returns the transaction if an interrupted run has sent it. `topics` selects the events
    /// that can be equal to the command's own.
    fn refuse_repeat(
        &self,
        again: AgainArg,
        topics: &Value,
        units: Option<u64>,
        action: &str,
    ) -> anyhow::Result<Option<(B256, u64)>> {
        for log in self.guard.recent_logs(again, self.pool.address, topics)? {
            let moved = match log.decode()? {
                Contract::ContractEvents::Deposited(event) => event.amount.to(),
                Contract::ContractEvents::Withdrawn(event) => event.amount.to(),
                Contract::ContractEvents::Paid(event) => self.amount(&event)?,
                _ => anyhow::bail!("the node returns other events than those asked for"),
            };
            if units.is_none_or(|units| units == moved) {
                let pending = self.guard.judge(again, Some(Earlier::from(&log)), action)?;
                return Ok(pending.map(|tx_hash| (tx_hash, moved)));
            }
        }
        Ok(None)
    }

    pub(super) fn register(&self) -> anyhow::Result<String> {
        if self.holding()?.key().is_none() {
            self.send(&Contract::registerCall { keyAndProof: registration(&self.view) })?;
        }
        Ok(format!("{} takes confidential payments", self.key.address))
    }

    pub(super) fn replace_key(&self) -> anyhow::Result<String> {
        require_version_2(&self.pool)?;
        // The seed is random, because a phishing page could have collected signatures for predictable seeds in advance.
        let seed = B256::new(rand::random());
        let next = ViewKey::new(&self.pool.secret_of(&self.key, seed)?.0);
        self.send(&Contract::beginKeyChangeCall {})?;
        let (wrapped, proof) = self
            .view
            .hand_over(&self.holding()?, &next, self.auditor()?)
            .context(WRONG_VIEW_KEY)?;
        let tx_hash = self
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
        Ok(format!("replaced the view key: {tx_hash}"))
    }

    /// The sum of the available and the pending balance.
    pub(super) fn total(&self) -> anyhow::Result<u64> {
        let holding = self.holding()?;
        if holding.key().is_none() {
            crate::advice::note(format!("{} has not registered in this pool", self.key.address));
            return Ok(0);
        }
        let (available, pending) = self
            .view
            .available(&holding)
            .zip(self.view.pending(&holding))
            .context(WRONG_VIEW_KEY)?;
        Ok(available + pending)
    }

    pub(super) fn deposit(&self, amount: &str, again: AgainArg) -> anyhow::Result<String> {
        ensure!(
            self.sponsor.is_none(),
            "a sponsor cannot send the token's `approve`, so a deposit needs your own coins: remove --sponsor"
        );
        let units = self.money.parse(amount)?;
        let report = |tx_hash| format!("deposited {}: {tx_hash}", self.money.format(units));
        let topics = json!([Contract::Deposited::SIGNATURE_HASH, self.key.address.into_word()]);
        if let Some((pending, _)) =
            self.refuse_repeat(again, &topics, Some(units), "this deposit")?
        {
            return Ok(report(pending));
        }
        let public = self
            .view_token(&IssuedMoney::accountOfCall { owner: self.key.address })?
            .balance
            .saturating_to();
        ensure!(
            units <= public,
            "nothing was sent: {} has only {}",
            self.key.address,
            self.money.format(public)
        );
        let cap = self.view_pool(&Contract::capCall {})?;
        ensure!(
            cap > 0,
            "nothing was sent: the pool's cap is 0 until the issuer calls `setLimits`"
        );
        let room = cap.saturating_sub(self.view_pool(&Contract::totalCall {})?);
        ensure!(
            units <= room,
            "nothing was sent: the pool's cap leaves room for {}",
            self.money.format(room)
        );
        self.register()?;
        transact(
            &self.pool.node,
            &self.key,
            self.pool.token,
            &Token::approveCall { spender: self.pool.address, amount: U256::from(units) },
        )?;
        self.send(&Contract::depositCall { amount: U48::from(units) }).map(report)
    }

    /// Checks that the balance covers `units`, collects the pending payments, and returns the state for the proof.
    pub(super) fn prepare_spend(&self, units: u64) -> anyhow::Result<Holding> {
        let total = self.total()?;
        ensure!(
            units <= total,
            "this needs {}, but your private balance is {}",
            self.money.format(units),
            self.money.format(total)
        );
        // Always collect. A wallet that collected only when it needs the money would leak a bound on the amount.
        if self.holding()?.has_pending() {
            self.send(&Contract::collectCall {})?;
        }
        self.holding()
    }

    pub(super) fn withdraw(&self, amount: &str, again: AgainArg) -> anyhow::Result<String> {
        let is_all = amount.eq_ignore_ascii_case("all");
        let exact = (!is_all).then(|| self.money.parse(amount)).transpose()?;
        let report = |(tx_hash, units)| format!("withdrew {}: {tx_hash}", self.money.format(units));
        let topics = json!([Contract::Withdrawn::SIGNATURE_HASH, self.key.address.into_word()]);
        let refuse_repeat =
            || self.refuse_repeat(again.or_if(is_all), &topics, exact, "this withdrawal");
        if let Some(pending) = refuse_repeat()? {
            return Ok(report(pending));
        }
        let units = exact.map_or_else(|| self.total(), Ok)?;
        ensure!(units > 0, "your private balance is empty");
        let holding = self.prepare_spend(units)?;
        // The second check has the reason that `pay_once` gives.
        if let Some(pending) = refuse_repeat()? {
            return Ok(report(pending));
        }
        let spending =
            self.view.withdraw(&holding, units).context("the balance has changed: try again")?;
        let call = Contract::withdrawCall {
            amount: U48::from(units),
            copy: spending.copy.map(B256::new),
            proof: spending.proof.into(),
        };
        match self.send(&call) {
            Err(error) if error.to_string().contains("daily limit") => anyhow::bail!(
                "{error}: all users share {} until midnight UTC. Withdraw less, or wait",
                self.money.format(self.view_pool(&Contract::dailyLimitCall {})?)
            ),
            result => Ok(report((result?, units))),
        }
    }

    /// The public key of an account that can be paid.
    pub(super) fn recipient_key(&self, to: Address) -> anyhow::Result<[u8; 32]> {
        ensure!(to != self.key.address, "{to} is your own account");
        let at = self.latest()?;
        let key =
            self.pool.holding(to, at.hash)?.key().ok_or(RecipientNotReady::Unregistered(to))?;
        ensure!(
            self.pool.status(to, at.hash)?.closedUntil <= at.timestamp.to(),
            RecipientNotReady::ReplacingKey(to)
        );
        let recipient = self.view_token(&IssuedMoney::accountOfCall { owner: to })?;
        ensure!(!recipient.isFrozen, "the issuer has frozen {to}");
        ensure!(
            recipient.isAllowed || self.view_token(&isOpenCall {})?,
            "the issuer has not allowed {to} to receive the token"
        );
        Ok(key)
    }

    /// Pays unless that is a repeat.
    pub(super) fn pay_once(
        &self,
        to: Address,
        tag: B256,
        units: u64,
        again: AgainArg,
    ) -> anyhow::Result<String> {
        let topics = json!([
            Contract::Paid::SIGNATURE_HASH,
            self.key.address.into_word(),
            to.into_word(),
            tag
        ]);
        let refuse_repeat = || self.refuse_repeat(again, &topics, Some(units), "this payment");
        if let Some((pending, _)) = refuse_repeat()? {
            return Ok(self.report_payment(to, units, pending));
        }
        let holding = self.prepare_spend(units)?;
        // Check again, because a gas sponsor (a relayer) may just have sent the call of an interrupted command. If it does
        // so later, the balance changes, and the contract rejects the proof of the second payment.
        match refuse_repeat()? {
            Some((pending, _)) => Ok(self.report_payment(to, units, pending)),
            None => self.pay(&holding, to, tag, units),
        }
    }

    fn report_payment(&self, to: Address, units: u64, tx_hash: B256) -> String {
        format!("paid {} to {to}: {tx_hash}", self.money.format(units))
    }

    pub(super) fn pay(
        &self,
        holding: &Holding,
        to: Address,
        tag: B256,
        units: u64,
    ) -> anyhow::Result<String> {
        let receiver = self.recipient_key(to)?;
        let spending = self
            .view
            .pay(holding, receiver, self.auditor()?, units)
            .context("the balance has changed: try again")?;
        let tx_hash = self.send(&Contract::payCall {
            to,
            tag,
            copy: spending.copy.map(B256::new),
            proof: spending.proof.into(),
        })?;
        Ok(self.report_payment(to, units, tx_hash))
    }

    /// The account's payments from the block `first` on, oldest first. `filter` selects a receiver and a tag.
    pub(super) fn payments(
        &self,
        first: u64,
        filter: Option<(Address, B256)>,
    ) -> anyhow::Result<Vec<(Log, Contract::Paid)>> {
        let (to, tag) = filter.map(|(to, tag)| (to.into_word(), tag)).unzip();
        let topics = json!([Contract::Paid::SIGNATURE_HASH, self.key.address.into_word(), to, tag]);
        let logs =
            self.pool.node.logs(self.pool.address, &topics, first..=self.latest()?.number.to());
        let decode = |log: Log| match log.decode()? {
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
        self.view.amount(&bytes_of(&paid.amount), Party::Sender).context(WRONG_VIEW_KEY)
    }
}
