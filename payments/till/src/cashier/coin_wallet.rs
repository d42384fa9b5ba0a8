//! Sends the shop's [coins](crate::options::Method::Coins) to other accounts, or pegs them out.
//!
//! Each invoice has its own deposit account. Vouchers are redeemed as ERC-20 tokens that wrap coins. The shop's first
//! account collects both.
//!
//! ```text
//! invoices' accounts ──┐                   ┌─▶ another account
//! tokens of vouchers ──┴─▶ first account ──┴─▶ the peg's contract ──▶ the merchant's wallet
//! ```
//!
//! A transfer becomes `Sending` in the same database transaction that stores its signed transaction. Only the
//! account's outbox signs another one for that transfer, under the same nonce. So a crash cannot pay twice.

mod funds;
mod payment;
mod peg;

use std::{sync::Arc, time::Duration};

use alloy_primitives::{Address, B256, Bytes};
use tokio::sync::Mutex;
use warpline_coin::{
    Accounts, ChainNode, ChainNodeError, Fate,
    outbox::{Call, Calls, Depth, Outbox},
};
use warpline_money::Msat;

use crate::{
    Shop, SourceError, Sources,
    intents::{self, cause},
    ledger::OutgoingIntents,
    receive::coins::WatchError,
    store::StoreError,
    waiting::blocking,
};

/// How long the wallet waits for a block.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between polls while the wallet waits for a block.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The keys of a shop's accounts on a chain. Cheap to clone.
#[derive(Clone)]
pub struct CoinWallet {
    shop: Shop,
    node: ChainNode,
    accounts: Arc<Accounts>,
    /// The shop's account with BIP 32 index 0.
    account: Address,
    /// Follows the transfers.
    outbox: Outbox,
    /// The account's other calls in the shop's database, also those of the shop's other parts.
    calls: Calls,
    token: Address,
    bitcoin: Option<Sources>,
    /// Held from the wait for earlier transactions until the broadcast, so that two payments cannot spend the same
    /// coins.
    spending: Arc<Mutex<()>>,
}

/// Why coins cannot be sent.
#[derive(Debug, thiserror::Error)]
pub enum CoinError {
    /// The node has this chain ID, which is not the shop's.
    #[error("the node has the chain {0}, which is not the shop's: correct `node` in till.toml")]
    OtherChain(u64),
    /// The shop's source does not confirm that the coins are bitcoin of the shop's network.
    #[error(
        "the chain names no block of the shop's bitcoin network, so its coins may be other money. Check \
         `network` in till.toml, and whether the shop's bitcoin node or Esplora server has caught up"
    )]
    OtherNetwork,
    /// The shop cannot see the bitcoin network.
    #[error("the shop cannot see the bitcoin network: add `esplora` or [node] to till.toml")]
    NoBitcoinSource,
    /// The receiver is mistyped, or would lose the coins.
    #[error("this account cannot be paid: {0}")]
    Receiver(&'static str),
    /// The coins do not cover the amount and the fee.
    #[error("the shop has {0} on the chain, which must also cover the fee")]
    TooLittle(Msat),
    /// The fee can exceed the limit of the transfer.
    #[error("the chain asks for a fee of up to {0}")]
    Fee(Msat),
    /// A transaction is in no block yet.
    #[error("the transaction {0} waits for a block: check the chain's node, and try again")]
    Pending(B256),
    /// The transfer has another state.
    #[error("this is not possible: {0}")]
    WrongState(&'static str),
    /// The chain's node does not answer as expected.
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    /// The shop's bitcoin source does not answer as expected.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<WatchError> for CoinError {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::Chain(error) => error.into(),
            WatchError::Store(error) => error.into(),
            WatchError::Unproven(cause) => Self::WrongState(cause),
        }
    }
}

impl CoinWallet {
    /// The wallet of a shop that takes coins. Claimed vouchers arrive as tokens of the contract `token`.
    /// Withdrawals need `bitcoin`.
    pub fn new(
        shop: Shop,
        node: ChainNode,
        accounts: Accounts,
        token: Address,
        bitcoin: Option<Sources>,
    ) -> Self {
        let (key, accounts, store) = (accounts.key(0), Arc::new(accounts), shop.store());
        let outbox = Outbox::new(node.clone(), key, Arc::new(OutgoingIntents(store.clone())));
        let clock = shop.ledger().clock().clone();
        let calls = intents::calls(store, clock, (node.clone(), key), Some("vouchers"))
            .taking_over(move |call| funds::is_unwrapping(call, token));
        let account = key.address;
        Self {
            shop,
            node,
            accounts,
            account,
            outbox,
            calls,
            token,
            bitcoin,
            spending: Arc::default(),
        }
    }

    /// Also takes the calls over that `is_own` accepts, as [`Calls::taking_over`] does. With too low a fee, they would
    /// hold up each payment.
    #[must_use]
    pub fn taking_over(self, is_own: fn(&Call) -> bool) -> Self {
        let token = self.token;
        let calls = self.calls.taking_over(move |it| funds::is_unwrapping(it, token) || is_own(it));
        Self { calls, ..self }
    }

    /// The shop's first account, which collects the coins and pays the gas.
    pub const fn account(&self) -> Address {
        self.account
    }

    /// Books the calls that are final, and lets the outbox push all other transactions of the first account.
    pub(super) async fn poll_calls(&self) -> Result<(), CoinError> {
        let calls = self.calls.clone();
        blocking(move || calls.poll().map_err(cause)).await
    }

    /// Sends a call unless it is pending, and waits until it has ended. Its fee is booked under `document`.
    fn execute(&self, call: Call, document: &str) -> Result<(), CoinError> {
        let calls = self.calls_of(document);
        let id = calls.ensure(call, None).map_err(cause::<CoinError>)?;
        match ended(
            calls.wait(id, Depth::Settled, CONFIRMATION_TIMEOUT).map_err(cause::<CoinError>)?,
            id,
        )? {
            Fate::Replaced => {
                Err(CoinError::WrongState("another transaction took the nonce: try again"))
            }
            _ => Ok(()),
        }
    }

    fn calls_of(&self, document: &str) -> Calls {
        let (clock, key) = (self.shop.ledger().clock().clone(), self.accounts.key(0));
        intents::calls(self.shop.store(), clock, (self.node.clone(), key), Some(document))
    }

    /// Runs `work` on a blocking thread, if the node has the shop's chain.
    async fn on_chain<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, CoinError> + Send + 'static,
    ) -> Result<T, CoinError> {
        let wallet = self.clone();
        blocking(move || {
            let found = wallet.node.chain_id()?;
            match &wallet.shop.config().coins {
                Some(coins) if coins.chain_id == found => work(&wallet),
                _ => Err(CoinError::OtherChain(found)),
            }
        })
        .await
    }
}

/// Fails unless the intent `id` has ended.
fn ended(fate: Fate, id: B256) -> Result<Fate, CoinError> {
    match fate {
        Fate::Pending => Err(CoinError::Pending(id)),
        Fate::Refused(message) => {
            let (method, reason) = ("eth_sendRawTransaction", Bytes::new());
            Err(ChainNodeError::Refused { method, message, reason }.into())
        }
        fate => Ok(fate),
    }
}
