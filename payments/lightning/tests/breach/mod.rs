//! A peer publishes a revoked state of its channel, while the node's source gives no fee estimates at all.

use std::{net::Ipv4Addr, process::Command};

use bitcoin::Amount;
use redb::{ReadableTable as _, TableDefinition};
use tokio::task::block_in_place;
use warpline_harness::{Fault, FaultyProxy, eventually};
use warpline_lightning::{
    ChainSource, LightningNode, Login, NodeOptions, StopOnDrop, ldk_node::payment::PaymentStatus,
};
use warpline_regtest::Regtest;
use warpline_till::{
    Lightning as _, open_store,
    routes::lightning::{DERIVED, electrum, esplora, node},
    store::Store,
};

use crate::options::options;

const CHANNEL_SAT: u64 = 1_000_000;
/// LDK's data by namespace and key.
const LIGHTNING: TableDefinition<'_, (&str, &str, &str), &[u8]> = TableDefinition::new("lightning");

/// The servers have the name `localhost`, so that an HTTP proxy can be set for the node's relay alone.
fn core(port: u16) -> ChainSource {
    let login = Login::Password("user".to_owned(), "password".to_owned());
    ChainSource::BitcoinCore { host: "localhost".to_owned(), port, login }
}

fn start(options: &NodeOptions, store: &Store) -> StopOnDrop {
    StopOnDrop(block_in_place(|| LightningNode::start(options, store)).unwrap())
}

/// Does what the node's schedule does within the hour.
fn sync(node: &StopOnDrop) {
    block_in_place(|| node.0.ldk().sync_wallets()).unwrap();
}

/// Copies a node's state, without the addresses of its peers. They would tell it that the state is old.
fn copy_state(from: &Store, to: &Store) {
    let table = from.read().unwrap().open_table(LIGHTNING).unwrap();
    let copy = move |transaction: &redb::WriteTransaction| {
        let mut copy = transaction.open_table(LIGHTNING)?;
        for entry in table.iter()? {
            let (key, value) = entry?;
            if key.value().2 != "peers" {
                copy.insert(key.value(), value.value())?;
            }
        }
        Ok(())
    };
    block_in_place(|| to.write_blocking(copy)).unwrap();
}

async fn punishes_a_revoked_state(bitcoin: &Regtest, source: ChainSource) {
    let (_folder, mut own_options) = options(vec![source]);
    let address = (Ipv4Addr::LOCALHOST, warpline_harness::free_port()).into();
    own_options.listen = Some(address);
    let node = start(&own_options, &open_store(&own_options.directory).unwrap());
    let (_folder, peer_options) = options(vec![core(bitcoin.address().port())]);
    let peer_store = open_store(&peer_options.directory).unwrap();
    let peer = start(&peer_options, &peer_store);

    let coins = Amount::from_sat(2 * CHANNEL_SAT);
    bitcoin.pay(&peer.0.ldk().onchain_payment().new_address().unwrap(), coins);
    bitcoin.mine(1);
    sync(&peer);
    let id = node.0.ldk().node_id();
    let channel = peer.0.ldk().open_channel(id, address.into(), CHANNEL_SAT, None, None).unwrap();
    eventually!("the funding", !bitcoin.is_pool_empty());
    bitcoin.mine(6);
    eventually!("the channel", {
        [&node, &peer].iter().all(|end| {
            sync(end);
            end.0.ldk().list_channels().iter().any(|channel| channel.is_usable)
        })
    });

    // The peer keeps the state in which it owns all, and then pays.
    let old_folder = tempfile::tempdir().unwrap();
    let old_store = open_store(old_folder.path()).unwrap();
    eventually!("the peer's stored channel", {
        copy_state(&peer_store, &old_store);
        let table = old_store.read().unwrap().open_table(LIGHTNING).unwrap();
        let manager = table.get(("", "", "manager")).unwrap();
        let channel_id = peer.0.ldk().list_channels()[0].channel_id.0;
        manager.is_some_and(|stored| stored.value().windows(32).any(|bytes| bytes == channel_id))
    });
    for _ in 0..2 {
        let payment = peer.0.ldk().spontaneous_payment().send(200_000_000, id, None).unwrap();
        let status = || peer.0.ldk().payment(&payment).unwrap().status;
        eventually!("the payment", status() == PaymentStatus::Succeeded);
    }
    block_in_place(|| drop(peer));

    let cheater = start(&peer_options, &old_store);
    // LDK has closed the channel by itself if the copy of its manager is older than that of its monitor.
    let _ = cheater.0.ldk().force_close_channel(&channel, id, None);
    eventually!("the revoked state", !bitcoin.is_pool_empty());
    block_in_place(|| drop(cheater));
    bitcoin.mine(1);

    // The peer could spend after 144 blocks. The node's answer is in the very next one.
    sync(&node);
    eventually!("the penalty", !bitcoin.is_pool_empty());
    bitcoin.mine(1);
    sync(&node);
    let claimed_sat = node.0.ldk().list_balances().spendable_onchain_balance_sats;
    assert!(claimed_sat > CHANNEL_SAT * 99 / 100, "{claimed_sat}");
    let warnings = node.0.warnings().concat();
    assert!(warnings.contains("uses fixed fee rates"), "{warnings}");
    assert_eq!(node.0.problem().filter(|problem| problem.contains("blocks")), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_punishes_while_the_fees_of_bitcoin_core_hang() {
    let bitcoin = Regtest::start().await.unwrap();
    let proxy = FaultyProxy::http(bitcoin.address());
    for method in [node::FEES, node::MEMPOOL_INFO] {
        proxy.fail(method.name, Fault::LostRequest);
    }
    let port = proxy.url().rsplit(':').next().unwrap().parse().unwrap();
    punishes_a_revoked_state(&bitcoin, core(port)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_punishes_while_the_fees_of_electrum_hang() {
    let bitcoin = Regtest::simulate().await.unwrap();
    let mock = bitcoin.servers().await.unwrap();
    let proxy = FaultyProxy::electrum(mock.electrum());
    proxy.fail(electrum::FEES.name, Fault::LostRequest);
    punishes_a_revoked_state(&bitcoin, ChainSource::Electrum(proxy.url())).await;
}

async fn punishes_with_esplora(lacks: impl Fn(&warpline_http::Route) -> bool) {
    let bitcoin = Regtest::simulate().await.unwrap();
    let mock = bitcoin.servers().await.unwrap();
    let proxy = FaultyProxy::http(mock.http());
    for route in esplora::NEEDED.iter().filter(|route| lacks(route)).chain(&[esplora::FEES]) {
        proxy.fail(route.name, Fault::Missing);
    }
    let url = proxy.url().replace("127.0.0.1", "localhost");
    punishes_a_revoked_state(&bitcoin, ChainSource::Esplora(vec![url])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_punishes_without_the_fees_of_esplora() {
    punishes_with_esplora(|_| false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_punishes_with_substitutes_alone() {
    punishes_with_esplora(|route| route.without == DERIVED).await;
}

/// Runs the test above in a process whose HTTP proxy, a closed port, would get LDK's requests for its relay.
#[test]
fn a_node_punishes_behind_an_http_proxy() {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "breach::a_node_punishes_with_substitutes_alone"])
        .env("HTTP_PROXY", format!("http://127.0.0.1:{}", warpline_harness::free_port()))
        .env("NO_PROXY", "localhost")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("ok. 1 passed"), "{text}");
}
