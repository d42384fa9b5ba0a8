//! Parses `bitcoin:` URIs (BIP 321).

use std::str::FromStr as _;

use bitcoin::{Address, Amount, Denomination};
use warpline_money::Msat;

use crate::Problem;

/// The parameters that a link can have only once.
const SINGLE: [&str; 4] = ["amount", "label", "message", "pop"];
/// The parameters with a SegWit address. Each is named after the start of its addresses.
const SEGWIT: [&str; 3] = ["bc", "tb", "bcrt"];
const LIGHTNING: [&str; 2] = ["lightning", "lno"];

/// The receivers in a link, the first of each kind.
pub(super) struct Link {
    address: Option<String>,
    lightning: Option<String>,
    pub(super) amount: Option<Msat>,
}

impl Link {
    /// Reads the text after the scheme.
    pub(super) fn read(link: &str) -> Result<Self, Problem> {
        let link = link.trim_start_matches("//").split('#').next().unwrap_or_default();
        let (address, query) = link.split_once('?').unwrap_or((link, ""));
        let parameters = parameters(query)?;
        let all = |wanted: &'static str| {
            parameters.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value)
        };
        if let Some(name) = SINGLE.into_iter().find(|name| all(name).count() > 1) {
            return Err(Problem::LinkTwice(name.to_owned()));
        }
        if let Some(name) = SEGWIT.into_iter().find(|name| !all(name).all(|it| is_segwit(it, name)))
        {
            return Err(Problem::LinkAddress(name.to_owned()));
        }
        let first = |names: &[&'static str]| {
            names.iter().flat_map(|name| all(name)).find(|value| !value.is_empty()).cloned()
        };
        let address = Some(address.trim_end_matches('/').to_owned()).filter(|it| !it.is_empty());
        let (address, lightning) = (address.or_else(|| first(&SEGWIT)), first(&LIGHTNING));
        if address.is_none() && lightning.is_none() && !query.is_empty() {
            return Err(Problem::LinkEmpty);
        }
        let amount = first(&["amount"]).map(|text| amount(&text)).transpose()?;
        Ok(Self { address, lightning, amount: amount.filter(|amount| *amount > Msat::ZERO) })
    }

    /// Chooses a receiver, and prefers Lightning if the shop has it.
    pub(super) fn choose(self, has_lightning: bool) -> String {
        let Self { address, lightning, .. } = self;
        if has_lightning { lightning.or(address) } else { address.or(lightning) }
            .unwrap_or_default()
    }
}

/// The decoded parameters, with names in lower case and without `req-`.
fn parameters(query: &str) -> Result<Vec<(String, String)>, Problem> {
    // Only web forms write a space as `+`.
    let query = query.replace('+', "%2B");
    let read = form_urlencoded::parse(query.as_bytes()).map(|(name, value)| {
        let name = name.to_ascii_lowercase();
        let Some(required) = name.strip_prefix("req-") else { return Ok((name, value.into())) };
        // `req-pop` demands a callback with a proof of payment, which the shop does not support.
        let is_known = SINGLE.iter().chain(&SEGWIT).chain(&LIGHTNING).any(|it| *it == required);
        match is_known && required != "pop" {
            true => Ok((required.to_owned(), value.into())),
            false => Err(Problem::LinkRequires(name.escape_default().take(40).collect())),
        }
    });
    read.collect()
}

fn is_segwit(text: &str, prefix: &str) -> bool {
    text.to_ascii_lowercase().starts_with(&format!("{prefix}1")) && Address::from_str(text).is_ok()
}

fn amount(text: &str) -> Result<Msat, Problem> {
    let is_decimal = text.bytes().all(|it| it.is_ascii_digit() || it == b'.');
    let amount = Amount::from_str_in(text, Denomination::Bitcoin).ok();
    let amount = amount.filter(|amount| is_decimal && *amount <= Amount::MAX_MONEY);
    amount.map(Msat::from).ok_or(Problem::LinkAmount)
}
