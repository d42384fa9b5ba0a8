//! The ways to bitcoin that need no operator.

use std::path::{Path, PathBuf};

use alloy_primitives::Address as Account;
use anyhow::{Context as _, bail, ensure};
use bitcoin::{
    Address, Amount, FeeRate, OutPoint, TxOut, XOnlyPublicKey, address::NetworkUnchecked,
    secp256k1::schnorr::Signature,
};
use clap::Args;
use warpline_federation::Description;
use warpline_limits::FileLimit;
use warpline_peg::{Group, Peg, PegIn, Terms, Treasury, Unsigned};
use warpline_terminal::Printer;

use super::{
    advice::{quoted, warn},
    key::{Accounts, read_key},
    options::{BitcoinArgs, checked, payee},
    replace::public_key,
};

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
pub struct ReclaimArgs {
    #[command(flatten)]
    exit: ExitArgs,
    /// Your payment: the transaction, and the number of the output.
    #[arg(long, value_name = "TRANSACTION:OUTPUT")]
    payment: OutPoint,
    /// The account on the chain for which it was.
    #[arg(long, value_name = "ACCOUNT")]
    account: Account,
    /// For an address after a handover: its operators, as `warpline peg address` has printed them. Without them, the
    /// command reads all bitcoin blocks since the first treasury.
    #[arg(long, value_name = "KEY,KEY", value_delimiter = ',', value_parser = public_key, requires = "threshold")]
    operators: Vec<XOnlyPublicKey>,
    /// The threshold of these operators.
    #[arg(long, value_name = "N", requires = "operators")]
    threshold: Option<usize>,
}

pub(super) fn reclaim(args: &ReclaimArgs) -> anyhow::Result<()> {
    let (config, key) = (Description::read(&args.exit.file)?, read_key(&args.exit.key)?);
    let to = payee(&args.exit.to, &config.peg())?;
    let node = args.exit.bitcoin.node_on(config.network)?;
    let (outpoint, found) = (args.payment, node.unspent(&[args.payment])?);
    let found = found.into_iter().next().flatten();
    let (output, confirmations) = found.with_context(|| {
        format!("{outpoint} is not an unspent output in a block. Has a sweep taken it in, or have you reclaimed it?")
    })?;
    // The payment may have been for the other account of the same key.
    let own: Vec<_> = Accounts::of(&key).all().map(|it| it.address).collect();
    let accounts = if own.contains(&args.account) { own } else { vec![args.account] };
    let owner = key.x_only_public_key().0;
    let find = |peg: &Peg| {
        let terms = accounts.iter().map(|it| Terms { recipient: (*it).into(), owner });
        let mut all = terms.flat_map(|terms| peg.generations().map(move |peg| (peg, terms)));
        let (peg, terms) =
            all.find(|(peg, it)| peg.address(it).script_pubkey() == output.script_pubkey)?;
        Some((peg.clone(), terms))
    };
    let mismatch = || {
        format!(
            "{outpoint} does not pay to the address for this key and account: use the description, key and \
             account that you gave to `warpline peg address`"
        )
    };
    // A deposit to later operators needs their keys, or all bitcoin blocks since the first treasury.
    let named = args.threshold.map(|it| Group::new(it, args.operators.clone())).transpose()?;
    let mut known = named.map_or_else(|| config.peg(), |it| config.peg().handed_to(it));
    if find(&known).is_none() {
        let history = args.exit.bitcoin.history(&config, &args.exit.file).with_context(|| {
            format!("{outpoint} does not pay to an address of the known operators for this key and account. If \
                 `warpline peg address` has printed --threshold and --operators, add them. The search for later \
                 operators has failed")
        })?;
        known = Peg::clone(&history.present_peg());
    }
    let (peg, terms) = find(&known).with_context(mismatch)?;
    payee(&args.exit.to, &known)?;
    let needed = u32::from(warpline_peg::RECLAIM_BLOCKS);
    ensure!(
        confirmations >= needed,
        "the payment has {confirmations} confirmations, and you can take it back after {needed}"
    );
    args.exit.bitcoin.refuse_later_treasuries(&to, &config, &args.exit.file)?;
    let peg_in = PegIn { outpoint, value: output.value, terms };
    let mut unsigned = peg.reclaim(&peg_in, to.script_pubkey(), args.exit.fee_rate()?)?;
    unsigned.add(terms.owner, unsigned.sign(&key))?;
    args.exit.send(&unsigned)
}

#[derive(Args, Debug)]
pub struct EmergencyArgs {
    #[command(flatten)]
    exit: ExitArgs,
    /// Payments to users: a CSV file with the columns `address` and `satoshis`. The rest goes to `--to`.
    /// `warpline peg audit` lists what each user owns.
    #[arg(long, value_name = "FILE", required_unless_present = "direct")]
    payments: Option<PathBuf>,
    /// Instead of the treasury, spend this direct payment to its address, which no sweep has taken in.
    #[arg(long, value_name = "TRANSACTION:OUTPUT")]
    direct: Option<OutPoint>,
    /// What this command has printed for another emergency key. Can be repeated.
    #[arg(long = "signature", value_name = "KEY:SIGNATURE")]
    signatures: Vec<String>,
}

pub(super) fn emergency(args: &EmergencyArgs) -> anyhow::Result<()> {
    let (config, key) = (Description::read(&args.exit.file)?, read_key(&args.exit.key)?);
    ensure!(
        args.exit.fee_rate.is_some(),
        "add --fee-rate: all keys must sign the same transaction"
    );
    let is_named = config.emergency.keys().contains(&key.x_only_public_key().0);
    let (peg, treasury, confirmations) = coin(args, &config)?;
    ensure!(is_named, "{} is not an emergency key of this peg", args.exit.key.display());
    let to = checked(&args.exit.to, config.network)?.script_pubkey();
    let payments = args.payments.as_deref().map(|path| payments(path, &peg)).transpose()?;
    let (payments, fee_rate) = (payments.unwrap_or_default(), args.exit.fee_rate()?);
    let mut unsigned = peg.emergency(&treasury, payments, to, fee_rate)?;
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
        let what = if args.direct.is_some() { "payment" } else { "last sweep" };
        let needed = warpline_peg::EMERGENCY_BLOCKS;
        ensure!(
            confirmations >= needed.into(),
            "the {what} has {confirmations} confirmations, and the emergency keys can spend it after {needed}"
        );
        return args.exit.send(&unsigned);
    }
    Ok(Printer::new(true).line(format_args!("--signature {printed}"))?)
}

/// The output that the emergency keys spend, with its operators and its confirmations.
fn coin(args: &EmergencyArgs, peg: &Description) -> anyhow::Result<(Peg, Treasury, u32)> {
    let node = args.exit.bitcoin.node_on(peg.network)?;
    let history = args.exit.bitcoin.history(peg, &args.exit.file)?;
    let treasury = history.treasury().outpoint;
    ensure!(args.direct != Some(treasury), "--direct: {treasury} is the treasury: use --payments");
    let outpoint = args.direct.unwrap_or(treasury);
    let others = history.strays().into_iter().map(|it| it.outpoint);
    let others: Vec<_> = others.filter(|it| *it != outpoint).collect();
    let (file, key) = (quoted(args.exit.file.display()), quoted(args.exit.key.display()));
    for (other, found) in others.iter().zip(node.unspent(&others)?) {
        let Some((TxOut { value, .. }, _)) = found else { continue };
        warn(format_args!(
            "another {value} lie at the treasury's address: `warpline peg emergency {file} --key {key} \
             --direct {other} --to {} --fee-rate {} --bitcoin URL` takes them",
            args.exit.to.assume_checked_ref(),
            args.exit.fee_rate()?.to_sat_per_vb_ceil()
        ));
    }
    let present = history.present_peg();
    let found = node.unspent(&[outpoint])?.pop().flatten().and_then(|(output, confirmations)| {
        let holder = present
            .generations()
            .find(|it| it.treasury_address().script_pubkey() == output.script_pubkey)?;
        Some((holder.clone(), Treasury::first(outpoint, output.value), confirmations))
    });
    found.with_context(|| format!("{outpoint} is spent, or does not pay to this peg's treasury"))
}

fn payments(path: &Path, peg: &Peg) -> anyhow::Result<Vec<TxOut>> {
    let name = path.display();
    let text = FileLimit::LIST.read_text(path).with_context(|| name.to_string())?;
    let delimiter = text.bytes().find(|it| b",;\t".contains(it)).unwrap_or(b',');
    let mut reader = csv::ReaderBuilder::new();
    reader.has_headers(false).trim(csv::Trim::All).delimiter(delimiter);
    let mut payments = Vec::new();
    for (index, row) in reader.from_reader(text.as_bytes()).deserialize().enumerate() {
        let place = || format!("{name}, row {}", index + 1);
        let (address, sat): (String, String) = row.with_context(place)?;
        // In a file without a header, the first row is a user's payment.
        let is_header = index == 0 && !format!("{address}{sat}").contains(char::is_numeric);
        if is_header || (address.is_empty() && sat.is_empty()) {
            continue;
        }
        let to = payee(&address.parse().with_context(place)?, peg).with_context(place)?;
        let sat = sat.parse().with_context(|| format!("{}: expected whole satoshis", place()))?;
        payments.push(TxOut { value: Amount::from_sat(sat), script_pubkey: to.script_pubkey() });
    }
    Ok(payments)
}
