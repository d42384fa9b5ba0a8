//! `till hub`: runs a [hub](warpline_hub::Hub) for other shops.

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use anyhow::{Context as _, ensure};
use bitcoin::Network;
use clap::Args;
use warpline_coin::Accounts;
use warpline_hub::{Hub, HubConfig, Info, routes};
use warpline_lightning::{LightningNode, RESERVE_SAT, StopOnDrop};
use warpline_money::Msat;
use warpline_server::Responses;
use warpline_till::open_store;

use crate::{
    admin::AdminHandler,
    config::{Settings, migrate, seed},
    damage, loss,
    serve::{listen, node::start},
};

/// The most connections at the same time. Each shop keeps one open.
const MAX_SHOPS: usize = 500;

/// The arguments of `till hub`.
#[derive(Args, Debug)]
pub struct HubArgs {
    /// The folder of the hub. `till init` makes it, with `--lightning-listen`, `--chain` and `--peg`. A folder is either a
    /// hub or a shop.
    #[arg(default_value = "till", value_name = "DIR")]
    directory: PathBuf,
    /// The local address for shops. Put a reverse proxy with HTTPS in front of it.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9743")]
    listen: SocketAddr,
    /// The fee for each swap, in parts per million of the amount.
    #[arg(long, value_name = "PPM", default_value_t = 4_000)]
    fee_ppm: u32,
    /// The limit for a swap, and for all open swaps to one shop, in satoshis.
    #[arg(long, value_name = "SATOSHIS", default_value_t = 1_000_000)]
    max: u64,
}

pub(crate) async fn run(args: HubArgs) -> anyhow::Result<()> {
    damage::run_and_report(&args.directory.clone(), Box::pin(serve(args))).await
}

async fn serve(args: HubArgs) -> anyhow::Result<()> {
    let HubArgs { directory, listen: address, fee_ppm, max } = args;
    let settings = Settings::read(&directory)?;
    let has_node = settings.lightning.as_ref().is_some_and(|it| it.hub.is_none());
    ensure!(has_node, "a hub needs a Lightning node: see `till init --lightning-listen`");
    let chain_settings = settings.chain.as_ref().context("a hub needs [chain] in till.toml")?;
    // A hub pays bitcoin for coins, whatever `coins` says.
    let chain = settings.pegged_chain(&chain_settings.node)?;
    chain_settings.check(chain.clone()).await?;
    let store = open_store(&directory)?;
    migrate::save(&settings);
    damage::clear_marker(&directory);
    let key = Accounts::new(&seed(&directory)?).key(0);
    let mut options = settings.node_options(&directory)?;
    let has_own_reserve =
        settings.lightning.as_ref().is_some_and(|it| it.channel_reserve_sat.is_some());
    // A hub loses an HTLC if its force close cannot be fee-bumped in time. So on mainnet it refuses
    // channels without an anchor reserve.
    if settings.network == Network::Bitcoin && !has_own_reserve {
        options.per_channel_reserve_sats = RESERVE_SAT;
    }
    loss::detect_data_loss(&settings, &directory, &store).await?;
    let node = start(options, store.clone(), |_| true).await?;
    let _stop = StopOnDrop(node.clone());
    loss::spawn_scans(&settings, &directory, &store, &node).await?;
    let running = node.clone();
    let running = Arc::new(move || Some(running.clone()));
    AdminHandler { directory, settings, store: store.clone(), node: running }.serve().await?;
    let config = HubConfig { key, fee_ppm, max: Msat::from_sat(max) };
    let (lightning, chain_node, hub_store) = (node.clone(), chain.clone(), store.clone());
    let hub =
        tokio::task::spawn_blocking(move || Hub::open(config, lightning, chain_node, hub_store));
    let hub = hub.await??;
    let shops = listen(address, "the hub", "choose another address with --listen").await?;
    let Info { account, chain_id, .. } = hub.info().await?;
    let coins = tokio::task::spawn_blocking(move || chain.balance(account)).await??;
    if let Some(address) = LightningNode::address(&node) {
        anstream::println!("node     {address}");
    }
    anstream::println!("account  {account} on the chain {chain_id}, with {} sat", coins.to_sat());
    anstream::println!("shops    http://{address}");
    tokio::select! {
        never = warpline_server::serve(shops, routes(hub.clone()), MAX_SHOPS, Responses::Free) => match never {},
        () = hub.run() => Err(damage::failure(&store, "hub")),
        () = store.failed() => Err(damage::failure(&store, "hub")),
    }
}
