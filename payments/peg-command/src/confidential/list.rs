//! `warpline confidential pay-list`. Each payment of a [`PaymentRun`] carries a tag, a keyed hash of the run's name.
//! The tags on the chain tell which rows are paid, so the command is idempotent and keeps no file.

mod spellings;

use std::{collections::HashMap, path::PathBuf};

use alloy_primitives::{B256, keccak256};
use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_coin::confidential::Contract::Paid;
use warpline_input::table::{self, Encoding};
use warpline_terminal::Printer;

use super::{
    rows::{self, Row},
    wallet::{RecipientNotReady, Wallet, WalletArgs},
};
use crate::advice::warn;

/// The longest run name that is compared with earlier names for typos. A longer name is not typed by hand, and has too
/// many spellings.
const MAX_TYPO_CHECK_BYTES: usize = 100;

#[derive(Args, Debug)]
pub struct ListArgs {
    /// A CSV file with the columns `account`, `amount` and optionally `name`. Names stay on this machine.
    file: PathBuf,
    /// The encoding of a list that is not UTF-8, such as windows-1252 or windows-1250.
    #[arg(long, value_name = "NAME", value_parser = table::encoding)]
    encoding: Option<&'static Encoding>,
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

/// One batch of payments with encrypted amounts, such as the salaries of a month.
struct PaymentRun {
    wallet: Wallet,
    tag: B256,
    /// The earlier payments of this run.
    paid: Vec<Paid>,
    /// The payments of runs with nearly this name, and their names.
    similar: Vec<(Paid, String)>,
    /// The final block up to which both lists are complete.
    scanned_to_block: u64,
    /// Whether the run continues past a receiver who cannot be paid yet.
    can_skip: bool,
}

pub(super) fn pay(args: &ListArgs) -> anyhow::Result<()> {
    let (run, printer) = (PaymentRun::open(args)?, Printer::new(true));
    let (money, file_context) =
        (&run.wallet.money, || format!("nothing was sent: {}", args.file.display()));
    let rows = rows::read_payments(&args.file, args.encoding, money).with_context(file_context)?;
    let (mut to_pay, mut paid_before) = (Vec::new(), 0);
    for row in &rows {
        let row_context = || format!("{}: row {}", file_context(), row.number);
        if run.has_paid(row).with_context(row_context)? {
            paid_before += 1;
        } else if run
            .skip_if_not_ready(row, run.wallet.recipient_key(row.to))
            .with_context(row_context)?
            .is_some()
        {
            to_pay.push(row);
        }
    }
    let (needed, total) =
        (to_pay.iter().fold(0, |sum: u64, it| sum.saturating_add(it.units)), run.wallet.total()?);
    ensure!(
        needed <= total,
        "{} needs {}, but your private balance is {}",
        file_context(),
        money.format(needed),
        money.format(total)
    );
    // Everybody sees the order of the payments, and a file may be sorted by salary.
    to_pay.sort_by_key(|it| it.to);
    let (mut count, mut sum) = (0, 0);
    for row @ Row { number, to, units, name } in to_pay {
        let line = match args.dry_run {
            true => Some(format!("would pay {} to {to}", money.format(*units))),
            false => run.skip_if_not_ready(row, run.pay(row)).with_context(|| {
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
        money.format(sum)
    ))?;
    let skipped = rows.len() - paid_before - count;
    ensure!(
        skipped == 0,
        "rows that cannot be paid yet: {skipped}. The same command pays them once their accounts are ready"
    );
    Ok(())
}

impl PaymentRun {
    fn open(args: &ListArgs) -> anyhow::Result<Self> {
        let name = args.run.trim().to_lowercase();
        ensure!(!name.is_empty(), "--run needs a name");
        let wallet = Wallet::open(&args.wallet)?;
        // Hashing with a secret keeps observers from guessing the name. The secret is that of the account's first
        // decryption key, so a run keeps its tag after `replace-key`.
        let secret = wallet.pool.secret_of(&wallet.key, B256::ZERO)?;
        let tag_of = |name: &str| keccak256([secret.as_slice(), name.as_bytes()].concat());
        let names = if args.again || name.len() > MAX_TYPO_CHECK_BYTES {
            Vec::new()
        } else {
            spellings::of(&name)
        };
        let names: HashMap<_, _> = names.into_iter().map(|it| (tag_of(&it), it)).collect();
        let (tag, scanned_to_block) = (tag_of(&name), wallet.pool.node.newest()?.number.to());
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
            scanned_to_block,
        })
    }

    /// Fails if this run has paid the account another amount, or a run with a similar name has paid it within 10 % of this one.
    fn has_paid(&self, &Row { to, units, .. }: &Row) -> anyhow::Result<bool> {
        let money = &self.wallet.money;
        if let Some(payment) = self.paid.iter().rfind(|it| it.to == to) {
            let paid = self.wallet.amount(payment)?;
            ensure!(
                paid == units,
                "this run has paid {} to {to}: pay a difference under another --run",
                money.format(paid)
            );
            return Ok(true);
        }
        for (payment, name) in self.similar.iter().filter(|(it, _)| it.to == to) {
            let paid = self.wallet.amount(payment)?;
            ensure!(
                paid.abs_diff(units) > paid / 10,
                "the run {name:?} has paid {} to {to}. To continue that run, use its name. To pay a second time, add --again",
                money.format(paid)
            );
        }
        Ok(false)
    }

    /// Turns the error of a receiver that is not ready into a warning.
    fn skip_if_not_ready<T>(
        &self,
        row: &Row,
        result: anyhow::Result<T>,
    ) -> anyhow::Result<Option<T>> {
        match result {
            Err(error) if error.is::<RecipientNotReady>() => {
                ensure!(self.can_skip, "{error}. To pay the others, add --skip-unregistered");
                warn(format_args!("row {} is not paid: {error}", row.number));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn pay(&self, row: &Row) -> anyhow::Result<String> {
        let holding = self.wallet.prepare_spend(row.units)?;
        // Check for a concurrent command. One that pays after this check does no harm: both zero-knowledge proofs refer
        // to the same balance, so the contract accepts only the first.
        let concurrent_payments =
            self.wallet.payments(self.scanned_to_block, Some((row.to, self.tag)))?;
        ensure!(concurrent_payments.is_empty(), "another command is paying this run");
        self.wallet.pay(&holding, row.to, self.tag, row.units)
    }
}
