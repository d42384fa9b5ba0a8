//! Vouchers, with which programs pay on a Warpline chain.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use alloy_primitives::{Address, utils::format_ether};
use anyhow::Context as _;
use bip39::Mnemonic;
use bitcoin::{
    Network,
    bip32::{DerivationPath, Xpriv},
    secp256k1::Secp256k1,
};
use clap::Args;
use tokio::task::spawn_blocking;
use warpline_contracts::{ISSUED_MONEY, payment_accounts_json};
use warpline_primitives::Key;
use warpline_till::{Clock, store::Store};
use warpline_voucher::{Chain, Claims, Vouchers, VouchersConfig};

use crate::{
    config::{seed, write_secret},
    folder::{CLAIMS, WORDS, check_versions},
};

/// How long payers wait until their deposit comes back without the seller's help, in seconds.
const DELAY_S: u64 = 24 * 3_600;
/// The time between two looks for payers who want to withdraw.
const LOOK: Duration = Duration::from_secs(60);
/// The first Ethereum account of the words, as in other wallets.
const ACCOUNT: &str = "m/44'/60'/0'/0/0";

/// How a gate takes vouchers.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Vouchers")]
pub(crate) struct VoucherArgs {
    /// Also take vouchers (x402), on the chain of this node. For example `http://127.0.0.1:8545`.
    #[arg(long, value_name = "URL", requires = "receiver")]
    pub(crate) chain: Option<String>,
    /// Your account on that chain, which gets the money.
    #[arg(long, value_name = "ADDRESS", requires = "chain")]
    receiver: Option<Address>,
}

impl VoucherArgs {
    /// Connects the shop in `directory` to the chain, if the arguments name one.
    pub(crate) async fn open(
        self,
        directory: &Path,
        store: Store,
    ) -> anyhow::Result<Option<Vouchers>> {
        let Some((url, receiver)) = self.chain.zip(self.receiver) else { return Ok(None) };
        let chain = connect(url, directory).await?;
        let config = VouchersConfig { receiver, delay_s: DELAY_S, claims: directory.join(CLAIMS) };
        Ok(Some(Vouchers::open(config, store, chain, Clock::system()).await?))
    }
}

/// Connects to a chain, and says how much money the account for fees has. The words in `directory` are
/// its key.
async fn connect(url: String, directory: &Path) -> anyhow::Result<Chain> {
    let path: DerivationPath = ACCOUNT.parse()?;
    let root = Xpriv::new_master(Network::Bitcoin, &seed(directory)?)?;
    let secret = root.derive_priv(&Secp256k1::new(), &path)?.private_key.secret_bytes();
    let key = Key::new(secret.into());
    spawn_blocking(move || {
        let chain = Chain::connect(&url, key).context("--chain")?;
        let (address, funds) = (key.address, chain.funds()?);
        // A whole coin is a bitcoin.
        anstream::println!("fees   {address} pays them, and has {} BTC", format_ether(funds));
        if funds.is_zero() {
            anstream::println!(
                "       Send it some coins. Until then, it can take no deposits, and claim nothing."
            );
        }
        Ok(chain)
    })
    .await?
}

/// The arguments of `till claim`.
#[derive(Args, Debug)]
pub struct ClaimArgs {
    /// The claims, which the gate writes every minute. An account of its own pays the fees, with the
    /// file `words` in the same folder as its key. It is made if there is none.
    #[arg(default_value = "till/claims.json", value_name = "FILE")]
    claims: PathBuf,
    /// A node of the chain.
    #[arg(long, value_name = "URL")]
    chain: String,
    /// Keep running, and claim only from payers who want their deposit back.
    #[arg(long)]
    watch: bool,
}

pub(crate) async fn claim(args: ClaimArgs) -> anyhow::Result<()> {
    let directory = args.claims.parent().unwrap_or(Path::new(""));
    Claims::check_version(&args.claims)?;
    check_versions(directory)?;
    if !directory.join(WORDS).exists() {
        write_secret(&directory.join(WORDS), &Mnemonic::generate(12)?.to_string())?;
    }
    let chain = connect(args.chain, directory).await?;
    loop {
        let (chain, path, watch) = (chain.clone(), args.claims.clone(), args.watch);
        let claim = move || -> anyhow::Result<_> {
            let claims = Claims::read(&path).with_context(|| path.display().to_string())?;
            Ok(if watch { claims.send_before_withdrawals(&chain)? } else { claims.send(&chain)? })
        };
        match spawn_blocking(claim).await? {
            Ok(receipts) => receipts.iter().for_each(|receipt| {
                anstream::println!("claimed in the transaction {}", receipt.transaction_hash);
            }),
            Err(error) if watch => tracing::error!("{error:#}. This is tried again"),
            Err(error) => return Err(error),
        }
        if !watch {
            return Ok(());
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Prints the accounts that a chain needs for vouchers, or the code that creates issued money.
pub(crate) fn contracts(is_issued_money: bool) {
    match is_issued_money {
        true => anstream::println!("{}", ISSUED_MONEY.bytecode),
        false => anstream::println!("{{ \"accounts\": {} }}", payment_accounts_json()),
    }
}
