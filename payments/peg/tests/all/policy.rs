//! Payments go on at any fee rate, and each payer's part has a bound.

use bitcoin::{Amount, FeeRate, OutPoint, TxOut, Weight};
use proptest::{collection::vec, option, prelude::*};
use warpline_peg::{
    ANCHOR_BLOCKS, Anchor, Coin, Facts, Limits, Peg, PegIn, PegOut, Policy, Refusal, Sweep, Terms,
    Treasury, URGENT_BLOCKS, Unconfirmed,
};

use crate::members::{anchor, facts, peg, sat_per_vb, sign, terms, wallet};

mod version_3;

const fn sat(sat: u64) -> Amount {
    Amount::from_sat(sat)
}

fn request(amount: u64, max_fee: u64) -> PegOut {
    PegOut { script: wallet(50), amount: sat(amount), max_fee: sat(max_fee) }
}

/// What an operator sees. The chain owes 3 bitcoin, and the reserve has 1,000,000 satoshis.
struct View {
    peg: Peg,
    facts: Facts,
    limits: Limits,
    waiting: Vec<PegIn>,
    /// The blocks since the last sweep.
    age: u32,
    unconfirmed: Option<Unconfirmed>,
}

impl View {
    fn at(lowest: u64, usual: u64) -> Self {
        let facts = Facts {
            owed: sat(300_000_000),
            lowest_fee_rate: sat_per_vb(lowest),
            usual_fee_rate: sat_per_vb(usual),
            ..facts(Treasury::first(OutPoint::null(), sat(301_000_000)))
        };
        Self {
            peg: peg(2, 3),
            facts,
            limits: Limits::default(),
            waiting: vec![],
            age: 6,
            unconfirmed: None,
        }
    }

    fn policy(&self) -> Policy<'_> {
        let mut policy = Policy::new(&self.peg, &self.facts, &self.limits);
        (policy.blocks_since_sweep, policy.blocks_since_peg_out) = (self.age, self.age);
        policy.unconfirmed = self.unconfirmed;
        policy
    }

    fn pay(&mut self, terms: Terms, value: u64) {
        let outpoint =
            OutPoint { vout: self.waiting.len().try_into().unwrap(), ..OutPoint::null() };
        let output =
            TxOut { value: sat(value), script_pubkey: self.peg.address(&terms).script_pubkey() };
        self.facts.coins.insert(outpoint, Coin { output, height: 0 });
        self.waiting.push(PegIn { outpoint, value: sat(value), terms });
    }

    /// The next sweep. An operator with the same view signs it.
    fn plan(&self) -> Result<Option<Sweep>, Refusal> {
        let policy = self.policy();
        let plan = policy.plan(anchor(1), &self.waiting, policy.next_fee_rate().unwrap())?;
        Ok(plan.inspect(|sweep| drop(policy.judge(sweep).unwrap())))
    }

    #[track_caller]
    fn sweep(&self) -> Sweep {
        self.plan().unwrap().unwrap()
    }

    fn subsidy(&self, sweep: &Sweep) -> u64 {
        sweep.paid_by_reserve(&self.peg).unwrap().to_sat()
    }

    fn select(&self, open: &[PegOut]) -> Vec<u64> {
        self.policy().select((0..).zip(open), |_| Amount::ZERO).ids
    }

    /// Lets three blocks leave a sweep out. Its descendants pay `by_children`.
    fn delay(&mut self, sweep: &Sweep, by_children: u64) {
        let weight = sweep.build(&self.peg).unwrap().weight();
        let fee = sweep.fee_rate * weight;
        self.age += 3;
        self.unconfirmed = Some(Unconfirmed {
            blocks: 3,
            fee,
            weight,
            descendant_fee: fee + sat(by_children),
            descendant_weight: weight + Weight::from_wu(by_children * 4),
            incremental_fee_rate: sat_per_vb(1),
        });
    }
}

#[test]
fn no_sweep_pays_more_than_the_chain_owes() {
    let mut view = View::at(1, 2);
    view.facts.peg_outs = vec![request(900_000, 5_000)];
    view.pay(terms(1), 600_000);
    let sweep = view.sweep();
    view.facts.owed = sat(500_000);
    let refusal = Refusal::Outflow { max: sat(500_000), found: sat(900_000) };
    assert_eq!(view.policy().judge(&sweep).unwrap_err(), refusal);
}

#[test]
fn extreme_limits_and_rates_overflow_nothing() {
    let mut view = View::at(1, 2);
    view.limits = Limits { outflow_percent: u64::MAX, fee_percent: u64::MAX, ..view.limits };
    view.facts.peg_outs = vec![request(900_000, 5_000)];
    view.pay(terms(1), 600_000);
    let sweep = Sweep { fee_rate: FeeRate::MAX, ..view.sweep() };
    (view.facts.lowest_fee_rate, view.facts.usual_fee_rate) = (FeeRate::MAX, FeeRate::MAX);
    assert!(view.policy().judge(&sweep).is_err() && view.plan().is_err());
    assert!(view.select(&[request(u64::MAX, u64::MAX)]).is_empty());
}

#[test]
fn requests_are_accepted_when_their_fees_pay_for_the_sweep() {
    let view = View::at(1, 100);
    let alone = view.policy().lone_fee(&wallet(50)).to_sat();
    for (fees, accepted) in [
        (vec![5_000], vec![]),
        (vec![alone - 1], vec![]),
        (vec![alone], vec![0]),
        (vec![13_000; 2], vec![]),
        (vec![13_000; 3], vec![0, 1, 2]),
        (vec![1, 17_000, 5_000, alone], vec![3, 1]),
    ] {
        let open: Vec<_> = fees.iter().map(|fee| request(100_000, *fee)).collect();
        assert_eq!(view.select(&open), accepted, "{fees:?}");
    }
    assert!(!view.policy().accepts(&[request(100_000, 5_000)]));
    assert!(View::at(1, 200).policy().accepts(&[request(100_000, alone)]), "another estimate");
}

#[test]
fn cheap_and_oversized_requests_delay_no_other() {
    let (cheap, large) = (request(600, 1), request(150_000_000, 5_000));
    let open = [vec![cheap; 5_000], vec![large; 500], vec![request(100_000, 5_000)]].concat();
    assert_eq!(View::at(1, 2).select(&open), [5_500]);
}

#[test]
fn a_request_that_pays_to_any_treasury_stays_open() {
    let mut view = View::at(1, 2);
    for next in [peg(2, 4), peg(3, 5)] {
        view.peg = view.peg.handed_to(next.operators().clone());
    }
    assert_eq!(view.peg.generations().count(), 3);
    for holder in view.peg.generations() {
        let script = holder.treasury_address().script_pubkey();
        let open = [PegOut { script, ..request(100_000, 5_000) }, request(100_000, 5_000)];
        assert_eq!(view.select(&open), [1]);
        assert!(!view.policy().accepts(&open) && view.policy().accepts(&open[1..]));
    }
    // An older program may have accepted such a request, and the queue must go on.
    let script = view.peg.treasury_address().script_pubkey();
    view.facts.peg_outs = vec![PegOut { script, ..request(100_000, 5_000) }];
    assert_eq!(view.sweep().peg_outs, view.facts.peg_outs);
    assert_eq!(view.select(&[request(100_000, 5_000)]), [0]);
}

#[test]
fn small_requests_do_not_starve_a_large_one() {
    let mut view = View::at(1, 2);
    let open = [request(80_000_000, 5_000), request(3_000_000, 5_000)];
    // The amounts of the past hours. Each hour brings a new small request.
    let mut paid = vec![open[1].amount; 24];
    let hour = (0..=24).find(|hour| {
        view.facts.paid_recently = paid[*hour..].iter().copied().sum();
        let ids = view.policy().select((0..).zip(&open), |_| paid[24..].iter().copied().sum()).ids;
        paid.push(if ids.contains(&1) { open[1].amount } else { Amount::ZERO });
        ids.contains(&0)
    });
    assert_eq!(hour, Some(24));
    assert_eq!(paid[24..30], [open[1].amount; 6], "small requests use the rest of the limit");
}

#[test]
fn a_rise_after_the_acceptance_costs_the_reserve_a_percent_a_day() {
    let mut view = View::at(1, 100);
    view.facts.peg_outs = vec![request(100_000, 5_000)];
    let mut sweep = view.sweep();
    let greedy = Sweep { fee_rate: sat_per_vb(100), ..sweep.clone() };
    assert!(matches!(view.policy().judge(&greedy), Err(Refusal::Subsidy { .. })));
    while sweep.fee_rate < sat_per_vb(100) {
        assert!(view.subsidy(&sweep) <= u64::from(view.age) * 10_000 / 144);
        assert!(view.age < 3 * 144, "the peg-out reaches the usual rate");
        view.delay(&sweep, 0);
        sweep = view.plan().ok().flatten().unwrap_or(sweep);
    }
}

#[test]
fn peg_outs_stay_behind_only_if_they_cannot_pay() {
    let mut view = View::at(80, 100);
    view.facts.peg_outs = vec![request(100_000, 5_000)];
    assert!(view.plan().unwrap_err().to_string().contains("add bitcoin to the reserve"));
    assert!(view.select(&[request(100_000, 50_000)]).is_empty(), "it can still be cancelled");
    view.pay(terms(1), 600_000);
    let sweep = view.sweep();
    assert_eq!((sweep.peg_ins.len(), sweep.peg_outs.len()), (1, 0));
    view.facts.peg_outs[0].max_fee = sat(50_000);
    assert!(matches!(view.policy().judge(&sweep), Err(Refusal::MissingPegOut { .. })));
}

#[test]
fn payers_can_agree_to_any_rate_of_the_market() {
    for lowest in [251, 1_000] {
        let mut view = View::at(lowest, lowest);
        let open = [request(5_000_000, 5_000), request(5_000_000, 500_000)];
        assert_eq!(view.select(&open), [1]);
        view.facts.peg_outs = open[1..].to_vec();
        view.pay(terms(1), 20_000);
        view.pay(terms(2), 5_000_000);
        let sweep = view.sweep();
        assert_eq!(sweep.peg_ins, view.waiting[1..]);
        assert_eq!((sweep.peg_outs.len(), view.subsidy(&sweep)), (1, 0));
    }
}

#[test]
fn an_anchor_waits_for_low_fees_but_not_for_the_emergency_keys() {
    for (rate, age, is_sent) in [
        (2, ANCHOR_BLOCKS - 1, false),
        (2, ANCHOR_BLOCKS, true),
        (100, ANCHOR_BLOCKS, false),
        (100, 3 * ANCHOR_BLOCKS, true),
        (1_000, URGENT_BLOCKS - 1, false),
        (1_000, URGENT_BLOCKS, true),
    ] {
        let view = View { age, ..View::at(rate, rate) };
        assert_eq!(view.plan().unwrap().is_some(), is_sent, "{rate} sat/vB after {age} blocks");
    }
    let mut view = View { age: URGENT_BLOCKS, ..View::at(1, 1_000) };
    view.facts.peg_outs = vec![request(1_000, 200); 900];
    assert_eq!(view.sweep().fee_rate, sat_per_vb(1_000));
}

#[test]
fn an_empty_reserve_can_be_refilled() {
    for (missing, refill) in [(0, 50_000), (0, 200_000_000), (900_000, 50_000)] {
        let mut view = View::at(80, 100);
        view.facts.treasury.value = view.limits.max_treasury;
        view.facts.owed = view.limits.max_treasury + sat(missing);
        view.facts.peg_outs = vec![request(1_000, 200); 50];
        view.pay(terms(1), 600_000);
        view.pay(terms(0), refill);
        assert_eq!(view.sweep().peg_ins, view.waiting[1..]);
    }
}

#[test]
fn descendants_are_paid_for_within_bounds() {
    for (by_children, has_deposit, is_replaced) in
        [(4_000, true, true), (20_000, true, false), (20_000, false, true), (100_000, false, false)]
    {
        let mut view = View::at(1, 2);
        view.facts.peg_outs = vec![request(100_000, 30_000)];
        if has_deposit {
            view.pay(terms(1), 90_000_000);
        }
        view.delay(&view.sweep(), by_children);
        let replacement = view.plan().unwrap();
        assert_eq!(replacement.is_some(), is_replaced, "{by_children}");
        view.unconfirmed = None;
        assert!(
            replacement.is_none_or(|it| view.policy().judge(&it).is_err()),
            "a signer sees no need"
        );
    }
}

#[test]
fn a_direct_payment_goes_into_the_reserve_at_any_age() {
    let mut view = View::at(1, 2);
    assert_eq!(view.peg.address(&Terms::treasury()), view.peg.treasury_address());
    view.pay(Terms::treasury(), 330);
    view.pay(Terms::treasury(), 700_000);
    view.facts.height = 5_000;
    let unsigned = view.sweep().build(&view.peg).unwrap();
    let transaction = sign(unsigned.clone(), [1, 2]);
    let settled = view.peg.settle(&view.facts.treasury, &transaction, unsigned.spent()).unwrap();
    assert_eq!(settled.credits, []);
    assert_eq!(settled.treasury.value, sat(301_700_000) - sat_per_vb(2) * transaction.weight());
    assert_eq!(Anchor::of(&transaction), Some(anchor(1)));
}

#[test]
fn a_sweep_takes_as_many_deposits_as_fit() {
    let mut view = View::at(1, 2);
    (0..1_000).for_each(|_| view.pay(terms(1), 20_000));
    assert!(view.sweep().build(&view.peg).unwrap().weight() > Weight::from_wu(399_400));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_plan_keeps_the_bounds(
        rates in vec((1..400_u64, 1..20_u64, option::of(1..30_000_u64)), 1..4),
        deposits in vec(20_000..2_000_000_u64, 0..3),
        fees in vec(0..60_000_u64, 0..4),
        age in 0..2_000_u32,
    ) {
        let mut view = View { age, ..View::at(1, 1) };
        deposits.into_iter().for_each(|value| view.pay(terms(1), value));
        view.facts.peg_outs = fees.into_iter().map(|fee| request(100_000, fee)).collect();
        for (usual, spread, by_children) in rates {
            view.facts.usual_fee_rate = sat_per_vb(usual);
            view.facts.lowest_fee_rate = sat_per_vb(usual.div_ceil(spread));
            let Ok(Some(sweep)) = view.plan() else { continue };
            let unsigned = sweep.build(&view.peg).unwrap();
            let signed = sign(unsigned.clone(), [1, 2]);
            let settled = view.peg.settle(&sweep.treasury, &signed, unsigned.spent()).unwrap();
            let mut owed = view.facts.owed - sat(100_000) * settled.treasury.paid;
            for (credit, peg_in) in settled.credits.iter().zip(&sweep.peg_ins) {
                prop_assert!(credit.amount >= peg_in.value * 4 / 5);
                owed += credit.amount;
            }
            let reserve = (settled.treasury.value - owed).to_sat();
            prop_assert!(reserve >= 1_000_000 - u64::from(view.age) * 10_000 / 144);
            if let Some(old) = view.unconfirmed {
                let needed = old.descendant_fee + sat(signed.vsize() as u64);
                prop_assert!(sweep.fee_rate * signed.weight() >= needed);
            }
            view.delay(&sweep, by_children.unwrap_or(0));
        }
    }
}
