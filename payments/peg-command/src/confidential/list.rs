//! `warpline confidential pay-list`. The tags on the chain tell which rows are paid, so the command keeps no file.

mod spellings;

use std::{collections::HashMap, path::PathBuf};

use alloy_primitives::{B256, keccak256};
use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_coin::confidential::Contract::Paid;
use warpline_limits::FileLimit;
use warpline_terminal::Printer;

use super::{
    rows::{self, Row},
    wallet::{NotReady, Wallet, WalletArgs},
};
use crate::advice::warn;

/// A longer name is not typed by hand, and has too many spellings.
const MAX_TYPED_NAME: usize = 100;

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
    /// Pay although a run with nearly this name has made nearly these payments.
    #[arg(long)]
    again: bool,
    /// Pay the others if an account has not registered. A pool of version 2 needs no such option.
    #[arg(long)]
    skip_unregistered: bool,
    #[command(flatten)]
    wallet: WalletArgs,
}

struct Run {
    wallet: Wallet,
    tag: B256,
    /// The earlier payments of this run.
    paid: Vec<Paid>,
    /// The payments of runs with nearly this name, and their names.
    similar: Vec<(Paid, String)>,
    /// The final block up to which both lists are complete.
    searched: u64,
    can_skip: bool,
}

pub(super) fn pay(args: &ListArgs) -> anyhow::Result<()> {
    let (run, printer) = (Run::open(args)?, Printer::new(true));
    let (money, unpaid) =
        (&run.wallet.money, || format!("nothing was sent: {}", args.file.display()));
    let rows = rows::read(&FileLimit::LIST.read(&args.file).with_context(unpaid)?, money)
        .with_context(unpaid)?;
    let (mut open, mut paid_before) = (Vec::new(), 0);
    for row in &rows {
        let place = || format!("{}: row {}", unpaid(), row.number);
        if run.has_paid(row).with_context(place)? {
            paid_before += 1;
        } else if run.unless_skipped(row, run.wallet.key_of(row.to)).with_context(place)?.is_some()
        {
            open.push(row);
        }
    }
    let (needed, total) =
        (open.iter().fold(0, |sum: u64, it| sum.saturating_add(it.units)), run.wallet.total()?);
    ensure!(
        needed <= total,
        "{} needs {}, but your private balance is {}",
        unpaid(),
        money.show(needed),
        money.show(total)
    );
    // Everybody sees the order of the payments, and a file may be sorted by salary.
    open.sort_by_key(|it| it.to);
    let (mut count, mut sum) = (0, 0);
    for row @ Row { number, to, units, name } in open {
        let line = match args.dry_run {
            true => Some(format!("would pay {} to {to}", money.show(*units))),
            false => run.unless_skipped(row, run.pay(row)).with_context(|| {
                format!("row {number} has stopped the run, which the same command continues")
            })?,
        };
        let Some(line) = line else { continue };
        printer.line(format!("{line}  {name}").trim_end())?;
        (count, sum) = (count + 1, sum + units);
    }
    let verb = if args.dry_run { "to pay" } else { "paid now" };
    printer.line(format!(
        "rows {verb}: {count}, with {}; rows paid before: {paid_before}",
        money.show(sum)
    ))?;
    let skipped = rows.len() - paid_before - count;
    ensure!(
        skipped == 0,
        "rows that cannot be paid yet: {skipped}. The same command pays them once their accounts are ready"
    );
    Ok(())
}

impl Run {
    fn open(args: &ListArgs) -> anyhow::Result<Self> {
        let name = args.run.trim().to_lowercase();
        ensure!(!name.is_empty(), "--run needs a name");
        let wallet = Wallet::open(&args.wallet)?;
        // The secret hides the name. It is that of the first view key, so a run keeps its tag after `replace-key`.
        let secret = wallet.pool.secret_of(&wallet.key, B256::ZERO)?;
        let tag_of = |name: &str| keccak256([secret.as_slice(), name.as_bytes()].concat());
        let names = if args.again || name.len() > MAX_TYPED_NAME {
            Vec::new()
        } else {
            spellings::of(&name)
        };
        let names: HashMap<_, _> = names.into_iter().map(|it| (tag_of(&it), it)).collect();
        let (tag, searched) = (tag_of(&name), wallet.pool.node.newest()?.number.to());
        let (paid, others): (_, Vec<_>) =
            wallet.payments(0, None)?.into_iter().map(|(_, it)| it).partition(|it| it.tag == tag);
        let similar = others
            .into_iter()
            .filter_map(|it| names.get(&it.tag).map(|name| (it, name.clone())))
            .collect();
        Ok(Self {
            can_skip: args.skip_unregistered || wallet.pool.version > 1,
            wallet,
            tag,
            paid,
            similar,
            searched,
        })
    }

    /// Fails if an earlier payment makes the row doubtful.
    fn has_paid(&self, &Row { to, units, .. }: &Row) -> anyhow::Result<bool> {
        let money = &self.wallet.money;
        if let Some(payment) = self.paid.iter().rfind(|it| it.to == to) {
            let paid = self.wallet.amount(payment)?;
            ensure!(
                paid == units,
                "this run has paid {} to {to}: pay a difference under another --run",
                money.show(paid)
            );
            return Ok(true);
        }
        for (payment, name) in self.similar.iter().filter(|(it, _)| it.to == to) {
            let paid = self.wallet.amount(payment)?;
            ensure!(
                paid.abs_diff(units) > paid / 10,
                "the run {name:?} has paid {} to {to}. To continue that run, use its name. To pay a second time, add --again",
                money.show(paid)
            );
        }
        Ok(false)
    }

    /// Turns the error of a receiver that is not ready into a warning.
    fn unless_skipped<T>(&self, row: &Row, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        match result {
            Err(error) if error.is::<NotReady>() => {
                ensure!(self.can_skip, "{error}. To pay the others, add --skip-unregistered");
                warn(format_args!("row {} is not paid: {error}", row.number));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn pay(&self, row: &Row) -> anyhow::Result<String> {
        let holding = self.wallet.ready_for(row.units)?;
        // A second command that pays after this check changes the balance, so only one of both proofs holds.
        let meanwhile = self.wallet.payments(self.searched, Some((row.to, self.tag)))?;
        ensure!(meanwhile.is_empty(), "another command is paying this run");
        self.wallet.pay(&holding, row.to, self.tag, row.units)
    }
}
