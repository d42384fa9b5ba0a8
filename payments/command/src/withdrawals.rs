//! Sweeps the node's on-chain wallet to the merchant, and books that transaction.
//!
//! LDK Node broadcasts a transaction once. If the mempool drops it, its UTXOs are spendable again,
//! and this module sends another. Both spend the same UTXOs, so only one can confirm.

use std::time::{Duration, Instant};

use bitcoin::{Address, Txid};
use warpline_lightning::{
    LightningNode,
    ldk_node::{
        Node, NodeError,
        payment::{
            ConfirmationStatus, PaymentDetails, PaymentDirection, PaymentKind, PaymentStatus,
        },
    },
};
use warpline_money::Msat;
use warpline_till::{Shop, Wallet as _};

pub(crate) const BELOW_FEE_ERROR: &str =
    "the money in the Lightning node is less than the fee for sending it";
const POLL_INTERVAL: Duration = Duration::from_secs(30);
const INITIAL_BACKOFF: Duration = Duration::from_secs(15);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// Sends the wallet's whole balance, and retries with backoff.
pub(crate) struct Sweeper {
    last: Option<Instant>,
    backoff: Duration,
    sent: Vec<Txid>,
}

impl Sweeper {
    pub(crate) const fn new() -> Self {
        Self { last: None, backoff: INITIAL_BACKOFF, sent: Vec::new() }
    }

    /// Whether a sweep may be sent: there was none yet, or the wallet has had enough time to see
    /// the last one.
    pub(crate) fn is_due(&self) -> bool {
        self.last.is_none_or(|last| last.elapsed() >= self.backoff)
    }

    /// Whether `listed` lacks the sent transaction. With Bitcoin Core, the node lists it only after the next block.
    pub(crate) fn is_unlisted(&self, listed: &[(Txid, PaymentDetails)]) -> bool {
        !self.sent.is_empty() && !listed.iter().any(|(id, _)| self.sent.contains(id))
    }

    pub(crate) fn send(&mut self, node: &Node, amount: Msat, to: &Address) -> anyhow::Result<()> {
        if self.last.is_some() {
            anstream::println!("The network does not have the transaction. Sending it again.");
            self.backoff = warpline_http::backoff(self.backoff, 1, MAX_BACKOFF);
        }
        let id = match node.onchain_payment().send_all_to_address(to, false, None) {
            Err(NodeError::InsufficientFunds) => anyhow::bail!(BELOW_FEE_ERROR),
            sent => sent?,
        };
        anstream::println!("{amount}, less the fee, are on their way to {to}: transaction {id}");
        self.last = Some(Instant::now());
        self.sent.push(id);
        Ok(())
    }
}

/// The transactions with which the node has paid the merchant.
pub(crate) fn list(node: &Node) -> Vec<(Txid, PaymentDetails)> {
    // Skip the CPFP transactions of force closes. The wallet shows no amount for them, or no fee,
    // because the anchor input is not its own.
    let payments = node.list_payments_with_filter(|it| {
        let sums = [it.amount_msat, it.fee_paid_msat];
        it.direction == PaymentDirection::Outbound && sums.iter().all(|sum| *sum > Some(0))
    });
    let with_id = |payment: PaymentDetails| match payment.kind {
        PaymentKind::Onchain { txid, .. } => Some((txid, payment)),
        _ => None,
    };
    payments.into_iter().filter_map(with_id).collect()
}

/// Whether a withdrawal needs more blocks.
pub(crate) fn is_waiting(withdrawals: &[(Txid, PaymentDetails)]) -> bool {
    withdrawals.iter().any(|(_, it)| it.status != PaymentStatus::Succeeded)
}

/// Updates the ledger. It books one of several conflicting unconfirmed sweeps, and later replaces
/// it by the confirmed one.
pub(crate) async fn book(
    shop: &Shop,
    node: &LightningNode,
    withdrawals: &[(Txid, PaymentDetails)],
) -> anyhow::Result<()> {
    let (unconfirmed, confirmed): (Vec<_>, Vec<_>) = withdrawals.iter().partition(|(_, it)| {
        matches!(it.kind, PaymentKind::Onchain { status: ConfirmationStatus::Unconfirmed, .. })
    });
    let book = async |(id, payment): &(Txid, PaymentDetails), replaced: &[Txid]| {
        let [amount, fee] =
            [payment.amount_msat, payment.fee_paid_msat].map(|it| Msat::new(it.unwrap_or(0)));
        shop.book_withdrawal(*id, amount, fee, node.balance().total, replaced).await
    };
    for sent @ (id, _) in &confirmed {
        if !shop.has_withdrawal(*id)? {
            book(sent, &unconfirmed.iter().map(|(id, _)| *id).collect::<Vec<_>>()).await?;
        }
    }
    let confirmed_at = confirmed.iter().map(|(_, it)| it.latest_update_timestamp).max();
    let (mut is_booked, mut new) = (false, None);
    for sent @ (id, payment) in unconfirmed {
        if shop.has_withdrawal(*id)? {
            is_booked = true;
        } else if Some(payment.latest_update_timestamp) <= confirmed_at {
            // This sweep is no newer than a confirmed one, which has probably replaced it. If it is
            // still valid, the next sync adds it again.
            node.ldk().remove_payment(&payment.id)?;
        } else {
            new = Some(sent);
        }
    }
    // A spendable balance can mean that the mempool has dropped this transaction.
    let is_drained = node.ldk().list_balances().spendable_onchain_balance_sats == 0;
    match new.filter(|_| is_drained && !is_booked) {
        Some(sent) => Ok(book(sent, &[]).await?),
        None => Ok(()),
    }
}

/// Books the transactions of an interrupted `till withdraw` while the shop runs.
pub(crate) async fn follow(shop: Shop, node: LightningNode) {
    let mut booked = Vec::new();
    loop {
        let sent = list(node.ldk());
        if sent != booked {
            match book(&shop, &node, &sent).await {
                Ok(()) => booked = sent,
                Err(error) => tracing::error!(%error, "the books lack a withdrawal"),
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
