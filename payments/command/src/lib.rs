//! The commands of a shop that takes bitcoin: `warpline till …`.

mod audit;
mod bank;
mod claim;
mod client;
mod config;
mod demo;
mod folder;
mod hub;
mod init;
mod limited;
mod peg_out;
mod report;
mod serve;
mod transfers;
mod unreported;
mod vouchers;
mod withdraw;

use std::{panic, path::PathBuf, process};

use clap::Subcommand;
use tracing_subscriber::EnvFilter;

use self::{
    audit::AuditCommand,
    bank::BankCommand,
    claim::ClaimArgs,
    client::{BooksArgs, InvoiceArgs, KeyArgs},
    demo::DemoArgs,
    hub::HubArgs,
    init::InitArgs,
    report::ReportArgs,
    serve::GateArgs,
    transfers::{ReceiveArgs, RefundArgs, SendArgs, TransfersArgs},
};

/// What a shop can do.
#[derive(Debug, Subcommand)]
pub enum TillCommand {
    /// Try a whole shop with a paying customer, on a simulated network. It needs no bitcoin.
    Demo(DemoArgs),
    /// Set up a shop: choose the network, and the wallet to which the money goes.
    Init(InitArgs),
    /// Run a shop: the pages for payers, and the API for the shop's software.
    Serve {
        /// The folder of the shop.
        #[arg(default_value = "till", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Run a shop that puts a price on an HTTP service. Programs pay by Lightning (L402) or with
    /// vouchers (x402), and people on a page.
    Gate(GateArgs),
    /// Claim all vouchers of a gate now, also if it does not run.
    Claim(ClaimArgs),
    /// Print the accounts that a chain needs for vouchers, for `warpline dev --load-state`.
    Contracts {
        /// Print the code that creates issued money instead, for `cast send --create`.
        #[arg(long)]
        issued_money: bool,
    },
    /// Print the events or the balances of issued money, for its regulator. This needs no shop.
    Report(ReportArgs),
    /// Run a hub: it takes and makes Lightning payments for shops that have only coins of a Warpline chain.
    Hub(HubArgs),
    /// Make an invoice in a running shop, and show its link and QR code.
    Invoice(InvoiceArgs),
    /// Receive a payment: show a QR code, and wait until it is paid. The shop need not run.
    Receive(ReceiveArgs),
    /// Pay by Lightning, or with coins of a Warpline chain. The shop need not run.
    Send(SendArgs),
    /// Offer the customer of an invoice the money back. The customer chooses a wallet on a page.
    Refund(RefundArgs),
    /// List refunds, payments and withdrawals: the open ones, and those of the last 90 days.
    Transfers(TransfersArgs),
    /// Print all movements of money for your accountant: as a table, or as a bank statement.
    Books(BooksArgs),
    /// Check or export the audit log: all decisions and payments, for authorities.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Pay bank accounts with a file for a bank, and check its statements.
    #[command(subcommand)]
    Bank(BankCommand),
    /// Make, list or revoke keys for the API. The shop need not run.
    Key(KeyArgs),
    /// Send the money of a stopped shop to your own wallet: its coins through the peg of their chain, and
    /// the money of its Lightning channels, which this closes.
    Withdraw {
        /// The folder of the shop.
        #[arg(default_value = "till", value_name = "DIR")]
        directory: PathBuf,
    },
}

impl TillCommand {
    /// Runs the command until it is done, or until SIGINT or SIGTERM.
    ///
    /// # Errors
    /// Fails with an explanation for the user.
    pub fn run(self) -> anyhow::Result<()> {
        let default = match self {
            // The customer's Lightning nodes have nothing to tell.
            Self::Demo(_) => "error,ldk_node=off,lightning=off",
            _ => {
                "warn,warpline_till=info,warpline_lightning=info,warpline_hub=info,warpline_voucher=info"
            }
        };
        let filter = EnvFilter::try_from_env("WARPLINE_LOG");
        let filter = filter.unwrap_or_else(|_| EnvFilter::new(default));
        // ureq logs whole requests, with their keys.
        let filter = filter.add_directive("ureq=off".parse()?);
        // A program that embeds this command may have its own log already.
        let _ = tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .with_env_filter(filter)
            .try_init();
        end_when_lightning_stops();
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
            Self::Contracts { issued_money } => {
                vouchers::contracts(issued_money);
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
            Self::Withdraw { directory } => block_on(withdraw::run(directory)),
            Self::Demo(args) => block_on(demo::run(args)),
            Self::Hub(args) => block_on(hub::run(args)),
            Self::Serve { directory } => block_on(serve::run(directory, None)),
            Self::Gate(args) => block_on(serve::run(args.directory.clone(), Some(args))),
        }
    }
}

/// LDK panics if going on could cost money, for example after someone has used a copy of the shop. Its node does
/// nothing more then, and the shop must not seem to work.
fn end_when_lightning_stops() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        let file = panic.location().map(|it| it.file()).unwrap_or_default();
        if ["lightning-", "ldk-node-"].iter().any(|name| file.contains(name)) {
            anstream::eprintln!(
                "error: the Lightning node has stopped, to protect your money. If someone has used a copy of this \
                 shop, stop both, and go on only with the folder that was used last"
            );
            process::exit(2);
        }
    }));
}

fn block_on(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let result = runtime.block_on(async {
        tokio::select! {
            result = command => result,
            stopped = stopped() => stopped.map_err(Into::into),
        }
    });
    // Connections of payers would keep the program alive.
    runtime.shutdown_timeout(std::time::Duration::from_secs(5));
    result
}

/// Waits for SIGINT or SIGTERM.
async fn stopped() -> std::io::Result<()> {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            _ = terminate.recv() => Ok(()),
            interrupted = tokio::signal::ctrl_c() => interrupted,
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}
