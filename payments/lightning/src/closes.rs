//! What closed channels mean for the merchant, and for the payments that were under way.

use ldk_node::{
    LightningBalance, Node,
    lightning::{io::ErrorKind, types::payment::PaymentHash, util::persist::KVStoreSync},
};

use crate::store::LdkStore;

const NAMESPACE: &str = "closes";
const LAST: &str = "height";
/// No payment stays under way for this many blocks after a close: four weeks.
const DOUBT_BLOCKS: u32 = 4_032;

/// The money of closed channels that is not free yet: the satoshis, and the height from which they are, if that is known.
fn locked(node: &Node) -> Vec<(u64, Option<u32>)> {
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
    let (locked, tip) = (locked(node), node.status().current_best_block.height);
    let when = match locked.iter().map(|it| it.1).max_by_key(|it| it.unwrap_or(u32::MAX))? {
        Some(height) => format!("in {} blocks", height.saturating_sub(tip).max(1)),
        None => "after the close is confirmed, within two weeks".to_owned(),
    };
    let sat: u64 = locked.iter().map(|it| it.0).sum();
    Some(format!(
        "A Lightning channel has closed: its {sat} sat are free {when}. Keep the shop running, and then use `till withdraw`."
    ))
}

pub(crate) fn note(data: &LdkStore, node: &Node) {
    if let Err(error) = data.write(
        NAMESPACE,
        "",
        LAST,
        node.status().current_best_block.height.to_be_bytes().to_vec(),
    ) {
        tracing::error!(%error, "cannot record the close of a channel");
    }
}

/// Whether a failed payment can still arrive, or has arrived, through a channel that was closed with it.
pub(crate) fn may_hide(data: &LdkStore, node: &Node, hash: Option<PaymentHash>) -> bool {
    let is_old = |bytes| {
        node.status().current_best_block.height
            > u32::from_be_bytes(bytes).saturating_add(DOUBT_BLOCKS)
    };
    let has_recent_close = match data.read(NAMESPACE, "", LAST) {
        Ok(height) => !height.try_into().is_ok_and(is_old),
        Err(error) => error.kind() != ErrorKind::NotFound,
    };
    let balances = node.list_balances();
    let carries = |it: &_| matches!(it, LightningBalance::MaybeTimeoutClaimableHTLC { payment_hash, .. } if Some(*payment_hash) == hash);
    has_recent_close
        || !locked(node).is_empty()
        || !balances.pending_balances_from_channel_closures.is_empty()
        || balances.lightning_balances.iter().any(carries)
}
