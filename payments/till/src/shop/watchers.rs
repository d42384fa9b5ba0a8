//! Starts the ways to pay, each with the parts of the shop that it needs.

use warpline_coin::{Accounts, ChainNode};

use super::{Inner, Shop};
use crate::{
    BitcoinSource, IssuedMoney, Lightning, Sources,
    receive::{bitcoin::Watch, coins, issued},
};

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
        shop.inner.sight.start();
        async move {
            let Inner { config, ledger, sight, .. } = &*shop.inner;
            let watch =
                Watch { ledger, sight, network: config.network, payout: config.payout.as_ref() };
            watch.run(self, shop.lightning().map(Lightning::account)).await;
        }
    }
}

/// Reports the coins that arrive for invoices, and collects them in the first of `accounts`, until the task is
/// cancelled. `node` decides which payments exist, so it should be your own.
pub async fn watch_coins(shop: Shop, node: ChainNode, accounts: Accounts) {
    coins::watch(shop.ledger(), &shop.inner.sight, node, accounts).await;
}

/// Records payments with issued money, until the task is cancelled. `node` decides which payments exist, so it should
/// be your own. In the 15 seconds after this call, new invoices wait for the task's first look at the chain.
pub fn follow_issued(
    shop: Shop,
    node: ChainNode,
    money: IssuedMoney,
) -> impl Future<Output = ()> + Send + 'static {
    issued::announce(&shop.inner.issued_looks, &shop.inner.sight, &money);
    async move { issued::follow(shop.issued(), &shop.inner.sight, node, money).await }
}
