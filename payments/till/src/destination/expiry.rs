//! Reads the amount and the expiry of a BOLT 11 invoice. The paying wallet validates the rest.

use bech32::Fe32;

/// The lengths of the parts, in characters of five bits.
const TIMESTAMP: usize = 7;
const SIGNATURE_AND_CHECKSUM: usize = 110;
/// How long an invoice without the field `x` is valid.
const DEFAULT_EXPIRY_S: u64 = 3_600;

/// The expiry of `invoice` in Unix seconds; `None` for other receivers.
pub(crate) fn expires_at(invoice: &str) -> Option<u64> {
    let is_invoice = |prefix: &str| prefix.starts_with("lnbc") || prefix.starts_with("lntb");
    let (_, data) = invoice.rsplit_once('1').filter(|(prefix, _)| is_invoice(prefix))?;
    let data: Vec<_> = data.chars().map(|it| Fe32::from_char(it).ok()).collect::<Option<_>>()?;
    let signed = &data[..data.len().checked_sub(SIGNATURE_AND_CHECKSUM)?];
    let (timestamp, mut fields) = signed.split_at_checked(TIMESTAMP)?;
    let mut valid_s = DEFAULT_EXPIRY_S;
    while let [kind, high, low, rest @ ..] = fields {
        let length = usize::try_from(number(&[*high, *low])).ok()?;
        let (value, rest) = rest.split_at_checked(length)?;
        if *kind == Fe32::X {
            valid_s = number(value);
            break;
        }
        fields = rest;
    }
    Some(number(timestamp).saturating_add(valid_s))
}

/// The amount of `invoice`; `None` if it has none, and for other receivers.
pub(crate) fn amount_of(invoice: &str) -> Option<warpline_money::Msat> {
    expires_at(invoice)?;
    let amount = invoice.rsplit_once('1')?.0.trim_start_matches(char::is_alphabetic);
    let (digits, unit) = amount.split_at(amount.find(char::is_alphabetic).unwrap_or(amount.len()));
    let pico = match unit {
        "p" => 1,
        "n" => 1_000,
        "u" => 1_000_000,
        "m" => 1_000_000_000,
        "" => 1_000_000_000_000,
        _ => return None,
    };
    // The multiplier gives pico-bitcoin, of which ten are one millisatoshi.
    Some(warpline_money::Msat::new(digits.parse::<u64>().ok()?.saturating_mul(pico) / 10))
}

fn number(digits: &[Fe32]) -> u64 {
    digits.iter().fold(0, |sum: u64, digit| sum.saturating_mul(32) | u64::from(digit.to_u8()))
}
