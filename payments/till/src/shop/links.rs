//! Payment URIs for wallets, and the URLs of the payers' pages.

use bitcoin::{Amount, Denomination, address::NetworkChecked};
use warpline_money::Msat;

use crate::{InvoiceId, QuoteId, Record, RefundKey, Shop};

/// The payment URIs for the outstanding amount of an invoice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links {
    /// A link for payments on the bitcoin network (BIP 21).
    pub bitcoin: Option<String>,
    /// A link for Lightning payments.
    pub lightning: Option<String>,
    /// A link for payments on a Warpline chain (EIP-681).
    pub coins: Option<String>,
    /// Links for payments with [stablecoins](Record::offers), in the order of the invoice's offers.
    pub issued: Vec<String>,
}

impl Links {
    /// One link for all wallets of the bitcoin and Lightning networks (BIP 321): it contains the Lightning invoice beside the address.
    /// Wallets choose what they know.
    pub fn unified(&self) -> Option<String> {
        match (&self.bitcoin, &self.lightning) {
            (Some(bitcoin), Some(lightning)) => {
                let joint = if bitcoin.contains('?') { '&' } else { '?' };
                let lightning = lightning.trim_start_matches(LIGHTNING);
                Some(format!("{bitcoin}{joint}lightning={lightning}"))
            }
            (bitcoin, lightning) => bitcoin.clone().or_else(|| lightning.clone()),
        }
    }

    /// The [unified](Self::unified) link, or one for a Warpline chain if there is no other payment
    /// method.
    pub fn any(&self) -> Option<String> {
        self.unified().or_else(|| self.coins.clone()).or_else(|| self.issued.first().cloned())
    }
}

const LIGHTNING: &str = "lightning:";
/// The smallest output that Bitcoin Core relays to each kind of address.
const DUST_LIMIT: Msat = Msat::from_sat(546);

/// What a payer must send to a bitcoin address in order to pay `due`.
pub(crate) fn on_chain(due: Msat) -> Msat {
    Msat::from_sat(due.sat_ceil()).max(DUST_LIMIT)
}

impl Shop {
    /// The URL of an invoice's page.
    pub fn link(&self, id: InvoiceId) -> String {
        format!("{}/i/{id}", self.config().public_url)
    }

    /// The path below which payers reach the pages, such as `/bitcoin`. It is empty at the root of a server.
    pub(crate) fn base_path(&self) -> &str {
        let url = self.config().public_url.trim_end_matches('/');
        let rest = url.split_once("://").map_or("", |(_, rest)| rest);
        let path = rest.find('/').map_or("", |start| &rest[start..]);
        // Other characters have a meaning for the router, and `//` would lead to another server.
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "/-._~%".contains(it);
        if path.chars().all(is_plain) && !path.contains("//") { path } else { "" }
    }

    /// The URL of the page on which a customer takes a refund.
    pub fn refund_link(&self, key: RefundKey) -> String {
        format!("{}/refund/{key}", self.config().public_url)
    }

    /// The payment URIs of an invoice. A paid or expired invoice has none. If the payer chooses the
    /// amount, only the Lightning invoice contains one.
    pub fn links(&self, record: &Record) -> Links {
        let summary = self.summary(record);
        if summary.due == Msat::ZERO || self.now().time >= record.invoice.terms.expires_at {
            return Links::default();
        }
        let address = record.address.as_ref();
        let address = address.map(bitcoin::Address::assume_checked_ref);
        let due = (!record.awaits_amount()).then_some(summary.due);
        let link = |address: &bitcoin::Address<NetworkChecked>| {
            let amount = due.map(|due| {
                let amount = Amount::from_sat(on_chain(due).sat_ceil());
                format!("?amount={}", amount.to_string_in(Denomination::Bitcoin))
            });
            // Upper case allows the compact alphanumeric mode of QR codes.
            let address = address.to_qr_uri();
            let address = address.trim_start_matches("bitcoin:");
            format!("bitcoin:{address}{}", amount.unwrap_or_default())
        };
        let request = record.request_for(&summary);
        Links {
            bitcoin: address.map(link),
            lightning: request.map(|it| format!("{LIGHTNING}{}", it.bolt11.to_uppercase())),
            coins: record.account.as_ref().map(|it| it.link(due)),
            issued: record
                .offers
                .iter()
                .map(|it| it.link(it.due(&record.invoice.terms, summary.due)))
                .collect(),
        }
    }

    /// The URL of the page for a remittance, a payment that the shop forwards for a customer.
    pub fn remittance_link(&self, key: QuoteId) -> String {
        format!("{}/remit/{key}", self.config().public_url)
    }
}
