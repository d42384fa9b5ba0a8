//! Closed channels: their timelocked balances, and the HTLCs that may still resolve on chain.

use ldk_node::{
    LightningBalance, Node,
    lightning::{io::ErrorKind, types::payment::PaymentHash, util::persist::KVStoreSync},
};

use crate::store::LdkStore;

const NAMESPACE: &str = "closes";
const LAST_CLOSE_HEIGHT_KEY: &str = "height";
/// All HTLCs of a closed channel count as resolved after this many blocks: four weeks.
const HTLC_RESOLUTION_BLOCKS: u32 = 4_032;

/// The balances of closed channels that are not spendable yet: the satoshis, and the height at
/// which they mature, if known.
fn pending_balances(node: &Node) -> Vec<(u64, Option<u32>)> {
    use LightningBalance as B;
    let (balances, open) = (node.list_balances().lightning_balances, node.list_channels());
    let parts = balances.into_iter().map(|it| match it {
        B::ClaimableAwaitingConfirmations {
            channel_id,
            amount_satoshis,
            confirmation_height,
            ..
        } => (channel_id, amount_satoshis, Some(confirmation_height)),
        B::MaybePreimageClaimableHTLC { channel_id, .. } => (channel_id, 0, None),
        B::ClaimableOnChannelClose { channel_id, amount_satoshis, .. }
        | B::ContentiousClaimable { channel_id, amount_satoshis, .. }
        | B::MaybeTimeoutClaimableHTLC { channel_id, amount_satoshis, .. }
        | B::CounterpartyRevokedOutputClaimable { channel_id, amount_satoshis, .. } => {
            (channel_id, amount_satoshis, None)
        }
    });
    parts
        .filter(|(id, ..)| open.iter().all(|it| it.channel_id != *id))
        .map(|(_, sat, height)| (sat, height))
        .collect()
}

pub(crate) fn warning(node: &Node) -> Option<String> {
    let (pending_balances, tip) = (pending_balances(node), node.status().current_best_block.height);
    let when =
        match pending_balances.iter().map(|it| it.1).max_by_key(|it| it.unwrap_or(u32::MAX))? {
            Some(height) => format!("in {} blocks", height.saturating_sub(tip).max(1)),
            None => "after the close is confirmed, within two weeks".to_owned(),
        };
    let sat: u64 = pending_balances.iter().map(|it| it.0).sum();
    Some(format!(
        "A Lightning channel has closed: its {sat} sat are free {when}. Keep the shop running, and then use `till withdraw`."
    ))
}

pub(crate) fn record_close(ldk_store: &LdkStore, node: &Node) {
    if let Err(error) = ldk_store.write(
        NAMESPACE,
        "",
        LAST_CLOSE_HEIGHT_KEY,
        node.status().current_best_block.height.to_be_bytes().to_vec(),
    ) {
        tracing::error!(%error, "cannot record the close of a channel");
    }
}

/// Whether a payment that LDK reports as failed may settle, or has settled, on chain after a
/// channel close.
///
/// A retry of such a payment could pay twice. So an unreadable record of the last close also gives
/// `true`.
pub(crate) fn htlc_may_resolve_on_chain(
    ldk_store: &LdkStore,
    node: &Node,
    hash: Option<PaymentHash>,
) -> bool {
    let is_old = |bytes| {
        node.status().current_best_block.height
            > u32::from_be_bytes(bytes).saturating_add(HTLC_RESOLUTION_BLOCKS)
    };
    let has_recent_close = match ldk_store.read(NAMESPACE, "", LAST_CLOSE_HEIGHT_KEY) {
        Ok(height) => !height.try_into().is_ok_and(is_old),
        Err(error) => error.kind() != ErrorKind::NotFound,
    };
    let balances = node.list_balances();
    let is_payment_htlc = |it: &_| matches!(it, LightningBalance::MaybeTimeoutClaimableHTLC { payment_hash, .. } if Some(*payment_hash) == hash);
    has_recent_close
        || !pending_balances(node).is_empty()
        || !balances.pending_balances_from_channel_closures.is_empty()
        || balances.lightning_balances.iter().any(is_payment_htlc)
}
