//! The answer of a report, for blocks with chosen times.

use std::time::Duration;

use alloy_primitives::{Address, U256};
use warpline_savings::{
    Call, Dependencies, HotVariable, Need, Place, Timeline,
    report::{Answer, Answering, FeeAssumptions, Origin, TimedBlock},
};

/// The answer for 64 transactions of `each`. The first `chained` of them wait for each other.
fn answer(
    each: Duration,
    chained: usize,
    cores: usize,
    on_two_threads: Option<Duration>,
) -> Answer {
    let need =
        |on| Need { on, place: Place::Slot(Address::ZERO, U256::ZERO), at: Default::default() };
    let needs = (0..64).map(|tx| Vec::from_iter((1..chained).contains(&tx).then(|| need(tx - 1))));
    let (times, dependencies) = ([each; 64], Dependencies::from_needs(needs.collect()));
    let call = |tx| Call {
        sender: Address::repeat_byte(tx),
        to: None,
        selector: [(usize::from(tx) < chained).into(); 4],
        has_input: true,
    };
    let block = TimedBlock {
        timeline: Timeline::new(&times, &dependencies),
        calls: &Vec::from_iter((0..64).map(call)),
        gas: 32_000_000,
        weighted: 0.0,
        measured: on_two_threads.map(|it| [each * 64, it]),
    };
    let mut answering = Answering::new(cores, on_two_threads.map(|_| 2));
    answering.add(&block, |hot| HotVariable::new("<b>".to_owned(), hot));
    answering.finish(FeeAssumptions {
        base_fee_gwei: Some(10.0),
        execution_share: 0.5,
        elasticity: 1.0,
    })
}

const MS: Duration = Duration::from_millis(1);

#[test]
fn a_measured_answer_has_the_measured_times() {
    let Answer { before, after, speedups, .. } = answer(MS, 0, 2, Some(40 * MS));
    assert_eq!((after.origin, speedups.range), (Origin::Measured, None));
    let figures = [before, after].map(|it| {
        format!("{:.3?}", [it.block_ms, it.mgas_per_s, it.tx_per_s, it.base_fee_gwei.unwrap()])
    });
    // An import of 128 ms takes 104 ms.
    assert_eq!(
        figures,
        ["[64.000, 500.000, 1000.000, 10.000]", "[40.000, 800.000, 1600.000, 8.125]"]
    );
}

#[test]
fn a_computed_answer_includes_the_overhead() {
    let [plain, slow] = [None, Some(48 * MS)].map(|it| answer(MS, 0, 8, it));
    assert!(slow.speedups.speedup < 5.4 && (6.5..7.5).contains(&plain.speedups.speedup));
    for Answer { after, speedups, .. } in [plain, slow] {
        let [low, high] = speedups.range.unwrap();
        assert!(after.origin == Origin::Computed && low < speedups.speedup && high == 8.0);
    }
    assert_eq!(
        answer(Duration::from_micros(1), 0, 8, None).speedups.speedup,
        1.0,
        "too short to gain"
    );
}

#[test]
fn a_cause_gains_what_a_block_without_it_takes() {
    let (hot, free) = (answer(MS, 64, 8, None), answer(MS, 0, 8, None));
    assert_eq!((hot.speedups.speedup, hot.causes[0].block_ms), (1.0, free.after.block_ms));
    assert!(free.causes.is_empty());
    assert!(hot.to_estimate_html(&[], &[]).unwrap().contains("&lt;b&gt;"));
}
