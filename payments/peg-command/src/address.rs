//! `warpline peg address`. It prints a deposit address only if an [operator](warpline_federation::Operator) of the same
//! peg watches it.

use std::path::PathBuf;

use alloy_primitives::Address as Account;
use anyhow::{Context as _, anyhow, bail, ensure};
use bitcoin::{Address, OutPoint};
use clap::Args;
use warpline_federation::{Description, Explanation, Notice, Peers};
use warpline_http::shown;
use warpline_input::CheckedAddress;
use warpline_peg::{Peg, RECLAIM_BLOCKS, Terms};
use warpline_terminal::{Printer, complain};

use super::{
    advice::{note, quoted, warn},
    key::{Accounts, public::checked_list, read_key},
    operators::{COMPARE_ADVICE, Caps, Status, check_started},
    weakness,
};

#[derive(Args, Debug)]
pub struct AddressArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The account on the chain that receives the coins.
    #[arg(value_name = "ACCOUNT", required_unless_present = "reserve", value_parser = CheckedAddress::parse)]
    recipient: Option<Account>,
    /// Add to the operators' reserve for fees. No account receives coins.
    #[arg(long, conflicts_with = "recipient")]
    reserve: bool,
    /// Your key, from `warpline peg key`. It can take the bitcoin back if the operators do nothing for two
    /// weeks.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// An operator's address. The command compares your description with each operator's. Can be repeated.
    #[arg(long = "operator", value_name = "URL", required = true)]
    operators: Vec<String>,
    /// A payment to the address. The operators learn of it, and say why it waits.
    #[arg(long, value_name = "TRANSACTION:OUTPUT")]
    paid: Option<OutPoint>,
}

pub(super) fn address(args: &AddressArgs) -> anyhow::Result<()> {
    let (peg, key) = (Description::read(&args.file)?, read_key(&args.key)?);
    check_started(&peg)?;
    if let Some(recipient) = args.recipient {
        check_recipient(&peg, recipient)?;
        let Accounts { wallet, former } = Accounts::of(&key);
        if former.is_some_and(|it| it.address == recipient) {
            let wallet = wallet.address;
            warn(format_args!(
                "{recipient} is the former account of this key: wallets show {wallet}"
            ));
        }
    }
    let recipient = args.recipient.map_or(Terms::RESERVE, Into::into);
    let terms = Terms { recipient, owner: key.x_only_public_key().0 };
    let registered = register_address(args, &peg, terms);
    if let Some(payment) = args.paid.filter(|_| !matches!(registered, Ok((_, true)))) {
        let (file, key) = (quoted(args.file.display()), quoted(args.key.display()));
        note(format_args!(
            "if no sweep takes the payment in, take it back after {RECLAIM_BLOCKS} confirmations: `warpline peg \
             reclaim {file} --key {key} --payment {payment} --account {} --to ADDRESS --bitcoin URL`",
            Account::from(recipient)
        ));
    }
    Ok(Printer::new(true).line(registered?.0)?)
}

/// Refuses accounts from which nobody can take coins.
fn check_recipient(peg: &Description, recipient: Account) -> anyhow::Result<()> {
    ensure!(!recipient.is_zero(), "nobody has the account 0: use --reserve for the reserve");
    let genesis = peg.genesis(peg.chain_id().unwrap_or_default());
    let is_contract = genesis["alloc"][recipient.to_string()]["code"].is_string();
    // Precompiles and the usual burn addresses are small numbers.
    let is_reserved =
        recipient.starts_with(&[0; 16]) || recipient == alloy_eips::eip4788::SYSTEM_ADDRESS;
    ensure!(
        !is_contract && !is_reserved,
        "{recipient} is a system contract or a reserved account, and coins there are lost: use the account \
         that `warpline peg key` or your wallet shows"
    );
    crate::pay::destination::refuse_sub_address(recipient)
}

/// The peg with the current operator set. All operators that have answered must report the same
/// set.
fn present_peg(peg: &Description, urls: &[String], statuses: &[Status]) -> anyhow::Result<Peg> {
    let mut found = Vec::new();
    for (url, status) in urls.iter().zip(statuses) {
        found.push(match status.handovers {
            0 => peg.peg(),
            _ => Peers::new(vec![url.clone()])
                .present_peg(peg)
                .remove(0)
                .map_err(|it| anyhow!("{it}. {COMPARE_ADVICE}"))?,
        });
    }
    ensure!(
        found.windows(2).all(|it| it[0].operators() == it[1].operators()),
        "the operators disagree about who holds the treasury, so pay nothing. After a handover, they agree within a minute"
    );
    let present = found.pop().unwrap_or_else(|| peg.peg());
    if present.generation() > 0 {
        note(format_args!(
            "the operators of your description have handed the treasury over. Keep these options for `warpline peg \
             reclaim`: --threshold {} --operators {}",
            present.operators().threshold(),
            checked_list(present.operators().keys())
        ));
    }
    Ok(present)
}

/// Registers the deposit address with the operators. Returns it, and whether the reported payment
/// is swept.
fn register_address(
    args: &AddressArgs,
    peg: &Description,
    terms: Terms,
) -> anyhow::Result<(Address, bool)> {
    let (mut urls, mut statuses) = (Vec::new(), Vec::new());
    for (url, answer) in args.operators.iter().zip(Peers::new(args.operators.clone()).status()) {
        match answer {
            Ok(answer) => {
                statuses.push(Status::check(answer, url, peg)?);
                urls.push(url.clone());
            }
            Err(error) => complain(&anyhow!(error)),
        }
    }
    check_state(args, peg, &statuses)?;
    // Derive the address locally. A malicious operator could answer with its own.
    let present = present_peg(peg, &urls, &statuses)?;
    let address = present.address(&terms);
    // The depositor's file may be older than a handover to a weaker quorum.
    weakness::disclosed(peg, present.operators()).into_iter().for_each(warn);
    let answers = Peers::new(urls.clone()).deposit_address(&Notice { terms, paid: args.paid });
    let is_swept = |it: &Explanation| it.reason == "swept";
    let (mut is_known, mut waits) = (false, None);
    for (url, answer) in urls.iter().zip(answers) {
        match answer {
            Ok(answer) => {
                ensure!(
                    answer.address == address.to_string() && answer.custody == peg.custody_id(),
                    "{} has another description of the peg, and watches another address. {COMPARE_ADVICE}",
                    shown(url)
                );
                is_known = true;
                // `waits` explains the state of the payment. The answer "swept" wins, because another operator may lack
                // the block with the sweep.
                if waits.is_none() || answer.waits.as_ref().is_some_and(is_swept) {
                    waits = answer.waits;
                }
            }
            Err(error) => complain(&anyhow!(error)),
        }
    }
    ensure!(is_known || args.paid.is_some(), "no operator knows the address: do not pay to it");
    ensure!(is_known, "no operator takes the payment");
    match &waits {
        Some(Explanation { reason, message, .. }) if reason == "late" || reason == "retired" => {
            bail!("{message}")
        }
        Some(waits) => note(&waits.message),
        None => {}
    }
    Ok((address, waits.as_ref().is_some_and(is_swept)))
}

/// Fails if the peg takes no deposits, and prints the deposit limits.
fn check_state(args: &AddressArgs, peg: &Description, statuses: &[Status]) -> anyhow::Result<()> {
    // Use the status of an operator that signs, if there is one. One operator with a broken node does not stop the peg.
    let status =
        statuses.iter().min_by_key(|status| (status.not_signing.is_some(), !status.is_stopped));
    let status = status.context("no operator knows the address: do not pay to it")?;
    // A stopped peg refuses only new deposits. A refill of the reserve can restore solvency, and `--paid` only reports
    // an earlier payment.
    let is_new_deposit = args.paid.is_none() && !args.reserve;
    if let Some(reason) = &status.not_signing {
        ensure!(!(status.is_stopped && is_new_deposit), "the peg has stopped: {reason}");
        warn(format_args!("deposits wait while the operators sign nothing: {reason}"));
    }
    if let Some(reason) = status
        .stalled
        .as_ref()
        .filter(|_| statuses.iter().all(|it| it.stalled.is_some() || it.not_signing.is_some()))
    {
        warn(format_args!("a deposit gets no coins now: {reason}"));
    }
    let min = peg.limits().min_peg_in.to_sat();
    // The operators may have changed the limits since the user has got the file.
    let Caps { max_peg_in: max, max_treasury: max_treasury_sat } = status.limits;
    note(format_args!("a deposit must have at least {min} and at most {max} satoshis"));
    if let Some(current_min_sat) =
        status.quote.as_ref().map(|it| it.min_deposit_sat).filter(|it| *it > min)
    {
        warn(format_args!(
            "fees are high: a deposit below {current_min_sat} satoshis waits until they fall"
        ));
    }
    let capacity_sat = max_treasury_sat.saturating_sub(status.treasury.value.to_sat());
    if capacity_sat < max {
        warn(format_args!(
            "the treasury has room for {capacity_sat} satoshis below its limit of {max_treasury_sat}. A larger deposit waits for \
             withdrawals, or for `warpline peg reclaim` after {RECLAIM_BLOCKS} confirmations"
        ));
    }
    Ok(())
}
