//! Reads the CSV file with the addresses and amounts of a payout, which returns all bitcoin of the peg to its users.

use std::{collections::HashMap, path::Path};

use anyhow::{Context as _, ensure};
use bitcoin::{Amount, TxOut};
use warpline_limits::FileLimit;
use warpline_peg::Peg;

use crate::{advice::warn, options::payee};

pub(super) fn read(path: &Path, peg: &Peg) -> anyhow::Result<Vec<TxOut>> {
    let name = path.display();
    let text = FileLimit::LIST.read_text(path).with_context(|| name.to_string())?;
    let delimiter = text.bytes().find(|it| b",;\t".contains(it)).unwrap_or(b',');
    let mut reader = csv::ReaderBuilder::new();
    reader.has_headers(false).flexible(true).trim(csv::Trim::All).delimiter(delimiter);
    let (mut payments, mut columns, mut width) = (Vec::new(), [0, 1], None);
    let (mut rows, mut duplicates) = (HashMap::new(), Vec::new());
    for (index, row) in reader.from_reader(text.as_bytes()).records().enumerate() {
        let location = || format!("{name}, row {}", index + 1);
        let row = row.with_context(location)?;
        if row.as_slice().is_empty() {
            continue;
        }
        let (is_first, width) = (width.is_none(), *width.get_or_insert(row.len().max(2)));
        ensure!(
            row.len() == width,
            "{}: expected {width} columns, with `address` and `satoshis`",
            location()
        );
        // The header is optional. A first row with a digit in its first two cells is a payment.
        if is_first && !row.iter().take(2).any(|it| it.contains(char::is_numeric)) {
            let header_columns = ["address", "satoshis"]
                .map(|name| row.iter().position(|it| it.eq_ignore_ascii_case(name)));
            if let [Some(address), Some(sat)] = header_columns {
                columns = [address, sat];
            }
            continue;
        }
        let [address, sat] = columns.map(|at| &row[at]);
        if address.is_empty() && sat.is_empty() {
            continue;
        }
        let next = row.get(columns[1] + 1).unwrap_or_default();
        let may_be_digit_group = next.bytes().take_while(u8::is_ascii_digit).count() == 3
            && columns[0] != columns[1] + 1;
        ensure!(
            delimiter != b',' || sat.len() > 3 || !may_be_digit_group,
            "{}: `{sat},{next}` could be one amount: write satoshis without commas, or use semicolons between columns",
            location()
        );
        let parsed = address
            .parse()
            .ok()
            .with_context(|| format!("{}: {address:?} is no bitcoin address", location()))?;
        let to = payee(&parsed, peg).with_context(location)?;
        let sat = sat
            .parse()
            .with_context(|| format!("{}: expected whole satoshis, not {sat:?}", location()))?;
        let min = to.script_pubkey().minimal_non_dust().to_sat();
        ensure!(
            sat >= min,
            "{}: bitcoin nodes forward no payment below {min} satoshis to this address: remove the row",
            location()
        );
        if let Some(earlier) = rows.insert((to.script_pubkey(), sat), index + 1) {
            duplicates.push((index + 1, earlier));
        }
        payments.push(TxOut { value: Amount::from_sat(sat), script_pubkey: to.script_pubkey() });
    }
    if let Some((row, earlier)) = duplicates.first() {
        warn(format_args!(
            "{name}, row {row} repeats row {earlier}, and each row is paid (repeats in all: {})",
            duplicates.len()
        ));
    }
    if payments.is_empty() {
        warn(format_args!("{name} has no payment, so everything goes to --to"));
    } else if width > Some(2) {
        warn(format_args!(
            "only the columns {} and {} of {name} count",
            columns[0] + 1,
            columns[1] + 1
        ));
    }
    Ok(payments)
}
