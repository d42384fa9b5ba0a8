//! Makes Lightning invoices that can be paid, and forgets those that never were.

use std::{collections::HashMap, time::Duration};

use bitcoin::{
    hashes::{Hash as _, sha256},
    secp256k1::{Secp256k1, SecretKey},
};
use ldk_node::{
    Node,
    lightning::ln::channelmanager::PaymentId,
    lightning_invoice::{self, Bolt11Invoice, Bolt11InvoiceDescription, Currency, InvoiceBuilder},
    payment::{PaymentDetails, PaymentDirection, PaymentKind, PaymentStatus},
};
use parking_lot::Mutex;
use warpline_money::Msat;
use warpline_till::{Description, LightningError, LightningRequest, LightningWish};

use crate::{
    capacity::{self, Room},
    chain::now,
    provider::Supplier,
};

/// The longest description in a Lightning invoice, in bytes (BOLT 11).
const MAX_DESCRIPTION: usize = 639;
/// The smallest payment for which a provider opens a channel. In a smaller channel, the reserve
/// that both sides keep leaves no room for the payment.
pub(crate) const MIN_FIRST: Msat = Msat::from_sat(10_000);
/// The most open invoices of strangers for which a provider would open a channel. Providers limit
/// all such requests of a shop, LDK's to ten.
const MAX_PUBLIC_CHANNELS: usize = 3;
/// An expired invoice is kept for this time in seconds. LDK takes its payment for two more hours,
/// counted in the time of blocks, which can lag.
const KEEP_S: u64 = 6 * 3_600;
/// LDK does not store when an invoice expires. One from before the last start is kept for this time in
/// seconds, because a shop's invoices are valid for at most 30 days.
const KEEP_UNKNOWN_S: u64 = 31 * 24 * 3_600;

/// The Lightning invoices of a node.
pub(crate) struct Invoices {
    pub(crate) supplier: Option<Supplier>,
    /// The key that signs invoices; `None` if LDK Node derives it in an unknown way.
    identity: Option<SecretKey>,
    /// The invoices that can still be paid, by payment hash.
    open: Mutex<HashMap<sha256::Hash, Open>>,
    /// The ends of unpaid invoices in Unix seconds, until LDK has forgotten them.
    unpaid: Mutex<HashMap<PaymentId, u64>>,
}

/// A Lightning invoice that can still be paid.
struct Open {
    /// Unix seconds.
    end: u64,
    amount: Msat,
    /// Whether a stranger has asked for it.
    is_public: bool,
    /// Whether the provider opens a channel when it is paid.
    needs_channel: bool,
}

impl Invoices {
    pub(crate) fn new(supplier: Option<Supplier>, identity: Option<SecretKey>) -> Self {
        Self { supplier, identity, open: Mutex::default(), unpaid: Mutex::default() }
    }

    /// Whether the channels have room for a payment beside the open invoices.
    pub(crate) fn has_room(&self, node: &Node, amount: Msat) -> bool {
        let (mut open, now) = (self.open.lock(), now());
        open.retain(|_, it| it.end > now);
        // All open invoices can be paid at the same time. Strangers could make many without paying,
        // so theirs do not count. No provider opens a channel for a small payment, so it may use
        // capacity that other open invoices count on.
        let counts = |it: &&Open| !it.is_public && !it.needs_channel && amount >= MIN_FIRST;
        let promised = open.values().filter(counts).map(|it| it.amount).collect();
        drop(open);
        capacity::fits(&Room::of(&node.list_channels()), promised, amount)
    }

    /// Makes an invoice, and orders a channel for it if necessary. It waits for the disk and the provider.
    pub(crate) fn make(
        &self,
        node: &Node,
        wish: LightningWish,
    ) -> Result<LightningRequest, LightningError> {
        let LightningWish { amount, description, valid_for_s, is_public } = wish;
        let description = describe(description)?;
        let supplier = self.supplier.as_ref().filter(|_| !self.has_room(node, amount));
        let invoice = match supplier {
            Some(supplier) => {
                self.allow_order(amount, is_public)?;
                let ordered = supplier.order(node, amount, &description, valid_for_s);
                let (invoice, offer_end) = ordered.map_err(LightningError)?;
                let left = offer_end.saturating_sub(invoice.duration_since_epoch().as_secs());
                match left < u64::from(valid_for_s) {
                    true => {
                        let blocks = invoice.min_final_cltv_expiry_delta();
                        self.sign_again(&invoice, description, Duration::from_secs(left), blocks)?
                    }
                    false => invoice,
                }
            }
            None => {
                if let Some(most) =
                    capacity::ceiling(&node.list_channels()).filter(|it| *it < amount)
                {
                    return Err(LightningError(format!("its channels can receive at most {most}")));
                }
                let invoice =
                    node.bolt11_payment().receive(amount.get(), &description, valid_for_s);
                invoice.map_err(|error| LightningError(error.to_string()))?
            }
        };
        let (payment_hash, end) = (*invoice.payment_hash(), end(&invoice));
        let open = Open { end, amount, is_public, needs_channel: supplier.is_some() };
        self.open.lock().insert(payment_hash, open);
        self.unpaid.lock().insert(PaymentId(payment_hash.to_byte_array()), end);
        Ok(LightningRequest { bolt11: invoice.to_string(), payment_hash, amount })
    }

    fn allow_order(&self, amount: Msat, is_public: bool) -> Result<(), LightningError> {
        if amount < MIN_FIRST {
            return Err(LightningError(format!(
                "no channel has room for {amount}, and the provider opens one only for a payment of at \
                 least {MIN_FIRST}"
            )));
        }
        let strangers =
            self.open.lock().values().filter(|it| it.is_public && it.needs_channel).count();
        match is_public && strangers >= MAX_PUBLIC_CHANNELS {
            true => Err(LightningError("strangers have too many open invoices".to_owned())),
            false => Ok(()),
        }
    }

    /// Signs a second version of an invoice, with another validity and another delay in blocks. LDK Node
    /// offers no choice of the delay, and no change after an order.
    pub(crate) fn sign_again(
        &self,
        invoice: &Bolt11Invoice,
        description: Bolt11InvoiceDescription,
        valid_for: Duration,
        blocks: u64,
    ) -> Result<Bolt11Invoice, LightningError> {
        let error = |error: &dyn std::fmt::Display| LightningError(error.to_string());
        let key = self.identity.ok_or_else(|| error(&"LDK Node has an unexpected key"))?;
        let mut second = InvoiceBuilder::new(Currency::from(invoice.network()))
            .invoice_description(description)
            .payment_hash(*invoice.payment_hash())
            .payment_secret(*invoice.payment_secret())
            .duration_since_epoch(invoice.duration_since_epoch())
            .expiry_time(valid_for)
            .min_final_cltv_expiry_delta(blocks)
            .amount_milli_satoshis(invoice.amount_milli_satoshis().unwrap_or_default())
            .basic_mpp();
        for hint in invoice.route_hints() {
            second = second.private_route(hint);
        }
        let sign = |message: &_| Secp256k1::new().sign_ecdsa_recoverable(message, &key);
        second.build_signed(sign).map_err(|it| error(&it))
    }

    /// Notes that an invoice is paid.
    pub(crate) fn paid(&self, hash: sha256::Hash) {
        self.open.lock().remove(&hash);
        self.unpaid.lock().remove(&PaymentId(hash.to_byte_array()));
    }

    /// The unpaid invoices in LDK's list that nobody can pay at the Unix time `now`.
    pub(crate) fn take_expired(&self, node: &Node, now: u64) -> Vec<PaymentId> {
        let mut unpaid = self.unpaid.lock();
        let is_expired = |it: &&PaymentDetails| {
            // Without a preimage, the invoice is for a held payment, and its maker removes it.
            let is_own = matches!(
                it.kind,
                PaymentKind::Bolt11 { preimage: Some(_), .. }
                    | PaymentKind::Bolt11Jit { preimage: Some(_), .. }
            );
            let unknown = it.latest_update_timestamp.saturating_add(KEEP_UNKNOWN_S);
            is_own
                && it.direction == PaymentDirection::Inbound
                && it.status != PaymentStatus::Succeeded
                && unpaid.get(&it.id).map_or(unknown, |end| end.saturating_add(KEEP_S)) < now
        };
        let expired = node.list_payments_with_filter(is_expired);
        unpaid.retain(|_, end| end.saturating_add(KEEP_S) >= now);
        expired.into_iter().map(|it| it.id).collect()
    }
}

/// The end of an invoice in Unix seconds.
pub(crate) fn end(invoice: &Bolt11Invoice) -> u64 {
    invoice.expires_at().map_or(u64::MAX, |it| it.as_secs())
}

/// The description of an invoice, in the form of LDK.
pub(crate) fn describe(
    description: Description,
) -> Result<Bolt11InvoiceDescription, LightningError> {
    Ok(match description {
        Description::Text(mut text) => {
            text.truncate(text.floor_char_boundary(MAX_DESCRIPTION));
            let text = lightning_invoice::Description::new(text);
            Bolt11InvoiceDescription::Direct(text.map_err(|it| LightningError(it.to_string()))?)
        }
        Description::Hash(hash) => Bolt11InvoiceDescription::Hash(lightning_invoice::Sha256(hash)),
    })
}
