//! The options that an API client can set for one invoice.

use std::{fmt, str::FromStr};

use rust_decimal::{Decimal, prelude::ToPrimitive as _};
use serde::{Deserialize, Serialize};
use warpline_money::{Currency, Msat, Terms};

/// A payment method, for incoming or outgoing payments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Method {
    /// A transaction on the bitcoin network.
    Bitcoin,
    Lightning,
    /// The native currency of a Warpline sidechain, which is backed by bitcoin.
    Coins,
    /// A stablecoin in a currency.
    Issued(Currency),
    /// A stablecoin in a confidential pool, a contract that encrypts balances and amounts.
    Confidential(Currency),
}

/// Writes the identifier that BTCPay Server 2 uses. Those with `WARPLINE` and `CONFIDENTIAL` are
/// extensions.
impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bitcoin => f.write_str("BTC-CHAIN"),
            Self::Lightning => f.write_str("BTC-LN"),
            Self::Coins => f.write_str("BTC-WARPLINE"),
            Self::Confidential(currency) => write!(f, "{}-CONFIDENTIAL", currency.code()),
            Self::Issued(currency) => write!(f, "{}-WARPLINE", currency.code()),
        }
    }
}

/// A name is no [`Method`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown payment method `{0}`: use a name such as `BTC-CHAIN` or `BTC-LN`")]
pub(crate) struct UnknownMethod(String);

/// Also reads the names of BTCPay Server 1. Its LNURL is a way to get a Lightning invoice.
impl FromStr for Method {
    type Err = UnknownMethod;

    fn from_str(name: &str) -> Result<Self, UnknownMethod> {
        let upper = name.trim().to_ascii_uppercase();
        let method = match upper.split_once(['-', '_']).unwrap_or((&upper, "CHAIN")) {
            ("BTC", "CHAIN" | "ONCHAIN" | "BITCOINLIKE" | "BTCLIKE") => Some(Self::Bitcoin),
            (
                "BTC",
                "LN" | "LIGHTNINGNETWORK" | "LIGHTNINGLIKE" | "OFFCHAIN" | "LNURL" | "LNURLPAY",
            ) => Some(Self::Lightning),
            ("BTC", "WARPLINE") => Some(Self::Coins),
            (code, "WARPLINE") => Currency::from_code(code).map(Self::Issued),
            (code, "CONFIDENTIAL") => Currency::from_code(code).map(Self::Confidential),
            _ => None,
        };
        method.ok_or_else(|| UnknownMethod(name.to_owned()))
    }
}

/// The state of an invoice whose payer chooses the amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TopUp {
    /// Nothing has arrived in time.
    Open,
    /// The first payment has become the price.
    Priced,
}

/// The options of an invoice. A missing one means the shop's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InvoiceOptions {
    /// The confirmations after which a bitcoin payment is final, at least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) confirmations: Option<u32>,
    /// The part of the amount that can be missing, in percent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tolerance_percent: Option<Decimal>,
    /// The allowed payment methods. An empty list allows all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) methods: Vec<Method>,
    /// The payment method that the payer's page shows first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_method: Option<Method>,
    /// How long after its expiry the invoice must still be watched, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) monitoring_s: Option<u64>,
    /// What the payer's receipt shows.
    #[serde(skip_serializing_if = "ReceiptOptions::is_default")]
    pub(crate) receipt: ReceiptOptions,
    /// More texts by which a search finds the invoice.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) search_terms: Vec<String>,
    /// Whether the API calls satoshis `SATS`, as BTCPay Server does, and not `sat`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) says_sats: bool,
    /// Present if the payer chooses the amount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) top_up: Option<TopUp>,
    /// The page of the point of sale that has made the invoice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_sale: Option<String>,
    /// The payment link whose visit has made the invoice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) payment_link: Option<crate::InvoiceId>,
    /// The language tag for the payer's pages, such as `de-DE`. The shop may lack that language.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) language: Option<String>,
    /// Whether the page of a paid invoice leads back to the web shop by itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) redirects: bool,
    /// The root key of the L402 macaroon that the paywall sells with this invoice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) root_key: Option<[u8; 32]>,
    /// Present if the invoice buys one request at the paywall. A paywall's invoice without it buys
    /// time. It is no part of the metadata, which the API can replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ticket: Option<Ticket>,
}

/// The right to one request at the paywall.
///
/// ```text
/// Unspent ── an action starts, or an answer is stored ──▶ Spent
///    ▲                                                      │
///    └────────── the service has certainly not acted ───────┘
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ticket {
    Unspent,
    Spent,
}

/// The options of a receipt. A missing one means yes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReceiptOptions {
    /// Whether the invoice has a public receipt.
    pub(crate) enabled: Option<bool>,
    /// Whether the receipt shows its address as a QR code.
    pub(crate) show_qr: Option<bool>,
    pub(crate) show_payments: Option<bool>,
}

impl ReceiptOptions {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl InvoiceOptions {
    pub(crate) fn allows(&self, method: Method) -> bool {
        self.methods.is_empty() || self.methods.contains(&method)
    }

    /// The terms with the confirmations and the tolerance of these options.
    pub(crate) fn choose(&self, terms: Terms) -> Terms {
        let shortfall = self.tolerance_percent.and_then(|percent| {
            (Decimal::from(terms.amount.get()) * percent / Decimal::ONE_HUNDRED).floor().to_u64()
        });
        // Cap the tolerance below 100%, which would settle an invoice before any payment.
        let most = terms.amount.minus(Msat::new(1));
        Terms {
            confirmations: self.confirmations.unwrap_or(terms.confirmations),
            max_shortfall: shortfall.map_or(terms.max_shortfall, |it| Msat::new(it).min(most)),
            ..terms
        }
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
