//! The inbound liquidity of a node's channels.

use ldk_node::ChannelDetails;
use warpline_money::Msat;

/// The inbound liquidity of one channel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InboundCapacity {
    /// The limit for all payments together.
    free: Msat,
    /// The limit for one HTLC, agreed when the channel was opened.
    htlc_maximum: Msat,
}

impl InboundCapacity {
    /// The capacities of the usable channels.
    pub(crate) fn of(channels: &[ChannelDetails]) -> Vec<Self> {
        let capacity = |it: &ChannelDetails| Self {
            // Leave a margin of 5%, because the counterparty needs a part of its balance for fees.
            free: Msat::new(it.inbound_capacity_msat / 20 * 19),
            htlc_maximum: Msat::new(it.inbound_htlc_maximum_msat.unwrap_or(u64::MAX)),
        };
        channels.iter().filter(|it| it.is_usable).map(capacity).collect()
    }

    fn can_receive(self, amount: Msat) -> bool {
        amount <= self.free.min(self.htlc_maximum)
    }
}

/// Whether a payment of `amount` arrives even if all `reserved` ones come first. Most payers use one
/// path, so each payment must fit into one channel.
pub(crate) fn fits(capacities: &[InboundCapacity], mut reserved: Vec<Msat>, amount: Msat) -> bool {
    let total = reserved.iter().copied().sum::<Msat>().plus(amount);
    if capacities.iter().any(|capacity| capacity.can_receive(amount) && total <= capacity.free) {
        return true;
    }
    let mut capacities = capacities.to_vec();
    reserved.sort_unstable_by(|a, b| b.cmp(a));
    for payment in reserved {
        let fitting = capacities.iter_mut().filter(|capacity| capacity.can_receive(payment));
        if let Some(capacity) = fitting.min_by_key(|capacity| capacity.free) {
            capacity.free = capacity.free.minus(payment);
        }
    }
    capacities.iter().any(|capacity| capacity.can_receive(amount))
}

/// The largest multi-path payment that can arrive if every peer is online. `None` if no channel is
/// ready.
pub(crate) fn max_receivable(channels: &[ChannelDetails]) -> Option<Msat> {
    let htlc_maximum = |it: &ChannelDetails| {
        Msat::new(it.inbound_capacity_msat.min(it.inbound_htlc_maximum_msat.unwrap_or(u64::MAX)))
    };
    channels.iter().filter(|it| it.is_channel_ready).map(htlc_maximum).reduce(Msat::plus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_invoices_share_all_channels_and_each_needs_one() {
        let table = [
            (&[][..], &[][..], 1, false),
            (&[(100, 100)], &[60], 40, true),
            (&[(100, 100)], &[60], 41, false),
            (&[(100, 100), (70, 70)], &[60], 100, true),
            (&[(100, 100), (70, 70)], &[], 101, false),
            (&[(1_000, 100)], &[100, 100], 100, true),
            (&[(1_000, 100)], &[], 150, false),
        ];
        for (capacities, reserved, amount, expected) in table {
            let capacity = |&(free, maximum): &(u64, u64)| InboundCapacity {
                free: Msat::new(free),
                htlc_maximum: Msat::new(maximum),
            };
            let capacities: Vec<_> = capacities.iter().map(capacity).collect();
            let reserved = reserved.iter().copied().map(Msat::new).collect();
            assert_eq!(
                fits(&capacities, reserved, Msat::new(amount)),
                expected,
                "{amount} in {capacities:?}"
            );
        }
    }
}
