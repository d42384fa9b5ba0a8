//! `till init`: sets up a shop.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Context as _, bail, ensure};
use bip39::Mnemonic;
use bitcoin::Network;
use clap::Args;
use warpline_coin::ChainNode;
use warpline_money::Unit;
use warpline_till::Payout;

use crate::{
    config::{
        ChainSettings, LightningSettings, NodeSettings, Server, Settings, Urls, provider,
        write_secret,
    },
    folder::{SETTINGS, SETTINGS_VERSION, WORDS, check_versions},
};

const PAGES_PORT: u16 = 9740;
const API_PORT: u16 = 9741;

/// The arguments of `till init`.
#[derive(Args, Debug)]
pub struct InitArgs {
    /// The folder of the shop.
    #[arg(default_value = "till", value_name = "DIR")]
    directory: PathBuf,
    /// The bitcoin network: `bitcoin` for real money, or `signet`, `testnet4` or `regtest`.
    #[arg(long, value_name = "NAME")]
    network: Network,
    /// Where bitcoin payments go: the public key of your wallet (xpub or zpub), or an output
    /// descriptor. Without it, the shop takes only Lightning payments.
    #[arg(long, value_name = "XPUB")]
    payout: Option<String>,
    /// The name that payers see.
    #[arg(long, default_value = "Shop")]
    name: String,
    /// The currency in which you sell: `sat`, `BTC`, or a code such as `EUR`.
    #[arg(long, default_value = "sat")]
    currency: Unit,
    /// The address of the pages that payers use [default: this machine].
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// Ask this server about payments [default: mempool.space]. It speaks Esplora's protocol, and
    /// learns the addresses of the shop.
    #[arg(long, value_name = "URL", conflicts_with = "node")]
    esplora: Option<String>,
    /// Ask this Electrum server about payments: `ssl://HOST:PORT` or `tcp://HOST:PORT`. It learns the
    /// addresses of the shop.
    #[arg(long, value_name = "URL", conflicts_with = "node")]
    electrum: Option<String>,
    /// Ask your own bitcoin node about payments, for example `127.0.0.1:8332`.
    #[arg(long, value_name = "HOST:PORT")]
    node: Option<String>,
    /// The file in which the node keeps its password [default: in ~/.bitcoin].
    #[arg(long, value_name = "FILE", requires = "node", conflicts_with = "node_login")]
    node_cookie: Option<PathBuf>,
    /// The user name and password for the node.
    #[arg(long, value_name = "USER:PASSWORD", requires = "node")]
    node_login: Option<String>,
    /// Take Lightning payments through a provider that opens channels when they are needed (LSPS2).
    #[arg(long, value_name = "KEY@HOST:PORT")]
    lightning_provider: Option<String>,
    /// Take Lightning payments over channels that others open to this address.
    #[arg(long, value_name = "ADDRESS:PORT")]
    lightning_listen: Option<SocketAddr>,
    /// Take Lightning payments by a hub, as coins of a Warpline chain. This needs no channels.
    #[arg(
        long,
        value_name = "URL",
        requires = "chain",
        conflicts_with_all = ["lightning_provider", "lightning_listen"]
    )]
    lightning_hub: Option<String>,
    /// Take the coins of a Warpline chain, which are bitcoin that its operators hold. This is the address of
    /// a node of the chain.
    #[arg(long, value_name = "URL")]
    chain: Option<String>,
}

pub(crate) fn run(args: &InitArgs) -> anyhow::Result<()> {
    let InitArgs { directory, network, .. } = args;
    check_versions(directory)?;
    let payout = args.payout.as_deref().map(|payout| Payout::parse(payout, *network));
    let payout = payout.transpose().context("--payout")?;
    args.lightning_provider.as_deref().map(provider).transpose()?;
    let has_node = args.lightning_provider.is_some() || args.lightning_listen.is_some();
    ensure!(
        payout.is_some() || has_node || args.chain.is_some(),
        "the shop needs a way to be paid: add --payout, --lightning-provider, --lightning-listen or --chain"
    );
    let chain = match args.chain.clone() {
        Some(node) => {
            let id = ChainNode::new(&node).chain_id()?;
            Some(ChainSettings {
                id,
                node,
                coins: true,
                max_withdrawal_fee_sat: None,
                tokens: Vec::new(),
            })
        }
        None => None,
    };
    let settings = Settings {
        version: Some(SETTINGS_VERSION.try_into()?),
        name: args.name.clone(),
        currency: args.currency.code().to_owned(),
        network: *network,
        payout: payout.as_ref().map(ToString::to_string),
        public_url: args
            .public_url
            .clone()
            .unwrap_or_else(|| format!("http://localhost:{PAGES_PORT}")),
        pages: (Ipv4Addr::LOCALHOST, PAGES_PORT).into(),
        api: (Ipv4Addr::LOCALHOST, API_PORT).into(),
        private_webhooks: false,
        // Payments on a chain do not depend on the bitcoin network.
        esplora: match payout.is_some() || has_node || args.lightning_hub.is_some() {
            true => esplora(args)?.map(Urls::One),
            false => args.esplora.clone().map(Urls::One),
        },
        electrum: args.electrum.clone().map(Urls::One),
        node: args.node.as_deref().map(|address| node(address, args)).transpose()?,
        lightning: (has_node || args.lightning_hub.is_some()).then(|| LightningSettings {
            listen: args.lightning_listen,
            provider: args.lightning_provider.clone(),
            hub: args.lightning_hub.clone(),
        }),
        chain,
        policy: None,
        remittance: None,
        rates: Vec::new(),
    };
    fs::create_dir_all(directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    #[cfg(unix)]
    fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    let words = Mnemonic::generate(12)?;
    // The words come first and are never overwritten. After an interruption, use another folder.
    write_secret(&directory.join(WORDS), &words.to_string())?;
    write_secret(&directory.join(SETTINGS), &toml::to_string(&settings)?)?;

    anstream::println!("The shop is in {}.", directory.display());
    if let Some(payout) = &payout {
        anstream::println!(
            "Bitcoin payments go to your own wallet. Compare its first address: {}",
            payout.address(0)
        );
    }
    let place = match (has_node, &settings.chain) {
        (true, Some(_)) => Some("in the Lightning node and on the chain"),
        (true, None) => Some("in the Lightning node"),
        (false, Some(_)) => Some("on the chain"),
        (false, None) => None,
    };
    if let Some(place) = place {
        anstream::println!(
            "\nWrite these words on paper. They are the key to the money {place}:\n\n  {words}\n"
        );
    }
    if settings.chain.is_some() {
        anstream::println!(
            "The operators of the chain hold its bitcoin. `till withdraw` moves your coins to your own wallet{}.",
            if payout.is_some() { "" } else { ", once till.toml has a `payout`" }
        );
    }
    for Server::Esplora(url) | Server::Electrum(url) in settings.servers() {
        let server = warpline_http::shown(&url);
        anstream::println!("{server} tells the shop about payments, and learns its addresses.");
    }
    if args.public_url.is_none() {
        anstream::println!(
            "Only this machine can open the shop's pages. For customers elsewhere, set `public_url` in {SETTINGS}."
        );
    }
    anstream::println!("Start the shop with: till serve {}", directory.display());
    Ok(())
}

/// The server to ask if there is no node.
fn esplora(args: &InitArgs) -> anyhow::Result<Option<String>> {
    if args.node.is_some() || args.esplora.is_some() || args.electrum.is_some() {
        return Ok(args.esplora.clone());
    }
    let path = match args.network {
        Network::Bitcoin => "",
        Network::Testnet => "/testnet",
        Network::Testnet4 => "/testnet4",
        Network::Signet => "/signet",
        Network::Regtest => {
            bail!("nobody else knows your regtest: add --node, --esplora or --electrum")
        }
    };
    Ok(Some(format!("https://mempool.space{path}/api")))
}

fn node(address: &str, args: &InitArgs) -> anyhow::Result<NodeSettings> {
    const EXPECTED: &str = "--node: expected HOST:PORT";
    let (host, port) = address.rsplit_once(':').context(EXPECTED)?;
    let (host, port) = (host.to_owned(), port.parse().context(EXPECTED)?);
    if let Some(login) = &args.node_login {
        let (user, password) =
            login.split_once(':').context("--node-login: expected USER:PASSWORD")?;
        let (user, password) = (Some(user.to_owned()), Some(password.to_owned()));
        return Ok(NodeSettings { host, port, cookie: None, user, password });
    }
    let directory = match args.network {
        Network::Bitcoin => "",
        Network::Testnet => "testnet3",
        Network::Testnet4 => "testnet4",
        Network::Signet => "signet",
        Network::Regtest => "regtest",
    };
    let usual = || Some(std::env::home_dir()?.join(".bitcoin").join(directory).join(".cookie"));
    let cookie = args.node_cookie.clone().or_else(usual);
    Ok(NodeSettings { host, port, cookie, user: None, password: None })
}
