//! Payments to bank accounts: files for a bank, and its statements.
//!
//! The payments come from a [list](warpline_bank::PaymentList) in a CSV file, or are the
//! remittances of a running shop, which its [partner](warpline_till::Partner) pays out.

mod list;
mod payouts;
mod terminal;

use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use jiff::{Timestamp, ZonedDateTime, civil::Date};
use warpline_bank::{
    BankAccount, BankTransfers, Currency, MissingAddress, PaymentList, PostalAddress,
};
use warpline_input::table::{self, Encoding};
use warpline_limits::FileLimit;

use self::terminal::{sanitize, warn};
use crate::{
    client::{print_file, send},
    config::ApiCredentials,
};

/// What to do with payments to bank accounts.
#[derive(Debug, Subcommand)]
pub enum BankCommand {
    /// Print a credit transfer order for a bank (ISO 20022 pain.001): pay all remittances that are in no order yet, or
    /// a list.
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
        #[command(flatten)]
        address: Box<AddressArgs>,
    },
    /// Bank reconciliation: read the bank's files (camt.052, camt.053, camt.054, pain.002, or ZIP), and show which
    /// payments have arrived.
    Check {
        #[command(flatten)]
        payments: PaymentArgs,
        /// For remittances, the new files. For a list, all files since its order.
        #[arg(required = true)]
        statements: Vec<PathBuf>,
    },
}

/// The payer's postal address.
#[derive(Args, Debug)]
pub struct AddressArgs {
    /// For a list: your street.
    #[arg(long, requires_all = ["list", "town"])]
    street: Option<String>,
    /// For a list: the number of your building.
    #[arg(long, value_name = "NUMBER", requires_all = ["list", "town"])]
    building: Option<String>,
    /// For a list: your postcode.
    #[arg(long, requires_all = ["list", "town"])]
    postcode: Option<String>,
    /// For a list: your town. Banks need your address for payments beyond the European Economic Area.
    #[arg(long, requires_all = ["list", "country"])]
    town: Option<String>,
    /// For a list: the code of your country, such as NL.
    #[arg(long, value_name = "CODE", requires_all = ["list", "town"])]
    country: Option<String>,
}

/// Chooses payments.
#[derive(Args, Debug)]
pub struct PaymentArgs {
    /// Use the payments in this table (CSV) with the columns `id`, `name`, `account` and `amount`, and
    /// perhaps `bic`, `text` and a postal address. This needs no shop.
    #[arg(long, value_name = "FILE")]
    list: Option<PathBuf>,
    /// The encoding of a list that is not UTF-8, such as windows-1252 or windows-1250.
    #[arg(long, value_name = "NAME", requires = "list", value_parser = table::encoding)]
    encoding: Option<&'static Encoding>,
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
        let currency = Currency::from_code(&currency.trim().to_uppercase());
        let currency = currency.context("the currency needs a code such as `EUR`")?;
        let name = || path.display().to_string();
        let file = FileLimit::LIST.read(path).with_context(name)?;
        let list = PaymentList::read(&file, self.encoding, currency);
        let list = list.map_err(|error| anyhow!(sanitize(error))).with_context(name)?;
        for column in &list.unused_columns {
            warn(format_args!("{}: {column}", name()));
        }
        if let Some(encoding) = self.encoding {
            // The order has no accents, so only this line can show that the code page is wrong.
            let text = encoding.decode(&file).0;
            let words = text.split(|letter: char| !letter.is_alphabetic());
            let examples = Vec::from_iter(words.filter(|word| !word.is_ascii()).take(5)).join(", ");
            if !examples.is_empty() {
                warn(format_args!(
                    "{}: check these words, and name another encoding if they are wrong: {examples:.200}",
                    name()
                ));
            }
        }
        Ok(Some(list.transfers))
    }
}

impl AddressArgs {
    fn read(&self) -> anyhow::Result<Option<PostalAddress>> {
        let parts = [&self.street, &self.building, &self.postcode, &self.town, &self.country];
        let [street, building, postcode, town, country] =
            parts.map(|it| it.as_deref().unwrap_or_default());
        PostalAddress::from_parts(street, building, postcode, town, country).context("your address")
    }
}

pub(crate) fn run(command: &BankCommand) -> anyhow::Result<()> {
    match command {
        BankCommand::Pay { payments, again, iban, name, bic, on, address } => {
            let Some(list) = payments.list()? else {
                let access = ApiCredentials::read(&payments.directory)?;
                let mut query = form_urlencoded::Serializer::new(String::new());
                query.append_pair("currency", payments.currency.as_deref().unwrap_or_default());
                query.append_pair("again", again.as_deref().unwrap_or_default());
                let path = format!("/stores/till/payouts/bank-order?{}", query.finish());
                return print_file(&send(&access, "POST", &path, None, None)?);
            };
            let iban = iban.as_deref().context("--iban: which account pays?")?;
            let name = name.as_deref().context("--name: what is the name of your account?")?;
            let from = BankAccount::new(name, iban, bic.as_deref())?;
            let from = match address.read()? {
                Some(address) => from.with_address(address),
                None => from,
            };
            print_order(&list, &from, *on)
        }
        BankCommand::Check { payments, statements } => match payments.list()? {
            Some(list) => list::check(&list, statements),
            None => {
                if payments.currency.is_some() {
                    warn("--currency is for lists. The shop checks the payouts of all partners");
                }
                payouts::check(&ApiCredentials::read(&payments.directory)?, statements)
            }
        },
    }
}

fn print_order(list: &BankTransfers, from: &BankAccount, on: Option<Date>) -> anyhow::Result<()> {
    for missing in list.missing_addresses(from) {
        let remedy = match missing {
            MissingAddress::Payer(_) => {
                "Add --town and --country, and if you can --street, --building and --postcode"
            }
            _ => "Add the columns town and country, and if you can street, building and postcode",
        };
        warn(format_args!("{missing}. {remedy}"));
    }
    let today = ZonedDateTime::now().date();
    // A past date is only a warning. The message id depends on `--on`, so a script needs the old
    // date to write an order again with the same id.
    if let Some(on) = on.filter(|on| *on < today) {
        warn(format_args!(
            "--on {on} is in the past: the bank can refuse the order, or pay it at once. Check the date"
        ));
    }
    // Without `--on`, the message id does not depend on the day. So the bank detects a duplicate
    // that is sent later.
    let (id, on) = (list.order_id(from, on), on.unwrap_or(today));
    let mut order = Vec::new();
    list.write(&id, from, Timestamp::now(), on, &mut order)?;
    print_file(&String::from_utf8(order)?)
}
