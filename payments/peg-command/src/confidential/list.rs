//! `warpline confidential pay-list`. The tags on the chain tell which rows are paid, so the command keeps no file.

use std::{collections::BTreeMap, path::PathBuf};

use alloy_primitives::{Address, keccak256};
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use warpline_limits::FileLimit;
use warpline_terminal::Printer;

use super::{
    money::Money,
    wallet::{Wallet, WalletArgs},
};
use crate::pay::destination::account;

const COLUMNS: [&str; 3] = ["account", "amount", "name"];

#[derive(Args, Debug)]
pub struct ListArgs {
    /// A CSV file with the columns `account`, `amount` and optionally `name`. Names stay on this machine.
    file: PathBuf,
    /// Names this run, such as `2027-01`. Each account is paid once under a name.
    #[arg(long, value_name = "NAME")]
    run: String,
    /// Check the list and print its rows, without paying.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wallet: WalletArgs,
}

#[derive(Debug, PartialEq)]
struct Row {
    number: usize,
    to: Address,
    units: u64,
    name: String,
}

pub(super) fn pay(args: &ListArgs) -> anyhow::Result<String> {
    ensure!(!args.run.trim().is_empty(), "--run needs a name");
    let (wallet, printer) = (Wallet::open(&args.wallet)?, Printer::new(true));
    let (money, unpaid) = (&wallet.money, || format!("nothing was sent: {}", args.file.display()));
    let rows = read(&FileLimit::LIST.read(&args.file).with_context(unpaid)?, money)
        .with_context(unpaid)?;
    // With the secret, the tag does not show the name.
    let tag =
        keccak256([wallet.secret.as_slice(), args.run.trim().to_lowercase().as_bytes()].concat());
    let is_open = |row: &Row| match wallet.last_payment(row.to, tag)? {
        Some((_, paid)) if paid != row.units => bail!(
            "this run has paid {} to {}: pay a difference under another --run",
            money.show(paid),
            row.to
        ),
        Some(_) => Ok(false),
        None => wallet.key_of(row.to).map(|_| true),
    };
    let mut open = Vec::new();
    for row in &rows {
        open.extend(
            is_open(row)
                .with_context(|| format!("{}: row {}", unpaid(), row.number))?
                .then_some(row),
        );
    }
    let (sum, total) =
        (open.iter().fold(0, |sum: u64, it| sum.saturating_add(it.units)), wallet.total()?);
    ensure!(
        sum <= total,
        "{} needs {}, but your private balance is {}",
        unpaid(),
        money.show(sum),
        money.show(total)
    );
    for row @ Row { number, to, units, name } in open.iter().copied() {
        let stopped =
            || format!("row {number} has stopped the run, which the same command continues");
        let line = match args.dry_run {
            true => format!("would pay {} to {to}", money.show(*units)),
            false => {
                // A second command that pays after this check changes the balance, so only one of both proofs holds.
                let holding = wallet.ready_for(*units).with_context(stopped)?;
                ensure!(is_open(row)?, "another command is paying this run");
                wallet.pay(&holding, *to, tag, *units).with_context(stopped)?
            }
        };
        printer.line(format!("{line}  {name}").trim_end())?;
    }
    let verb = if args.dry_run { "to pay" } else { "paid now" };
    Ok(format!(
        "rows {verb}: {}, with {}; rows paid before: {}",
        open.len(),
        money.show(sum),
        rows.len() - open.len()
    ))
}

fn read(file: &[u8], money: &Money) -> anyhow::Result<Vec<Row>> {
    let column = |cell: &str| COLUMNS.iter().position(|it| cell.eq_ignore_ascii_case(it));
    let table = warpline_bank::read_table(file, |it| column(it).is_some())?;
    let ((first, headings), lines) = table.split_first().context("the file is empty")?;
    let mut places = [None; 3];
    for (place, heading) in headings.iter().enumerate().filter(|(_, it)| !it.is_empty()) {
        let known = column(heading).with_context(|| {
            format!(
                "{:?} is no heading: use `account`, `amount` and optionally `name`",
                &heading[..heading.floor_char_boundary(50)]
            )
        })?;
        ensure!(places[known].replace(place).is_none(), "the column {heading:?} appears twice");
    }
    ensure!(
        places[0].and(places[1]).is_some(),
        "the list needs the columns `account` and `amount`"
    );
    let mut seen = BTreeMap::new();
    let mut row = |number: usize, cells: &[String]| {
        let has_more = cells
            .iter()
            .enumerate()
            .any(|(place, it)| !it.is_empty() && !places.contains(&Some(place)));
        ensure!(
            !has_more,
            "a cell has no heading: put an amount with a comma into quotation marks"
        );
        let [to, amount, name] =
            places.map(|it| cells.get(it?)).map(|it| it.map_or("", String::as_str));
        ensure!(!name.contains("0x"), "the name contains an account: check its quotation marks");
        ensure!(
            name.len() > 2 || name.parse::<u8>().is_err(),
            "the name looks like cents: put an amount with a comma into quotation marks"
        );
        let to = account(to)?;
        if let Some(earlier) = seen.insert(to, number) {
            bail!("row {earlier} has the same account: join the two");
        }
        Ok(Row {
            number,
            to,
            units: money.read(amount)?,
            name: name.replace(char::is_control, " "),
        })
    };
    let payments =
        lines.iter().filter(|(number, cells)| number > first || cells.concat().contains("0x"));
    let rows = payments
        .map(|(number, cells)| row(*number, cells).with_context(|| format!("row {number}")))
        .collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(!rows.is_empty(), "the list has no payment");
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_whole_or_refused() {
        let to = Address::repeat_byte(0x11);
        let read = |text: &str| {
            read(
                text.replace('@', &to.to_string()).as_bytes(),
                &Money { symbol: "EURC".to_owned(), decimals: 2 },
            )
        };
        for text in [
            "account,amount\n@,1234.5",
            "\u{feff}May\r\n\r\nName;Amount;Account;\r\nA;1.234,50 €;@;",
        ] {
            assert_eq!(
                Vec::from_iter(read(text).unwrap().iter().map(|it| (it.to, it.units))),
                [(to, 123_450)]
            );
        }
        for (text, cause) in [
            ("@,5", "no heading"),
            ("account,amount,bonus\n@,5,1", "no heading"),
            ("account,amount\n@,12,50", "quotation marks"),
            ("account,amount,name\n@,12,50", "quotation marks"),
            ("account,amount,name\n@,5,\"A\n@,6,B", "quotation marks"),
            ("account,amount\n@,5\n@,6", "same account"),
            ("account,amount\n", "no payment"),
        ] {
            assert!(format!("{:#}", read(text).unwrap_err()).contains(cause), "{text}");
        }
    }
}
