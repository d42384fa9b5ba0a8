//! Which accepted [peg-outs](crate::PegOut) a [sweep](crate::Sweep) pays, from version 3 of a peg
//! on (`docs/design/peg.md`).
//!
//! A sweep skips peg-outs that cannot afford their fee share, and a later sweep pays them. The
//! output with its [anchor](crate::Anchor) then lists the paid queue positions: the first in 8
//! bytes, and a 128-bit bitmap that starts there, both big-endian. A sweep without a bitmap pays
//! the oldest unpaid peg-outs.

use bitcoin::{FeeRate, Transaction, Weight};

use crate::{
    acceptance::{lone_fee, output_weight},
    custody::Peg,
    policy::Policy,
    rules::Refusal,
    sweep::{Anchor, BITMAP_BYTES, FeeSplit, PegOut, Sweep, fee_at},
};

/// The peg-outs of a sweep lie within this many positions.
const WINDOW: u64 = u128::BITS as u64;

impl Peg {
    /// Returns a peg whose sweeps can choose among these unpaid peg-outs, which come with ascending positions.
    #[must_use]
    pub fn with_queue(mut self, queue: Vec<(u64, PegOut)>) -> Self {
        self.queue = queue.into();
        self
    }

    /// The queue positions in a sweep's bitmap, in the order of its outputs. Empty if it pays the
    /// oldest unpaid peg-outs.
    pub fn named_by(transaction: &Transaction) -> Vec<u64> {
        let read = || {
            let (first, bits) =
                Anchor::read(&transaction.output.get(1)?.script_pubkey)?.2.split_first_chunk()?;
            Some((u64::from_be_bytes(*first), u128::from_be_bytes(bits.try_into().ok()?)))
        };
        let (first, bits) = read().unwrap_or_default();
        (0..WINDOW)
            .filter(|at| bits >> at & 1 == 1)
            .filter_map(|at| first.checked_add(at))
            .collect()
    }

    /// Encodes the queue positions of `peg_outs` for the anchor. Empty if they are the oldest ones.
    pub(crate) fn paid_bitmap(&self, peg_outs: &[PegOut]) -> Vec<u8> {
        let positions =
            self.positions(peg_outs).filter(|_| self.rules.skips_peg_outs).unwrap_or_default();
        if positions.iter().zip(self.queue.iter()).all(|(paid, (oldest, _))| paid == oldest) {
            return Vec::new();
        }
        let bits: u128 = positions.iter().map(|it| 1 << (it - positions[0])).sum();
        [&positions[0].to_be_bytes()[..], &bits.to_be_bytes()].concat()
    }

    /// The earliest queue positions of `peg_outs` within one window. Equal peg-outs are
    /// interchangeable.
    fn positions(&self, peg_outs: &[PegOut]) -> Option<Vec<u64>> {
        let Some(first) = peg_outs.first() else { return Some(Vec::new()) };
        (0..self.queue.len()).filter(|start| self.queue[*start].1 == *first).find_map(|start| {
            let mut window = self.window(start);
            peg_outs.iter().map(|wanted| Some(window.find(|it| it.1 == *wanted)?.0)).collect()
        })
    }

    fn window(&self, start: usize) -> impl Iterator<Item = &(u64, PegOut)> {
        self.queue[start..].iter().take_while(move |it| it.0 - self.queue[start].0 < WINDOW)
    }
}

impl Policy<'_> {
    /// Checks that the chain has accepted the peg-outs, and that the sweep skips none whose
    /// `max_fee` covers a whole sweep. Otherwise, a proposer could censor a withdrawal.
    pub(crate) fn check_peg_out_selection(&self, peg_outs: &[PegOut]) -> Result<(), Refusal> {
        let unknown = || {
            let index =
                peg_outs.iter().position(|it| !self.facts.peg_outs.contains(it)).unwrap_or(0);
            Refusal::UnknownPegOut { index, found: peg_outs[index].clone() }
        };
        let paid = self.peg.positions(peg_outs).ok_or_else(unknown)?;
        let (end, covers_whole_fee) =
            (paid.first().map_or(u64::MAX, |it| it + WINDOW), self.covers_whole_fee());
        let skipped = self
            .peg
            .queue
            .iter()
            .find(|(at, it)| *at < end && !paid.contains(at) && covers_whole_fee(it));
        // An insolvent treasury can pay no peg-out, and must still take in a refill of the reserve.
        let is_due = |it: &PegOut| {
            self.can_pay(&Sweep { peg_outs: vec![it.clone()], ..self.empty_sweep(self.fee_rate()) })
        };
        match skipped.filter(|(_, it)| !self.is_urgent() && is_due(it)) {
            Some((at, it)) => Err(Refusal::MissingPegOut {
                index: paid.partition_point(|it| it < at),
                expected: it.clone(),
            }),
            None => Ok(()),
        }
    }

    /// The sets of peg-outs that a proposer tries at `rate`, best first. The reserve subsidises
    /// only sets that contain the oldest peg-out.
    pub(crate) fn candidate_selections(&self, rate: FeeRate) -> Vec<Vec<PegOut>> {
        let (queue, covers_whole_fee) = (&self.peg.queue, self.covers_whole_fee());
        let (Some((_, oldest)), Some((last, _)), true) =
            (queue.first(), queue.last(), self.peg.rules.skips_peg_outs)
        else {
            return vec![self.facts.due_peg_outs().to_vec()];
        };
        let newest = queue.partition_point(|it| last - it.0 >= WINDOW);
        let start = queue.iter().position(|it| covers_whole_fee(&it.1)).unwrap_or(newest);
        let window = |start| self.peg.window(start).map(|it| it.1.clone()).collect::<Vec<_>>();
        let mut choices = vec![window(0)];
        for rate in [rate.min(self.fee_rate()), rate] {
            let others = self.retain_affordable(window(0).split_off(1), rate);
            choices.push([std::slice::from_ref(oldest), &others].concat());
            choices.extend([others, self.retain_affordable(window(start), rate)]);
        }
        choices.retain(|it| !it.is_empty());
        choices.dedup();
        choices
    }

    /// Removes peg-outs until each remaining one can afford its fee share, or must not be skipped.
    fn retain_affordable(&self, mut peg_outs: Vec<PegOut>, rate: FeeRate) -> Vec<PegOut> {
        let covers_whole_fee = self.covers_whole_fee();
        loop {
            let payments =
                Sweep { peg_outs: peg_outs.clone(), ..self.empty_sweep(rate) }.payments();
            let weight =
                self.empty_weight_with_bitmap() + payments.iter().map(bitcoin::TxOut::weight).sum();
            let split = FeeSplit::new(self.peg, fee_at(rate, weight), 0, &payments);
            peg_outs.retain(|it| {
                covers_whole_fee(it) || split.share(output_weight(&it.script)) <= it.max_fee
            });
            if peg_outs.len() == payments.len() {
                return peg_outs;
            }
        }
    }

    /// A test of whether a peg-out's `max_fee` pays for a sweep with no other payment.
    fn covers_whole_fee(&self) -> impl Fn(&PegOut) -> bool {
        let (rate, empty) = (self.fee_rate(), self.empty_weight_with_bitmap());
        move |it| it.max_fee >= lone_fee(rate, empty, &it.script)
    }

    /// The weight of a sweep without payments, plus that of the bitmap from version 3 on.
    pub(crate) fn empty_weight_with_bitmap(&self) -> Weight {
        self.empty_weight()
            + Weight::from_non_witness_data_size(if self.peg.rules.skips_peg_outs {
                BITMAP_BYTES as u64
            } else {
                0
            })
    }
}
