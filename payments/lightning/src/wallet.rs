//! Outgoing Lightning payments. Each [`Order`] is paid at most once.
//!
//! The node pays BOLT 11 invoices and BOLT 12 offers. `is_new` says that LDK has certainly not seen the order before.

use std::{
    str::FromStr as _,
    time::{Duration, Instant},
};

use bitcoin::{
    Network,
    hashes::{Hash as _, sha256},
    secp256k1::PublicKey,
};
use bitcoin_payment_instructions::{
    ParseError, PaymentInstructions, PaymentMethod, amount::Amount,
};
use ldk_node::{
    NodeError, PendingSweepBalance,
    lightning::{
        events::PaymentFailureReason, ln::channelmanager::PaymentId, offers::offer::Offer,
        routing::router::RouteParametersConfig, types::payment::PaymentHash,
    },
    lightning_invoice::Bolt11Invoice,
    payment::{PaymentDetails, PaymentDirection, PaymentKind, PaymentStatus},
};
use warpline_money::Msat;
use warpline_till::{Attempt, Balance, Later, Order, Outcome, Problem, Wallet};

use crate::{
    LightningNode,
    names::{self, NameResolver},
};

/// After this long without a result, an invoice is submitted to LDK again.
const RESUBMIT_TIMEOUT: Duration = Duration::from_secs(600);

impl Wallet for LightningNode {
    fn balance(&self) -> Balance {
        let balances = self.ldk().list_balances();
        // Until its sweep is broadcast, the balance of a closed channel is in neither of LDK's
        // totals.
        let closed = balances.pending_balances_from_channel_closures.iter().map(|it| match it {
            PendingSweepBalance::PendingBroadcast { amount_satoshis, .. } => *amount_satoshis,
            _ => 0,
        });
        let sat = balances.total_lightning_balance_sats
            + balances.total_onchain_balance_sats
            + closed.sum::<u64>()
            + crate::recover::found_sat(&self.services.ldk_store, self.ldk());
        let channels = self.ldk().list_channels();
        let usable = channels.iter().filter(|channel| channel.is_usable);
        Balance {
            total: Msat::from_sat(sat),
            sendable: usable.map(|channel| Msat::new(channel.outbound_capacity_msat)).sum(),
        }
    }

    fn resolve<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, Problem>> {
        let network = self.ldk().config().network;
        Box::pin(resolve(to, amount, network, Some(self.ldk().node_id())))
    }

    fn pay<'a>(&'a self, order: &'a Order, max_fee: Msat, is_new: bool) -> Later<'a, Attempt> {
        let node = self.clone();
        let order = order.clone();
        Box::pin(async move {
            // LDK blocks on the disk.
            let limits = SendLimits { max_fee, max_blocks: None };
            let pay = move || node.pay_within(&order, limits, is_new);
            tokio::task::spawn_blocking(pay).await.unwrap_or_else(|panic| {
                tracing::error!(%panic, "the state of a payment is unknown");
                Attempt::Pending
            })
        })
    }
}

/// Finds out how to pay `to` by Lightning, as [`Wallet::resolve`] does. The node with the key `own_node_id` cannot pay
/// itself.
///
/// # Errors
/// Fails if `to` cannot be paid, or names another amount.
pub async fn resolve(
    to: &str,
    amount: Option<Msat>,
    network: Network,
    own_node_id: Option<PublicKey>,
) -> Result<Order, Problem> {
    // A shop without a node of its own pays through a swap service (a hub), which cannot pay offers.
    let names = NameResolver::new(network, own_node_id.is_some());
    let instructions = PaymentInstructions::parse(to.trim(), network, &names, false).await;
    let fixed = match instructions.map_err(|error| parse_problem(&error))? {
        PaymentInstructions::FixedAmount(fixed) => fixed,
        PaymentInstructions::ConfigurableAmount(open) => {
            let amount = amount.ok_or(Problem::NoAmount)?;
            let amount = Amount::from_milli_sats(amount.get());
            let amount = amount.map_err(|()| Problem::TooMuch)?;
            open.set_amount(amount, &names).await.map_err(names::problem)?
        }
    };
    let asked = fixed.ln_payment_amount().map(|it| Msat::new(it.milli_sats()));
    let asked = asked.ok_or(Problem::NoLightning)?;
    if let Some(amount) = amount.filter(|amount| *amount != asked) {
        return Err(Problem::InvoiceOtherAmount { asked, wanted: amount });
    }
    let order = |id, request| Order { id, request, amount: asked };
    let invoice = fixed.methods().iter().find_map(|method| match method {
        PaymentMethod::LightningBolt11(it) => Some(it),
        _ => None,
    });
    if invoice.is_some_and(|it| Some(it.recover_payee_pub_key()) == own_node_id) {
        return Err(Problem::OwnInvoice);
    }
    let invoice = invoice.map(|it| order(*it.payment_hash(), it.to_string()));
    let offer = fixed.methods().iter().find_map(|method| match method {
        // An offer can be paid often, so each order gets an identifier of its own.
        PaymentMethod::LightningBolt12(it) => {
            let id = sha256::Hash::from_byte_array(rand::random());
            Some(order(id, it.to_string()))
        }
        _ => None,
    });
    invoice.or(offer).ok_or(Problem::NoLightning)
}

/// The limits of a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendLimits {
    /// The highest fee of the network.
    pub max_fee: Msat,
    /// The maximum total CLTV delta of the route; `None` for LDK's default of about a week.
    pub max_blocks: Option<u32>,
}

impl LightningNode {
    /// Pays an order, as [`Wallet::pay`] does. It waits for the disk. An unknown state is [`Attempt::Pending`].
    pub fn pay_within(&self, order: &Order, limits: SendLimits, is_new: bool) -> Attempt {
        if !is_new {
            return self.reconcile_payment(order, limits);
        }
        self.services.chain.catch_up(self.ldk());
        if self.services.chain.problem().is_some() {
            return Attempt::failed(Problem::NodeUnavailable);
        }
        self.started.lock().insert(order.id);
        self.start_payment(order, limits)
    }

    /// Finds out what has become of an order that LDK may have got before.
    ///
    /// After a kill, LDK may have forgotten a payment that its own record calls pending. If it says
    /// nothing for [`RESUBMIT_TIMEOUT`], the node sends the Lightning invoice again. LDK refuses that if it still
    /// knows the payment, because the identifier is the same. A payment that has failed after a restart
    /// is not sent again: see [`has_started`](Self::has_started).
    fn reconcile_payment(&self, order: &Order, limits: SendLimits) -> Attempt {
        let id = PaymentId(order.id.to_byte_array());
        let is_invoice = Bolt11Invoice::from_str(&order.request).is_ok();
        let payment = match is_invoice {
            true => self.ldk().payment(&id).filter(|it| it.direction == PaymentDirection::Outbound),
            false => {
                let is_for =
                    |payment: &&PaymentDetails| order_id_in_payer_note(payment) == Some(order.id);
                self.ldk().list_payments_with_filter(is_for).pop()
            }
        };
        match payment {
            Some(payment) if payment.status == PaymentStatus::Succeeded => {
                return paid(&payment);
            }
            Some(payment) if payment.status == PaymentStatus::Failed => {
                return match self.has_started(order.id) {
                    true => Attempt::failed(Problem::NoRoute),
                    false => Attempt::Pending,
                };
            }
            _ => {}
        }
        let unresolved_since =
            *self.unresolved_since.lock().entry(order.id).or_insert_with(Instant::now);
        if !is_invoice
            || unresolved_since.elapsed() < RESUBMIT_TIMEOUT
            || self.services.chain.problem().is_some()
        {
            return Attempt::Pending;
        }
        self.unresolved_since.lock().remove(&order.id);
        let sent = self.ldk().remove_payment(&id).map(|()| self.start_payment(order, limits));
        match sent {
            // The resubmission has failed, but the first attempt can still settle. So its failure
            // must not be recorded.
            Ok(Attempt::Ended(_)) => drop(self.ldk().remove_payment(&id)),
            Ok(_) => {}
            Err(error) => tracing::error!(%error, order = %order.id, "a payment stays unknown"),
        }
        Attempt::Pending
    }

    fn start_payment(&self, order: &Order, limits: SendLimits) -> Attempt {
        let default = RouteParametersConfig::default();
        let max_blocks = limits.max_blocks.unwrap_or(default.max_total_cltv_expiry_delta);
        let route = RouteParametersConfig {
            max_total_routing_fee_msat: Some(limits.max_fee.get()),
            max_total_cltv_expiry_delta: max_blocks,
            ..default
        };
        let (node, amount) = (self.ldk(), order.amount.get());
        let started = if let Ok(invoice) = Bolt11Invoice::from_str(&order.request) {
            node.bolt11_payment().send_using_amount(&invoice, amount, Some(route))
        } else if let Ok(offer) = Offer::from_str(&order.request) {
            // The receiver sees the note, and it identifies the order after a restart.
            let note = Some(order.id.to_string());
            node.bolt12_payment().send_using_amount(&offer, amount, None, note, Some(route))
        } else {
            Err(NodeError::InvalidInvoice)
        };
        match started {
            Ok(_) => Attempt::Pending,
            Err(
                error @ (NodeError::PaymentSendingFailed
                | NodeError::InvoiceRequestCreationFailed
                | NodeError::UnsupportedCurrency
                | NodeError::InvalidAmount
                | NodeError::InvalidInvoice
                | NodeError::InvalidOffer),
            ) => {
                tracing::warn!(%error, order = %order.id, "a payment was not sent");
                Attempt::failed(Problem::NoRoute)
            }
            // After other errors, HTLCs may be in flight.
            Err(error) => {
                tracing::error!(%error, order = %order.id, "the state of a payment is unknown");
                Attempt::Pending
            }
        }
    }

    /// Whether this process has started the payment. Only then is a reported failure certain. After
    /// a restart, LDK can report a failure although the HTLC settles on chain after a channel
    /// close.
    pub(crate) fn has_started(&self, order: sha256::Hash) -> bool {
        self.started.lock().contains(&order)
    }

    /// The order of a payment that has ended.
    pub(crate) fn order(&self, id: PaymentId, hash: Option<PaymentHash>) -> Option<sha256::Hash> {
        let offer = self.ldk().payment(&id).as_ref().and_then(order_id_in_payer_note);
        offer.or_else(|| hash.map(|hash| sha256::Hash::from_byte_array(hash.0)))
    }
}

/// The outcome of a successful payment.
fn paid(payment: &PaymentDetails) -> Attempt {
    let preimage = match payment.kind {
        PaymentKind::Bolt11 { preimage, .. } | PaymentKind::Bolt12Offer { preimage, .. } => {
            preimage
        }
        _ => None,
    };
    let fee = Msat::new(payment.fee_paid_msat.unwrap_or_default());
    let preimage = preimage.map(|preimage| preimage.0).unwrap_or_default();
    Attempt::Ended(Outcome::Paid { fee, preimage })
}

/// The id of the order in the payer note of a BOLT 12 payment.
fn order_id_in_payer_note(payment: &PaymentDetails) -> Option<sha256::Hash> {
    match &payment.kind {
        PaymentKind::Bolt12Offer { payer_note: Some(note), .. }
            if payment.direction == PaymentDirection::Outbound =>
        {
            note.0.parse().ok()
        }
        _ => None,
    }
}

/// Why a payment has not arrived.
pub(crate) fn problem(reason: Option<PaymentFailureReason>) -> Problem {
    use PaymentFailureReason as Reason;
    match reason {
        Some(Reason::PaymentExpired | Reason::InvoiceRequestExpired) => Problem::ExpiredInFlight,
        Some(Reason::RecipientRejected | Reason::InvoiceRequestRejected) => Problem::Refused,
        _ => Problem::NoRoute,
    }
}

/// Why a destination cannot be paid.
fn parse_problem(error: &ParseError) -> Problem {
    match error {
        ParseError::WrongNetwork => Problem::OtherNetwork,
        ParseError::InstructionsExpired => Problem::Expired,
        ParseError::HrnResolutionError(reason) => names::problem(reason),
        _ => Problem::NoInvoice,
    }
}
