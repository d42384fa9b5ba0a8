//! The Single Euro Payments Area, by the countries in IBANs. The European Payments Council keeps the
//! list (EPC409-09).

use warpline_money::Currency;

/// The European Economic Area.
const EEA: [&str; 30] = [
    "AT", "BE", "BG", "CY", "CZ", "DE", "DK", "EE", "ES", "FI", "FR", "GR", "HR", "HU", "IE", "IS",
    "IT", "LI", "LT", "LU", "LV", "MT", "NL", "NO", "PL", "PT", "RO", "SE", "SI", "SK",
];
/// The other members. Jersey, Guernsey and the Isle of Man have IBANs of GB.
const OTHERS: [&str; 12] = ["AD", "AL", "CH", "GB", "GI", "MC", "MD", "ME", "MK", "RS", "SM", "VA"];

/// Whether a country is in the European Economic Area. Payments within it need no postal address.
pub(crate) fn is_in_eea(country: &str) -> bool {
    EEA.contains(&country)
}

/// Whether an account can send and receive a currency by SEPA.
pub(crate) fn is_sepa(account: &str, currency: Currency) -> bool {
    let country = account.trim_start().get(..2).unwrap_or_default();
    currency == Currency::EUR
        && EEA.iter().chain(&OTHERS).any(|it| it.eq_ignore_ascii_case(country))
}
