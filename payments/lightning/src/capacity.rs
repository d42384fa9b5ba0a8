//! How much the channels of a node can receive.

use ldk_node::ChannelDetails;
use warpline_money::Msat;

/// What one channel can receive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// All payments together.
    free: Msat,
    /// One payment. The limit was agreed when the channel was opened.
    largest: Msat,
}

impl Room {
    /// The rooms of the channels that can be used now.
    pub(crate) fn of(channels: &[ChannelDetails]) -> Vec<Self> {
        let room = |it: &ChannelDetails| Self {
            // The other side keeps a part of the channel for fees.
            free: Msat::new(it.inbound_capacity_msat / 20 * 19),
            largest: Msat::new(it.inbound_htlc_maximum_msat.unwrap_or(u64::MAX)),
        };
        channels.iter().filter(|it| it.is_usable).map(room).collect()
    }

    fn takes(self, amount: Msat) -> bool {
        amount <= self.free.min(self.largest)
    }
}

/// Whether a payment of `amount` arrives even if all `promised` ones come first. Most payers use one
/// path, so each payment must fit into one channel.
pub(crate) fn fits(rooms: &[Room], mut promised: Vec<Msat>, amount: Msat) -> bool {
    let total = promised.iter().copied().sum::<Msat>().plus(amount);
    if rooms.iter().any(|room| room.takes(amount) && total <= room.free) {
        return true;
    }
    let mut rooms = rooms.to_vec();
    promised.sort_unstable_by(|a, b| b.cmp(a));
    for payment in promised {
        let fitting = rooms.iter_mut().filter(|room| room.takes(payment));
        if let Some(room) = fitting.min_by_key(|room| room.free) {
            room.free = room.free.minus(payment);
        }
    }
    rooms.iter().any(|room| room.takes(amount))
}

/// The largest payment that can arrive at all: in parts, and with every peer online. `None` if no
/// channel is open yet.
pub(crate) fn ceiling(channels: &[ChannelDetails]) -> Option<Msat> {
    let largest = |it: &ChannelDetails| {
        Msat::new(it.inbound_capacity_msat.min(it.inbound_htlc_maximum_msat.unwrap_or(u64::MAX)))
    };
    channels.iter().filter(|it| it.is_channel_ready).map(largest).reduce(Msat::plus)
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
        for (rooms, promised, amount, expected) in table {
            let room = |&(free, most): &(u64, u64)| Room {
                free: Msat::new(free),
                largest: Msat::new(most),
            };
            let rooms: Vec<_> = rooms.iter().map(room).collect();
            let promised = promised.iter().copied().map(Msat::new).collect();
            assert_eq!(
                fits(&rooms, promised, Msat::new(amount)),
                expected,
                "{amount} in {rooms:?}"
            );
        }
    }
}
