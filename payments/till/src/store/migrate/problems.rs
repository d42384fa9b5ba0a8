//! The migration to version 10 for failed transfers that have only an English sentence. Pages translate codes alone.

use redb::WriteTransaction;
use serde_json::Value;

use super::{
    rows::{self, Row, Table},
    transfers::TRANSFERS,
};
use crate::store::{StoreError, get, put};

const NAME: &str = "transfer options";
const OPTIONS: Table<u128> = Table::new(NAME);

/// The codes without parameters, and their sentences in version 8.
pub(super) const CODES: &[(&str, &str)] = &[
    (
        "mistyped_address",
        "This bitcoin address has a typing error. Copy it from your wallet again.",
    ),
    ("mistyped_account", "This account has a typing error. Copy it from your wallet again."),
    ("other_network", "This belongs to another bitcoin network."),
    (
        "link_amount",
        "This link is invalid, because its `amount` is not a number of bitcoin such as 0.001.",
    ),
    ("link_empty", "This link has no bitcoin address, Lightning invoice or offer."),
    ("not_for_payments", "This code does not take payments."),
    ("no_invoice", "This is not a Lightning invoice or address."),
    ("no_lightning", "This cannot be paid by Lightning."),
    ("expired", "This invoice has expired. Make a new one."),
    ("expired_in_flight", "The invoice has expired. Make a new one."),
    ("used", "This invoice was used before. Make a new one."),
    (
        "expires_soon",
        "This Lightning invoice expires too soon. Use a Lightning address, or an invoice that is valid for longer.",
    ),
    ("rejected", "The shop has not approved this receiver. Name another one, or ask the shop."),
    ("own_invoice", "This invoice belongs to the shop itself."),
    ("no_amount", "Say how much to send."),
    ("too_much", "This is more than all bitcoin."),
    ("too_little", "This is too little for a bitcoin address."),
    ("no_funds", "The shop cannot send this much at the moment."),
    ("no_node", "This shop has no Lightning node that could pay."),
    ("node_unavailable", "The shop's Lightning node cannot send at the moment. Try again later."),
    ("refused", "The receiving wallet has refused the payment."),
    (
        "no_route",
        "The payment did not reach the wallet. Try again with a new invoice or another wallet.",
    ),
    ("server_silent", "The server of this address does not answer."),
    ("server_refuses", "The server of this address refuses the payment."),
    ("server_plain", "The server of this address redirects without HTTPS."),
    ("server_loops", "The server of this address redirects too often."),
    ("server_answer", "The server of this address has sent an unusable answer."),
    ("server_invoice", "The server of this address has sent no invoice."),
    ("unreadable_receiver", "The receiver is unreadable."),
];

pub(super) fn add_codes(transaction: &WriteTransaction) -> Result<(), StoreError> {
    rows::each(transaction, TRANSFERS, |id, transfer| {
        let Some(code) = code(&transfer["state"]) else { return Ok(()) };
        let mut table = transaction.open_table(OPTIONS)?;
        let mut options: Row = match get(&table, NAME, id) {
            Err(StoreError::Damaged { .. }) => return Ok(()),
            options => options?.unwrap_or_default(),
        };
        options.entry("problem").or_insert(code.into());
        put(&mut table, NAME, id, &options)
    })
}

fn code(state: &Value) -> Option<&'static str> {
    let sentence = state.as_object()?.values().next()?["problem"].as_str()?.trim_end_matches('.');
    let is_same = |known: &str| known.trim_end_matches('.').eq_ignore_ascii_case(sentence);
    CODES.iter().find(|(_, known)| is_same(known)).map(|(code, _)| *code)
}
