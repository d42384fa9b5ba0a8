//! Which accepted peg-outs a sweep pays, from version 3 of a peg on (ADR 0074).
//!
//! A sweep passes over peg-outs that cannot bear its fee, and a later sweep pays them. Its anchor then names the paid
//! positions of the queue: the first in 8 bytes, and a bit for it and each of the next 127, both big-endian. A sweep
//! without names pays the oldest unpaid ones.

use bitcoin::{FeeRate, Transaction, Weight};

use crate::{
    acceptance::{lone_fee, output_weight},
    custody::Peg,
    policy::Policy,
    rules::Refusal,
    sweep::{Anchor, FeeSplit, NAMES_BYTES, PegOut, Sweep, fee_at},
};

/// The peg-outs of a sweep lie within this many positions.
const WINDOW: u64 = u128::BITS as u64;

impl Peg {
    /// Returns a peg whose sweeps can choose among these unpaid peg-outs, which come with ascending positions.
    #[doc(hidden)]
    #[must_use]
    pub fn with_queue(mut self, queue: Vec<(u64, PegOut)>) -> Self {
        self.queue = queue.into();
        self
    }

    /// The positions that a sweep names, in the order of its outputs. Empty if it pays the oldest unpaid peg-outs.
    #[doc(hidden)]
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

    /// The bytes with which an anchor names these peg-outs.
    pub(crate) fn names(&self, peg_outs: &[PegOut]) -> Vec<u8> {
        let positions = self.positions(peg_outs).filter(|_| self.has_version_3).unwrap_or_default();
        if positions.iter().zip(self.queue.iter()).all(|(paid, (oldest, _))| paid == oldest) {
            return Vec::new();
        }
        let bits: u128 = positions.iter().map(|it| 1 << (it - positions[0])).sum();
        [&positions[0].to_be_bytes()[..], &bits.to_be_bytes()].concat()
    }

    /// The earliest positions in one window that have these peg-outs. Equal peg-outs can stand for each other.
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
    /// Checks that the chain has accepted the peg-outs, and that the sweep passes over none that pays for a sweep alone.
    pub(crate) fn check_choice(&self, peg_outs: &[PegOut]) -> Result<(), Refusal> {
        let unknown = || {
            let index =
                peg_outs.iter().position(|it| !self.facts.peg_outs.contains(it)).unwrap_or(0);
            Refusal::UnknownPegOut { index, found: peg_outs[index].clone() }
        };
        let paid = self.peg.positions(peg_outs).ok_or_else(unknown)?;
        let (end, pays_alone) =
            (paid.first().map_or(u64::MAX, |it| it + WINDOW), self.pays_alone());
        let passed = self
            .peg
            .queue
            .iter()
            .find(|(at, it)| *at < end && !paid.contains(at) && pays_alone(it));
        // Without cover, no peg-out can be paid, and a refill must still come in.
        let is_due = |it: &PegOut| {
            self.can_pay(&Sweep { peg_outs: vec![it.clone()], ..self.empty(self.fee_rate()) })
        };
        match passed.filter(|(_, it)| !self.is_urgent() && is_due(it)) {
            Some((at, it)) => Err(Refusal::MissingPegOut {
                index: paid.partition_point(|it| it < at),
                expected: it.clone(),
            }),
            None => Ok(()),
        }
    }

    /// The lists of peg-outs that a proposer tries for `rate`, best first. The reserve can help those with the oldest one.
    pub(crate) fn choices(&self, rate: FeeRate) -> Vec<Vec<PegOut>> {
        let (queue, pays_alone) = (&self.peg.queue, self.pays_alone());
        let (Some((_, oldest)), Some((last, _)), true) =
            (queue.first(), queue.last(), self.peg.has_version_3)
        else {
            return vec![self.facts.due().to_vec()];
        };
        let newest = queue.partition_point(|it| last - it.0 >= WINDOW);
        let start = queue.iter().position(|it| pays_alone(&it.1)).unwrap_or(newest);
        let window = |start| self.peg.window(start).map(|it| it.1.clone()).collect::<Vec<_>>();
        let mut choices = vec![window(0)];
        for rate in [rate.min(self.fee_rate()), rate] {
            let others = self.bearing(window(0).split_off(1), rate);
            choices.push([std::slice::from_ref(oldest), &others].concat());
            choices.extend([others, self.bearing(window(start), rate)]);
        }
        choices.retain(|it| !it.is_empty());
        choices.dedup();
        choices
    }

    /// The largest part of `peg_outs` in which each bears its share of the fee, or must be paid anyway.
    fn bearing(&self, mut peg_outs: Vec<PegOut>, rate: FeeRate) -> Vec<PegOut> {
        let pays_alone = self.pays_alone();
        loop {
            let payments = Sweep { peg_outs: peg_outs.clone(), ..self.empty(rate) }.payments();
            let weight = self.named_weight() + payments.iter().map(bitcoin::TxOut::weight).sum();
            let split = FeeSplit::new(self.peg, fee_at(rate, weight), 0, &payments);
            peg_outs
                .retain(|it| pays_alone(it) || split.part(output_weight(&it.script)) <= it.max_fee);
            if peg_outs.len() == payments.len() {
                return peg_outs;
            }
        }
    }

    fn pays_alone(&self) -> impl Fn(&PegOut) -> bool {
        let (rate, empty) = (self.fee_rate(), self.named_weight());
        move |it| it.max_fee >= lone_fee(rate, empty, &it.script)
    }

    /// The weight of a sweep without payments, but with names if this peg has them.
    pub(crate) fn named_weight(&self) -> Weight {
        self.empty_weight()
            + Weight::from_non_witness_data_size(if self.peg.has_version_3 {
                NAMES_BYTES as u64
            } else {
                0
            })
    }
}
