//! Starts the watcher of each payment method.

use warpline_coin::{Accounts, ChainNode, NodeUse};

use warpline_money::Account;

use super::{Inner, Shop};
use crate::{
    IssuedMoney, Lightning, Sources, node_routes,
    receive::{bitcoin::WatchContext, coins, issued},
};

impl Sources {
    /// Watches the addresses of `shop`, until the task is cancelled. While no source answers, it tries
    /// again, and [`Shop::health`] names the cause.
    pub fn watch(self, shop: Shop) -> impl Future<Output = ()> + Send + 'static {
        // Before the task runs, so that the first invoice waits for the first poll.
        shop.inner.watcher_status.start();
        async move {
            let Inner { config, ledger, watcher_status, .. } = &*shop.inner;
            let watch = WatchContext {
                ledger,
                watcher_status,
                network: config.network,
                payout: config.payout.as_ref(),
            };
            watch.run(self, shop.lightning().map(Lightning::account), config.coins.is_some()).await;
        }
    }
}

/// Reports the coins that arrive for invoices, and collects them in the first of `accounts`, until the task is
/// cancelled. `node` decides which payments exist, so it should be your own.
pub async fn watch_coins(shop: Shop, node: ChainNode, accounts: Accounts) {
    coins::watch(shop.ledger(), &shop.inner.watcher_status, node, accounts).await;
}

/// Tries each method that `shop` needs of `node`, until the task is cancelled. [`Shop::health`] and the log name those
/// that fail.
pub async fn watch_node(shop: Shop, node: ChainNode) {
    let has_coins = shop.config().coins.is_some();
    let has_hub = shop.lightning().is_some_and(|lightning| lightning.account() == Account::Coins);
    let pays_fees = shop.sponsor().is_some_and(|sponsor| sponsor.has_budget());
    let uses = [
        has_coins.then_some(NodeUse::Coins),
        (!shop.config().issued.is_empty()).then_some(NodeUse::Tokens),
        (has_coins || has_hub || pays_fees).then_some(NodeUse::Transactions),
    ];
    let routes = node.routes(&Vec::from_iter(uses.into_iter().flatten()));
    let report = |warning, cause| shop.inner.watcher_status.set_warning(warning, cause);
    node_routes::watch(&node, &routes, report).await;
}

/// Records payments with stablecoins, until the task is cancelled. `node` decides which payments
/// exist, so it should be your own. In the 15 seconds after this call, new invoices wait for the
/// task's first poll of the chain.
pub fn follow_issued(
    shop: Shop,
    node: ChainNode,
    money: IssuedMoney,
) -> impl Future<Output = ()> + Send + 'static {
    issued::register_watcher(&shop.inner.issued_polls, &shop.inner.watcher_status, &money);
    async move { issued::follow(shop.issued(), &shop.inner.watcher_status, node, money).await }
}
