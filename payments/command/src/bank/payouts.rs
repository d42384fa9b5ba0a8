//! Gives the files of a partner's bank to a running shop, and prints what has become of its remittances.
//!
//! The files are ISO 20022 statements and status reports for the account of the [partner](warpline_till::Partner).

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use warpline_limits::FileLimit;

use super::terminal::{print_line, sanitize};
use crate::{client::post_file, config::ApiCredentials};

/// Reads all files, also after one has failed. Fails if a payout needs the merchant's attention.
pub(super) fn check(access: &ApiCredentials, paths: &[PathBuf]) -> anyhow::Result<()> {
    let mut answers: Vec<_> = paths.iter().map(|path| post(access, path)).collect();
    // A later file can itemise a batch in an earlier one, or book a pending entry. So files with
    // unresolved payouts are uploaded again, which is idempotent.
    for (path, answer) in paths.iter().zip(&mut answers).filter(|_| paths.len() > 1) {
        if answer.as_ref().is_ok_and(|updates| updates.iter().all(is_booked)) {
            continue;
        }
        let booked = answer.iter().flatten().filter(|it| is_booked(it)).cloned();
        match post(access, path) {
            Ok(updates) => *answer = Ok(booked.chain(updates).collect()),
            Err(error) if answer.is_err() => *answer = Err(error),
            // Keep the result of the first upload, which reports the problem too.
            Err(_) => {}
        }
    }
    let (mut printed, mut problems) = (BTreeSet::new(), BTreeSet::new());
    for (path, answer) in paths.iter().zip(&answers) {
        problems.extend(answer.as_ref().err().map(|error| sanitize(format_args!("{error:#}"))));
        if answer.as_ref().is_ok_and(Vec::is_empty) {
            print_line(format_args!("{}: nothing new about remittances", path.display()));
        }
        for (line, problem) in answer.iter().flatten().map(describe) {
            problems.extend(problem.map(str::to_owned));
            if printed.insert(line.clone()) {
                print_line(line);
            }
        }
    }
    ensure!(problems.is_empty(), "{}", Vec::from_iter(problems).join("\n"));
    Ok(())
}

fn post(access: &ApiCredentials, path: &Path) -> anyhow::Result<Vec<Value>> {
    let name = || path.display().to_string();
    let file = FileLimit::BANK.read(path).with_context(name)?;
    let updates =
        post_file(access, "/stores/till/payouts/bank-statement", &file).with_context(name)?;
    Ok(serde_json::from_value(updates)?)
}

/// Whether booked statement entries settle the state of a payout, so that its file needs no second
/// upload.
fn is_booked(payout: &Value) -> bool {
    !matches!(
        payout["state"].as_str(),
        Some("Pending" | "Refused" | "RefusedAsDuplicate" | "Unclear" | "PaidToOtherAccount")
    )
}

/// The line for a payout, and what the merchant must do.
fn describe(payout: &Value) -> (String, Option<&'static str>) {
    let text = |name: &str| payout[name].as_str().unwrap_or_default();
    let (open, currency, reason) = (text("open"), text("currency"), text("reason"));
    let state = match text("state") {
        "Paid" => "paid".to_owned(),
        "Returned" => "returned: the customer gets the money back".to_owned(),
        "PartlyReturned" => format!("returned in part: the customer gets {open} {currency} back"),
        "PaymentMissing" => {
            "returned, but the payment is missing: check its statement, too".to_owned()
        }
        "PaidTooMuch" => format!("PAID TOO MUCH: {} {currency}", open.replace('-', "")),
        "PaidTwice" => "PAID TWICE: to the receiver, and back to the customer".to_owned(),
        "PaidToOtherAccount" => {
            format!("PAID TO ANOTHER ACCOUNT: {reason}, not {}", text("account"))
        }
        "Pending" if !reason.is_empty() => format!("PAYEE NOT VERIFIED ({reason})"),
        "Pending" => "pending: the bank has the order, but has not booked it".to_owned(),
        "Refused" => format!("refused by the bank: {reason}"),
        "RefusedAsDuplicate" => format!("refused as a duplicate: {reason}"),
        "Unclear" => format!("unclear: the booking of {reason} can contain it"),
        _ => format!("partly paid: {open} {currency} are open"),
    };
    let problem = match text("state") {
        "PaidTooMuch" | "PaidTwice" => {
            Some("too much money was paid: ask your partner to get it back")
        }
        "PaidToOtherAccount" => {
            Some("the bank has paid to another account: ask your partner where the money is")
        }
        "Pending" if !reason.is_empty() => Some(
            "the Verification of Payee has failed, but the bank can still pay: let your partner check the receivers, and authorise or stop the payouts",
        ),
        "Refused" => Some(
            "the bank has refused payouts: let your partner pay them, or use `till transfers --cancel ID --bank-refused`",
        ),
        "RefusedAsDuplicate" => {
            Some("the bank had the order before, and can have paid it: check a statement")
        }
        "Unclear" => Some(
            "some bookings are unclear: ask the bank for their details (camt.054) before you cancel",
        ),
        _ => None,
    };
    (format!("{}  {} {currency} to {}  {state}", text("id"), text("amount"), text("name")), problem)
}
