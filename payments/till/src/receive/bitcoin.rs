//! Finds bitcoin payments to the addresses of invoices.
//!
//! ```text
//!  not seen ──▶ Unconfirmed ──▶ InBlock ── deep enough: forgotten here, final for the invoice
//!                 │  ▲ └──────────┘
//!                 ▼  │    reorganisation
//!                 Gone   another transaction has spent the coins
//! ```
//!
//! One watcher reads the blocks and the mempool of a node, and one asks servers about addresses. Both
//! hand their reports to [`rules`], which decides about replacements and for late payments.

mod node;
mod payout;
mod rules;
mod schedule;
mod servers;

use redb::WriteTransaction;

pub use self::payout::{Payout, PayoutError};
use crate::{
    BitcoinNodeError, BitcoinSource, Shop, SourceError, Sources, sources::Kind, store::StoreError,
};

/// On the main network, a source without a new block for this many seconds has lost its peers. A real
/// gap of this length has a chance of one in 65 million.
const MAX_GAP_S: u64 = 3 * 3_600;
/// A source may lack this many blocks, because they need time to spread.
const MAX_LAG: u32 = 2;

/// Why a watcher does not see the network.
#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("{0} has had no new block for three hours: check its connection to the network")]
    Stalled(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<BitcoinNodeError> for WatchError {
    fn from(error: BitcoinNodeError) -> Self {
        Self::Source(error.into())
    }
}

/// Notices a source whose chain does not grow.
#[derive(Clone, Copy, Debug, Default)]
struct Growth {
    height: u32,
    /// When the source first had this height, in Unix seconds.
    since: u64,
}

impl Growth {
    fn check(&mut self, shop: &Shop, name: &str, height: u32) -> Result<(), WatchError> {
        let now = shop.now().time;
        if height != self.height || self.since == 0 {
            *self = Self { height, since: now };
        }
        match shop.config().network == bitcoin::Network::Bitcoin && now - self.since > MAX_GAP_S {
            true => Err(WatchError::Stalled(name.to_owned())),
            false => Ok(()),
        }
    }
}

/// Records the result of a look for the shop's health.
fn note(shop: &Shop, looked: Result<(), &WatchError>) {
    let now = shop.now().time;
    match looked {
        Ok(()) => shop.sight().saw(now),
        Err(WatchError::Source(SourceError::OtherNetwork(other))) => {
            shop.sight().failed(other.to_string(), Some(other.clone()));
        }
        Err(error) => shop.sight().failed(error.to_string(), None),
    }
}

/// Watches the addresses of `shop`, until the task is cancelled. While `source` does not answer, it
/// tries again.
pub async fn watch(shop: Shop, source: BitcoinSource) {
    Sources::from(source).watch(shop).await;
}

impl Sources {
    /// Watches the addresses of `shop`, until the task is cancelled. While no source answers, it tries
    /// again, and [`Shop::health`] names the cause.
    pub fn watch(self, shop: Shop) -> impl Future<Output = ()> + Send + 'static {
        // Before the task runs, so that the first invoice waits for the first look.
        shop.sight().start();
        async move {
            match self.0 {
                Kind::Node(node) => node::watch(shop, node).await,
                Kind::Servers(servers) => servers::watch(shop, servers).await,
            }
        }
    }
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    node::create_table(transaction)?;
    rules::create_table(transaction)
}
