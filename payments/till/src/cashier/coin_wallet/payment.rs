//! Sends [coins](crate::options::Method::Coins) to sidechain accounts, and tracks the transaction of each outgoing
//! transfer until it succeeds or fails.
//!
//! The shop's first account (BIP 32 index 0) signs. "Allowed" means that the transfer has passed AML screening.

use std::time::{Duration, Instant};

use alloy_primitives::{Address, B256, Bytes, U256};
use redb::WriteTransaction;
use tokio::time::sleep;
use warpline_coin::{
    Block, Fate, Receipt,
    outbox::{Call, Depth, Intent, OutboxError},
};
use warpline_money::{Msat, Proof, TransferStep};

use super::{CONFIRMATION_TIMEOUT, CoinError, CoinWallet, POLL_INTERVAL};
use crate::{
    Transfer, TransferId, intents,
    ledger::{Cause, Outgoing, journal, transfers},
    receive::coins::Scope,
};

/// The poll interval for a transfer that waits for the peg, or whose transaction the node rejects.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The changes that one poll makes to a transfer. They are committed atomically.
pub(super) struct Progress {
    pub(super) outgoing: Outgoing,
    /// The receipts whose gas fees must be booked.
    pub(super) gas: Vec<Receipt>,
    pub(super) bookings: Vec<(journal::Kind, Msat)>,
    /// The transition to a final state, if the transfer has ended.
    pub(super) end: Option<TransferStep>,
}

impl Progress {
    /// Fails a transfer whose coins never left the shop's account, or have returned to it.
    pub(super) fn fail(&mut self, transfer: &Transfer, problem: &str) {
        if self.outgoing.request.is_some() {
            self.bookings.push((journal::Kind::WithdrawalReturned, transfer.amount));
        }
        let (order, problem) = (self.outgoing.order(), problem.to_owned());
        self.end = Some(TransferStep::Fail { order, problem });
    }
}

impl CoinWallet {
    /// Checks a payment to the account `to`. Returns a fee that suffices.
    pub(crate) async fn quote(&self, to: Address, amount: Msat) -> Result<Msat, CoinError> {
        // Precompiles and system contracts have addresses that start with 16 zero bytes.
        if to.starts_with(&[0; 16]) || to == self.token {
            return Err(CoinError::Receiver("nobody has its key"));
        }
        if warpline_coin::issued::tag(to).is_some() {
            return Err(CoinError::Receiver("it is a sub-address, which takes only issued money"));
        }
        if to == self.account {
            return Err(CoinError::Receiver("it is the shop's own"));
        }
        if self.available(0).await? <= amount {
            let total = self.total().await?;
            if total <= amount {
                return Err(CoinError::TooLittle(total));
            }
        }
        Ok(Msat::from_sat(
            self.on_chain(move |it| it.cost(it.payment_budget(to)?)).await?.sat_ceil(),
        ))
    }

    /// The gas to reserve for a payment to `to`. Three times the estimate leaves room for the
    /// margins on the gas limit and the base fee.
    fn payment_budget(&self, to: Address) -> Result<u64, CoinError> {
        Ok(3 * self.node.payment_gas(to)?)
    }

    /// Starts an allowed payment. After an error, the transfer is `Sending` if and only if a signed
    /// transaction is stored, which may still be mined.
    pub(crate) async fn pay(&self, transfer: Transfer, to: Address) -> Result<(), CoinError> {
        let _spending = self.spending.lock().await;
        // The cashier follows the other transfers. One that the node cannot explain must not stop this payment.
        self.await_earlier().await?;
        let gas = self.on_chain(move |it| it.payment_budget(to)).await?;
        if self.available(gas).await? < transfer.amount {
            self.collect_within(Scope::Active).await?;
        }
        // The next payment waits until a block has this one, and need not wait for its receipt.
        self.on_chain(move |it| it.start(&transfer, to, Bytes::new(), 0).map(drop)).await
    }

    /// Waits for the transaction that [`start`](Self::start) has sent.
    pub(super) fn wait(&self, sent: B256) -> Result<Fate, CoinError> {
        self.outbox.wait(sent, Depth::Settled, CONFIRMATION_TIMEOUT).map_err(intents::cause)
    }

    /// Signs, stores and sends the transaction of an allowed transfer.
    pub(super) fn start(
        &self,
        transfer: &Transfer,
        to: Address,
        input: Bytes,
        bitcoin_height: u32,
    ) -> Result<B256, CoinError> {
        let (funds, value) = (self.node.funds(self.account)?, journal::in_wei(transfer.amount));
        if funds <= value {
            return Err(CoinError::TooLittle(journal::in_msat(funds)));
        }
        let store = |intent: Intent| {
            let fee = intent.signed.max_fee().unwrap_or(U256::MAX);
            if fee > funds - value {
                return Err(CoinError::TooLittle(journal::in_msat(funds)));
            }
            if fee > journal::in_wei(transfer.max_fee) && !transfer.is_peg_out() {
                return Err(CoinError::Fee(journal::in_msat(fee)));
            }
            let (outgoing, transfer) = (Outgoing::new(intent, bitcoin_height), transfer.clone());
            let now = self.shop.now().time;
            match self.shop.store().write_blocking(move |it| outgoing.start(it, &transfer, now))? {
                true => Ok(()),
                false => {
                    Err(CoinError::WrongState("the transfer was cancelled, or an equal one waits"))
                }
            }
        };
        let sent = self.outbox.send(Call::new(to, value, input), store);
        self.shop.ledger().transfer_changed(transfer.id);
        sent
    }

    /// Brings all payments and withdrawals of coins up to date, and repeats their lost transactions.
    ///
    /// # Errors
    /// Fails if a node does not answer, or if the database fails.
    pub async fn refresh(&self) -> Result<(), CoinError> {
        let active = transfers::active(&self.shop.store().read()?)?;
        let mut outcome = Ok(());
        for transfer in active {
            if Outgoing::of(self.shop.store(), &transfer)?.is_some() {
                outcome = outcome.and(self.poll_transfer(transfer.id).await.map(drop));
            }
        }
        outcome
    }

    /// Waits until blocks have the earlier transactions of the first account, so that its balance can be spent.
    /// If the node refuses a transaction, the next transaction replaces it.
    ///
    /// # Errors
    /// The errors of [`refresh`](Self::refresh). It also fails if the chain makes no such block in a minute.
    pub async fn settle(&self) -> Result<(), CoinError> {
        self.refresh().await?;
        self.await_earlier().await?;
        self.refresh().await
    }

    async fn await_earlier(&self) -> Result<(), CoinError> {
        let count = |tag: &'static str| {
            self.on_chain(move |it| Ok(it.node.transactions_of(it.account, tag)?))
        };
        // The first poll repeats the transactions that the node lacks, and the last one books the fees.
        self.poll_calls().await?;
        let (sent, start) = (count("pending").await?, Instant::now());
        while count("finalized").await? < sent {
            if start.elapsed() > CONFIRMATION_TIMEOUT {
                return Err(CoinError::WrongState(
                    "an earlier transaction of the shop waits for a block. If the paywall has sent it, start `till gate`",
                ));
            }
            sleep(POLL_INTERVAL).await;
            self.poll_calls().await?;
        }
        self.poll_calls().await
    }

    /// Brings a transfer up to date. Returns the time until the next poll.
    pub(crate) async fn poll_transfer(&self, id: TransferId) -> Result<Duration, CoinError> {
        let guard = self.shop.ledger().waiting.lock_id(id.0).await;
        self.on_chain(move |it| {
            let _guard = guard;
            it.advance(id, Cause::default())
        })
        .await
    }

    pub(super) fn in_flight(
        &self,
        id: TransferId,
    ) -> Result<Option<(Transfer, Outgoing)>, CoinError> {
        let Some(transfer) = self.shop.transfer(id)? else { return Ok(None) };
        Ok(Outgoing::of(self.shop.store(), &transfer)?.map(|outgoing| (transfer, outgoing)))
    }

    /// Does [`poll_transfer`](Self::poll_transfer). The caller holds the transfer's lock.
    pub(super) fn advance(&self, id: TransferId, cause: Cause) -> Result<Duration, CoinError> {
        let Some((transfer, old)) = self.in_flight(id)? else { return Ok(Duration::ZERO) };
        // A block can have this transaction although the node fails a round. The concerns have that failure.
        if let Err(fault @ OutboxError::Store(_)) = self.outbox.tend_if_due() {
            return Err(intents::cause(fault));
        }
        let (block, at) = (self.node.newest()?, self.shop.now().time);
        let mut progress =
            Progress { outgoing: old.clone(), gas: Vec::new(), bookings: Vec::new(), end: None };
        // A withdrawal can wait for days, and the node may forget its receipt meanwhile.
        if let Some(request) = old.request {
            self.poll_peg_request(&transfer, request, &block, &mut progress)?;
        } else if let Some(delay) = self.poll_transaction(&transfer, &block, at, &mut progress)? {
            return Ok(delay);
        }
        let Progress { outgoing, gas, bookings, end } = progress;
        if outgoing == old && end.is_none() {
            return Ok(SLOW_POLL_INTERVAL);
        }
        self.shop.store().write_blocking(move |transaction: &WriteTransaction| {
            for receipt in &gas {
                journal::record_gas(transaction, receipt, &id.to_string(), at)?;
            }
            for (kind, amount) in bookings {
                let line = journal::Line { kind, amount, at, document: id.to_string() };
                line.record(transaction, outgoing.id())?;
            }
            if let Some(end) = end {
                transfers::step_by(transaction, id, at, end, cause)?;
            }
            outgoing.put(transaction)
        })?;
        self.shop.ledger().transfer_changed(id);
        Ok(Duration::ZERO)
    }

    /// Adds the result of a transfer's transaction to `progress`. Without one, returns the time until the next poll.
    fn poll_transaction(
        &self,
        transfer: &Transfer,
        block: &Block,
        at: u64,
        progress: &mut Progress,
    ) -> Result<Option<Duration>, CoinError> {
        let fate = self.outbox.fate(progress.outgoing.id(), block);
        match fate.map_err(intents::cause::<CoinError>)?.unwrap_or(Fate::Pending) {
            Fate::Pending => return Ok(Some(POLL_INTERVAL)),
            Fate::Refused(message) => {
                tracing::warn!(transfer = %transfer.id, reason = message, "the chain's node refuses a transaction");
                return Ok(Some(SLOW_POLL_INTERVAL));
            }
            Fate::Replaced => {
                progress.fail(transfer, "Another transaction took its nonce. Try again.")
            }
            Fate::Included(receipt) if !receipt.has_succeeded() => {
                progress.gas.push(receipt);
                progress.fail(transfer, "The receiver refuses the coins.");
            }
            Fate::Included(receipt) if transfer.is_peg_out() => {
                let Some(request) = self.request_in(&receipt)? else {
                    return Ok(Some(POLL_INTERVAL));
                };
                progress.gas.push(receipt);
                self.poll_peg_request(transfer, request, block, progress)?;
            }
            Fate::Included(receipt) => {
                let proof = Proof::Sidechain(receipt.transaction_hash.0);
                let fee = journal::in_msat(receipt.fee());
                let order = progress.outgoing.order();
                progress.end = Some(TransferStep::Succeed { order, at, fee, proof });
            }
        }
        Ok(None)
    }
}
