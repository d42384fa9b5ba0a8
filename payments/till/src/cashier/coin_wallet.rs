//! Sends the shop's coins (pegged bitcoin on a Warpline sidechain) to other accounts, or pegs them
//! out.
//!
//! Each invoice has its own deposit account. Vouchers, the signed updates of buyers' payment
//! channels, are redeemed as ERC-20 tokens that wrap coins. The shop's first account collects both.
//!
//! ```text
//! invoices' accounts ──┐                   ┌─▶ another account
//! tokens of vouchers ──┴─▶ first account ──┴─▶ the peg's contract ──▶ the merchant's wallet
//! ```
//!
//! A transfer becomes `Sending` in the same database transaction that stores its signed transaction. The wallet
//! never signs another one for that transfer. So a crash cannot pay twice.

mod funds;
mod payment;
mod peg;

use std::{sync::Arc, time::Duration};

use alloy_primitives::{Address, B256};
use tokio::sync::Mutex;
use warpline_coin::{Accounts, ChainNode, ChainNodeError};
use warpline_money::Msat;

use crate::{
    BitcoinNodeError, BitcoinSource, EsploraError, Shop, SourceError, Sources,
    receive::coins::WatchError, store::StoreError, waiting::blocking,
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
    token: Address,
    bitcoin: Option<Sources>,
    /// Held from the balance check until inclusion, so that two payments cannot spend the same
    /// coins.
    spending: Arc<Mutex<()>>,
}

/// Why coins cannot be sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
    /// The bitcoin node does not answer as expected.
    #[error(transparent)]
    Bitcoin(#[from] BitcoinNodeError),
    /// The Esplora server does not answer as expected.
    #[error(transparent)]
    Esplora(#[from] EsploraError),
    /// Another failure of the shop's bitcoin source.
    #[error(transparent)]
    Source(SourceError),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<SourceError> for CoinError {
    fn from(error: SourceError) -> Self {
        match error {
            SourceError::Node(error) => error.into(),
            SourceError::Format { url } if url.starts_with("http") => {
                EsploraError::Format { url }.into()
            }
            SourceError::Unreachable(error) if error.url.starts_with("http") => {
                let source = warpline_http::compat::error(error.failure);
                EsploraError::Connection { url: error.url, source }.into()
            }
            error => Self::Source(error),
        }
    }
}

impl From<WatchError> for CoinError {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::Chain(error) => error.into(),
            WatchError::Store(error) => error.into(),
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
        bitcoin: Option<BitcoinSource>,
    ) -> Self {
        let (account, accounts) = (accounts.key(0).address, Arc::new(accounts));
        let bitcoin = bitcoin.map(Sources::from);
        Self { shop, node, accounts, account, token, bitcoin, spending: Arc::default() }
    }

    /// Lets withdrawals see the bitcoin network through `sources`.
    #[must_use]
    pub fn with_sources(self, sources: Option<Sources>) -> Self {
        Self { bitcoin: sources, ..self }
    }

    /// The shop's first account, which collects the coins and pays the gas.
    pub const fn account(&self) -> Address {
        self.account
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
