use super::{
    test_plan::{TestPlan, next, tx},
    *,
};

fn txs<const N: usize>(indices: [u32; N]) -> Freed {
    indices.iter().copied().map(TxIndex).collect()
}

fn scheduler(transactions: usize) -> Scheduler {
    Scheduler::new(transactions, Hooks::none(), None)
}

/// Executes `tx`, which is not suspected. Returns the transactions that waited for it.
fn execute(scheduler: &Scheduler, tx: TxIndex) -> Freed {
    assert!(scheduler.claim(tx));
    scheduler.finish(tx).expect("it is not suspected")
}

#[test]
fn each_transaction_is_given_to_one_worker_in_block_order() {
    let scheduler = scheduler(3);
    let all: Vec<_> = std::iter::from_fn(|| next(&scheduler)).collect();
    assert_eq!(all, [tx(0), tx(1), tx(2)]);
}

#[test]
fn a_scheduler_can_resume_in_the_middle_of_the_block() {
    let scheduler = scheduler(4).resume_at(tx(2));
    assert!(scheduler.is_settled(tx(1)) && !scheduler.wait(tx(3), tx(1)));
    assert_eq!(
        (next(&scheduler), next(&scheduler), next(&scheduler)),
        (Some(tx(2)), Some(tx(3)), None)
    );
    let role = scheduler.try_enter_commit().expect("2 is pending");
    assert_eq!(role.begin(None), Some((tx(2), CommitClaim::Pending)));
}

#[test]
fn a_transaction_waits_for_the_one_that_a_hint_names() {
    let scheduler = scheduler(3);
    let (mut claimed, plan) = (ClaimedBatches::default(), TestPlan(2, &[None, Some(0)]));
    assert_eq!(scheduler.next(&mut claimed, &plan), Some(tx(0)));
    assert_eq!(scheduler.next(&mut claimed, &plan), Some(tx(2)), "1 waits for 0");
    assert_eq!(execute(&scheduler, tx(0)), txs([1]));
}

#[test]
fn nothing_waits_for_an_executed_transaction() {
    let scheduler = scheduler(2);
    execute(&scheduler, tx(0));
    assert!(!scheduler.wait(tx(1), tx(0)));
}

#[test]
fn a_transaction_is_on_one_waiting_list_at_a_time() {
    let scheduler = scheduler(4);
    assert!(scheduler.wait(tx(3), tx(0)));
    assert!(scheduler.wait(tx(3), tx(1)), "it still waits for 0");
    assert!(scheduler.wait(tx(2), tx(1)));
    assert_eq!(execute(&scheduler, tx(1)), txs([2]));
    assert_eq!(execute(&scheduler, tx(0)), txs([3]));
}

#[test]
fn a_transaction_suspected_during_its_execution_stays_with_its_owner() {
    let scheduler = scheduler(2);
    assert!(scheduler.claim(tx(1)));
    scheduler.suspect([tx(1)]);
    assert_eq!(scheduler.finish(tx(1)), None);
    assert!(!scheduler.is_settled(tx(1)));
    assert!(scheduler.finish(tx(1)).is_some(), "the owner knows by now");
    assert!(scheduler.is_settled(tx(1)));
}

#[test]
fn a_transaction_suspected_after_its_execution_is_given_to_a_worker_again() {
    let scheduler = scheduler(1);
    assert_eq!(next(&scheduler), Some(tx(0)));
    execute(&scheduler, tx(0));
    scheduler.suspect([tx(0)]);
    scheduler.suspect([tx(0)]);
    assert_eq!(next(&scheduler), Some(tx(0)));
    assert_eq!(next(&scheduler), None, "once is enough");
    assert!(scheduler.claim_suspect(tx(0)));
    assert!(!scheduler.claim_suspect(tx(0)));
}

#[test]
fn one_worker_at_a_time_commits_in_block_order() {
    let scheduler = scheduler(2);
    execute(&scheduler, tx(1));
    let role = scheduler.try_enter_commit().expect("0 is pending: the holder executes it");
    assert!(scheduler.try_enter_commit().is_none());
    assert_eq!(role.begin(None), Some((tx(0), CommitClaim::Pending)));
    assert!(role.commit(tx(0)).is_empty());
    assert_eq!(role.begin(None), Some((tx(1), CommitClaim::Executed)));
    role.restart(tx(1));
    assert!(!scheduler.is_settled(tx(1)), "it is executed again");
    assert!(scheduler.wait(tx(0), tx(1)), "and others can wait for it");
    assert_eq!(role.commit(tx(1)), txs([0]));
    assert_eq!(role.begin(None), None);
    drop(role);
    assert!(scheduler.is_over());
}

#[test]
fn workers_commit_what_they_have_taken_and_what_was_held_back() {
    let scheduler = scheduler(6);
    let plan = TestPlan(2, &[None, None, None, None, Some(3), Some(2)]);
    let (mut mine, mut other) = (ClaimedBatches::default(), ClaimedBatches::default());
    assert_eq!(scheduler.next(&mut mine, &plan), Some(tx(0)));
    assert_eq!(scheduler.next(&mut other, &plan), Some(tx(2)));
    let role = scheduler.try_enter_commit().expect("the role is free");
    for index in 0..2 {
        assert_eq!(role.begin(Some(&mut mine)), Some((tx(index), CommitClaim::Pending)));
        role.commit(tx(index));
    }
    assert_eq!(role.begin(Some(&mut mine)), None, "the other worker executes 2");
    execute(&scheduler, tx(2));
    assert_eq!(role.begin(Some(&mut mine)), None, "and commits it");
    assert_eq!(role.begin(Some(&mut other)), Some((tx(2), CommitClaim::Executed)));
    role.commit(tx(2));
    assert_eq!(scheduler.next(&mut other, &plan), Some(tx(3)));
    assert_eq!(scheduler.next(&mut other, &plan), Some(tx(5)), "4 waits for 3; 2 is committed");
    assert_eq!(role.begin(None), Some((tx(3), CommitClaim::Pending)));
    role.commit(tx(3));
    let next = role.begin(Some(&mut mine));
    assert_eq!(next, Some((tx(4), CommitClaim::Pending)), "no other worker is about to start it");
}

#[test]
fn a_running_transaction_blocks_the_commit() {
    let scheduler = scheduler(1);
    assert!(scheduler.claim(tx(0)));
    assert!(scheduler.try_enter_commit().is_none());
    scheduler.release(tx(0));
    assert!(scheduler.try_enter_commit().is_some());
}

#[test]
fn transactions_beyond_the_window_do_not_start() {
    let scheduler = scheduler(WINDOW as usize + 10);
    let started = std::iter::from_fn(|| next(&scheduler)).count();
    assert_eq!(started, WINDOW as usize);
}

#[test]
fn the_end_of_the_block_wakes_a_sleeping_worker() {
    let scheduler = std::sync::Arc::new(scheduler(1));
    assert_eq!(next(&scheduler), Some(tx(0)));
    assert!(scheduler.claim(tx(0)));
    let sleeper = std::thread::spawn({
        let scheduler = scheduler.clone();
        move || {
            while !scheduler.is_over() {
                scheduler.idle(None);
            }
        }
    });
    std::thread::sleep(std::time::Duration::from_millis(20));
    // The worker that has executed the transaction also commits it, without waking the sleeper.
    assert!(scheduler.finish(tx(0)).is_some());
    let role = scheduler.try_enter_commit().expect("the role is free");
    assert_eq!(role.begin(None), Some((tx(0), CommitClaim::Executed)));
    role.commit(tx(0));
    sleeper.join().expect("it saw the end");
}

#[test]
fn a_transaction_with_too_many_executions_is_left_to_the_commit() {
    let scheduler = scheduler(2);
    assert_eq!(next(&scheduler), Some(tx(0)));
    for _ in 0..MAX_SPECULATIONS {
        assert!(scheduler.claim(tx(0)) && scheduler.may_speculate(tx(0)));
        scheduler.release(tx(0));
    }
    assert!(scheduler.claim(tx(0)) && !scheduler.may_speculate(tx(0)));
    scheduler.release(tx(0));
    assert!(scheduler.wait(tx(1), tx(0)), "others wait for it");
    let role = scheduler.try_enter_commit().expect("the role is free");
    assert_eq!(role.begin(None), Some((tx(0), CommitClaim::Pending)));
    assert_eq!(scheduler.speculations(tx(0)), MAX_SPECULATIONS);
    assert!(role.commit(tx(0)).is_empty(), "the holder continues with 1 itself");
    assert_eq!(role.begin(None), Some((tx(1), CommitClaim::Pending)));
}

/// A queue that grows faster than a worker empties it keeps the worker from everything else.
#[cfg(feature = "testing")]
#[test]
fn entries_that_a_test_repeats_do_not_pile_up() {
    use crate::testing::Perturbation;

    for seed in 0..2_000 {
        let hooks = Hooks::new(Perturbation::seeded(seed)).of_run();
        let scheduler = Scheduler::new(8, hooks, None);
        scheduler.push((0..8).map(TxIndex));
        for _ in 0..100 {
            let _ = next(&scheduler);
        }
        assert!(scheduler.ready_len.load(SeqCst) <= 16, "seed {seed}");
    }
}

#[test]
fn a_transaction_that_fails_twice_ahead_of_its_turn_waits_for_it() {
    let scheduler = scheduler(2);
    assert!(scheduler.claim(tx(1)));
    assert_eq!([(); 3].map(|()| scheduler.may_speculate(tx(1))), [true, true, false]);
    scheduler.release(tx(1));
    assert_eq!([next(&scheduler), next(&scheduler)], [Some(tx(0)), Some(tx(1))]);
    assert!(scheduler.claim(tx(1)) && scheduler.may_speculate(tx(1)));
}
