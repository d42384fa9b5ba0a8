//! Nodes with providers, channels and sources of blocks that are less kind than the defaults.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use axum::{
    Router,
    body::Bytes,
    http::{HeaderMap, StatusCode, Uri},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bitcoin::{Amount, Network, consensus::encode::serialize_hex, constants::genesis_block};
use serde_json::json;
use tempfile::TempDir;
use warpline_harness::{Fault, FaultyProxy, eventually};
use warpline_lightning::{
    ChainSource, LightningNode, LocalNetwork, Login, News, NodeOptions, Provider, RESERVE_SAT,
    SourceError, StartError, StopOnDrop,
    ldk_node::{config::ChannelConfig, lightning_invoice::Bolt11Invoice},
};
use warpline_money::Msat;
use warpline_regtest::Regtest;
use warpline_till::{Description, Lightning as _, LightningWish, open_store};

use crate::listen;

const DAY_S: u32 = 24 * 3_600;

fn core(port: u16, login: Login) -> ChainSource {
    ChainSource::BitcoinCore { host: Ipv4Addr::LOCALHOST.to_string(), port, login }
}

pub(crate) fn options(sources: Vec<ChainSource>) -> (TempDir, NodeOptions) {
    warpline_harness::set_deadline();
    let directory = tempfile::tempdir().unwrap();
    let options =
        NodeOptions::new(Network::Regtest, directory.path().into(), rand::random(), sources);
    (directory, options)
}

fn options_in(network: &LocalNetwork) -> (TempDir, NodeOptions) {
    let login = Login::Password("user".to_owned(), "password".to_owned());
    options(vec![core(network.bitcoin.address().port(), login)])
}

async fn open(options: NodeOptions) -> Result<StopOnDrop, StartError> {
    let open = move || LightningNode::start(&options, &open_store(&options.directory).unwrap());
    let node = StopOnDrop(tokio::task::spawn_blocking(open).await.unwrap()?);
    until(|| node.0.problem().is_none()).await;
    Ok(node)
}

async fn until(is_true: impl Fn() -> bool) {
    eventually!("the node's state", is_true(), interval_ms = 20);
}

async fn serve(routes: Router) -> (u16, String) {
    let (listener, url) = listen().await;
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(axum::serve(listener, routes).into_future());
    (port, url)
}

async fn invoice(node: &StopOnDrop, sat: u64, valid_for_s: u32) -> Result<Bolt11Invoice, String> {
    let (amount, description) = (Msat::from_sat(sat), Description::Text("tea".to_owned()));
    let request =
        node.0.request(LightningWish { amount, description, valid_for_s, is_public: false });
    Ok(request.await.map_err(|error| error.0)?.bolt11.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_port_is_named_as_the_cause() {
    let (listener, _) = listen().await;
    let address = listener.local_addr().unwrap();
    let (_directory, mut options) = options(Vec::new());
    options.listen = Some(address);
    let error = open(options).await.err().unwrap();
    assert!(matches!(error, StartError::Listen(busy, _) if busy == address), "{error}");
    assert!(error.is_temporary());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_is_ordered_within_the_limit_and_the_offer() {
    let directory = tempfile::tempdir().unwrap();
    let network = LocalNetwork::start(directory.path()).await.unwrap();
    let id = network.provider().node;
    let start = async |max_fee_ppm| {
        let (directory, mut options) = options_in(&network);
        let name = network.provider().address.to_string().replace("127.0.0.1", "localhost");
        let mut provider = Provider::new(id, name.parse().unwrap());
        provider.max_fee_ppm = max_fee_ppm;
        options.provider = Some(provider);
        let node = open(options).await.unwrap();
        // The node connects before its first invoice.
        until(|| node.0.ldk().list_peers().iter().any(|it| it.node_id == id && it.is_connected))
            .await;
        (node, directory)
    };
    // The provider takes 1%.
    let (strict, _directory) = start(Some(9_999)).await;
    let refusal = invoice(&strict, 100_000, 900).await.unwrap_err();
    assert!(refusal.contains("the provider wants more than"), "{refusal}");
    assert!(strict.0.warnings().iter().any(|it| it.contains("max_provider_fee_percent")));

    let (node, _directory) = start(None).await;
    assert_eq!(*node.0.receivable().start(), Msat::from_sat(10_000));
    assert_eq!(invoice(&node, 100_000, 900).await.unwrap().expiry_time().as_secs(), 900);
    // The offers of LDK's provider are valid for a day.
    let long = invoice(&node, 100_000, 3 * DAY_S).await.unwrap();
    let valid_for_s = u32::try_from(long.expiry_time().as_secs()).unwrap();
    assert!((DAY_S / 2..=DAY_S).contains(&valid_for_s), "{valid_for_s}");
    network.pay(&long.to_string()).await.unwrap();
    until(|| *node.0.receivable().start() == Msat::new(1)).await;
    assert!(node.0.warnings().iter().any(|it| it.contains("till reserve")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_that_another_node_opens_takes_large_payments_until_it_is_full() {
    let directory = tempfile::tempdir().unwrap();
    let network = LocalNetwork::start(directory.path()).await.unwrap();
    let (_directory, mut options) = options_in(&network);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, warpline_harness::free_port()));
    options.listen = Some(address);
    let node = open(options).await.unwrap();
    assert!(node.0.receivable().is_empty());
    // The node gets half of the channel.
    network.open_channel(node.0.ldk().node_id(), address, 1_000_000).await.unwrap();
    let is_known = || {
        let channels = node.0.ldk().list_channels();
        channels
            .iter()
            .any(|it| it.is_usable && it.counterparty_forwarding_info_fee_base_msat.is_some())
    };
    until(is_known).await;
    let warns = || node.0.warnings().iter().any(|it| it.contains("can receive only"));
    assert!(!warns());
    network.pay(&invoice(&node, 400_000, 900).await.unwrap().to_string()).await.unwrap();
    until(warns).await;
    let refusal = invoice(&node, 400_000, 900).await.unwrap_err();
    assert!(refusal.contains("can receive at most"), "{refusal}");
}

/// Pays the reserve for one channel.
fn pay_reserve(network: &LocalNetwork, node: &StopOnDrop) {
    let address = node.0.ldk().onchain_payment().new_address().unwrap();
    network.bitcoin.pay(&address, Amount::from_sat(RESERVE_SAT));
    network.bitcoin.mine(1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_reserve_takes_any_first_payment_and_then_limits_its_invoices() {
    let directory = tempfile::tempdir().unwrap();
    let network = LocalNetwork::start(directory.path()).await.unwrap();
    let (_directory, mut options) = options_in(&network);
    options.provider = Some(network.provider());
    let node = open(options).await.unwrap();
    network.pay(&invoice(&node, 3_000_000, 900).await.unwrap().to_string()).await.unwrap();
    assert!(matches!(node.0.next_news().await, News::Received(_)));

    assert_eq!(*node.0.receivable().end(), Msat::from_sat(1_000_000));
    assert!(node.0.warnings().iter().any(|warning| warning.contains("limits its open invoices")));
    assert!(invoice(&node, 1_000_001, 900).await.unwrap_err().contains("till reserve"));
    let both = tokio::join!(invoice(&node, 600_000, 900), invoice(&node, 600_000, 900));
    assert_ne!(both.0.is_ok(), both.1.is_ok());
    invoice(&node, 400_000, 900).await.unwrap();
    assert!(invoice(&node, 10_000, 900).await.unwrap_err().contains("till reserve"));
    // Small invoices go on, and so do those of anonymous clients.
    invoice(&node, 9_999, 900).await.unwrap();
    for is_made in [true, false] {
        let description = Description::Text("tip".to_owned());
        let amount = Msat::from_sat(600_000);
        let wish = LightningWish { amount, description, valid_for_s: 900, is_public: true };
        assert_eq!(node.0.request(wish).await.is_ok(), is_made);
    }

    pay_reserve(&network, &node);
    until(|| *node.0.receivable().end() == Msat::MAX_MONEY).await;
    assert!(!node.0.warnings().concat().contains("till reserve"));
    network.pay(&invoice(&node, 1_500_000, 900).await.unwrap().to_string()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_forwards_only_with_its_reserve_and_keeps_its_channel() {
    /// LDK refuses an HTLC that expires after more blocks.
    const MAX_CLTV_DELTA: u16 = 2_016;
    let directory = tempfile::tempdir().unwrap();
    let network = LocalNetwork::start(directory.path()).await.unwrap();
    let (_directory, mut options) = options_in(&network);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, warpline_harness::free_port()));
    options.listen = Some(address);
    let node = open(options).await.unwrap();
    network.open_channel(node.0.ldk().node_id(), address, 1_000_000).await.unwrap();
    let channel = || node.0.ldk().list_channels().remove(0);
    until(|| channel().config.cltv_expiry_delta > MAX_CLTV_DELTA).await;
    until(|| channel().is_usable && channel().counterparty_forwarding_info_fee_base_msat.is_some())
        .await;
    network.pay(&invoice(&node, 100_000, 900).await.unwrap().to_string()).await.unwrap();

    pay_reserve(&network, &node);
    until(|| channel().config.cltv_expiry_delta == ChannelConfig::default().cltv_expiry_delta)
        .await;
    assert!(channel().is_usable);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_sees_blocks_after_the_cookie_has_changed() {
    let bitcoin = Regtest::start().await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let (cookie, address) = (folder.path().join(".cookie"), bitcoin.address());
    let file = cookie.clone();
    let guard = async move |headers: HeaderMap, body: Bytes| {
        let login = format!("Basic {}", STANDARD.encode(fs::read(&file).unwrap()));
        if headers["authorization"] != login {
            return (StatusCode::UNAUTHORIZED, String::new());
        }
        let request =
            warpline_http::Request::post(&format!("http://user:password@{address}"), body);
        let send =
            move || warpline_http::Client::new(warpline_till::http::settings(true)).send(&request);
        let answer = tokio::task::spawn_blocking(send).await.unwrap().unwrap();
        (StatusCode::from_u16(answer.status).unwrap(), answer.text().into_owned())
    };
    let (port, _) = serve(Router::new().fallback(guard)).await;
    let fresh = || options(vec![core(port, Login::Cookie(cookie.clone()))]);
    let (_directory, early) = fresh();
    let error = open(early).await.err().unwrap();
    assert!(error.is_temporary() && error.to_string().contains(".cookie"), "{error}");

    fs::write(&cookie, "__cookie__:first").unwrap();
    let (_directory, mut elsewhere) = fresh();
    elsewhere.network = Network::Signet;
    let error = open(elsewhere).await.err().unwrap();
    assert!(matches!(error, StartError::Source(SourceError::Network { .. })), "{error}");
    let (_directory, options) = fresh();
    let node = open(options).await.unwrap();
    fs::write(&cookie, "__cookie__:second").unwrap();
    bitcoin.mine(3);
    until(|| node.0.ldk().status().current_best_block.height == bitcoin.height()).await;
}

/// An Esplora server that knows only the first block of a network, and refuses every tenth request.
#[derive(Default)]
struct Esplora {
    requests: AtomicUsize,
    is_down: AtomicBool,
}

impl Esplora {
    async fn start(network: Network) -> (Arc<Self>, String) {
        let (server, header) = (Arc::<Self>::default(), genesis_block(network).header);
        let (state, hash) = (Arc::clone(&server), header.block_hash());
        let answer = async move |uri: Uri| {
            if state.requests.fetch_add(1, Relaxed) % 10 == 0 || state.is_down.load(Relaxed) {
                return Err(StatusCode::TOO_MANY_REQUESTS);
            }
            Ok(match uri.path().split('/').skip(1).collect::<Vec<_>>()[..] {
                ["block-height", "0"] | ["blocks", "tip", "hash"] => hash.to_string(),
                ["blocks", "tip", "height"] => "0".to_owned(),
                ["block", _, "header"] => serialize_hex(&header),
                ["block", _, "status"] => json!({ "in_best_chain": true, "height": 0 }).to_string(),
                ["blocks"] => json!([{
                    "id": hash, "height": 0, "version": 1, "timestamp": header.time, "tx_count": 1,
                    "size": 285, "weight": 1_140, "merkle_root": header.merkle_root,
                    "mediantime": header.time, "nonce": header.nonce,
                    "bits": header.bits.to_consensus(), "difficulty": 0,
                }])
                .to_string(),
                ["fee-estimates"] => json!({ "1": 5 }).to_string(),
                ["scripthash", _, "txs"] => "[]".to_owned(),
                _ => return Err(StatusCode::NOT_FOUND),
            })
        };
        (server, serve(Router::new().fallback(answer)).await.1)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_moves_to_the_next_server_of_its_network() {
    let (first, first_url) = Esplora::start(Network::Regtest).await;
    let (_, other_url) = Esplora::start(Network::Signet).await;
    let (last, last_url) = Esplora::start(Network::Regtest).await;
    let closed =
        ChainSource::Electrum(format!("tcp://127.0.0.1:{}", warpline_harness::free_port()));
    let servers = ChainSource::Esplora(vec![first_url, other_url, last_url]);
    let (_directory, options) = options(vec![closed, servers]);
    let node = open(options).await.unwrap();
    assert_eq!(last.requests.load(Relaxed), 0);

    first.is_down.store(true, Relaxed);
    node.0.ldk().sync_wallets().unwrap();
    assert!(last.requests.load(Relaxed) > 0);
    assert_eq!(node.0.ldk().status().current_best_block.height, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_follows_busy_electrum_servers() {
    let bitcoin = Regtest::simulate().await.unwrap();
    let servers = [bitcoin.servers().await.unwrap(), bitcoin.servers().await.unwrap()];
    let proxies = servers.each_ref().map(|server| FaultyProxy::electrum(server.electrum()));
    for proxy in &proxies {
        let calls = AtomicUsize::new(1);
        proxy.inject(move |_| {
            calls.fetch_add(1, Relaxed).is_multiple_of(10).then_some(Fault::Busy(None))
        });
    }
    let (_directory, options) =
        options(proxies.iter().map(|proxy| ChainSource::Electrum(proxy.url())).collect());
    let node = open(options).await.unwrap();
    assert_eq!(proxies[1].calls().len(), 0);

    proxies[0].inject(|_| Some(Fault::Busy(None)));
    bitcoin.mine(3);
    tokio::task::block_in_place(|| node.0.ldk().sync_wallets()).unwrap();
    assert_eq!(node.0.ldk().status().current_best_block.height, bitcoin.height());
}

/// A snapshot of rapid gossip sync without nodes and channels.
fn empty_snapshot(age_s: u32) -> Vec<u8> {
    let time = u32::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()).unwrap() - age_s;
    [b"LDK\x01", &Network::Regtest.chain_hash().to_bytes()[..], &time.to_be_bytes(), &[0; 12]]
        .concat()
}

/// Each warning of the node is a concern of its shop.
#[tokio::test(flavor = "multi_thread")]
async fn the_node_warns_of_each_fault_of_its_gossip_server_and_its_provider() {
    let directory = tempfile::tempdir().unwrap();
    let network = LocalNetwork::start(directory.path()).await.unwrap();
    let gossip = async |uri: Uri| match uri.path().split('/').nth(1) {
        Some("stale") => Ok(empty_snapshot(5 * DAY_S)),
        _ => Err(StatusCode::TOO_MANY_REQUESTS),
    };
    let ((_, server), provider) = (serve(Router::new().fallback(gossip)).await, network.provider());
    let (nowhere, former_key) = (
        SocketAddr::from((Ipv4Addr::LOCALHOST, warpline_harness::free_port())),
        network.customer().ldk().node_id(),
    );
    for (gossip, key, address, words) in [
        (format!("http://{nowhere}"), provider.node, nowhere.into(), "cannot reach its provider"),
        (format!("{server}/refusing"), provider.node, provider.address.clone(), "sells no channel"),
        (format!("{server}/stale"), former_key, provider.address, "cannot reach its provider"),
    ] {
        let (_directory, mut options) = options_in(&network);
        (options.rapid_gossip_sync, options.provider) =
            (Some(gossip), Some(Provider::new(key, address)));
        let node = open(options).await.unwrap();
        invoice(&node, 200_000_000, 900).await.unwrap_err();
        until(|| {
            [words, "no recent routes"].iter().all(|it| node.0.warnings().concat().contains(it))
        })
        .await;
    }
}
