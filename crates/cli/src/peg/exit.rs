//! The ways to bitcoin that need no operator.

use std::path::PathBuf;

use alloy_primitives::Address as Account;
use anyhow::{Context as _, bail, ensure};
use bitcoin::{
    Address, Amount, FeeRate, OutPoint, TxOut, XOnlyPublicKey, address::NetworkUnchecked,
    secp256k1::schnorr::Signature,
};
use clap::Args;
use warpline_federation::Follower;
use warpline_limits::FileLimit;
use warpline_peg::{PegIn, Terms, Unsigned};

use super::{BitcoinArgs, checked, read, read_key};
use crate::table::Printer;

/// What both ways need.
#[derive(Args, Debug)]
struct ExitArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Your key, from `warpline peg key`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    #[command(flatten)]
    bitcoin: BitcoinArgs,
    /// The address that receives the bitcoin.
    #[arg(long, value_name = "ADDRESS")]
    to: Address<NetworkUnchecked>,
    /// The fee rate in satoshis per virtual byte [default: your node's estimate].
    #[arg(long, value_name = "SAT/VB")]
    fee_rate: Option<u32>,
}

impl ExitArgs {
    fn fee_rate(&self) -> anyhow::Result<FeeRate> {
        match self.fee_rate {
            Some(rate) => Ok(FeeRate::from_sat_per_vb_u32(rate)),
            None => Ok(self.bitcoin.node()?.fee_rates(6)?.1),
        }
    }

    fn send(&self, unsigned: &Unsigned) -> anyhow::Result<()> {
        let id = self.bitcoin.node()?.send(&unsigned.complete()?)?;
        Ok(Printer::new(true).line(format_args!("sent: {id}"))?)
    }
}

#[derive(Args, Debug)]
pub(crate) struct ReclaimArgs {
    #[command(flatten)]
    exit: ExitArgs,
    /// Your payment: the transaction, and the number of the output.
    #[arg(long, value_name = "TRANSACTION:OUTPUT")]
    payment: OutPoint,
    /// The account on the chain for which it was.
    #[arg(long, value_name = "ACCOUNT")]
    account: Account,
}

pub(super) fn reclaim(args: &ReclaimArgs) -> anyhow::Result<()> {
    let (config, key) = (read(&args.exit.file)?, read_key(&args.exit.key)?);
    let peg = config.peg();
    let terms = Terms { recipient: args.account.into(), owner: key.x_only_public_key().0 };
    let (outpoint, found) = (args.payment, args.exit.bitcoin.node()?.unspent(&[args.payment])?);
    let found = found.into_iter().next().flatten();
    let (output, confirmations) = found.with_context(|| {
        format!("{outpoint} is not an unspent output in a block. Has a sweep taken it in?")
    })?;
    let address = peg.address(&terms);
    ensure!(
        output.script_pubkey == address.script_pubkey(),
        "{outpoint} does not pay to {address}, the address for this key and account"
    );
    let needed = u32::from(warpline_peg::RECLAIM_BLOCKS);
    ensure!(
        confirmations >= needed,
        "the payment has {confirmations} confirmations, and you can take it back after {needed}"
    );
    let peg_in = PegIn { outpoint, value: output.value, terms };
    let to = checked(&args.exit.to, config.network)?.script_pubkey();
    let mut unsigned = peg.reclaim(&peg_in, to, args.exit.fee_rate()?)?;
    unsigned.add(terms.owner, unsigned.sign(&key))?;
    args.exit.send(&unsigned)
}

#[derive(Args, Debug)]
pub(crate) struct EmergencyArgs {
    #[command(flatten)]
    exit: ExitArgs,
    /// Payments to users: a CSV file with the columns `address` and `satoshis`. The rest goes to `--to`.
    /// The balances of the chain's last block that Bitcoin names tell what each user owns.
    #[arg(long, value_name = "FILE")]
    payments: PathBuf,
    /// What this command has printed for another emergency key. Can be repeated.
    #[arg(long = "signature", value_name = "KEY:SIGNATURE")]
    signatures: Vec<String>,
}

pub(super) fn emergency(args: &EmergencyArgs) -> anyhow::Result<()> {
    let (config, key) = (read(&args.exit.file)?, read_key(&args.exit.key)?);
    ensure!(
        args.exit.fee_rate.is_some(),
        "add --fee-rate: all keys must sign the same transaction"
    );
    // The file stays, because the next run continues it.
    let path = args.exit.file.with_extension("history");
    let history = Follower::open(&config, args.exit.bitcoin.node()?, &path)?;
    history.update()?;
    let to = checked(&args.exit.to, config.network)?.script_pubkey();
    let payments = payments(args, config.network)?;
    let (treasury, fee_rate) = (history.treasury(), args.exit.fee_rate()?);
    let mut unsigned = config.peg().emergency(&treasury, payments, to, fee_rate)?;
    let (own, signatures) = (key.x_only_public_key().0, unsigned.sign(&key));
    let [signature] = signatures.as_slice() else { bail!("the transaction has several inputs") };
    let printed = format!("{own}:{signature}");
    unsigned.add(own, signatures.clone())?;
    for text in &args.signatures {
        let parsed = text.split_once(':').and_then(|(key, signature)| {
            Some((key.parse::<XOnlyPublicKey>().ok()?, signature.parse::<Signature>().ok()?))
        });
        let (key, signature) = parsed.context("--signature: expected KEY:SIGNATURE")?;
        unsigned.add(key, vec![signature]).context("--signature")?;
    }
    if args.signatures.len() + 1 >= config.emergency.threshold() {
        let found = args.exit.bitcoin.node()?.unspent(&[treasury.outpoint])?.pop().flatten();
        let (confirmations, needed) = (found.map_or(0, |it| it.1), warpline_peg::EMERGENCY_BLOCKS);
        ensure!(
            confirmations >= needed.into(),
            "the last sweep has {confirmations} confirmations, and the emergency keys can spend it after {needed}"
        );
        return args.exit.send(&unsigned);
    }
    Ok(Printer::new(true).line(format_args!("--signature {printed}"))?)
}

fn payments(args: &EmergencyArgs, network: bitcoin::Network) -> anyhow::Result<Vec<TxOut>> {
    let path = args.payments.display();
    let text = FileLimit::LIST.read_text(&args.payments).with_context(|| path.to_string())?;
    let mut rows = csv::Reader::from_reader(text.as_bytes());
    let rows = rows.deserialize().map(|row: csv::Result<(String, u64)>| {
        let (address, satoshis) = row?;
        let address = checked(&address.parse()?, network)?;
        Ok(TxOut { value: Amount::from_sat(satoshis), script_pubkey: address.script_pubkey() })
    });
    rows.collect::<anyhow::Result<_>>().with_context(|| path.to_string())
}
