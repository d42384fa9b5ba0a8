//! Options and values that several commands of the peg read.

use std::{
    env,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Address, Amount, Network, address::NetworkUnchecked};
use clap::Args;
use warpline_bitcoind::BitcoinNode;
use warpline_federation::{Description, FollowError, Follower, Mismatch};
use warpline_peg::Peg;

use super::advice::note;

/// One's own bitcoin node.
#[derive(Args, Debug)]
pub(crate) struct BitcoinArgs {
    /// The JSON-RPC of your bitcoin node, such as `http://127.0.0.1:8332`.
    #[arg(long = "bitcoin", value_name = "URL")]
    url: String,
    /// The node's file `.cookie`, or another file with its `USER:PASSWORD`.
    #[arg(long = "bitcoin-cookie", value_name = "FILE")]
    cookie: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct TreasuryCheckArgs {
    /// Send to a Taproot address although your pruned bitcoin node cannot check that it is no treasury.
    #[arg(long)]
    unchecked_taproot: bool,
}

impl BitcoinArgs {
    /// Reads the sweeps from Bitcoin, and caches them beside `file`, so that the next run continues
    /// there.
    pub(crate) fn history(&self, peg: &Description, file: &Path) -> anyhow::Result<Follower> {
        let history =
            Follower::open(peg, self.node(peg.network)?, &file.with_extension("history"))?;
        history.update()?;
        Ok(history)
    }

    /// Fails if `to` is the treasury address after any handover, because a direct payment there mints no coins, and is
    /// lost to the user. `peg.toml` has only the initial operators, so the check scans Bitcoin.
    pub(crate) fn refuse_later_treasuries(
        &self,
        to: &Address,
        peg: &Description,
        file: &Path,
        check: &TreasuryCheckArgs,
    ) -> anyhow::Result<()> {
        if !to.script_pubkey().is_p2tr() || peg.treasury.is_none() {
            return Ok(());
        }
        note(
            "the command reads the peg's bitcoin blocks, to check that this Taproot address is no treasury. \
             Other kinds of address need no check",
        );
        match self.present_peg(peg, file) {
            Ok(present) => _ = payee(to.as_unchecked(), &present)?,
            Err(error) if is_pruned(&error) => ensure!(
                check.unchecked_taproot,
                "nothing was sent: your bitcoin node has pruned these blocks. Use another kind of address. If your \
                 own wallet shows {to}, add --unchecked-taproot"
            ),
            Err(error) => {
                return Err(error.context("nothing was sent, because the check has failed"));
            }
        }
        Ok(())
    }

    /// The peg after all handovers. Falls back to a temporary cache, because the user's folder may
    /// be read-only or have another peg's history.
    fn present_peg(&self, peg: &Description, file: &Path) -> anyhow::Result<Peg> {
        let read = |file: &Path| anyhow::Ok(Peg::clone(&self.history(peg, file)?.present_peg()));
        read(file).or_else(|error| match error.downcast_ref() {
            Some(FollowError::File(_) | FollowError::Mismatch(_)) if !is_pruned(&error) => {
                read(&tempfile::tempdir()?.path().join("peg"))
            }
            _ => Err(error),
        })
    }

    /// The same bitcoin node in the options of `warpline node`.
    pub(crate) fn node_options(&self) -> impl Iterator<Item = std::ffi::OsString> {
        let cookie = self.cookie.iter().flat_map(|it| ["--peg.cookie".into(), it.into()]);
        ["--peg.bitcoin".into(), self.url.as_str().into()].into_iter().chain(cookie)
    }

    pub(crate) fn node(&self, network: Network) -> anyhow::Result<BitcoinNode> {
        bitcoin_node(["--bitcoin", "--bitcoin-cookie"], &self.url, self.cookie.as_deref(), network)
    }

    /// Connects to the node, and checks its network.
    pub(crate) fn node_on(&self, network: Network) -> anyhow::Result<BitcoinNode> {
        let node = self.node(network)?;
        let found = node.state()?.network;
        ensure!(
            found == network,
            "--bitcoin: the node is on the network `{found}`, but the peg is on `{network}`"
        );
        Ok(node)
    }
}

fn is_pruned(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref().and_then(FollowError::mismatch), Some(Mismatch::Pruned { .. }))
}

/// Connects to a bitcoin node. The first argument has the names of the two options. No error quotes a value.
///
/// The login is in the file `cookie`. For a peg on mainnet, only a URL from a settings file may have one, because each
/// user of the machine can read the arguments of a process.
pub fn bitcoin_node(
    [url_option, cookie_option]: [&str; 2],
    url: &str,
    cookie: Option<&Path>,
    network: Network,
) -> anyhow::Result<BitcoinNode> {
    let advice = format!(
        "name the bitcoin node's file `.cookie`, or a file with USER:PASSWORD, in {cookie_option}"
    );
    let is_argument = env::args_os().any(|argument| argument.to_string_lossy().ends_with(url));
    let exposes_password = is_argument && url.contains('@');
    ensure!(
        !exposes_password || network != Network::Bitcoin,
        "{url_option}: other users of this machine can read a password in the URL. Remove it, and {advice}"
    );
    let parts = url.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"));
    let (scheme, rest) = parts
        .with_context(|| format!("{url_option}: expected a URL such as http://127.0.0.1:8332"))?;
    let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
    let url = format!("{scheme}://{host}");
    match (cookie, login.split_once(':')) {
        (Some(cookie), _) => {
            // A stopped node has no cookie, so a missing file is no error yet. But the log would then have its name.
            let is_login = cookie.is_relative() && cookie.to_string_lossy().contains(':');
            ensure!(
                !is_login || cookie.exists(),
                "{cookie_option}: expected the name of a file: save the password in a file"
            );
            Ok(BitcoinNode::with_cookie(&url, cookie.to_owned()))
        }
        (None, Some((user, password))) => Ok(BitcoinNode::new(&url, user, password)),
        (None, None) => bail!("{url_option} needs a login: {advice}"),
    }
}

/// Reads an amount: satoshis, or with a unit.
pub(crate) fn amount(text: &str) -> Result<Amount, String> {
    let sat = || text.replace('_', "").parse().ok().map(Amount::from_sat);
    let amount = sat().or_else(|| text.parse().ok());
    amount.ok_or_else(|| "expected satoshis, or an amount such as `0.1 BTC`".to_owned())
}

/// Parses a bitcoin address. The library's error names Base58 also for a mistyped Bech32 address.
pub(crate) fn bitcoin_address(text: &str) -> Result<Address<NetworkUnchecked>, &'static str> {
    text.parse().map_err(|_| "this is no bitcoin address, or it has a typing error: copy it again")
}

/// Reads satoshis per virtual byte. A higher number is likely a whole fee, or Bitcoin Core's rate for 1,000 bytes.
pub(crate) fn fee_rate() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=1_000)
}

/// Reads a bitcoin address of the peg's network.
pub(crate) fn address_on_network(
    address: &Address<NetworkUnchecked>,
    network: Network,
) -> anyhow::Result<Address> {
    let address_on_network = address.clone().require_network(network);
    address_on_network.with_context(|| format!("the peg is on the network `{network}`"))
}

/// Reads the bitcoin address to which a user sends own money. It must be none of the treasuries that `peg` knows.
pub(crate) fn payee(address: &Address<NetworkUnchecked>, peg: &Peg) -> anyhow::Result<Address> {
    let address = address_on_network(address, peg.network())?;
    ensure!(
        !peg.is_treasury(&address.script_pubkey()),
        "{address} is the treasury, and nobody is credited for a payment to it: use an address of your wallet"
    );
    Ok(address)
}
