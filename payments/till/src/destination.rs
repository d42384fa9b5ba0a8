//! Parses and normalises payment destinations.
//!
//! A BIP 21 URI can contain several receivers, and an address has several spellings. The parser
//! picks one receiver and normalises it. So AML screening sees the receiver that gets the money,
//! and a blocklist needs only one spelling.

mod check;
mod expiry;
mod link;

use std::str::FromStr as _;

use bech32::{Bech32, Hrp};
use bitcoin::{Address, address::NetworkUnchecked};
use warpline_input::CheckedAddress;
use warpline_money::{Msat, Rail};

use self::link::Link;
pub(crate) use self::{
    check::Payable,
    expiry::{amount_of, expires_at},
};
use crate::{Problem, options::Method};

/// The maximum length of a destination in bytes. BOLT 12 offers are long.
pub(crate) const MAX_LENGTH: usize = 4_096;

/// The hexadecimal digits of an account on a chain.
const ACCOUNT_DIGITS: usize = 40;

/// The placeholder for an unparsable destination. No wallet pays it.
pub(crate) const UNREADABLE: &str = "unreadable";

/// The receiver that the shop has chosen in a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    /// The normalised form: no scheme, and lower case except for Base58 addresses.
    pub(crate) to: String,
    /// The amount in a BIP 21 URI.
    asked: Option<Msat>,
}

impl Destination {
    /// Parses a destination. If a URI offers both on-chain and Lightning, `has_lightning` selects
    /// Lightning.
    pub(crate) fn read(text: &str, has_lightning: bool) -> Result<Self, Problem> {
        if text.len() > MAX_LENGTH {
            return Ok(Self { to: UNREADABLE.to_owned(), asked: None });
        }
        let (mut text, mut asked) = (text.trim().to_owned(), None);
        loop {
            if let Some(rest) = without_scheme(&text, "lightning:") {
                text = rest.trim_start_matches("//").to_owned();
            } else if let Some(rest) = without_scheme(&text, "bitcoin:") {
                let link = Link::read(rest)?;
                asked = asked.or(link.amount);
                text = link.choose(has_lightning);
            } else {
                break;
            }
        }
        let others = ["lnurlw://", "lnurlc://", "keyauth://"];
        if others.iter().any(|scheme| without_scheme(&text, scheme).is_some()) {
            return Err(Problem::NotForPayments);
        }
        let text = without_scheme(&text, "lnurlp://").and_then(encode_lnurl).unwrap_or(text);
        let to = normalize(&text);
        // The normal form has lost the case, which is an account's checksum. So only this place can check it.
        if CheckedAddress::parse(&to).is_ok() {
            let digits = text.replace(|letter: char| !letter.is_ascii_hexdigit(), "");
            let digits = &digits[digits.len().saturating_sub(ACCOUNT_DIGITS)..];
            CheckedAddress::parse(digits).map_err(|_| Problem::MistypedAccount)?;
        }
        // An amount in the BOLT 11 invoice wins. The URI's amount may include a surcharge for
        // paying on-chain.
        Ok(Self { asked: asked.filter(|_| !is_invoice_with_amount(&to)), to })
    }

    /// The amount to pay: the `wanted` one, or else that of the link. Fails if they differ.
    pub(crate) fn amount(&self, wanted: Option<Msat>) -> Result<Option<Msat>, Problem> {
        match (self.asked, wanted) {
            (Some(asked), Some(wanted)) if asked.sat_ceil() != wanted.sat_ceil() => {
                Err(Problem::LinkOtherAmount { asked, wanted })
            }
            _ => Ok(wanted.or(self.asked)),
        }
    }

    /// The payment method that reaches this receiver.
    pub(crate) fn method(&self) -> Method {
        match rail(&self.to) {
            Rail::Bitcoin => Method::Bitcoin,
            Rail::Sidechain => Method::Coins,
            Rail::Lightning | Rail::Bank => Method::Lightning,
        }
    }
}

/// The network that reaches a [normalised receiver](Destination::to). No such text is a bank account.
pub(crate) fn rail(to: &str) -> Rail {
    if Address::<NetworkUnchecked>::from_str(to).is_ok() {
        Rail::Bitcoin
    } else if to.parse::<alloy_primitives::Address>().is_ok() {
        Rail::Sidechain
    } else {
        Rail::Lightning
    }
}

/// Returns only the receiver, as in [`Destination::to`].
pub(crate) fn destination(text: &str, has_lightning: bool) -> String {
    Destination::read(text, has_lightning).map_or_else(|_| UNREADABLE.to_owned(), |it| it.to)
}

/// Whether `to` is a Lightning invoice with digits before its separator (BOLT 11).
fn is_invoice_with_amount(to: &str) -> bool {
    let prefix = to.rsplit_once('1').map_or("", |(prefix, _)| prefix);
    prefix.starts_with("ln") && !to.contains('@') && prefix.contains(|it: char| it.is_ascii_digit())
}

/// The LNURL code of the text after `lnurlp://` (LUD-17). Its path keeps its case.
fn encode_lnurl(url: &str) -> Option<String> {
    let host = url.split(['/', '?', '#', ':']).next()?.to_ascii_lowercase();
    let is_http = host.ends_with(".onion") || ["localhost", "127.0.0.1"].contains(&&*host);
    let url = format!("{}://{url}", if is_http { "http" } else { "https" });
    bech32::encode::<Bech32>(Hrp::parse("lnurl").ok()?, url.as_bytes()).ok()
}

/// Normalises a receiver that has no scheme.
fn normalize(text: &str) -> String {
    if let Ok(address) = Address::<NetworkUnchecked>::from_str(text) {
        return address.assume_checked().to_string();
    }
    let mut text = text.to_lowercase();
    text.retain(|it| !it.is_whitespace());
    if let Some((user, domain)) = text.split_once('@').filter(|_| !text.contains('/')) {
        let (user, domain) = (user.trim_start_matches('₿'), domain.trim_end_matches('.'));
        return match is_name(user) && is_name(domain) {
            true => format!("{user}@{domain}"),
            false => UNREADABLE.to_owned(),
        };
    }
    // BOLT 12 allows an offer to be split with `+`.
    text.retain(|it| it != '+');
    // An LNURL can be embedded in a URL (LUD-01).
    let code = text.rfind("lnurl1").and_then(|start| text[start..].split(['&', '#']).next());
    let text = code.unwrap_or(&text);
    if !text.bytes().all(|it| it.is_ascii_alphanumeric()) {
        return UNREADABLE.to_owned();
    }
    lightning_address_in(text)
        .or_else(|| clear_padding_bits(text))
        .unwrap_or_else(|| text.to_owned())
}

fn is_name(text: &str) -> bool {
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// The Lightning address, such as `ana@example.org`, that an LNURL encodes (LUD-16).
fn lightning_address_in(code: &str) -> Option<String> {
    let (_, url) = bech32::decode(code).ok().filter(|_| code.starts_with("lnurl1"))?;
    let url = String::from_utf8(url).ok()?.to_lowercase();
    let (domain, user) = url.strip_prefix("https://")?.split_once("/.well-known/lnurlp/")?;
    (is_name(user) && is_name(domain)).then(|| format!("{user}@{domain}"))
}

/// Normalises a BOLT 12 offer. A bech32 character has 5 bits, so the last one can contain padding,
/// which gives one offer several spellings.
fn clear_padding_bits(offer: &str) -> Option<String> {
    const BECH32_CHARSET: &str = "qpzry9x8gf2tvdw0s3jn54khce6mua7l";
    let mut data = offer.strip_prefix("lno1")?;
    while data.len() * 5 % 8 >= 5 {
        data = &data[..data.len() - 1];
    }
    let (data, last) = data.split_at_checked(data.len().checked_sub(1)?)?;
    let spare = (data.len() + 1) * 5 % 8;
    let last = BECH32_CHARSET.find(last)? >> spare << spare;
    Some(format!("lno1{data}{}", &BECH32_CHARSET[last..=last]))
}

fn without_scheme<'t>(text: &'t str, scheme: &str) -> Option<&'t str> {
    let (start, rest) = text.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kv8f3t4";

    #[test]
    fn the_same_receiver_has_one_form() {
        let code = bech32::encode::<bech32::Bech32>(
            bech32::Hrp::parse("lnurl").unwrap(),
            b"https://example.org/.well-known/lnurlp/ana",
        );
        let code = format!("https://a@b.org/?lightning={}&x=1#z", code.unwrap().to_uppercase());
        for (texts, expected) in [
            (
                &[
                    "lno1pqpq",
                    "LNO1PQPQ",
                    "lno1p+ q+\npq",
                    "l+no1pqpq",
                    "lno1pqpz",
                    "lightning:lno1pqpq",
                    "bitcoin:?lno=lno1pqpq",
                ][..],
                "lno1pqpq",
            ),
            (
                &[
                    "ana@example.org",
                    " ₿Ana@Example.org.",
                    "ana@example.org .",
                    "lightning:ana@example.org",
                    "LNURLP://example.org/.well-known/lnurlp/ana",
                    "bitcoin:?lightning=ana%40example.org",
                    &code,
                ],
                "ana@example.org",
            ),
            (&["lno1pq", "lno1pqq"], "lno1pq"),
            (&["LNURL1DP68", "https://a@b.org/?x=1&lightning=LNURL1DP68&y=2#z"], "lnurl1dp68"),
            (&[ADDRESS, "BITCOIN:BC1QW508D6QEJXTDG4Y5R3ZARVARY0C5XW7KV8F3T4?amount=1"], ADDRESS),
            (&["bitcoin:1BoatSLRHtKNngkdXEeobR76b53LETtpyT"], "1BoatSLRHtKNngkdXEeobR76b53LETtpyT"),
            (&["lnurl1@example.org"], "lnurl1@example.org"),
            (&["0xAbC"], "0xabc"),
            (&["bitcoin:", ""], ""),
            (
                &[
                    "@lnurl1dp68",
                    "₿bitcoin:?lno=lno1pqpq&x=@",
                    "ana+1@example.org",
                    "bitcoin:?lightning=ana+1@example.org",
                    "a b/c",
                    "ана@example.org",
                ],
                UNREADABLE,
            ),
        ] {
            for text in texts {
                assert_eq!(destination(text, true), expected, "{text}");
            }
        }
    }

    #[test]
    fn a_mistyped_account_is_refused_in_each_spelling() {
        let right = "5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed";
        let mistyped = right.replace("Aed", "Aee");
        for start in ["0x", "0X", "", " 0x ", "lightning:0x", "bitcoin:?lightning=0x"] {
            let read = |digits: &str| Destination::read(&format!("{start}{digits}"), true);
            assert_eq!(read(&mistyped), Err(Problem::MistypedAccount), "{start}");
            for digits in [right, &mistyped.to_lowercase()] {
                assert_eq!(read(digits).unwrap().method(), Method::Coins, "{start}");
            }
        }
    }

    /// Otherwise the policy could be asked about one receiver, and another could get the money.
    #[test]
    fn a_link_with_several_receivers_means_one_of_them() {
        let link = format!("bitcoin:{ADDRESS}?req-LNO=lno1a&Lightning=lnbc1b");
        assert_eq!(destination(&link, true), "lnbc1b");
        assert_eq!(destination(&link, false), ADDRESS);
        let nested = format!("bitcoin:{ADDRESS}?lightning=bitcoin:{ADDRESS}?lno=lno1a");
        assert_eq!(destination(&nested, true), "lno1a");
        assert_eq!(destination("bitcoin:?lightning=lnbc1b", false), "lnbc1b");
        let deep = "bitcoin:?lno=".repeat(100_000);
        assert_eq!(destination(&deep, true), UNREADABLE);
    }

    #[test]
    fn links_are_read_as_bip_321_says() {
        let upper = ADDRESS.to_uppercase();
        for link in [
            format!("bitcoin:?bc={ADDRESS}"),
            format!("BITCOIN:?REQ-BC={upper}&BC={upper}"),
            format!("bitcoin://{ADDRESS}?label=Tea%20%26%20Co&x=1&x=2&sp=sp1q&pop=app%3a&lno="),
            format!("bitcoin:{ADDRESS}?req-amount=.5#part"),
        ] {
            assert_eq!(destination(&link, true), ADDRESS, "{link}");
        }
        let required = |name: &str| Problem::LinkRequires(name.to_owned());
        for (query, expected) in [
            ("req-expires=1", required("req-expires")),
            ("Req%2DSp=sp1q", required("req-sp")),
            ("req-pop=app%3a", required("req-pop")),
            ("label=a&LABEL=b", Problem::LinkTwice("label".to_owned())),
            ("amount=1&req-amount=1", Problem::LinkTwice("amount".to_owned())),
            ("amount=50,000.00", Problem::LinkAmount),
            ("amount=-1", Problem::LinkAmount),
            ("amount=0.000000001", Problem::LinkAmount),
            (&format!("tb={ADDRESS}"), Problem::LinkAddress("tb".to_owned())),
        ] {
            let link = format!("bitcoin:{ADDRESS}?lightning=lnbc1b&{query}");
            assert_eq!(Destination::read(&link, true), Err(expected), "{query}");
        }
        assert_eq!(Destination::read("bitcoin:?sp=sp1q", true), Err(Problem::LinkEmpty));
    }

    #[test]
    fn the_amount_of_a_link_counts_unless_its_invoice_has_one() {
        let amount = |receiver: &str, wanted: Option<u64>| {
            let link = format!("bitcoin:{ADDRESS}?amount=0.00002&{receiver}");
            let amount = Destination::read(&link, true).unwrap().amount(wanted.map(Msat::from_sat));
            amount.map(|amount| amount.map(Msat::sat_ceil)).map_err(|error| error.to_string())
        };
        for receiver in ["", "lno=lno1pq", "lightning=lnbc1pq"] {
            assert_eq!(amount(receiver, None), Ok(Some(2_000)));
            assert_eq!(amount(receiver, Some(2_000)), Ok(Some(2_000)));
            let other = "This link is for 2000 sat. Make one for 5 sat.";
            assert_eq!(amount(receiver, Some(5)), Err(other.to_owned()));
        }
        assert_eq!(amount("lightning=lnbc19u1pq", None), Ok(None));
    }

    #[test]
    fn lnurlp_stands_for_a_web_address() {
        for (text, url) in [
            ("lnurlp://example.org/Pay?a=B", "https://example.org/Pay?a=B"),
            ("lightning:lnurlp://example.onion/pay", "http://example.onion/pay"),
        ] {
            assert_eq!(bech32::decode(&destination(text, true)).unwrap().1, url.as_bytes());
        }
        let withdraw = Destination::read("lnurlw://example.org/take", true);
        assert_eq!(withdraw, Err(Problem::NotForPayments));
    }
}
