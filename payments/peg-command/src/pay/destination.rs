//! Reads what a payer pastes or scans: an account, a payment URI, a Lightning invoice or a shop's link.
//!
//! The wallet page and `warpline peg pay` share this reader, so both refuse the same mistakes.

use std::collections::BTreeMap;

use alloy_primitives::{Address as Account, B256, Bytes, U256};
use anyhow::{Context as _, anyhow, bail, ensure};
use bitcoin::{Address, Amount, Denomination, Network, hashes::Hash as _};
use lightning_invoice::{Bolt11Invoice, Bolt11InvoiceDescriptionRef};
use serde::Serialize;
use warpline_coin::wei;
use warpline_input::CheckedAddress;

/// The longest text in bytes. The largest QR code holds less.
const MAX_BYTES: usize = 8_192;
/// The digits of all bitcoin that can exist, in wei.
const MAX_DIGITS: usize = 26;

/// Where a payment goes.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Destination {
    /// An account on the chain, with the requested amount in wei.
    Account {
        #[serde(serialize_with = "checksummed")]
        account: Account,
        value: Option<U256>,
        text: Option<String>,
    },
    /// A bitcoin address, which only a withdrawal reaches. The amount is in wei.
    Bitcoin { address: String, script: Bytes, value: Option<U256> },
    /// A Lightning invoice. It may have expired.
    Lightning(Invoice),
    /// An invoice of a shop. `url` answers with its payment URIs.
    Shop { url: String },
}

/// The used parts of a Lightning invoice (BOLT 11).
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Invoice {
    pub(crate) bolt11: String,
    pub(crate) hash: B256,
    /// The receiver's Lightning node, in hexadecimal.
    pub(crate) payee: String,
    pub(crate) amount_msat: u64,
    pub(crate) text: Option<String>,
    /// Both in Unix seconds.
    pub(crate) created_at: u64,
    pub(crate) expires_at: u64,
}

/// The chain from which the payer pays.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Payer {
    pub(crate) network: Network,
    pub(crate) chain_id: u64,
    /// Whether the payer has a hub: a submarine swap service that pays Lightning invoices for coins.
    pub(crate) has_hub: bool,
}

/// Writes an account with its checksum (EIP-55), as wallets show it.
pub(crate) fn checksummed<S: serde::Serializer>(it: &Account, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(it)
}

impl Payer {
    /// Reads a destination. An error tells the payer the cause.
    pub(crate) fn read(self, text: &str) -> anyhow::Result<Destination> {
        ensure!(text.len() <= MAX_BYTES, "the text is longer than {MAX_BYTES} bytes");
        // Chat programs and word processors add these characters around copied text.
        let is_wrapper = |it: char| it.is_whitespace() || "<>\"'“”\u{200b}\u{feff}".contains(it);
        let text = text.trim_matches(is_wrapper);
        let (scheme, rest) = text.split_once(':').unwrap_or(("", text));
        let rest = rest.trim_start_matches("//");
        let starts = |start: &str| rest.to_ascii_lowercase().starts_with(start);
        match scheme.to_ascii_lowercase().as_str() {
            "http" | "https" => self.link(text),
            "ethereum" => self.account_uri(rest),
            "bitcoin" => self.bitcoin_uri(rest),
            "lightning" => self.invoice(rest),
            "" if starts("0x") || (rest.len() == 40 && is_hex(rest)) => self.account_uri(rest),
            "" if starts("ln") || rest.contains('@') => self.invoice(rest),
            "" => self.bitcoin_uri(rest),
            _ => bail!("{EXPECTED}"),
        }
    }

    /// A request from the wallet page, or the page of a shop's invoice.
    fn link(self, link: &str) -> anyhow::Result<Destination> {
        let (url, fragment) = link.split_once('#').unwrap_or((link, ""));
        if let Some(query) = fragment.strip_prefix("pay?") {
            let to = parameters(query)?.remove("to").unwrap_or_default();
            let uri = to.strip_prefix("ethereum:").context("the link names no account")?;
            return self.account_uri(uri);
        }
        let path = url.split('?').next().unwrap_or(url);
        let invoice = path.rsplit_once("/i/").and_then(|(shop, rest)| {
            let id = rest.split('/').next()?;
            let is_id = !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
            is_id.then(|| format!("{shop}/i/{id}/request"))
        });
        let url = invoice.context("the link is neither a shop's invoice nor a payment request")?;
        Ok(Destination::Shop { url })
    }

    /// The part of an EIP-681 URI after its scheme.
    fn account_uri(self, uri: &str) -> anyhow::Result<Destination> {
        let (target, query) = uri.split_once('?').unwrap_or((uri, ""));
        let target = target.trim_start_matches("pay-").trim_end_matches('/');
        ensure!(!target.contains('/'), "the request asks for a token or a call, not for bitcoin");
        let (target, chain) =
            target.split_once('@').map_or((target, None), |it| (it.0, Some(it.1)));
        if let Some(chain) = chain {
            let expected = self.chain_id;
            let found: U256 = chain.parse().ok().context("the request has no valid chain ID")?;
            ensure!(
                found == U256::from(expected),
                "the request is for the chain {found}, but this is the chain {expected}"
            );
        }
        let account = account(target)?;
        let mut parameters = parameters(query)?;
        let value = parameters.remove("value").map(|it| number(&it)).transpose()?;
        let texts = ["label", "message"].map(|name| parameters.remove(name));
        let text = texts.into_iter().flatten().reduce(|label, message| label + ": " + &message);
        // EIP-681 calls these suggestions, and leaves the fee to the wallet.
        parameters.retain(|name, _| !matches!(name.as_str(), "gas" | "gaslimit" | "gasprice"));
        if let Some(name) = parameters.keys().next() {
            bail!("the request has the unknown parameter {name:?}: ask for one with only `value`");
        }
        Ok(Destination::Account { account, value: value.filter(|it| !it.is_zero()), text })
    }

    /// The part of a BIP 321 URI after its scheme.
    fn bitcoin_uri(self, uri: &str) -> anyhow::Result<Destination> {
        let (address, query) = uri.split_once('?').unwrap_or((uri, ""));
        let parameters = parameters(query)?;
        if let Some(name) = parameters.keys().find(|it| it.starts_with("req-")) {
            bail!("the request needs {name:?}, which this wallet does not know");
        }
        let lightning = parameters.get("lightning").map(|it| self.invoice(it));
        match lightning {
            Some(invoice) if address.is_empty() || (self.has_hub && invoice.is_ok()) => {
                return invoice;
            }
            _ => {}
        }
        let address: Address<_> = address.parse().map_err(|_| {
            let lower = address.to_ascii_lowercase();
            match ["bc1", "tb1", "bcrt1", "1", "2", "3"].iter().any(|it| lower.starts_with(it)) {
                true => {
                    anyhow!("the bitcoin address has a wrong checksum or length: copy it again")
                }
                false => anyhow!("{EXPECTED}"),
            }
        })?;
        let address = address.require_network(self.network).ok().with_context(|| {
            format!("the address is for another network: this chain is on `{}`", self.network)
        })?;
        let amount = parameters.get("amount").map(|it| {
            let amount = Amount::from_str_in(it, Denomination::Bitcoin).ok();
            amount.context("the request's amount is no number of bitcoin with at most 8 decimals")
        });
        let value = amount.transpose()?.map(wei).filter(|it| !it.is_zero());
        let script = address.script_pubkey().into_bytes().into();
        Ok(Destination::Bitcoin { address: address.to_string(), script, value })
    }

    fn invoice(self, text: &str) -> anyhow::Result<Destination> {
        // Mail programs break long invoices into lines.
        let bolt11 = text.split_whitespace().collect::<String>().to_ascii_lowercase();
        ensure!(
            !bolt11.contains('@') && !bolt11.starts_with("lnurl") && !bolt11.starts_with("lno1"),
            "a hub pays no Lightning address, LNURL or offer: ask for an invoice with an amount"
        );
        let invoice: Bolt11Invoice = bolt11.parse().ok().context(
            "the Lightning invoice is incomplete or has a wrong checksum: copy it again",
        )?;
        // Testnet3 and testnet4 have the same invoice prefix.
        let expected =
            if self.network == Network::Testnet4 { Network::Testnet } else { self.network };
        ensure!(
            invoice.network() == expected,
            "the invoice is for another network: this chain is on `{}`",
            self.network
        );
        let amount_msat = invoice.amount_milli_satoshis().filter(|it| *it > 0);
        let text = match invoice.description() {
            Bolt11InvoiceDescriptionRef::Direct(text) => Some(text.to_string()),
            Bolt11InvoiceDescriptionRef::Hash(_) => None,
        };
        Ok(Destination::Lightning(Invoice {
            hash: invoice.payment_hash().to_byte_array().into(),
            payee: invoice.get_payee_pub_key().to_string(),
            amount_msat: amount_msat
                .context("the invoice names no amount: ask for one that does")?,
            text: text.filter(|it| !it.is_empty()),
            created_at: invoice.duration_since_epoch().as_secs(),
            expires_at: invoice.expires_at().map_or(u64::MAX, |it| it.as_secs()),
            bolt11,
        }))
    }
}

const EXPECTED: &str =
    "expected an account (0x…), a payment link, a Lightning invoice or a bitcoin address";

fn is_hex(text: &str) -> bool {
    text.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Reads an account that can own coins.
pub(crate) fn account(text: &str) -> anyhow::Result<Account> {
    let account = CheckedAddress::parse(text)?;
    // Precompiles and the usual burn addresses are small numbers.
    ensure!(
        !account.starts_with(&[0; 16]) && account != alloy_eips::eip4788::SYSTEM_ADDRESS,
        "{account} is a reserved account, and coins there are lost"
    );
    refuse_sub_address(account)?;
    Ok(account)
}

/// Refuses an alias that only a stablecoin's contract forwards to its owner. No key controls native coins there.
pub(crate) fn refuse_sub_address(account: Account) -> anyhow::Result<()> {
    ensure!(
        warpline_coin::issued::tag(account).is_none(),
        "{account} is a sub-address for issued money, and coins there are lost: ask for an account that takes bitcoin"
    );
    Ok(())
}

/// The parameters of a query, with their names in lower case.
fn parameters(query: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let previous = all.insert(name.to_ascii_lowercase(), value.into_owned());
        ensure!(previous.is_none(), "the request has the parameter {name:?} twice");
    }
    Ok(all)
}

/// Reads a whole number of EIP-681, such as `2.014e18`.
fn number(text: &str) -> anyhow::Result<U256> {
    let read = || {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        // A query turns the plus of `1e+18` into a space.
        let exponent: usize = exponent.trim_start().parse().ok().filter(|it| *it <= MAX_DIGITS)?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let fraction = fraction.trim_end_matches('0');
        let digits = [whole, fraction, &"0".repeat(exponent.checked_sub(fraction.len())?)].concat();
        let is_number = !mantissa.is_empty() && digits.bytes().all(|it| it.is_ascii_digit());
        let value = U256::from_str_radix(&digits, 10).ok().filter(|_| is_number)?;
        (value <= wei(Amount::MAX_MONEY)).then_some(value)
    };
    read().context("the request's value is no whole number of wei, or more than all bitcoin")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAYER: Payer = Payer { network: Network::Bitcoin, chain_id: 7001, has_hub: true };
    /// From the examples of EIP-55, BIP 173 and BOLT 11.
    const ACCOUNT: &str = "0xfB6916095ca1df60bB79Ce92cE3Ea74c37c5d359";
    const ADDRESS: &str = "bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kv8f3t4";
    const INVOICE: &str = "lnbc2500u1pvjluezsp5zyg3zyg3zyg3zyg3zyg3zyg3zyg3zyg3zyg3zyg3zyg3zyg3zygspp5qqqsyqcyq5rqwzqfqqqsyqcyq5rqwzqfqqqsyqcyq5rqwzqfqypqdq5xysxxatsyp3k7enxv4jsxqzpu9qrsgquk0rl77nj30yxdy8j9vdx85fkpmdla2087ne0xh8nhedh8w27kyke0lp53ut353s06fv3qfegext0eh0ymjpf39tuven09sam30g4vgpfna3rh";

    #[test]
    fn ordinary_spellings_of_an_account_give_the_same_payment() {
        let capitals = ACCOUNT.to_uppercase();
        for (form, sat) in [
            (" @\r\n", None),
            (&capitals, None),
            (&ACCOUNT[2..], None),
            ("<ethereum:@>", None),
            ("ethereum:pay-@%7001?value=25000000000000", Some(2_500)),
            ("Ethereum:@%0x1b59?value=2.5e13&gas=21000", Some(2_500)),
            ("ethereum:@?value=2.50E+13", Some(2_500)),
            ("https://a.example/#pay?to=ethereum:@%7001?value=25e12", Some(2_500)),
        ] {
            let text = form.replace('@', ACCOUNT).replace('%', "@");
            let (account, value) = (ACCOUNT.parse().unwrap(), sat.map(Amount::from_sat).map(wei));
            let expected = Destination::Account { account, value, text: None };
            assert_eq!(PAYER.read(&text).expect(&text), expected);
        }
    }

    #[test]
    fn invoices_addresses_and_links_are_told_apart() {
        let unified =
            format!("BITCOIN:{}?amount=0.0025&lightning={INVOICE}", ADDRESS.to_uppercase());
        for text in [INVOICE, &format!("LIGHTNING:{}", INVOICE.to_uppercase()), &unified] {
            let Ok(Destination::Lightning(found)) = PAYER.read(text) else { panic!("{text}") };
            assert_eq!(
                (found.amount_msat, found.text.as_deref()),
                (250_000_000, Some("1 cup coffee"))
            );
        }
        let without_hub = Payer { has_hub: false, ..PAYER }.read(&unified).unwrap();
        let Destination::Bitcoin { address, value, .. } = without_hub else { panic!() };
        assert_eq!((address.as_str(), value), (ADDRESS, Some(wei(Amount::from_sat(250_000)))));
        for end in ["", "/", "/receipt", "?method=BTC-LN#top"] {
            let url = "https://a.example/till/i/Ab1/request".to_owned();
            let found = PAYER.read(&format!("https://a.example/till/i/Ab1{end}")).unwrap();
            assert_eq!(found, Destination::Shop { url });
        }
    }

    #[test]
    fn mistakes_are_refused_with_their_cause() {
        for (text, cause) in [
            (String::new(), "expected an account"),
            (ACCOUNT.replace("69", "96"), "checksum"),
            (ACCOUNT[..41].to_owned(), "40 hexadecimal digits"),
            (format!("0x{:040}", 1), "reserved"),
            (format!("0x00000003{}00000000002a", "fd".repeat(10)), "sub-address"),
            (format!("ethereum:{ACCOUNT}@1"), "for the chain 1,"),
            (format!("ethereum:{ACCOUNT}/transfer?uint256=1"), "token"),
            (format!("ethereum:{ACCOUNT}?amount=1"), "unknown parameter"),
            (format!("ethereum:{ACCOUNT}?value=1&value=2"), "twice"),
            (format!("ethereum:{ACCOUNT}?value=0.5"), "whole number"),
            (format!("ethereum:{ACCOUNT}?value=-1"), "whole number"),
            (format!("ethereum:{ACCOUNT}?value=1e999999999"), "whole number"),
            (ADDRESS.replace("508", "580"), "checksum"),
            ("tb1qw508d6qejxtdg4y5r3zarvary0c5xw7kxpjzsx".to_owned(), "another network"),
            (format!("bitcoin:{ADDRESS}?amount=1,5"), "8 decimals"),
            (format!("bitcoin:{ADDRESS}?req-pop=x"), "does not know"),
            (INVOICE[..200].to_owned(), "checksum"),
            ("name@a.example".to_owned(), "Lightning address"),
            ("https://a.example/".to_owned(), "neither"),
            ("x".repeat(MAX_BYTES + 1), "longer"),
        ] {
            let error = PAYER.read(&text).expect_err(&text).to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
        let error = Payer { network: Network::Signet, ..PAYER }.read(INVOICE).unwrap_err();
        assert!(error.to_string().contains("another network"), "{error}");
    }
}
