//! `warpline peg replace`: tells the user's own [operator](warpline_federation::Operator) to vote for a
//! [handover](warpline_peg::Handover) to a new operator set.

use std::{
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{anyhow, ensure};
use clap::Args;
use warpline_federation::{Description, Peers, Vote, account};
use warpline_http::shown;
use warpline_peg::Group;
use warpline_terminal::Printer;

use super::{
    advice::{note, url_argument, warn},
    key::{
        public::{checked, public_keys},
        read_key,
    },
    operators::Status,
    setup::rewrite,
    weakness::{self, RiskArgs},
};

/// The command warns below this gas balance. The sidechain transaction with which an operator approves withdrawals
/// costs about 7 satoshis.
const LOW_COINS_SAT: u64 = 1_000;

#[derive(Args, Debug)]
pub struct ReplaceArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The key with which your operator runs.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The public keys of all operators after the handover, also of those that stay.
    #[arg(long, value_name = "KEY,KEY", value_delimiter = ',', required_unless_present = "cancel")]
    operators: Vec<String>,
    /// How many of them must sign.
    #[arg(long, value_name = "N", required_unless_present = "cancel")]
    threshold: Option<usize>,
    /// The address of an operator that yours does not know yet. Can be repeated.
    #[arg(long = "peer", value_name = "URL", value_parser = peer)]
    peers: Vec<String>,
    /// Withdraw your vote.
    #[arg(long, conflicts_with_all = ["operators", "threshold"])]
    cancel: bool,
    /// The address of your own operator.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8650")]
    operator: String,
    #[command(flatten)]
    risks: RiskArgs,
}

fn peer(text: &str) -> Result<String, &'static str> {
    let host = ["http://", "https://"].into_iter().find_map(|scheme| text.strip_prefix(scheme));
    host.filter(|it| !it.is_empty())
        .map(|_| text.to_owned())
        .ok_or("expected a URL such as https://operator.example")
}

pub(super) fn replace(args: &ReplaceArgs) -> anyhow::Result<()> {
    let keys = public_keys("--operators", &args.operators)?;
    let operators = args.threshold.map(|threshold| Group::new(threshold, keys)).transpose()?;
    let (peg, key) = (Description::read(&args.file)?, read_key(&args.key)?);
    // Each vote names its risks anew: a risk in the file was accepted for other keys.
    let weaknesses = operators.as_ref().map(|successors| weakness::of_handover(&peg, successors));
    let accepted = args.risks.accept(peg.clone(), &weaknesses.unwrap_or_default())?;
    let (own_operator, url) = (Peers::new(vec![args.operator.clone()]), shown(&args.operator));
    let status = own_operator
        .status()
        .remove(0)
        .map_err(|it| anyhow!("{it}: start your operator first, or name it with --operator"))?;
    let status = Status::check(status, &args.operator, &peg)?;
    let public = key.x_only_public_key().0;
    ensure!(
        status.operator == public,
        "{url} runs with another key: check --key, and name your own operator with --operator"
    );
    let Status { handovers, operators: present, coins, .. } = status;

    // The file comes first, so that no vote exists without its record.
    if accepted != peg {
        rewrite(&args.file, &accepted)?;
    }
    let mut vote = Vote::default();
    (vote.handovers, vote.operators, vote.peers) =
        (handovers, operators.clone(), args.peers.clone());
    vote.custody = peg.custody_id();
    vote.time_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
    own_operator.vote(&key, &vote).remove(0).map_err(anyhow::Error::msg)?;

    let printer = Printer::new(true);
    let Some(successors) = operators else {
        return Ok(printer.line("Your operator has no vote. A handover that it has signed stays valid until the next sweep.")?);
    };
    let (threshold, count) = (successors.threshold(), successors.keys().len());
    printer.line(format_args!("Your operator votes for {threshold} of these {count} keys:"))?;
    for it in successors.keys() {
        printer.line(format_args!(
            "  {}  {}",
            checked(it),
            if present.keys().contains(it) { "stays" } else { "joins" }
        ))?;
    }
    for it in present.keys().iter().filter(|it| !successors.keys().contains(it)) {
        printer.line(format_args!("It removes {}.", checked(it)))?;
    }
    weakness::quorum_hint(&successors).into_iter().for_each(note);
    for (url, status) in args.peers.iter().zip(Peers::new(args.peers.clone()).status()) {
        if !status.is_ok_and(|it| Status::check(it, url, &peg).is_ok()) {
            warn(format_args!(
                "no operator of this peg answers at {}. If this --peer is wrong, vote again with the right one. \
                 Your operator keeps the wrong one too, until you delete its vote.json after the handover",
                shown(url)
            ));
        }
    }
    if successors.keys().contains(&public) && coins.is_some_and(|it| it < LOW_COINS_SAT) {
        warn(format_args!(
            "your operator needs coins for gas: send 10000 satoshis to {}",
            account(&public)
        ));
    }
    note(format_args!(
        "the treasury moves when {} of the present operators, {threshold} of the wanted ones and all that join have \
         voted alike. `warpline peg status {}` shows the progress",
        present.threshold(),
        url_argument(&args.operator)
    ));
    Ok(())
}
