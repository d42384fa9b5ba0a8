//! Deprecated public types, kept so that programs written for earlier releases still compile.

#![expect(deprecated, reason = "this module defines them")]

use std::path::PathBuf;

use clap::Subcommand;

use super::{
    AuditCommand, BankCommand, BooksArgs, ClaimArgs, Command, DemoArgs, GateArgs, HubArgs,
    InitArgs, InvoiceArgs, KeyArgs, ReceiveArgs, RefundArgs, ReportArgs, SendArgs, TransfersArgs,
    withdraw,
};

/// What a shop can do.
#[deprecated(note = "use `TillCommands`, which has all commands")]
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
    /// that AML screening holds.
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
    },
}

impl TillCommand {
    /// Runs the command until it is done, or until SIGINT or SIGTERM.
    ///
    /// # Errors
    /// Fails with an explanation for the user.
    pub fn run(self) -> anyhow::Result<()> {
        let choice = match self {
            Self::Demo(it) => Command::Demo(it),
            Self::Init(it) => Command::Init(it),
            Self::Gate(it) => Command::Gate(it),
            Self::Claim(it) => Command::Claim(it),
            Self::Report(it) => Command::Report(it),
            Self::Hub(it) => Command::Hub(it),
            Self::Invoice(it) => Command::Invoice(it),
            Self::Receive(it) => Command::Receive(it),
            Self::Send(it) => Command::Send(it),
            Self::Refund(it) => Command::Refund(it),
            Self::Transfers(it) => Command::Transfers(it),
            Self::Books(it) => Command::Books(it),
            Self::Audit(it) => Command::Audit(it),
            Self::Bank(it) => Command::Bank(it),
            Self::Key(it) => Command::Key(it),
            Self::Serve { directory } => Command::Serve { directory },
            Self::Contracts { issued_money } => Command::Contracts { issued_money, set: Some(1) },
            Self::Withdraw { directory } => {
                Command::Withdraw { directory, options: withdraw::Options::default() }
            }
        };
        choice.run()
    }
}
