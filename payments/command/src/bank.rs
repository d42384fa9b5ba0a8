//! Payments to bank accounts: files for a bank, and its statements.
//!
//! The payments are the remittances of a running shop, or a list.

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};
use jiff::{Timestamp, Zoned, civil::Date};
use warpline_bank::{BankAccount, BankTransfers, Currency, Outcome, read_statements};
use warpline_limits::FileLimit;

use crate::{
    client::{post_file, print_file, send},
    config::Access,
};

/// What to do with payments to bank accounts.
#[derive(Debug, Subcommand)]
pub enum BankCommand {
    /// Print an order for a bank (pain.001): pay all remittances that are in no order yet, or a list.
    Pay {
        #[command(flatten)]
        payments: PaymentArgs,
        /// Print an order for remittances again, if the bank never got it. `till transfers` shows its name.
        /// Payouts that you have cancelled since are left out.
        #[arg(long, value_name = "ORDER", conflicts_with = "list")]
        again: Option<String>,
        /// For a list: the IBAN of your own account.
        #[arg(long, requires = "list")]
        iban: Option<String>,
        /// For a list: the name of your own account.
        #[arg(long, requires = "list")]
        name: Option<String>,
        /// For a list: the BIC of your bank. Banks in the euro area do not need it.
        #[arg(long, requires = "list")]
        bic: Option<String>,
        /// For a list: when the bank pays [default: today].
        #[arg(long, value_name = "DATE", requires = "list")]
        on: Option<Date>,
    },
    /// Read statements of the bank (camt.053), and show which payments have arrived.
    Check {
        #[command(flatten)]
        payments: PaymentArgs,
        /// For remittances, the new statements. For a list, all statements since its order.
        #[arg(required = true)]
        statements: Vec<PathBuf>,
    },
}

/// Chooses payments.
#[derive(Args, Debug)]
pub struct PaymentArgs {
    /// Use the payments in this table (CSV) with the columns `id`, `name`, `account` and `amount`, and
    /// perhaps `bic` and `text`. This needs no shop.
    #[arg(long, value_name = "FILE")]
    list: Option<PathBuf>,
    /// The currency of the payments [default: that of your only partner, or EUR for a list].
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

impl PaymentArgs {
    /// The payments in the list, if there is one.
    fn list(&self) -> anyhow::Result<Option<BankTransfers>> {
        let Some(path) = &self.list else { return Ok(None) };
        let currency = self.currency.as_deref().unwrap_or("EUR");
        let currency = Currency::from_code(&currency.to_uppercase());
        let currency = currency.context("the currency needs a code such as `EUR`")?;
        let list = FileLimit::LIST.read_text(path).with_context(|| path.display().to_string())?;
        Ok(Some(BankTransfers::read(list.as_bytes(), currency)?))
    }
}

pub(crate) fn run(command: &BankCommand) -> anyhow::Result<()> {
    match command {
        BankCommand::Pay { payments, again, iban, name, bic, on } => {
            let Some(list) = payments.list()? else {
                let access = Access::read(&payments.directory)?;
                let mut query = form_urlencoded::Serializer::new(String::new());
                query.append_pair("currency", payments.currency.as_deref().unwrap_or_default());
                query.append_pair("again", again.as_deref().unwrap_or_default());
                let path = format!("/stores/till/payouts/bank-order?{}", query.finish());
                return print_file(&send(&access, "POST", &path, None, None)?);
            };
            let iban = iban.as_deref().context("--iban: which account pays?")?;
            let name = name.as_deref().context("--name: what is the name of your account?")?;
            let from = BankAccount::new(name, iban, bic.as_deref())?;
            let on = on.unwrap_or_else(|| Zoned::now().date());
            let mut order = Vec::new();
            list.write(&from, Timestamp::now(), on, &mut order)?;
            print_file(&String::from_utf8(order)?)
        }
        BankCommand::Check { payments, statements } => match payments.list()? {
            Some(list) => check(&list, statements),
            None => report(&Access::read(&payments.directory)?, statements),
        },
    }
}

/// Gives statements to the shop, and prints what has become of its remittances.
fn report(access: &Access, files: &[PathBuf]) -> anyhow::Result<()> {
    let mut has_problem = false;
    for path in files {
        let name = || path.display().to_string();
        let file = FileLimit::BANK.read(path).with_context(name)?;
        let news = post_file(access, "/stores/till/payouts/bank-statement", &file);
        let news = news.with_context(name)?;
        let news = news.as_array().map_or(&[][..], Vec::as_slice);
        for payout in news {
            let text = |name: &str| payout[name].as_str().unwrap_or_default().to_owned();
            let state = match text("state").as_str() {
                "Paid" => "paid".to_owned(),
                "Returned" => "returned: the customer gets the money back".to_owned(),
                "PartlyReturned" => {
                    format!(
                        "returned in part: the customer gets {} {} back",
                        text("open"),
                        text("currency")
                    )
                }
                "PaymentMissing" => {
                    "returned, but the payment is missing: check its statement, too".to_owned()
                }
                "PaidTooMuch" => {
                    has_problem = true;
                    let excess = text("open").replace('-', "");
                    format!("PAID TOO MUCH: {excess} {}", text("currency"))
                }
                "PaidTwice" => {
                    has_problem = true;
                    "PAID TWICE: to the receiver, and back to the customer".to_owned()
                }
                _ => format!("partly paid: {} {} are open", text("open"), text("currency")),
            };
            let (amount, currency, to) = (text("amount"), text("currency"), text("name"));
            let line = format!("{}  {amount} {currency} to {to}  {state}", text("id"));
            // Control characters could change what a terminal shows.
            anstream::println!("{}", line.replace(char::is_control, " "));
        }
        if news.is_empty() {
            anstream::println!("{}: nothing new about remittances", path.display());
        }
    }
    ensure!(!has_problem, "too much money was paid: ask your partner to get it back");
    Ok(())
}

fn check(transfers: &BankTransfers, files: &[PathBuf]) -> anyhow::Result<()> {
    let mut statements = Vec::new();
    for file in files {
        let name = || file.display().to_string();
        let file = FileLimit::BANK.read(file).with_context(name)?;
        statements.extend(read_statements(&file).with_context(name)?);
    }
    let result = transfers.compare(&statements);
    for (movement, outcome) in &result.movements {
        let outcome = match outcome {
            Outcome::Paid => "paid",
            Outcome::PartlyPaid => "partly paid",
            Outcome::Returned => "returned",
            Outcome::PaidTooMuch => "PAID TOO MUCH",
            Outcome::Unknown => "unknown",
            Outcome::Repeated => continue,
        };
        let day = movement.booked_on.map(|day| day.to_string()).unwrap_or_default();
        let id = movement.payment.as_deref().unwrap_or("-");
        let (amount, text) = (movement.amount, &movement.text);
        let reason = movement.reason.as_deref().unwrap_or_default();
        let line = format!("{day:10} {outcome:13} {amount:>12} {id} {reason} {text}");
        // Control characters could change what a terminal shows.
        anstream::println!("{}", line.replace(char::is_control, " "));
    }
    if result.open.is_empty() {
        anstream::println!("All transfers have arrived.");
        return Ok(());
    }
    let code = transfers.currency().code();
    let open = result.open.iter().map(|(id, open)| match open.is_sign_negative() {
        true => format!("{id}: {} {code} too much were paid", open.abs()),
        false => format!("{id}: {open} {code} are open"),
    });
    bail!("some transfers need your attention:\n{}", open.collect::<Vec<_>>().join("\n"));
}
