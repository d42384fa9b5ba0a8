//! Closes the channels of a node: cooperatively if the peer answers, and otherwise by force.
//!
//! A force close costs more, and locks the funds for `to_self_delay` blocks. So it needs `--force`,
//! or a week of waiting.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use bitcoin::secp256k1::PublicKey;
use warpline_lightning::ldk_node::{ChannelDetails, Node};

/// The time that a peer gets to connect after the start of the node.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const COOPERATIVE_CLOSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of blocks after which the command waits no longer for a peer: a week.
const MAX_WAIT_BLOCKS: u32 = 1_008;

/// The closing of all channels, from the start of the command.
pub(super) struct ChannelCloser {
    is_forced: bool,
    started_at: Instant,
    first_height: u32,
    /// The unresponsive peers that were reported to the merchant already.
    reported: HashSet<PublicKey>,
}

impl ChannelCloser {
    /// `height` is that of the newest block.
    pub(super) fn new(is_forced: bool, height: u32) -> Self {
        Self {
            is_forced,
            started_at: Instant::now(),
            first_height: height,
            reported: HashSet::new(),
        }
    }

    /// Takes the next step for each channel.
    pub(super) fn step(&mut self, node: &Node) -> anyhow::Result<()> {
        let peers = node.list_peers();
        let blocks = node.status().current_best_block.height.saturating_sub(self.first_height);
        for channel in node.list_channels() {
            let (id, peer) = (channel.user_channel_id, channel.counterparty_node_id);
            if channel.is_usable {
                // LDK refuses while it persists the channel. The next step retries.
                let _ = node.close_channel(&id, peer);
            }
            let is_connected = peers.iter().any(|it| it.node_id == peer && it.is_connected);
            let (timeout, cause) = match is_connected {
                true => (COOPERATIVE_CLOSE_TIMEOUT, "has not agreed to close its channel"),
                false => (
                    RECONNECT_TIMEOUT,
                    "is not connected, so its channel cannot be closed by agreement",
                ),
            };
            if self.started_at.elapsed() < timeout {
                continue;
            }
            if self.is_forced || blocks >= MAX_WAIT_BLOCKS {
                force_close(node, &channel, cause)?;
            } else if self.reported.insert(peer) {
                anstream::println!(
                    "The peer {peer} {cause}. `till withdraw --force` closes it without the peer. Otherwise, this \
                     command waits for {MAX_WAIT_BLOCKS} blocks, about a week, before it does the same."
                );
            }
        }
        Ok(())
    }
}

fn force_close(node: &Node, channel: &ChannelDetails, cause: &str) -> anyhow::Result<()> {
    let peer = channel.counterparty_node_id;
    let reason = "the merchant withdraws all money".to_owned();
    node.force_close_channel(&channel.user_channel_id, peer, Some(reason))?;
    let delay = channel.force_close_spend_delay.unwrap_or_default();
    anstream::println!(
        "The peer {peer} {cause}. Closing it by force: the money is free {delay} blocks after the close. Keep the \
         shop's folder until the money is in your wallet, because the seed phrase cannot recover it."
    );
    if node.list_balances().total_onchain_balance_sats == 0 {
        anstream::println!(
            "The node has no coins to raise the fee of this close. If it gets no block, interrupt this command, add \
             coins with `till reserve`, and start it again."
        );
    }
    Ok(())
}
