//! The commands of a shop that takes bitcoin: `warpline till …`.
//!
//! Most commands are clients of the shop's HTTP API (`client`). `serve` assembles a shop from its
//! settings (`config`), and opens it temporarily for a command if no server runs. Each command
//! checks the format versions of the whole folder before it writes (`folder`).

mod admin;
mod audit;
mod backup;
mod bank;
mod blocks;
mod claim;
mod client;
mod config;
mod confirm;
mod damage;
mod demo;
mod folder;
mod greeting;
mod hub;
mod init;
mod loss;
mod peers;
mod peg_out;
mod recover;
mod report;
mod reserve;
mod runtime;
mod send_journal;
mod serve;
mod shutdown;
mod transfers;
mod users;
mod vouchers;
mod wakeups;
mod withdraw;
mod withdrawals;
mod words;
mod words_command;

use std::{panic, path::PathBuf, process};

use clap::Subcommand;

use self::{
    audit::AuditCommand,
    backup::{
        BackupArgs,
        restore::{self, NextAddressArgs, RestoreArgs},
    },
    bank::BankCommand,
    claim::ClaimArgs,
    client::{BooksArgs, InvoiceArgs, KeyArgs},
    confirm::ConfirmArgs,
    demo::DemoArgs,
    hub::HubArgs,
    init::InitArgs,
    recover::RecoverArgs,
    report::ReportArgs,
    runtime::{block_on, block_on_until_complete},
    serve::GateArgs,
    transfers::{ReceiveArgs, RefundArgs, SendArgs, TransfersArgs},
    users::UserArgs,
    words_command::WordsArgs,
};

const DEFAULT_LOG_FILTER: &str =
    "warn,warpline_till=info,warpline_lightning=info,warpline_hub=info,warpline_voucher=info";

/// What a shop can do.
#[derive(Debug, Subcommand)]
pub enum TillCommand {
    /// Try a whole shop with its back office and a paying customer, on a simulated regtest network. It needs no bitcoin.
    Demo(DemoArgs),
    /// Set up a non-custodial shop: choose the network and your watch-only wallet, and create a seed phrase (BIP-39).
    Init(InitArgs),
    /// Run the payment server: checkout pages and LNURL for payers, the API and webhooks for your software, and the
    /// back office with its point of sale.
    Serve {
        /// The folder of the shop.
        #[arg(default_value = "till", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Run a paywall: a reverse proxy that puts a price on an HTTP service. Programs pay by Lightning (L402) or with
    /// vouchers (x402), and people on a page.
    Gate(GateArgs),
    /// Settle the payment channels (x402) of a paywall: claim all its vouchers now, also if it does not run.
    Claim(ClaimArgs),
    /// Print the contracts that a chain needs for payment channels and submarine swaps, for `warpline dev
    /// --load-state`.
    Contracts {
        /// Print the code that deploys a stablecoin (ERC-20) instead, for `cast send --create`.
        #[arg(long)]
        issued_money: bool,
        /// The set of contracts. Each set gives another genesis hash, so name an older set only to rebuild the genesis
        /// file of an existing chain [default: 2, the newest].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=2), conflicts_with = "issued_money")]
        set: Option<u8>,
    },
    /// Print the events or the balances of a stablecoin or other issued money (ERC-20), for its regulator. This needs
    /// no shop.
    Report(ReportArgs),
    /// Run a hub for submarine swaps: it takes and makes Lightning payments for shops that have only coins of a
    /// Warpline chain.
    Hub(HubArgs),
    /// Create an invoice in a running shop, and show its checkout link and QR code.
    Invoice(InvoiceArgs),
    /// Receive a payment: show a QR code, and wait until it is paid. The shop need not run.
    Receive(ReceiveArgs),
    /// Pay by Lightning (BOLT 11, BOLT 12, LNURL or a Lightning address), or with coins of a Warpline chain. The shop
    /// need not run.
    Send(SendArgs),
    /// Refund an invoice. The customer claims the money on a page, with LNURL-withdraw or an address.
    Refund(RefundArgs),
    /// List refunds, payments and withdrawals: the open ones, and those of the last 90 days. Release or cancel those
    /// that AML screening holds. A stopped shop starts for this command, so its Lightning node needs its bitcoin source.
    Transfers(TransfersArgs),
    /// Export all movements of money for accounting: as CSV, or as a bank statement (ISO 20022).
    Books(BooksArgs),
    /// Check or export the tamper-evident audit log: all AML decisions and payments, for authorities.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Write credit transfers for a bank (ISO 20022), and do the reconciliation with its statements.
    #[command(subcommand)]
    Bank(BankCommand),
    /// Create, list or revoke API keys. The shop need not run.
    Key(KeyArgs),
    /// Withdraw the funds of a stopped shop to your own wallet: peg out its sidechain coins, and close its Lightning
    /// channels.
    Withdraw {
        /// The folder of the shop.
        #[arg(default_value = "till", value_name = "DIR")]
        directory: PathBuf,
        /// What to withdraw, and how.
        #[command(flatten)]
        options: withdraw::Options,
    },
    /// Show the anchor reserve, with which a Lightning node bumps the fee of a force close, and its deposit address.
    Reserve {
        /// The folder of the shop or the hub.
        #[arg(default_value = "till", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Write the invoices, the books, the settings and the seed phrase into one encrypted backup file. The shop can
    /// run meanwhile.
    Backup(BackupArgs),
    /// Show the seed phrase (BIP-39), which opens the backups, and confirm that you have a copy of it.
    Words(WordsArgs),
    /// Make a shop from a backup. It uses no address twice, and pays nothing twice without your decision.
    Restore(RestoreArgs),
    /// Recover funds from the seed phrase (BIP-39) after the loss of the database: let the peers force-close their
    /// channels, and sweep all funds to your own wallet.
    Recover(RecoverArgs),
    /// Show or raise the derivation index (BIP-32) of the next bitcoin address.
    NextAddress(NextAddressArgs),
    /// Invite a user to the back office, or reset a password: print a one-time link. Also lists and removes users. The
    /// shop need not run.
    User(UserArgs),
    /// List or confirm the API keys, logins and payments that wait for you after a restore or an upgrade, or change a
    /// key's daily limit. The shop need not run.
    Confirm(ConfirmArgs),
}

impl TillCommand {
    /// Runs the command until it is done, or until SIGINT or SIGTERM.
    ///
    /// # Errors
    /// Fails with an explanation for the user.
    pub fn run(self) -> anyhow::Result<()> {
        init_process(match self {
            // The logs of the simulated Lightning nodes would only be noise.
            Self::Demo(_) => "error,ldk_node=off,lightning=off",
            _ => DEFAULT_LOG_FILTER,
        });
        match self {
            Self::Init(args) => init::run(&args),
            Self::Invoice(args) => client::invoice(&args),
            Self::Books(args) => {
                block_on(serve::with_records(args.directory.clone(), move |shop| {
                    client::books(&args, shop)
                }))
            }
            Self::Bank(command) => bank::run(&command),
            Self::Key(args) => block_on(serve::with_records(args.directory.clone(), move |shop| {
                client::key(&args, shop)
            })),
            Self::Contracts { issued_money, set } => {
                vouchers::contracts(issued_money, set);
                Ok(())
            }
            Self::Report(args) => report::run(&args),
            Self::Claim(args) => block_on(claim::run(args)),
            Self::Refund(args) => transfers::refund(&args),
            Self::Transfers(args) => {
                block_on(serve::with_shop(args.directory.clone(), move |shop| {
                    transfers::transfers(&args, shop)
                }))
            }
            Self::Audit(command) => command.run(),
            Self::Receive(args) => {
                block_on(serve::with_shop(args.directory.clone(), move |shop| {
                    transfers::receive(&args, shop)
                }))
            }
            Self::Send(args) => block_on(serve::with_shop(args.directory.clone(), move |shop| {
                transfers::send(&args, shop)
            })),
            Self::Withdraw { directory, options } => block_on(withdraw::run(&directory, options)),
            Self::Demo(args) => block_on(demo::run(args)),
            Self::Hub(args) => block_on(hub::run(args)),
            Self::Serve { directory } => block_on(serve::run(directory, None)),
            Self::Gate(args) => block_on(serve::run(args.directory.clone(), Some(args))),
            Self::Reserve { directory } => block_on(reserve::run(&directory)),
            Self::Backup(args) => block_on_until_complete(backup::run(args)),
            Self::Words(args) => words_command::run(&args),
            Self::Restore(args) => restore::run(&args),
            Self::Recover(args) => block_on_until_complete(recover::run(args)),
            Self::NextAddress(args) => block_on(restore::next_address(args)),
            Self::User(args) => block_on(users::run(args)),
            Self::Confirm(args) => block_on(confirm::run(args)),
        }
    }
}

/// Sets up the log, with the filter `default` unless `WARPLINE_LOG` has one.
fn init_process(default: &str) {
    // A program that embeds this command may have its own log already.
    let _ = warpline_terminal::logs::init_with("WARPLINE_LOG", default, false);
    exit_on_ldk_panic();
}

/// Exits the process if LDK panics. LDK panics when continuing could lose funds, for example with a
/// stale channel state. The shop must not keep serving without its node.
fn exit_on_ldk_panic() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        // LDK's threads can panic when the Tokio runtime shuts down under them. Ignore those
        // panics.
        if runtime::is_shutting_down() {
            return;
        }
        report(panic);
        let file = panic.location().map(|it| it.file()).unwrap_or_default();
        if ["lightning-", "ldk-node-"].iter().any(|name| file.contains(name)) {
            if warpline_lightning::has_disk_failed() {
                anstream::eprintln!(
                    "error: the Lightning node cannot write its database. Free space on the disk or repair it, and start again"
                );
                process::exit(2);
            }
            anstream::eprintln!(
                "error: the Lightning node has stopped, to protect your money. If someone has used a copy of this \
                 shop, stop both, and go on only with the folder that was used last"
            );
            process::exit(2);
        }
    }));
}
