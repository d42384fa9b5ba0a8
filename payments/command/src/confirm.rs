//! `till confirm`: lists and confirms the keys, logins and payments that wait for the owner after an upgrade or a
//! restore.

use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use warpline_money::Msat;
use warpline_till::{Confirmation, Unconfirmed};

use crate::admin::{self, AdminRequest};

/// The arguments of `till confirm`.
#[derive(Args, Debug)]
pub struct ConfirmArgs {
    /// Let the API key with this name or identifier work. Repeat it for several keys.
    #[arg(long = "key", value_name = "NAME")]
    keys: Vec<String>,
    /// Set the most satoshis that the key can send in 24 hours, with fees. A key with `pay` needs a limit.
    #[arg(long, value_name = "SATOSHIS", requires = "keys")]
    max_per_day: Option<u64>,
    /// Let this user log in with the password from the backup. Repeat it for several users.
    #[arg(long = "user", value_name = "NAME")]
    users: Vec<String>,
    /// Let a restored shop pay again. Each payout that it holds still needs its own decision in `till transfers`.
    #[arg(long)]
    payments: bool,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) async fn run(args: ConfirmArgs) -> anyhow::Result<()> {
    let ConfirmArgs { keys, max_per_day, users, payments, directory } = args;
    ensure!(
        max_per_day.is_none() || keys.len() == 1,
        "--max-per-day sets the limit of one key: confirm each key with a command of its own"
    );
    let confirms_something = !keys.is_empty() || !users.is_empty() || payments;
    let max_per_day = max_per_day.map(Msat::from_sat);
    let confirmation = Confirmation { keys, max_per_day, users, has_payments: payments };
    let answer = admin::with_records(&directory, AdminRequest::Confirm(confirmation)).await?;
    if confirms_something {
        anstream::println!("Confirmed.");
    }
    print(&serde_json::from_value(answer)?);
    Ok(())
}

/// Lists what still waits, each part with its commands.
fn print(unconfirmed: &Unconfirmed) {
    if *unconfirmed == Unconfirmed::default() {
        anstream::println!("Nothing waits for your confirmation.");
    }
    if !unconfirmed.keys.is_empty() {
        anstream::println!(
            "Confirm each of these keys with `till confirm --key NAME`, or revoke it with `till key NAME --revoke`:"
        );
    }
    for key in &unconfirmed.keys {
        let is_disabled = key.doubts.iter().any(|doubt| doubt.disables_key());
        let state = if is_disabled { "disabled" } else { "cannot pay" };
        // An API client has chosen the label, so its control characters are escaped.
        anstream::println!("  {}  {:?}  {}  {state}", key.id, key.label, key.allows.join(","));
        key.doubts.iter().for_each(|doubt| anstream::println!("      {}", doubt.advice()));
    }
    if !unconfirmed.users.is_empty() {
        anstream::println!(
            "These users cannot log in. `till confirm --user NAME` accepts the password from the backup, `till user \
             NAME` sets a new one, and `till user NAME --remove` removes the user:"
        );
    }
    unconfirmed.users.iter().for_each(|(name, role)| anstream::println!("  {role}  {name}"));
    if unconfirmed.has_payments {
        anstream::println!(
            "The shop pays nothing. Make sure that the lost shop cannot run any more, and then run `till confirm \
             --payments`."
        );
    }
}
