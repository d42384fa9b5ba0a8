//! Sends the coins of the node's wallet, and follows that transaction.
//!
//! LDK Node broadcasts a transaction once. If the network loses it, the wallet has its coins again,
//! and this module sends them anew. Both transactions spend the same coins, so only one can confirm.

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

pub(crate) const TOO_LITTLE: &str =
    "the money in the Lightning node is less than the fee for sending it";
/// The time between two looks of a running shop.
const LOOK: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_secs(15);
const LONGEST_RETRY: Duration = Duration::from_secs(600);

/// The attempts to send all coins.
pub(crate) struct Sending {
    last: Option<Instant>,
    pause: Duration,
    sent: Vec<Txid>,
}

impl Sending {
    pub(crate) const fn new() -> Self {
        Self { last: None, pause: FIRST_RETRY, sent: Vec::new() }
    }

    /// Whether the wallet would know the last transaction by now.
    pub(crate) fn is_due(&self) -> bool {
        self.last.is_none_or(|last| last.elapsed() >= self.pause)
    }

    /// Whether `listed` lacks the sent transaction. With Bitcoin Core, the node lists it only after the next block.
    pub(crate) fn is_unlisted(&self, listed: &[(Txid, PaymentDetails)]) -> bool {
        !self.sent.is_empty() && !listed.iter().any(|(id, _)| self.sent.contains(id))
    }

    pub(crate) fn send(&mut self, node: &Node, amount: Msat, to: &Address) -> anyhow::Result<()> {
        if self.last.is_some() {
            anstream::println!("The network does not have the transaction. Sending it again.");
            self.pause = (2 * self.pause).min(LONGEST_RETRY);
        }
        let id = match node.onchain_payment().send_all_to_address(to, false, None) {
            Err(NodeError::InsufficientFunds) => anyhow::bail!(TOO_LITTLE),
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
    // A transaction that raises the fee of a close pays nobody. The wallet shows either no amount for it, or no
    // fee, because one input is the channel's.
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

/// Brings the books up to date. They get one of several transactions that wait, and later the confirmed one.
pub(crate) async fn book(
    shop: &Shop,
    node: &LightningNode,
    withdrawals: &[(Txid, PaymentDetails)],
) -> anyhow::Result<()> {
    let (waiting, confirmed): (Vec<_>, Vec<_>) = withdrawals.iter().partition(|(_, it)| {
        matches!(it.kind, PaymentKind::Onchain { status: ConfirmationStatus::Unconfirmed, .. })
    });
    let book = async |(id, payment): &(Txid, PaymentDetails), lost: &[Txid]| {
        let [amount, fee] =
            [payment.amount_msat, payment.fee_paid_msat].map(|it| Msat::new(it.unwrap_or(0)));
        shop.book_withdrawal(*id, amount, fee, node.balance().total, lost).await
    };
    for sent @ (id, _) in &confirmed {
        if !shop.has_withdrawal(*id)? {
            book(sent, &waiting.iter().map(|(id, _)| *id).collect::<Vec<_>>()).await?;
        }
    }
    let confirmed_at = confirmed.iter().map(|(_, it)| it.latest_update_timestamp).max();
    let (mut is_booked, mut new) = (false, None);
    for sent @ (id, payment) in waiting {
        if shop.has_withdrawal(*id)? {
            is_booked = true;
        } else if Some(payment.latest_update_timestamp) <= confirmed_at {
            // Another transaction has spent its coins. If not, the wallet adds it again.
            node.ldk().remove_payment(&payment.id)?;
        } else {
            new = Some(sent);
        }
    }
    // A wallet with coins may have got them back from this transaction.
    let has_left = node.ldk().list_balances().spendable_onchain_balance_sats == 0;
    match new.filter(|_| has_left && !is_booked) {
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
        tokio::time::sleep(LOOK).await;
    }
}
