//! `till init`: sets up a shop.

use std::{
    fs,
    io::Write as _,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use bip39::Mnemonic;
use bitcoin::Network;
use clap::Args;
use warpline_federation::Description;
use warpline_limits::FileLimit;
use warpline_money::Unit;
use warpline_till::{Payout, PayoutError};

use crate::{
    config::{
        ChainSettings, LightningSettings, NodeSettings, OneOrMany, Server, Settings, provider,
        public_url, read_peg, wallet, write_secret,
    },
    folder::{PEG_FILE, SEED_PHRASE_FILE, SETTINGS_FILE, SETTINGS_VERSION, check_versions},
    loss,
    vouchers::default_fee_budget,
    words,
};

const PAGES_PORT: u16 = 9740;
const API_PORT: u16 = 9741;

/// The arguments of `till init`.
#[derive(Args, Debug)]
pub struct InitArgs {
    /// The folder of the shop.
    #[arg(default_value = "till", value_name = "DIR")]
    directory: PathBuf,
    /// Takes the arguments that clap would refuse and print. They can be words of a seed phrase.
    #[arg(hide = true)]
    unexpected: Vec<String>,
    /// The bitcoin network: `bitcoin` or `mainnet` for real money, or `signet`, `testnet4` or `regtest`.
    #[arg(long, value_name = "NAME", value_parser = network)]
    network: Network,
    /// The watch-only wallet for on-chain payments: its extended public key (xpub or zpub), an output descriptor, or a
    /// file that your wallet has exported. Without it, the shop takes only Lightning payments.
    #[arg(long, value_name = "XPUB")]
    payout: Option<String>,
    /// The name that payers see.
    #[arg(long, default_value = "Shop")]
    name: String,
    /// The currency in which you sell: `sat`, `BTC`, or a code such as `EUR`.
    #[arg(long, default_value = "sat")]
    currency: Unit,
    /// The public URL of the checkout pages [default: this machine].
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// Ask this Esplora server about payments, for example `https://mempool.space/api`. It learns the addresses of the
    /// shop. A test network uses mempool.space by default.
    #[arg(long, value_name = "URL", conflicts_with = "node")]
    esplora: Option<String>,
    /// Ask this Electrum server about payments: `ssl://HOST:PORT` or `tcp://HOST:PORT`. It learns the
    /// addresses of the shop.
    #[arg(long, value_name = "URL", conflicts_with = "node")]
    electrum: Option<String>,
    /// Ask your own bitcoin node about payments, for example `127.0.0.1:8332`.
    #[arg(long, value_name = "HOST:PORT")]
    node: Option<String>,
    /// The node's RPC cookie file, or your own file with `USER:PASSWORD` [default: in ~/.bitcoin].
    #[arg(long, value_name = "FILE", requires = "node", conflicts_with = "node_login")]
    node_cookie: Option<PathBuf>,
    /// The node's RPC user name and password, on a test network. For real money, use `--node-cookie`.
    #[arg(long, value_name = "USER:PASSWORD", requires = "node")]
    node_login: Option<String>,
    /// Take Lightning payments through a Lightning service provider (LSP) with just-in-time channels (LSPS2).
    #[arg(long, value_name = "KEY@HOST:PORT")]
    lightning_provider: Option<String>,
    /// Take Lightning payments over inbound channels that peers open to this address.
    #[arg(long, value_name = "ADDRESS:PORT")]
    lightning_listen: Option<SocketAddr>,
    /// Take Lightning payments through submarine swaps with this hub, as coins of a Warpline chain. This needs no
    /// channels.
    #[arg(
        long,
        value_name = "URL",
        requires = "chain",
        conflicts_with_all = ["lightning_provider", "lightning_listen"]
    )]
    lightning_hub: Option<String>,
    /// Take Lightning payments into your own wallet, through Nostr Wallet Connect. Name a file with its connection string, or `-` to paste it.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["lightning_provider", "lightning_listen", "lightning_hub"])]
    lightning_wallet: Option<String>,
    /// Take payments on a Warpline chain. This is the JSON-RPC URL of a node. Without `--peg`, the shop takes only
    /// stablecoins there, except on regtest.
    #[arg(long, value_name = "URL")]
    chain: Option<String>,
    /// Take the chain's coins as bitcoin. This is the `peg.toml` of a federated sidechain, whose operators hold the
    /// bitcoin.
    #[arg(long, value_name = "FILE", requires = "chain")]
    peg: Option<PathBuf>,
    /// Read the seed phrase (BIP-39) of a lost shop from this file, for `till recover`. With `-`, type it.
    #[arg(long, value_name = "FILE")]
    words: Option<PathBuf>,
}

pub(crate) fn run(args: &InitArgs) -> anyhow::Result<()> {
    let InitArgs { directory, network, .. } = args;
    ensure!(
        args.unexpected.is_empty(),
        "too many arguments: put quotes around a value with spaces. Never type a seed phrase here, because \
         the shop needs only the public key of your wallet"
    );
    check_versions(directory)?;
    let payout = args.payout.as_deref().map(|text| payout(text, *network));
    let payout = payout.transpose().context("--payout")?;
    let url = args.public_url.as_deref().map(public_url).transpose().context("--public-url")?;
    args.lightning_provider.as_deref().map(provider).transpose()?;
    let has_node = args.lightning_provider.is_some() || args.lightning_listen.is_some();
    let connection = args
        .lightning_wallet
        .as_deref()
        .map(|it| wallet::read_connection(it, *network))
        .transpose()
        .context("--lightning-wallet")?;
    ensure!(
        payout.is_some() || has_node || connection.is_some() || args.chain.is_some(),
        "the shop needs a payment method: add --payout, --lightning-wallet, --lightning-provider, --lightning-listen or --chain"
    );
    let peg = args.peg.as_deref().map(|path| read_peg(path, *network));
    let peg = peg.transpose().context("--peg")?;
    let chain = args.chain.as_deref().map(|url| chain(url, peg.clone(), args)).transpose()?;
    let settings = Settings {
        directory: directory.clone(),
        version: Some(SETTINGS_VERSION.try_into()?),
        name: args.name.clone(),
        currency: args.currency.code().to_owned(),
        network: *network,
        payout: payout.as_ref().map(ToString::to_string),
        public_url: url.unwrap_or_else(|| format!("http://localhost:{PAGES_PORT}")),
        pages: (Ipv4Addr::LOCALHOST, PAGES_PORT).into(),
        api: (Ipv4Addr::LOCALHOST, API_PORT).into(),
        private_webhooks: false,
        // Choose a default Esplora server only if the shop must follow the bitcoin network.
        // Payments on a sidechain do not need that.
        esplora: match payout.is_some() || has_node || args.lightning_hub.is_some() {
            true => esplora(args)?.map(OneOrMany::One),
            false => args.esplora.clone().map(OneOrMany::One),
        },
        electrum: args.electrum.clone().map(OneOrMany::One),
        node: args.node.as_deref().map(|address| node(address, args)).transpose()?,
        lightning: (has_node || args.lightning_hub.is_some()).then(|| LightningSettings {
            listen: args.lightning_listen,
            provider: args.lightning_provider.clone(),
            hub: args.lightning_hub.clone(),
            ..LightningSettings::default()
        }),
        chain,
        policy: None,
        remittance: None,
        mail: None,
        lightning_wallet: connection.as_ref().map(|_| wallet::FILE.to_owned()),
        rates: Vec::new(),
    };
    if !settings.servers().is_empty() {
        settings.sources()?;
    }
    let words = match &args.words {
        Some(path) => words::read(path)?,
        None => Mnemonic::generate(bip39::WordCount::Words12)?,
    };
    fs::create_dir_all(directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    #[cfg(unix)]
    fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    // The seed phrase is written first, and never overwritten. So `init` cannot destroy the keys of
    // an existing shop.
    let seed_file = directory.join(SEED_PHRASE_FILE);
    ensure!(
        !seed_file.exists(),
        "{} already has a shop's seed phrase: keep it, and name another folder",
        directory.display()
    );
    write_secret(&seed_file, &words.to_string())?;
    if args.words.is_none() {
        loss::mark_seed_unused(directory, &words)?;
    }
    connection.iter().try_for_each(|it| write_secret(&directory.join(wallet::FILE), it))?;
    if let Some(peg) = &peg {
        warpline_format::disk::replace(&directory.join(PEG_FILE), |file| {
            file.write_all(peg.to_toml().as_bytes())
        })?;
    }
    write_secret(&directory.join(SETTINGS_FILE), &toml::to_string(&settings)?)?;
    report(args, &settings, payout.as_ref());
    words::proof::set_up(directory, *network, &words, args.words.as_deref())
}

/// The settings for the chain at `url`, which must belong to `peg`.
fn chain(url: &str, peg: Option<Description>, args: &InitArgs) -> anyhow::Result<ChainSettings> {
    let coins = peg.is_some() || args.network == Network::Regtest;
    ensure!(
        coins || args.lightning_hub.is_none(),
        "--lightning-hub pays you in coins, which count as bitcoin only on a verified peg: add --peg with the \
         {PEG_FILE} of its operators"
    );
    Ok(ChainSettings {
        id: ChainSettings::connect(url, peg).chain_id().context("--chain")?,
        node: url.to_owned(),
        coins,
        max_withdrawal_fee_sat: None,
        daily_fee_budget_sat: Some(default_fee_budget(args.network).sat_ceil().try_into()?),
        tokens: Vec::new(),
    })
}

/// Tells the merchant what to check, to write down and to do next.
fn report(args: &InitArgs, settings: &Settings, payout: Option<&Payout>) {
    let directory = &args.directory;
    anstream::println!("The shop is in {}.", directory.display());
    if let Some(payout) = payout {
        anstream::println!(
            "Bitcoin payments go to your own wallet. Compare its first address: {}",
            payout.address(0)
        );
        let descriptor = payout.to_string();
        anstream::println!("The shop has read the wallet as {descriptor}");
        if descriptor.contains("/1/*") {
            anstream::println!(
                "Most wallets use /1/* for change, and show receive addresses only for /0/*."
            );
        }
    }
    // Users copy these commands, and an installation of `warpline` has no program `till`.
    let is_alone = std::env::current_exe().is_ok_and(|it| it.file_stem() == Some("till".as_ref()));
    let till = if is_alone { "till" } else { "warpline till" };
    let takes_coins = settings.chain.as_ref().is_some_and(|chain| chain.coins);
    let needs_recovery = args.words.is_some() && (takes_coins || settings.lightning.is_some());
    if needs_recovery {
        anstream::println!(
            "Recover the funds of the seed phrase first: {till} recover {}",
            directory.display()
        );
    }
    if args.words.is_some() && payout.is_some() {
        anstream::println!(
            "If the lost shop had the same wallet, raise the next address with `till next-address` before you sell."
        );
    }
    if takes_coins {
        anstream::println!(
            "The operators of the chain hold its bitcoin. `till withdraw` moves your coins to your own wallet{}.",
            if payout.is_some() { "" } else { ", once till.toml has a `payout`" }
        );
    } else if settings.chain.is_some() {
        anstream::println!(
            "Without --peg, the shop does not take the chain's coins. Add your stablecoins to {SETTINGS_FILE} as [[chain.tokens]]."
        );
    }
    for Server::Esplora(url) | Server::Electrum(url) in settings.servers() {
        let server = warpline_http::shown(&url);
        anstream::println!("{server} tells the shop about payments, and learns its addresses.");
    }
    if args.public_url.is_none() {
        anstream::println!(
            "Only this machine can open the shop's pages. For customers elsewhere, set `public_url` in {SETTINGS_FILE}."
        );
    }
    let start = if needs_recovery { "After the recovery, start" } else { "Start" };
    anstream::println!("{start} the shop with: {till} serve {}", directory.display());
    if args.lightning_listen.is_some() && takes_coins {
        anstream::println!(
            "Or run it as a hub for other shops: {till} hub {}",
            directory.display()
        );
    }
}

fn network(name: &str) -> anyhow::Result<Network> {
    match name.trim().to_lowercase().as_str() {
        "mainnet" | "main" => Ok(Network::Bitcoin),
        "testnet3" => Ok(Network::Testnet),
        name => name.parse().ok().context("expected bitcoin, signet, testnet4, testnet or regtest"),
    }
}

/// Reads a wallet from the file with the name `text`, or from `text` itself. No error quotes the text, because it can
/// be a secret.
fn payout(text: &str, network: Network) -> anyhow::Result<Payout> {
    if Path::new(text).exists() {
        let text = FileLimit::CONFIG.read_text(text).context("cannot read the file")?;
        return Ok(Payout::parse(&text, network)?);
    }
    let looks_like_path = !text.contains(['(', '{', '[', '\n']) && text.contains(['.', '/', '\\']);
    match Payout::parse(text, network) {
        Err(error @ PayoutError::Format(_)) if looks_like_path => {
            Err(error).context("there is no file with this name")
        }
        payout => Ok(payout?),
    }
}

/// The server to ask if there is no node.
fn esplora(args: &InitArgs) -> anyhow::Result<Option<String>> {
    if args.node.is_some() || args.esplora.is_some() || args.electrum.is_some() {
        return Ok(args.esplora.clone());
    }
    let path = match args.network {
        // A server learns each payment of the shop, so only the owner can choose it.
        Network::Bitcoin => bail!(
            "choose who tells the shop about payments: your own Bitcoin Core with --node 127.0.0.1:8332, or a server \
             with --electrum or --esplora, such as https://mempool.space/api. A server learns all addresses of the shop"
        ),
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
    let address = address.strip_prefix("http://").unwrap_or(address).trim_end_matches('/');
    ensure!(
        !address.contains(['/', '@']),
        "{EXPECTED}, without TLS or a path. Give a password in a file, with --node-cookie"
    );
    let (host, port) = address.rsplit_once(':').context(EXPECTED)?;
    let (host, port) = (host.to_owned(), port.parse().context(EXPECTED)?);
    if let Some(login) = &args.node_login {
        ensure!(
            args.network != Network::Bitcoin,
            "--node-login: other users and your shell's history can read an argument. Write USER:PASSWORD into a \
             file, and name it with --node-cookie"
        );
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
    // A stopped node has no cookie, so a missing file is no error. But the log would then have its name.
    let is_login = |cookie: &PathBuf| {
        cookie.is_relative() && cookie.to_string_lossy().contains(':') && !cookie.exists()
    };
    ensure!(
        !args.node_cookie.as_ref().is_some_and(is_login),
        "--node-cookie: expected the name of a file: save USER:PASSWORD in a file"
    );
    let default = || Some(core_folder()?.join(directory).join(".cookie"));
    let cookie = args.node_cookie.as_deref().map(std::path::absolute).transpose()?.or_else(default);
    Ok(NodeSettings { host, port, cookie, user: None, password: None })
}

/// The default data directory of Bitcoin Core.
fn core_folder() -> Option<std::path::PathBuf> {
    let home = std::env::home_dir()?;
    let (if_present, default) = match std::env::consts::OS {
        "macos" => (".bitcoin", "Library/Application Support/Bitcoin"),
        "windows" => ("AppData/Roaming/Bitcoin", "AppData/Local/Bitcoin"),
        _ => return Some(home.join(".bitcoin")),
    };
    Some(home.join(if home.join(if_present).exists() { if_present } else { default }))
}
