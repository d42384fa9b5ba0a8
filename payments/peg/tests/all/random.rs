//! Random peg-ins, peg-outs, sweeps and reorganisations on a simulated ledger.
//!
//! After each event, the ledger is read again from its first block. So all credits depend on Bitcoin
//! alone.

use std::collections::HashMap;

use bitcoin::{
    Amount, OutPoint, ScriptBuf, Sequence, Transaction, TxIn, TxOut, Txid, Witness,
    absolute::LockTime, transaction::Version,
};
use proptest::{collection::vec, prelude::*};
use warpline_peg::{
    Coin, Credit, Facts, Limits, Peg, PegIn, PegOut, Refusal, Settlement, Sweep, Terms, Treasury,
};

use crate::members::{anchor, facts, judge, peg, sat_per_vb, sign, terms, wallet};

/// The number of blocks after which the chain makes credits.
const FINAL_BLOCKS: usize = 6;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A user pays to the address for an account; account 0 is the reserve.
    PegIn { account: u8, sat: u64 },
    /// A user gives back some percent of the coins in circulation.
    PegOut { percent: u64, max_fee: u64 },
    /// The operators sign a sweep, which may compete with earlier ones.
    Sweep { sat_per_vb: u64, peg_ins: usize },
    /// A block contains the waiting payments, and a sweep if one is possible: the newest, or an old one.
    Block { newest: bool },
    /// Other blocks replace the newest ones. The first payment that they contained may have been spent
    /// elsewhere.
    Reorganisation { blocks: usize, forget: bool },
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => (0..4_u8, 20_000..5_000_000_u64)
            .prop_map(|(account, sat)| Event::PegIn { account, sat }),
        3 => (1..=100_u64, 0..5_000_u64)
            .prop_map(|(percent, max_fee)| Event::PegOut { percent, max_fee }),
        4 => (1..30_u64, 0..4_usize)
            .prop_map(|(sat_per_vb, peg_ins)| Event::Sweep { sat_per_vb, peg_ins }),
        8 => any::<bool>().prop_map(|newest| Event::Block { newest }),
        1 => (1..FINAL_BLOCKS, any::<bool>())
            .prop_map(|(blocks, forget)| Event::Reorganisation { blocks, forget }),
    ]
}

struct World {
    peg: Peg,
    first: Treasury,
    blocks: Vec<Vec<Transaction>>,
    /// Payments that wait for a block.
    waiting: Vec<Transaction>,
    /// All signed sweeps. They can be sent at any time.
    sweeps: Vec<Transaction>,
    terms: HashMap<OutPoint, Terms>,
    /// The accepted peg-outs, for ever.
    accepted: Vec<PegOut>,
    /// The credits that each sweep has ever given.
    credits: HashMap<Txid, Vec<Credit>>,
}

/// What the blocks contain.
struct Ledger {
    coins: HashMap<OutPoint, Coin>,
    treasury: Treasury,
    /// The settlements with their heights.
    settled: Vec<(usize, Settlement)>,
    fees: Amount,
}

fn sum<'a>(credits: impl IntoIterator<Item = &'a Credit>) -> Amount {
    credits.into_iter().map(|it| it.amount).sum()
}

/// Pays to an address, from outside.
fn payment(number: usize, value: Amount, script_pubkey: ScriptBuf) -> Transaction {
    let outside = TxIn {
        previous_output: OutPoint::null(),
        script_sig: ScriptBuf::from_bytes(number.to_le_bytes().to_vec()),
        sequence: Sequence::MAX,
        witness: Witness::new(),
    };
    let output = vec![TxOut { value, script_pubkey }];
    Transaction { version: Version::TWO, lock_time: LockTime::ZERO, input: vec![outside], output }
}

impl World {
    fn new() -> Self {
        let (peg, value) = (peg(2, 3), Amount::from_sat(50_000));
        let start = payment(0, value, peg.treasury_address().script_pubkey());
        let first = Treasury::first(OutPoint::new(start.compute_txid(), 0), value);
        Self {
            peg,
            first,
            blocks: vec![vec![start]],
            waiting: vec![],
            sweeps: vec![],
            terms: [].into(),
            accepted: vec![],
            credits: [].into(),
        }
    }

    /// Reads all blocks.
    fn ledger(&mut self) -> Ledger {
        let (treasury, fees) = (self.first, Amount::ZERO);
        let mut ledger = Ledger { coins: [].into(), treasury, settled: vec![], fees };
        for (height, transaction) in self
            .blocks
            .iter()
            .enumerate()
            .flat_map(|(height, it)| it.iter().map(move |it| (height, it)))
        {
            let id = transaction.compute_txid();
            if !transaction.input[0].previous_output.is_null() {
                let spent =
                    transaction.input.iter().map(|it| ledger.coins.remove(&it.previous_output));
                let spent: Vec<TxOut> = spent.map(|it| it.unwrap().output).collect();
                let settled = self.peg.settle(&ledger.treasury, transaction, &spent).unwrap();
                let before = self.credits.entry(id).or_insert_with(|| settled.credits.clone());
                assert_eq!(*before, settled.credits, "a sweep always gives the same credits");
                ledger.treasury = settled.treasury;
                ledger.settled.push((height, settled));
                let outputs: Amount = transaction.output.iter().map(|it| it.value).sum();
                ledger.fees += spent.iter().map(|it| it.value).sum::<Amount>() - outputs;
            }
            for (index, output) in (0..).zip(&transaction.output) {
                let coin = Coin { output: output.clone(), height: height.try_into().unwrap() };
                ledger.coins.insert(OutPoint::new(id, index), coin);
            }
        }
        ledger
    }

    /// What the chain owes after the newest sweep.
    fn owed(&self, ledger: &Ledger) -> Amount {
        let paid = &self.accepted[..ledger.treasury.paid.try_into().unwrap()];
        let credits = ledger.settled.iter().map(|(_, it)| sum(&it.credits)).sum::<Amount>();
        credits - paid.iter().map(|it| it.amount).sum()
    }

    /// The coins that users have on the chain.
    fn circulating(&self, ledger: &Ledger) -> Amount {
        let last = self.blocks.len().saturating_sub(FINAL_BLOCKS);
        let settled = ledger.settled.iter().filter(|(height, _)| *height < last);
        let credits = settled.map(|(_, it)| sum(&it.credits)).sum::<Amount>();
        credits - self.accepted.iter().map(|it| it.amount).sum()
    }

    fn facts(&self, ledger: &Ledger) -> Facts {
        Facts {
            height: (self.blocks.len() - 1).try_into().unwrap(),
            coins: ledger.coins.clone(),
            peg_outs: self.accepted[ledger.treasury.paid.try_into().unwrap()..].to_vec(),
            owed: self.owed(ledger),
            ..facts(ledger.treasury)
        }
    }

    fn plan(&self, ledger: &Ledger, rate: u64, count: usize) -> (Sweep, Facts) {
        let coins = ledger.coins.iter();
        let peg_in = |(outpoint, coin): (&OutPoint, &Coin)| {
            let terms = *self.terms.get(outpoint)?;
            Some(PegIn { outpoint: *outpoint, value: coin.output.value, terms })
        };
        let mut peg_ins: Vec<_> = coins.filter_map(peg_in).collect();
        peg_ins.sort_unstable_by_key(|it| it.outpoint);
        peg_ins.truncate(count);
        let facts = self.facts(ledger);
        let peg_outs = facts.peg_outs.clone();
        let (treasury, fee_rate) = (ledger.treasury, sat_per_vb(rate));
        (Sweep { treasury, peg_ins, peg_outs, anchor: anchor(1), fee_rate }, facts)
    }

    fn run(&mut self, event: Event, ledger: &Ledger) {
        match event {
            Event::PegIn { account, sat } => {
                let terms = terms(account);
                let script = self.peg.address(&terms).script_pubkey();
                let number = self.terms.len() + 1;
                let payment = payment(number, Amount::from_sat(sat), script);
                self.terms.insert(OutPoint::new(payment.compute_txid(), 0), terms);
                self.waiting.push(payment);
            }
            Event::PegOut { percent, max_fee } => {
                let amount = self.circulating(ledger) * percent / 100;
                let max_fee = Amount::from_sat(max_fee);
                let (mut sweep, mut facts) = self.plan(ledger, 2, 0);
                let before = sweep.paid_by_reserve(&self.peg).unwrap();
                sweep.peg_outs.push(PegOut { script: wallet(50), amount, max_fee });
                facts.peg_outs.clone_from(&sweep.peg_outs);
                let is_possible = judge(&sweep, &self.peg, &facts, &Limits::default()).is_ok();
                if is_possible && sweep.paid_by_reserve(&self.peg).unwrap() <= before {
                    self.accepted =
                        [&self.accepted[..], &sweep.peg_outs[sweep.peg_outs.len() - 1..]].concat();
                }
            }
            Event::Sweep { sat_per_vb, peg_ins } => {
                let (sweep, facts) = self.plan(ledger, sat_per_vb, peg_ins);
                match judge(&sweep, &self.peg, &facts, &Limits::default()) {
                    Ok(unsigned) => self.sweeps.push(sign(unsigned, [1, 3])),
                    // A sweep without peg-ins costs the reserve, and a small peg-in cannot pay high
                    // fees.
                    Err(
                        Refusal::Reserve { .. }
                        | Refusal::Subsidy { .. }
                        | Refusal::Expensive { .. }
                        | Refusal::FeeRate { .. },
                    ) => {}
                    Err(refusal) => panic!("{refusal}"),
                }
            }
            Event::Block { newest } => {
                let is_possible = |it: &&Transaction| {
                    it.input.iter().all(|it| ledger.coins.contains_key(&it.previous_output))
                };
                let mut possible = self.sweeps.iter().filter(is_possible);
                let sweep = if newest { possible.next_back() } else { possible.next() }.cloned();
                self.blocks.push(self.waiting.drain(..).chain(sweep).collect());
            }
            Event::Reorganisation { blocks, forget } => {
                let kept = self.blocks.len().saturating_sub(blocks).max(1);
                let removed = self.blocks.drain(kept..).flatten();
                let payments = removed.filter(|it| it.input[0].previous_output.is_null());
                self.waiting.splice(..0, payments.skip(usize::from(forget)));
                // The new branch is longer, and has none of the payments yet.
                self.blocks.resize(kept + blocks + 1, vec![]);
            }
        }
    }

    fn check(&mut self) -> Ledger {
        let ledger = self.ledger();
        let treasury = ledger.treasury.value;
        let (owed, circulating) = (self.owed(&ledger), self.circulating(&ledger));
        assert!(treasury >= owed, "{treasury} in the treasury, {owed} owed");
        assert!(owed >= circulating, "{owed} owed, {circulating} in circulation");

        // Each accepted peg-out is paid once, in order, with at most its highest fee.
        let sweeps =
            self.blocks.iter().flatten().filter(|it| !it.input[0].previous_output.is_null());
        let outputs: Vec<_> = sweeps.clone().flat_map(|it| &it.output[2..]).collect();
        assert_eq!(outputs.len() as u64, ledger.treasury.paid);
        for (output, peg_out) in outputs.iter().zip(&self.accepted) {
            assert_eq!(output.script_pubkey, peg_out.script);
            assert!(output.value <= peg_out.amount);
            assert!(output.value + peg_out.max_fee >= peg_out.amount);
        }

        // No satoshi is made or lost.
        let peg_ins = sweeps.flat_map(|it| &it.input[1..]).map(|it| it.previous_output);
        let taken: Amount = peg_ins
            .map(|it| {
                self.blocks.iter().flatten().find(|payment| payment.compute_txid() == it.txid)
            })
            .map(|payment| payment.unwrap().output[0].value)
            .sum();
        let paid: Amount = outputs.iter().map(|it| it.value).sum();
        assert_eq!(self.first.value + taken, treasury + paid + ledger.fees);
        ledger
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_treasury_covers_all_coins(events in vec(event(), 1..80)) {
        let mut world = World::new();
        let mut ledger = world.check();
        for event in events {
            world.run(event, &ledger);
            ledger = world.check();
        }
    }
}
