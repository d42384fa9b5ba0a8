//! In version 3 of a peg, no payment holds up another.

use warpline_peg::Version;

use super::*;

fn upgraded(peg: &Peg) -> Peg {
    Peg::new(
        peg.operators().clone(),
        peg.emergency_keys().clone(),
        peg.network(),
        Version::V3.rules(),
    )
}

/// The queue starts at position 40.
fn view(usual: u64, peg_outs: Vec<PegOut>) -> View {
    let mut view = View::at(1, usual);
    view.peg =
        upgraded(&view.peg).with_salt([1; 32]).with_queue((40..).zip(peg_outs.clone()).collect());
    view.facts.peg_outs = peg_outs;
    view
}

fn named(view: &View) -> Vec<u64> {
    let unsigned = view.sweep().build(&view.peg).unwrap();
    let signed = sign(unsigned.clone(), [1, 2]);
    assert!(signed.version.0 == 3 && signed.vsize() <= 10_000);
    let settled = view.peg.settle(&view.facts.treasury, &signed, unsigned.spent()).unwrap();
    assert_eq!(settled.treasury.paid, view.sweep().peg_outs.len() as u64);
    Peg::named_by(&signed)
}

#[test]
fn pegs_with_different_salts_share_no_address() {
    let addresses = |peg: Peg| {
        [
            peg.treasury_address(),
            peg.address(&terms(1)),
            peg.handed_to(peg.emergency_keys().clone()).treasury_address(),
        ]
    };
    let moved = addresses(upgraded(&peg(2, 3)));
    let [first, second] =
        [[1; 32], [2; 32]].map(|salt| addresses(upgraded(&peg(2, 3)).with_salt(salt)));
    assert_eq!(moved, addresses(peg(2, 3)));
    assert!(first.iter().all(|it| !moved.contains(it) && !second.contains(it)));
}

#[test]
fn a_sweep_passes_over_cheap_withdrawals_until_the_reserve_can_help() {
    let (cheap, dear) = (request(20_000, 110), request(900_000, 50_000));
    let mut view = view(50, vec![cheap.clone(), dear.clone(), cheap.clone(), dear.clone()]);
    assert_eq!((named(&view), view.subsidy(&view.sweep())), (vec![41, 43], 0));
    assert_eq!(view.select(std::slice::from_ref(&dear)), [0]);
    view.age = 100;
    assert_eq!(named(&view), [40, 41, 43]);
    view.age = 200;
    assert_eq!((named(&view), view.sweep().peg_outs.len()), (vec![], 4));
    assert_eq!(named(&self::view(50, [vec![cheap; 900], vec![dear]].concat())), [940]);
}

#[test]
fn no_proposer_leaves_out_repeats_or_underprices_a_withdrawal() {
    let [first, second] = [100_000, 200_000].map(|amount| request(amount, 9_000));
    let view = view(20, vec![first.clone(), second.clone()]);
    let refusal = |sweep| match view.policy().judge(&sweep) {
        Err(refusal) => refusal,
        other => panic!("{other:?}"),
    };
    let with = |peg_outs: &[&PegOut]| {
        refusal(Sweep { peg_outs: peg_outs.iter().copied().cloned().collect(), ..view.sweep() })
    };
    assert_eq!(with(&[&second]), Refusal::MissingPegOut { index: 0, expected: first.clone() });
    assert_eq!(with(&[&first]), Refusal::MissingPegOut { index: 1, expected: second.clone() });
    assert!(matches!(with(&[&first, &second, &second]), Refusal::UnknownPegOut { .. }));
    assert!(
        matches!(refusal(Sweep { fee_rate: sat_per_vb(9), ..view.sweep() }), Refusal::FeeRate { min, .. } if min == sat_per_vb(10))
    );
}

#[test]
fn the_reserve_pays_for_the_child_of_a_receiver() {
    let mut view = view(10, vec![request(100_000, 5_000)]);
    let first = view.sweep();
    view.delay(&first, 10_000);
    assert_eq!(view.sweep().peg_outs, first.peg_outs);
    assert!((1..=10_000).contains(&view.subsidy(&view.sweep())));
}

#[test]
fn the_largest_withdrawal_stays_payable_when_the_treasury_shrinks() {
    let mut view = view(2, vec![request(120_200_000, 5_000)]);
    (view.facts.owed, view.facts.treasury.value) = (sat(600_000_000), sat(600_999_000));
    assert_eq!(view.sweep().peg_outs, view.facts.peg_outs);
    assert!(view.select(&[request(100_000, 5_000)]).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_oldest_withdrawal_that_pays_alone_is_in_the_next_sweep(fees in vec(0..3_000_u64, 0..300), rate in 1..40_u64, deposits in 0..120_u8) {
        let mut view = view(rate, (50_000..).zip(fees.into_iter().chain([20_000])).map(|(amount, fee)| request(amount, fee)).collect());
        (0..deposits).for_each(|_| view.pay(terms(1), 500_000));
        let due = view.facts.peg_outs.iter().position(|it| it.max_fee >= view.policy().lone_fee(&it.script)).unwrap();
        let (paid, first) = (view.sweep().peg_outs, named(&view).first().map_or(0, |it| it - 40));
        // A sweep can also serve an older window of the queue.
        prop_assert!(paid.contains(&view.facts.peg_outs[due]) || (!paid.is_empty() && first + 128 <= due as u64));
    }
}
