//! Reads the list with the addresses and amounts of a payout, which returns all bitcoin of the peg to its users.
//!
//! Nobody can undo a payout, so the reader guesses nothing: the list must name its columns.

use std::{collections::HashMap, path::Path};

use alloy_primitives::Address as Account;
use anyhow::{Context as _, bail, ensure};
use bitcoin::{Address, Amount, TxOut, address::NetworkUnchecked};
use warpline_input::{
    CheckedAddress,
    table::{Encoding, Layout, Row},
};
use warpline_limits::FileLimit;
use warpline_money::{AmountError, Price, Unit};
use warpline_peg::Peg;

use crate::{advice::warn, options::payee};

const LAYOUT: Layout<'_> = Layout {
    columns: &[&["address"], &["satoshis"], &["account"]],
    required: &["address", "satoshis"],
    account: "address",
    amount: "satoshis",
    has_decimals: false,
    is_unit: &|word| satoshis(&format!("1 {word}")).is_ok(),
    is_payment: |cells| {
        let mut words =
            cells.iter().flat_map(|cell| cell.split(|mark: char| !mark.is_alphanumeric()));
        words.any(|word| word.parse::<Address<NetworkUnchecked>>().is_ok())
    },
};

/// A row of the list.
pub(super) struct Payment {
    pub(super) row: usize,
    pub(super) output: TxOut,
    /// The account on the chain whose claim the row pays, if the list has that column.
    pub(super) account: Option<Account>,
}

pub(super) fn read(
    path: &Path,
    encoding: Option<&'static Encoding>,
    peg: &Peg,
) -> anyhow::Result<Vec<Payment>> {
    let name = || path.display().to_string();
    let file = FileLimit::LIST.read(path).with_context(name)?;
    let mut payments = Vec::new();
    let mut sum = 0_u64;
    let unused = LAYOUT.read(&file, encoding, |row| -> anyhow::Result<()> {
        let location = || format!("row {}", row.number);
        let sat = satoshis(row.cell("satoshis")).with_context(location)?;
        if row.is_total {
            return Ok(row.check_total(sat, sum)?);
        }
        payments.push(payment(row, sat, peg).with_context(location)?);
        sum = sum.saturating_add(sat);
        Ok(())
    });
    for column in unused.with_context(name)? {
        warn(format_args!("{}: {column}", name()));
    }
    ensure!(
        !payments.is_empty(),
        "{} has no payment. To send all bitcoin to --to, use --whole-treasury in place of --payments",
        name()
    );
    Ok(payments)
}

/// Refuses a second row for an address, which a list that was pasted twice, or a corrected row, would pay twice.
pub(super) fn refuse_repeats(payments: &[Payment]) -> anyhow::Result<()> {
    let mut rows = HashMap::new();
    for Payment { row, output, .. } in payments {
        if let Some(earlier) = rows.insert(&output.script_pubkey, row) {
            bail!(
                "row {row} repeats row {earlier}, which has the same address: remove one, or join their amounts"
            );
        }
    }
    Ok(())
}

fn payment(row: &Row<'_>, sat: u64, peg: &Peg) -> anyhow::Result<Payment> {
    let address = row.cell("address");
    let parsed =
        address.parse().ok().with_context(|| format!("{address:?} is no bitcoin address"))?;
    let script_pubkey = payee(&parsed, peg)?.script_pubkey();
    let min = script_pubkey.minimal_non_dust().to_sat();
    ensure!(
        sat >= min,
        "bitcoin nodes forward no payment below {min} satoshis to this address: remove the row"
    );
    let account = Some(row.cell("account")).filter(|cell| !cell.is_empty());
    let account = account.map(CheckedAddress::parse).transpose().context("`account`")?;
    let output = TxOut { value: Amount::from_sat(sat), script_pubkey };
    Ok(Payment { row: row.number, output, account })
}

fn satoshis(text: &str) -> anyhow::Result<u64> {
    let read = |text: &str| Price::read(text, Some(Unit::Satoshi));
    // A wallet's `1,500` has a group of digits, but a spreadsheet's can have a decimal comma.
    if let Err(ambiguous @ AmountError::Ambiguous { .. }) = read(&text.replace(',', ".")) {
        bail!("the amount {text:?}: {ambiguous}");
    }
    let is_whole = |price: &Price| price.unit() == Unit::Satoshi && price.amount().is_integer();
    let price = read(text).ok().filter(is_whole);
    let price =
        price.with_context(|| format!("expected whole satoshis above zero, not {text:?}"))?;
    Ok(u64::try_from(price.amount())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_is_whole_satoshis_with_one_meaning() {
        for text in ["1234000", "1,234,000", "1.234.000", "1\u{a0}234\u{a0}000", "1234000,00 sats"]
        {
            assert_eq!(satoshis(text).unwrap(), 1_234_000, "{text}");
        }
        for (text, cause) in [
            ("1,234", "can mean two amounts"),
            ("1.234", "can mean two amounts"),
            ("600.5", "whole satoshis"),
            ("1 BTC", "whole satoshis"),
            ("-600", "above zero"),
        ] {
            assert!(format!("{:#}", satoshis(text).unwrap_err()).contains(cause), "{text}");
        }
    }
}
