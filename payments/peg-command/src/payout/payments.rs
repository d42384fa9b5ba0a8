//! Reads the list of a payout.

use std::path::Path;

use anyhow::{Context as _, ensure};
use bitcoin::{Amount, TxOut};
use warpline_limits::FileLimit;
use warpline_peg::Peg;

use crate::options::payee;

pub(super) fn read(path: &Path, peg: &Peg) -> anyhow::Result<Vec<TxOut>> {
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
        let min = to.script_pubkey().minimal_non_dust().to_sat();
        ensure!(
            sat >= min,
            "{}: bitcoin nodes forward no payment below {min} satoshis to this address: remove the row",
            place()
        );
        payments.push(TxOut { value: Amount::from_sat(sat), script_pubkey: to.script_pubkey() });
    }
    Ok(payments)
}
