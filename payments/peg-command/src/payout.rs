//! Pays out the [treasury](warpline_peg::Treasury) without the chain: with Warpline's signatures, or as PSBTs for
//! another signer.
//!
//! The [signers](warpline_peg::Signers) are the operators, or the emergency keys after their relative timelock. A
//! direct (stray) payment to the treasury's address is a separate UTXO, which `--direct` spends.

mod claims;
mod payments;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bitcoin::{
    Address, Amount, FeeRate, OutPoint, PrivateKey, TxOut, XOnlyPublicKey,
    address::NetworkUnchecked, secp256k1::schnorr::Signature,
};
use clap::{Args, ValueEnum};
use warpline_federation::{Description, Follower};
use warpline_input::table::{self, Encoding};
use warpline_peg::{EMERGENCY_BLOCKS, Peg, Signers, Treasury, Unsigned};
use warpline_terminal::{Printer, counted};

use self::claims::Claims;
use super::{
    advice::{note, quoted, warn},
    exit::ExitArgs,
    key::read_key,
    options::{BitcoinArgs, address_on_network, amount, payee},
};

#[derive(Args, Debug)]
pub struct EmergencyArgs {
    #[command(flatten)]
    exit: ExitArgs,
    #[command(flatten)]
    payments: PaymentArgs,
    /// What this command has printed for another emergency key. Can be repeated.
    #[arg(long = "signature", value_name = "KEY:SIGNATURE")]
    signatures: Vec<String>,
}

#[derive(Args, Debug)]
struct PaymentArgs {
    /// Payments to users: a CSV file with the columns `address` and `satoshis`, and optionally
    /// `account`. The rest goes to `--to`.
    #[arg(long, value_name = "FILE", required_unless_present_any = ["direct", "whole_treasury"])]
    payments: Option<PathBuf>,
    /// The encoding of a list that is not UTF-8, such as windows-1252 or windows-1250.
    #[arg(long, value_name = "NAME", requires = "payments", conflicts_with = "whole_treasury", value_parser = table::encoding)]
    encoding: Option<&'static Encoding>,
    /// The file of `warpline peg audit --json`. The payments must add up to what the treasury owes.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["direct", "whole_treasury"])]
    audit: Option<PathBuf>,
    /// The claims in the audit that the list does not pay, and that go to `--to`.
    #[arg(long, value_name = "AMOUNT", requires = "audit", conflicts_with_all = ["direct", "whole_treasury", "unaudited"], value_parser = amount)]
    unclaimed: Option<Amount>,
    /// Pay the list without a comparison, because no node of the chain is left for an audit.
    #[arg(long, conflicts_with_all = ["audit", "direct", "whole_treasury"])]
    unaudited: bool,
    /// Pay no user, and send all bitcoin of the treasury to `--to`.
    #[arg(long, conflicts_with_all = ["payments", "direct"])]
    whole_treasury: bool,
    /// Instead of the treasury, spend this direct payment to its address, which no sweep has taken in.
    #[arg(long, value_name = "TRANSACTION:OUTPUT")]
    direct: Option<OutPoint>,
}

pub(super) fn emergency(
    EmergencyArgs { exit, payments, signatures }: &EmergencyArgs,
) -> anyhow::Result<()> {
    let (config, key) = (Description::read(&exit.file)?, read_key(&exit.key)?);
    let fee_rate =
        exit.fee_rate.context("add --fee-rate: all keys must sign the same transaction")?;
    let (own_key, ExitArgs { file, bitcoin, to, .. }) = (key.x_only_public_key().0, exit);
    let command =
        format!("emergency {} --key {}", quoted(file.display()), quoted(exit.key.display()));
    let params = PayoutParams { config: &config, file, bitcoin, payments, to, fee_rate, command };
    let Plan { mut transactions, broadcastable, confirmations } =
        params.plan(Signers::Emergency)?;
    ensure!(
        config.emergency.keys().contains(&own_key),
        "{} is not an emergency key of this peg",
        exit.key.display()
    );
    let signed: Vec<_> =
        transactions.iter().flat_map(|it| it.sign(&key)).map(|it| it.to_string()).collect();
    let own_signatures = format!("{own_key}:{}", signed.join(","));
    for text in signatures.iter().chain([&own_signatures]) {
        add_signatures(&mut transactions, text).context("--signature")?;
    }
    let printer = Printer::new(true);
    if signatures.len() + 1 < config.emergency.threshold() {
        return Ok(printer.line(format_args!("--signature {own_signatures}"))?);
    }
    if let Some(confirmations) = confirmations {
        let what = if payments.direct.is_some() { "payment" } else { "last sweep" };
        ensure!(
            confirmations >= EMERGENCY_BLOCKS.into(),
            "the {what} has {confirmations} confirmations, and the emergency keys can spend it after {EMERGENCY_BLOCKS}"
        );
    }
    broadcastable.into_iter().try_for_each(|at| exit.send(config.network, &transactions[at]))?;
    if confirmations.is_some() && transactions.len() > 1 {
        warn("no user is paid yet: repeat this command when the transaction has a confirmation");
    }
    Ok(())
}

/// `text` has a key, and its signature of each transaction.
fn add_signatures(transactions: &mut [Unsigned], text: &str) -> anyhow::Result<()> {
    let parsed = text.split_once(':').and_then(|(key, signatures)| {
        let signatures = signatures.split(',').map(|it| it.parse::<Signature>().ok());
        Some((key.parse::<XOnlyPublicKey>().ok()?, signatures.collect::<Option<Vec<_>>>()?))
    });
    let (key, signatures) = parsed.context("expected KEY:SIGNATURE")?;
    ensure!(
        signatures.len() == transactions.len(),
        "{key} has signed {} of {} transactions: copy its whole line, and use the same --payments",
        signatures.len(),
        transactions.len()
    );
    Ok(transactions
        .iter_mut()
        .zip(signatures)
        .try_for_each(|(it, signature)| it.add(key, vec![signature]))?)
}

#[derive(Args, Debug)]
pub struct PayoutArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The keys that will sign.
    #[arg(long, value_enum)]
    signers: SignersArg,
    #[command(flatten)]
    payments: PaymentArgs,
    /// The address that receives the rest.
    #[arg(long, value_name = "ADDRESS", value_parser = crate::options::bitcoin_address)]
    to: Address<NetworkUnchecked>,
    /// The fee rate in satoshis per virtual byte.
    #[arg(long, value_name = "SAT/VB", value_parser = crate::options::fee_rate())]
    fee_rate: u32,
    #[command(flatten)]
    bitcoin: BitcoinArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SignersArg {
    Operators,
    Emergency,
}

pub(super) fn payout(args: &PayoutArgs) -> anyhow::Result<()> {
    let PayoutArgs { file, payments, to, bitcoin, .. } = args;
    let (signers, name) = match args.signers {
        SignersArg::Operators => (Signers::Operators, "operators"),
        SignersArg::Emergency => (Signers::Emergency, "emergency"),
    };
    let (config, command) =
        (&Description::read(file)?, format!("payout {} --signers {name}", quoted(file.display())));
    let plan =
        PayoutParams { config, file, bitcoin, payments, to, fee_rate: args.fee_rate, command }
            .plan(signers)?;
    if payments.direct.is_none() {
        warn("a payout ends the peg for ever");
    }
    if let (Signers::Emergency, Some(found)) = (signers, plan.confirmations)
        && found < EMERGENCY_BLOCKS.into()
    {
        note(format_args!(
            "the timelock ends in {} bitcoin blocks",
            u32::from(EMERGENCY_BLOCKS) - found
        ));
    }
    let printer = Printer::new(true);
    Ok(plan
        .transactions
        .iter()
        .try_for_each(|it| printer.line(STANDARD.encode(it.psbt().serialize())))?)
}

#[derive(Args, Debug)]
pub struct DescriptorArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Put this secret key of an operator or an emergency holder into the descriptor, so that Bitcoin Core can sign.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    bitcoin: BitcoinArgs,
}

pub(super) fn descriptor(args: &DescriptorArgs) -> anyhow::Result<()> {
    let config = Description::read(&args.file)?;
    let key = args.key.as_deref().map(read_key).transpose()?;
    let peg = args.bitcoin.history(&config, &args.file)?.present_peg();
    let Some(key) = key else { return Ok(Printer::new(true).line(peg.descriptor())?) };
    let text = peg.secret_descriptor(PrivateKey::new(key.secret_key(), config.network));
    let text =
        text.context("--key is neither a present operator's key nor an emergency key of this peg")?;
    warn("this descriptor contains your secret key without encryption: show it to nobody");
    Ok(Printer::new(true).line(text)?)
}

/// The parameters of a payout. All signers must use the same ones to get the same transactions.
struct PayoutParams<'a> {
    config: &'a Description,
    file: &'a Path,
    bitcoin: &'a BitcoinArgs,
    payments: &'a PaymentArgs,
    to: &'a Address<NetworkUnchecked>,
    /// In satoshis per virtual byte.
    fee_rate: u32,
    /// The start of the user's command, for hints.
    command: String,
}

struct Plan {
    transactions: Vec<Unsigned>,
    /// The indexes of the transactions whose input is a confirmed UTXO.
    broadcastable: Vec<usize>,
    /// The confirmations of the treasury; `None` if the first transaction has spent it.
    confirmations: Option<u32>,
}

impl PayoutParams<'_> {
    fn plan(&self, signers: Signers) -> anyhow::Result<Plan> {
        // A node of another network must leave no history behind.
        self.bitcoin.node_on(self.config.network)?;
        let history = self.bitcoin.history(self.config, self.file)?;
        let (peg, treasury, confirmations) = self.input_utxo(&history)?;
        // A payout that has begun has fixed its receiver, and must be able to end.
        let to = match confirmations {
            Some(_) => payee(self.to, &peg).context("--to")?,
            None => address_on_network(self.to, self.config.network)?,
        };
        let mut payments = Vec::new();
        if let Some(path) = &self.payments.payments {
            let list = payments::read(path, self.payments.encoding, &peg)?;
            // A payout that has begun has fixed its list, and must be able to end.
            if confirmations.is_some() {
                self.check_list(&list, &history).with_context(|| path.display().to_string())?;
            }
            payments.extend(list.into_iter().map(|payment| payment.output));
        }
        let fee_rate = FeeRate::from_sat_per_vb_u32(self.fee_rate);
        let transactions =
            peg.payout(signers, &treasury, &payments, to.script_pubkey(), fee_rate)?;
        let inputs: Vec<_> =
            transactions.iter().map(|it| it.transaction().input[0].previous_output).collect();
        let found =
            self.bitcoin.node(self.config.network)?.unspent(&inputs)?.into_iter().enumerate();
        let broadcastable: Vec<_> = found.filter_map(|(at, it)| it.map(|_| at)).collect();
        ensure!(
            !broadcastable.is_empty(),
            "{} is spent. If a payout is unfinished, use its payments, --to and --fee-rate",
            treasury.outpoint
        );
        let paid: u64 = payments.iter().map(|it| it.value.to_sat()).sum();
        let change_sat =
            transactions[0].transaction().output.last().map_or(0, |it| it.value.to_sat());
        let (count, fee) = (payments.len(), treasury.value.to_sat() - paid - change_sat);
        note(format_args!(
            "{paid} satoshis go to {}, {fee} to the fees, and {change_sat} to {to}",
            counted(count, "payment")
        ));
        Ok(Plan { transactions, broadcastable, confirmations })
    }

    /// Refuses a list that pays a user twice, or that differs from what the treasury owes.
    fn check_list(&self, list: &[payments::Payment], history: &Follower) -> anyhow::Result<()> {
        payments::refuse_repeats(list)?;
        let PaymentArgs { audit, unclaimed, unaudited, direct, .. } = self.payments;
        let Some(audit) = audit else {
            let has_depositors = !history.treasury_record().credits.is_empty();
            ensure!(
                *unaudited || direct.is_some() || !has_depositors,
                "the treasury holds users' deposits: add --audit with the file of `warpline peg audit --json`. If no \
                 node of the chain is left, add --unaudited"
            );
            return Ok(());
        };
        let claims = Claims::read(audit, history.treasury().outpoint)
            .with_context(|| format!("--audit {}", audit.display()))?;
        claims.compare(list, unclaimed.map_or(0, Amount::to_sat))
    }

    /// The output to spend, with its operators, and its confirmations unless it is spent.
    fn input_utxo(&self, history: &Follower) -> anyhow::Result<(Peg, Treasury, Option<u32>)> {
        let node = self.bitcoin.node(self.config.network)?;
        let direct = self.payments.direct;
        let (treasury, direct_payments, present) =
            (history.treasury(), history.strays(), history.present_peg());
        let outpoint = direct.unwrap_or(treasury.outpoint);
        ensure!(
            direct != Some(treasury.outpoint),
            "--direct: {outpoint} is the treasury: use --payments"
        );
        let unknown = || format!("{outpoint} is spent, or does not pay to this peg's treasury");
        let Some((output, confirmations)) = node.unspent(&[outpoint])?.pop().flatten() else {
            let candidates =
                direct_payments.iter().map(|it| Treasury::first(it.outpoint, it.value));
            let spent = candidates.chain([treasury]).find(|it| it.outpoint == outpoint);
            return Ok((Peg::clone(&present), spent.with_context(unknown)?, None));
        };
        let others: Vec<_> =
            direct_payments.iter().map(|it| it.outpoint).filter(|it| *it != outpoint).collect();
        let (Self { command, fee_rate, .. }, to) = (self, self.to.assume_checked_ref());
        for (other, found) in others.iter().zip(node.unspent(&others)?) {
            let Some((TxOut { value, .. }, _)) = found else { continue };
            warn(format_args!(
                "another {value} lie at the treasury's address: `warpline peg {command} --direct {other} --to {to} \
                 --fee-rate {fee_rate} --bitcoin URL` takes them"
            ));
        }
        let holder = present
            .generations()
            .find(|it| it.treasury_address().script_pubkey() == output.script_pubkey);
        Ok((
            holder.with_context(unknown)?.clone(),
            Treasury::first(outpoint, output.value),
            Some(confirmations),
        ))
    }
}
