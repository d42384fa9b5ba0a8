//! `till recover`: recovers the funds of a shop from its seed phrase.
//!
//! The command asks the Lightning peers to force-close the lost channels, and searches for their
//! outputs. It also searches the seed's accounts on the sidechain. Then it continues as
//! `till withdraw`.

mod accounts;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Amount, secp256k1::PublicKey};
use clap::{Args, value_parser};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::sleep,
};
use warpline_lightning::{Closer, Found, Recovery, RecoveryError};
use warpline_till::{SourceError, Sources, open_store};

use crate::{
    blocks::TipPoller,
    config::Settings,
    loss,
    peers::{self, Addresses, PEERS_FILE, Peers},
    serve::OpenedShop,
    withdraw,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which the command asks its peers again.
const PEER_RETRY_INTERVAL: Duration = Duration::from_secs(300);
/// The backoff after a failed search doubles. At this value, the command gives up.
const MAX_BACKOFF: Duration = Duration::from_secs(600);
/// The number of blocks that the command waits for more channels, once it has found money.
const WAIT_BLOCKS_WITH_FUNDS: u32 = 6;
/// The same if it has found none: a day.
const WAIT_BLOCKS_WITHOUT_FUNDS: u32 = 144;

/// The arguments of `till recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// The folder of the shop. If it is lost, `till init --words` or `till restore` makes a new one.
    #[arg(default_value = "till", value_name = "DIR")]
    directory: PathBuf,
    /// A node that had a channel with the shop, besides the LSP in till.toml and those in peers.json. Repeat this for each.
    #[arg(long, value_name = "KEY@HOST:PORT", value_parser = peer)]
    peer: Vec<Peer>,
    /// Wait until a channel is closed, also if no peer has one now. Use this if the peer connects to the shop, or
    /// closes the channel by hand.
    #[arg(long)]
    wait: bool,
    /// How many empty addresses and accounts in a row end the search.
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = Recovery::ADDRESSES,
        value_parser = value_parser!(u32).range(1..=100_000)
    )]
    gap_limit: u32,
}

/// A Lightning node. Its name is looked up for each connection.
#[derive(Clone, Debug)]
struct Peer {
    key: PublicKey,
    host: String,
}

fn peer(text: &str) -> anyhow::Result<Peer> {
    const EXPECTED: &str = "expected a node such as `02ab…@example.org:9735`";
    let (key, host) = text.trim().split_once('@').context(EXPECTED)?;
    ensure!(host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()), EXPECTED);
    Ok(Peer { key: key.parse().ok().context(EXPECTED)?, host: host.to_owned() })
}

pub(crate) async fn run(args: RecoverArgs) -> anyhow::Result<()> {
    let settings = Settings::read(&args.directory)?;
    let has_node = settings.lightning.as_ref().is_some_and(|it| it.hub.is_none());
    ensure!(
        has_node || (settings.chain.is_some() && args.peer.is_empty() && !args.wait),
        "this shop has no Lightning node. If the lost one had, add the line `[lightning]` to till.toml, and its \
         `provider` or `listen`"
    );
    ensure!(settings.payout.is_some() || !has_node, withdraw::NO_PAYOUT);
    let SearchResult { has_money, mut missing } = match has_node {
        true => close_channels(&args, &settings).await?,
        false => SearchResult::default(),
    };
    let no_funds_error = "the seed phrase has no funds on the bitcoin network, and no peer has closed a channel. Unless an earlier \
                   run has recovered all, check the seed phrase, and name each peer with --peer. If a peer connects to the \
                   shop, or its close still needs a block, add --wait";
    let opened = OpenedShop::new(&args.directory).await?;
    let has_money =
        has_money || opened.lightning.as_ref().is_some_and(withdraw::has_pending_withdrawal);
    if !has_money && opened.coins.is_none() {
        ensure_complete(&missing)?;
        bail!(no_funds_error);
    }
    if opened.coins.is_some() {
        match accounts::collect(&opened, args.gap_limit).await {
            // An unreachable sidechain must not block the recovery of the channels.
            Err(error) if has_money => {
                missing.push(format!("the search for the chain's coins has failed ({error:#})"));
            }
            collected => collected?,
        }
    }
    if settings.payout.is_none() {
        anstream::println!("The coins are in the shop's account, and you can start the shop.");
        return ensure_complete(&missing);
    }
    withdraw::withdraw(&opened, withdraw::Options::default()).await?;
    ensure_complete(&missing)
}

fn ensure_complete(missing: &[String]) -> anyhow::Result<()> {
    ensure!(
        missing.is_empty(),
        "the recovery is not complete, because {}. Run `till recover` again later",
        missing.join(", and ")
    );
    Ok(())
}

/// The result of the search on the bitcoin network.
#[derive(Default)]
struct SearchResult {
    /// Whether the seed phrase has funds, or their withdrawal is unfinished.
    has_money: bool,
    /// Why channels may be missing.
    missing: Vec<String>,
}

/// Lets the peers close their channels, and finds the money. The node does not run meanwhile.
async fn close_channels(args: &RecoverArgs, settings: &Settings) -> anyhow::Result<SearchResult> {
    let lightning = settings.lightning.as_ref().context("the shop has no Lightning node")?;
    let provider = lightning.provider.as_deref().map(peer).transpose().context("`provider`")?;
    let (sources, store) = (settings.sources()?, open_store(&args.directory)?);
    let recovery = loss::recovery(settings, &args.directory, &store).await?;
    if recovery.is_fresh()? {
        peers::mark_lost(&args.directory)?;
    }
    let Peers { lost: mut peers, asked, .. } = Peers::read(&args.directory)?;
    let unasked = peers.keys().filter(|key| !asked.contains(key)).copied().collect();
    // A peer that has been asked, and has no address, has no reason to connect again.
    peers.retain(|key, hosts| !hosts.is_empty() || !asked.contains(key));
    for Peer { key, host } in provider.into_iter().chain(args.peer.iter().cloned()) {
        peers.entry(key).or_default().insert(host);
    }
    // Mark the node as having started before. Otherwise its next start would look like another data
    // loss, and trigger a second scan.
    recovery.begin().and_then(|()| recovery.note_start())?;
    let mut closer = recovery.closer()?;
    if let Some(address) = lightning.listen {
        closer.listen(address).with_context(|| format!("the Lightning node cannot listen at {address}: free the port, or change `listen` under [lightning]"))?;
        anstream::println!(
            "Peers can connect to {address}, and are then asked to close their channels."
        );
    }
    // Ignore `--wait` after an interrupted withdrawal, which has swept the awaited output already.
    let is_unfinished = recovery.is_unfinished()?;
    let (waits, closer) = (args.wait && !is_unfinished, Arc::new(closer));
    let search = Search {
        waits,
        gap_limit: args.gap_limit,
        listens: lightning.listen.is_some(),
        directory: args.directory.clone(),
        peers,
        unasked,
        closer,
        recovery: recovery.clone(),
        sources,
    };
    let (found, missing) = search.run().await?;
    recovery.set_unrecovered(!missing.is_empty())?;
    if missing.is_empty() {
        peers::forget_lost(&args.directory)?;
    }
    drop(recovery);
    store.close().await;
    let sum = found.iter().map(|it| it.amount).sum::<Amount>();
    if sum > Amount::ZERO {
        let channels = found.iter().filter(|it| it.is_channel).count();
        anstream::println!(
            "Found {} sat. Channels that their peers have closed: {channels}.",
            sum.to_sat()
        );
    }
    Ok(SearchResult { has_money: sum > Amount::ZERO || is_unfinished, missing })
}

struct Search {
    /// Whether the search waits for a close that no peer has announced.
    waits: bool,
    gap_limit: u32,
    /// Whether peers can connect to the shop.
    listens: bool,
    directory: PathBuf,
    peers: Addresses,
    /// The peers of lost channels that no earlier run has asked to close them.
    unasked: BTreeSet<PublicKey>,
    /// Connects to peers in place of the lost node, and asks them to force-close.
    closer: Arc<Closer>,
    recovery: Recovery,
    sources: Sources,
}

impl Search {
    /// Scans until there is a closing output for each channel that a peer has reported. Returns the
    /// outputs, and why some may be missing.
    ///
    /// A channel in which the shop had no balance leaves no output, so the wait ends after some
    /// blocks.
    async fn run(self) -> anyhow::Result<(Vec<Found>, Vec<String>)> {
        let sources = self.sources.clone();
        let mut height = spawn_blocking(move || sources.height()).await??;
        let (first_height, mut blocks) = (height, TipPoller::new(self.sources.clone()));
        let mut unreached = self.ask_peers().await?;
        anstream::println!("{}", loss::SEARCHING);
        let (mut asked, mut asked_at, mut asked_height) = (None, Instant::now(), height);
        loop {
            let requested_closes = self.closer.asked();
            // A peer that the shop cannot reach can still connect by itself.
            unreached.retain(|key, _| !self.closer.has_asked(*key));
            let awaits_peer =
                self.listens && unreached.keys().any(|key| self.unasked.contains(key));
            if asked.replace(requested_closes) != Some(requested_closes) {
                let asked_peers = self.unasked.iter().filter(|key| self.closer.has_asked(**key));
                peers::mark_asked(&self.directory, asked_peers.copied())?;
                // Reset the scan backoff, because a new close probably confirms within the next
                // blocks.
                self.recovery.begin()?;
                asked_height = height;
                if requested_closes > 0 || self.waits || awaits_peer {
                    anstream::println!(
                        "Waiting for closes in bitcoin blocks. Channels that peers were asked to close: {requested_closes}. You \
                         can interrupt this, and continue with `till recover --wait`."
                    );
                }
            }
            height = blocks.poll().await?.unwrap_or(height);
            if self.recovery.is_due(height)? {
                let found = self.search().await?;
                let is_new = |it: &&Found| it.height.is_none_or(|it| it > first_height);
                let closed = found.iter().filter(|it| it.is_channel);
                let is_complete = match requested_closes {
                    0 => !self.waits || closed.count() > 0,
                    _ => closed.filter(is_new).count() >= requested_closes,
                };
                let timeout_blocks = if found.is_empty() {
                    WAIT_BLOCKS_WITHOUT_FUNDS
                } else {
                    WAIT_BLOCKS_WITH_FUNDS
                };
                let can_give_up = !(found.is_empty() && self.waits);
                let is_late = can_give_up && height >= asked_height + timeout_blocks;
                if (is_complete && !awaits_peer) || is_late {
                    let open = "a peer has not closed its channel yet, or the channel has no money of yours";
                    let mut missing = Vec::from_iter(unreached.into_values());
                    missing.extend((!is_complete).then(|| open.to_owned()));
                    return Ok((found, missing));
                }
                // If no scan is scheduled at any later height, start the schedule again.
                if !self.recovery.is_due(u32::MAX)? {
                    self.recovery.begin()?;
                }
            }
            if asked_at.elapsed() >= PEER_RETRY_INTERVAL {
                unreached = self.ask_peers().await?;
                asked_at = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs one scan, and retries with backoff. Bitcoin Core refuses a scan during another one, for
    /// example that of an interrupted command.
    async fn search(&self) -> anyhow::Result<Vec<Found>> {
        let mut backoff = POLL_INTERVAL;
        loop {
            let (recovery, sources) = (self.recovery.clone(), self.sources.clone());
            let gap_limit = self.gap_limit;
            match spawn_blocking(move || recovery.search(&sources, gap_limit, None)).await? {
                Err(RecoveryError::Source(SourceError::OtherNetwork(other))) => bail!(other),
                Err(error @ RecoveryError::Source(_)) if backoff < MAX_BACKOFF => {
                    anstream::eprintln!("warning: the search has failed, and is repeated: {error}");
                }
                found => return found.context("the search has failed: run the command again"),
            }
            sleep(backoff).await;
            backoff = warpline_http::backoff(backoff, 1, MAX_BACKOFF);
        }
    }

    /// Asks all peers to force-close. Returns a message for each unreachable one.
    async fn ask_peers(&self) -> anyhow::Result<BTreeMap<PublicKey, String>> {
        let mut requests = JoinSet::new();
        for (key, hosts) in self.peers.clone() {
            let closer = Arc::clone(&self.closer);
            requests.spawn_blocking(move || (key, ask_peer(&closer, key, &hosts)));
        }
        let mut unreached = BTreeMap::new();
        while let Some(answered) = requests.join_next().await {
            match answered? {
                (key, Ok(0)) => anstream::println!("{key} names no further open channel."),
                (key, Ok(count)) => {
                    anstream::println!("{key} was asked to close its channels: {count}.");
                }
                (key, Err(_)) if self.closer.has_asked(key) => {}
                (key, Err(cause)) => {
                    anstream::eprintln!(
                        "warning: cannot reach {key}: {cause}. Its channels come back only when it connects, or closes them"
                    );
                    let advice = match self.unasked.contains(&key) {
                        true => format!(
                            " (name its address with --peer, or remove it from {PEERS_FILE} if its channel is closed)"
                        ),
                        false => String::new(),
                    };
                    let text =
                        format!("{key} does not answer, and may still have a channel{advice}");
                    unreached.insert(key, text);
                }
            }
        }
        Ok(unreached)
    }
}

/// Tries the addresses of a peer until it answers. Returns the number of its channels, or why no address works.
fn ask_peer(closer: &Closer, key: PublicKey, hosts: &BTreeSet<String>) -> Result<usize, String> {
    if hosts.is_empty() {
        return Err("it has announced no address".to_owned());
    }
    let mut causes = Vec::new();
    for host in hosts {
        match closer.ask(key, host) {
            Ok(count) => return Ok(count),
            Err(error) => causes.push(format!("{host}: {error}")),
        }
    }
    Err(causes.join(", "))
}
