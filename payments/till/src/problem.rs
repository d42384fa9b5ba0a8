//! Why a receiver cannot be paid.
//!
//! The API and the audit log show the English message. The ledger also stores the variant with the
//! failed payment, so that pages can translate it. The variant names are thus a storage format, and
//! must not change.

use serde::{Deserialize, Serialize};
use warpline_bank::AccountError;
use warpline_money::Msat;

/// Why a receiver cannot be paid. The messages are sentences for the receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Problem {
    #[error("This is not an address that the shop can read. It pays to {}.", all_of(.0))]
    Unreadable(Vec<Payee>),
    #[error("This shop pays only to {}.", all_of(.0))]
    ShopPaysOnly(Vec<Payee>),
    #[error("This refund can go only to {}.", one_of(.0))]
    RefundGoesOnly(Vec<Payee>),
    #[error("This bitcoin address has a typing error. Copy it from your wallet again.")]
    MistypedAddress,
    #[error("This account has a typing error. Copy it from your wallet again.")]
    MistypedAccount,
    #[error("This address belongs to another network. The shop pays on the network `{0}`.")]
    AddressNetwork(String),
    #[error("This link requires `{0}`, which the shop does not support.")]
    LinkRequires(String),
    #[error("This link is invalid, because it has `{0}` twice.")]
    LinkTwice(String),
    #[error("This link is invalid, because its `{0}` is not an address that starts with `{0}1`.")]
    LinkAddress(String),
    #[error("This link is for {asked}. Make one for {wanted}.")]
    LinkOtherAmount { asked: Msat, wanted: Msat },
    #[error("This invoice is for {asked}. Make one for {wanted}.")]
    InvoiceOtherAmount { asked: Msat, wanted: Msat },
    #[error("The network asks for a fee of {0} now. Send more, or try later.")]
    Fee(Msat),
    #[error("The bank has returned the money{}.", in_brackets(.0.as_deref()))]
    Returned(Option<String>),
    #[error("This belongs to another bitcoin network.")]
    OtherNetwork,
    #[error("This link is invalid, because its `amount` is not a number of bitcoin such as 0.001.")]
    LinkAmount,
    #[error("This link has no bitcoin address, Lightning invoice or offer.")]
    LinkEmpty,
    #[error("This code does not take payments.")]
    NotForPayments,
    #[error("This is not a Lightning invoice or address.")]
    NoInvoice,
    #[error("This cannot be paid by Lightning.")]
    NoLightning,
    #[error("This invoice has expired. Make a new one.")]
    Expired,
    #[error("The invoice has expired. Make a new one.")]
    ExpiredInFlight,
    #[error("This invoice was used before. Make a new one.")]
    Used,
    #[error(
        "This Lightning invoice expires too soon. Use a Lightning address, or an invoice that is valid for longer."
    )]
    ExpiresSoon,
    #[error("The shop has not approved this receiver. Name another one, or ask the shop.")]
    Rejected,
    #[error("This invoice belongs to the shop itself.")]
    OwnInvoice,
    #[error("This address belongs to the shop itself. Use one from your own wallet.")]
    OwnAddress,
    #[error("Say how much to send.")]
    NoAmount,
    #[error("This is more than all bitcoin.")]
    TooMuch,
    #[error("This is too little for a bitcoin address.")]
    TooLittle,
    #[error("The shop cannot send this much at the moment.")]
    NoFunds,
    #[error("This shop has no Lightning node that could pay.")]
    NoNode,
    #[error("The shop's Lightning node cannot send at the moment. Try again later.")]
    NodeUnavailable,
    #[error("The receiving wallet has refused the payment.")]
    Refused,
    #[error(
        "The payment did not reach the wallet. Try again with a new invoice or another wallet."
    )]
    NoRoute,
    #[error("The server of this address does not answer.")]
    ServerSilent,
    #[error("The server of this address refuses the payment.")]
    ServerRefuses,
    #[error("The server of this address redirects without HTTPS.")]
    ServerPlain,
    #[error("The server of this address redirects too often.")]
    ServerLoops,
    #[error("The server of this address has sent an unusable answer.")]
    ServerAnswer,
    #[error("The server of this address has sent no invoice.")]
    ServerInvoice,
    #[error("The receiver is unreadable.")]
    UnreadableReceiver,
    /// An English sentence without a translation of its own, such as the refusal of a hub or a node.
    #[error("{0}")]
    Uncoded(String),
    /// An invalid bank account. It occurs only in price quotes, which are not stored.
    #[error(transparent)]
    #[serde(skip)]
    BankAccount(AccountError),
}

/// A kind of receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Payee {
    /// A Lightning wallet.
    Wallet,
    Address,
    /// An address on the sidechain.
    Account,
}

fn all_of(payees: &[Payee]) -> String {
    let name = |payee: &Payee| match payee {
        Payee::Wallet => "Lightning wallets",
        Payee::Address => "bitcoin addresses",
        Payee::Account => "accounts on its chain",
    };
    let names: Vec<_> = payees.iter().map(name).collect();
    match names.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => names.concat(),
    }
}

fn one_of(payees: &[Payee]) -> String {
    let name = |payee: &Payee| match payee {
        Payee::Wallet => "a Lightning wallet",
        Payee::Address => "a bitcoin address",
        Payee::Account => "an account on the chain",
    };
    payees.iter().map(name).collect::<Vec<_>>().join(" or ")
}

pub(crate) fn in_brackets(reason: Option<&str>) -> String {
    reason.map(|it| format!(" ({it})")).unwrap_or_default()
}
