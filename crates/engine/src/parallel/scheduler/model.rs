//! Tests for lost wake-ups: a worker falls asleep while another one makes work for it. If the
//! worker is not woken, the schedule ends in a deadlock, which shuttle reports.

use std::sync::Arc;

use shuttle::{
    Runner,
    scheduler::{DfsScheduler, PctScheduler, RandomScheduler},
    thread,
};

use super::{
    test_plan::{TestPlan, next, tx},
    *,
};
use crate::model::{config, schedules};

/// Batches of one transaction, without hints.
const APART: TestPlan = TestPlan(1, &[]);

/// Runs `check` in all schedules, or in as many as there is time for. Some schedules switch workers
/// at any operation. Others switch once or twice, so that one worker gets far ahead.
fn in_all_schedules(check: impl Fn() + Copy + Send + Sync + 'static) {
    Runner::new(DfsScheduler::new(Some(schedules(5_000)), false), config()).run(check);
    Runner::new(RandomScheduler::new(schedules(2_000)), config()).run(check);
    for depth in [1, 2, 3] {
        Runner::new(PctScheduler::new(depth, schedules(1_000)), config()).run(check);
    }
}

fn scheduler(transactions: usize) -> Arc<Scheduler> {
    Arc::new(Scheduler::new(transactions, Hooks::none(), None))
}

/// A worker that executes transactions until it has executed `last`, and commits none.
fn executes_until(
    scheduler: &Arc<Scheduler>,
    plan: TestPlan,
    last: TxIndex,
) -> thread::JoinHandle<()> {
    let scheduler = Arc::clone(scheduler);
    thread::spawn(move || {
        let mut claimed = ClaimedBatches::default();
        loop {
            match scheduler.next(&mut claimed, &plan) {
                Some(tx) if scheduler.claim(tx) || scheduler.claim_suspect(tx) => {
                    let freed = scheduler.finish(tx).unwrap_or_else(|| scheduler.finish_anyway(tx));
                    scheduler.push(freed);
                    if tx == last {
                        break;
                    }
                }
                Some(_) => {}
                None if scheduler.take_over(&plan).is_some() => {}
                None => scheduler.idle(None),
            }
        }
    })
}

#[test]
fn the_rest_of_a_batch_finds_an_idle_worker() {
    in_all_schedules(|| {
        let scheduler = scheduler(2);
        let _role = scheduler.try_enter_commit().expect("the role is free");
        // Each worker stays in its first execution.
        let workers = [(); 2].map(|()| {
            let scheduler = Arc::clone(&scheduler);
            thread::spawn(move || {
                let plan = TestPlan(2, &[]);
                let mut claimed = ClaimedBatches::default();
                loop {
                    match scheduler.next(&mut claimed, &plan).or_else(|| scheduler.take_over(&plan))
                    {
                        Some(tx) if scheduler.claim(tx) => break,
                        Some(_) => {}
                        None => scheduler.idle(None),
                    }
                }
            })
        });
        workers.into_iter().for_each(|worker| worker.join().expect("it has found a transaction"));
    });
}

#[test]
fn a_commit_that_moves_the_window_wakes_workers() {
    in_all_schedules(|| {
        let scheduler = scheduler(WINDOW as usize + 1);
        let role = scheduler.try_enter_commit().expect("the role is free");
        assert_eq!(role.begin(None), Some((tx(0), CommitClaim::Pending)));
        let worker = executes_until(&scheduler, APART, tx(WINDOW));
        role.commit(tx(0));
        worker.join().expect("it was woken");
    });
}

#[test]
fn a_transaction_freed_by_an_execution_finds_a_worker() {
    in_all_schedules(|| {
        let scheduler = scheduler(2);
        let _role = scheduler.try_enter_commit().expect("the role is free");
        assert!(scheduler.claim(tx(0)));
        let worker = executes_until(&scheduler, TestPlan(1, &[None, Some(0)]), tx(1));
        scheduler.push(scheduler.finish(tx(0)).expect("it is not suspected"));
        worker.join().expect("it was woken");
    });
}

#[test]
fn a_transaction_freed_by_a_commit_finds_a_worker() {
    in_all_schedules(|| {
        let scheduler = scheduler(3);
        let role = scheduler.try_enter_commit().expect("the role is free");
        assert_eq!(role.begin(None), Some((tx(0), CommitClaim::Pending)));
        let worker = executes_until(&scheduler, TestPlan(2, &[None, None, Some(0)]), tx(2));
        scheduler.push(role.commit(tx(0)));
        worker.join().expect("it was woken");
    });
}

#[test]
fn a_suspected_transaction_finds_a_worker() {
    in_all_schedules(|| {
        let scheduler = scheduler(2);
        assert_eq!((next(&scheduler), next(&scheduler)), (Some(tx(0)), Some(tx(1))));
        let _role = scheduler.try_enter_commit().expect("the role is free");
        assert!(scheduler.claim(tx(0)) && scheduler.claim(tx(1)));
        assert!(scheduler.finish(tx(1)).is_some());
        let worker = executes_until(&scheduler, APART, tx(1));
        scheduler.suspect([tx(1)]);
        worker.join().expect("it was woken");
    });
}

#[test]
fn the_end_of_the_block_wakes_all_workers() {
    in_all_schedules(|| {
        let scheduler = scheduler(1);
        let role = scheduler.try_enter_commit().expect("the role is free");
        assert_eq!(role.begin(None), Some((tx(0), CommitClaim::Pending)));
        let sleepers = idle_until_over(&scheduler, 2);
        role.commit(tx(0));
        sleepers.into_iter().for_each(|sleeper| sleeper.join().expect("it was woken"));
    });
}

#[test]
fn a_halt_wakes_all_workers() {
    in_all_schedules(|| {
        let scheduler = scheduler(1);
        let _role = scheduler.try_enter_commit().expect("the role is free");
        assert_eq!(next(&scheduler), Some(tx(0)));
        let sleepers = idle_until_over(&scheduler, 2);
        scheduler.halt();
        sleepers.into_iter().for_each(|sleeper| sleeper.join().expect("it was woken"));
    });
}

fn idle_until_over(scheduler: &Arc<Scheduler>, workers: usize) -> Vec<thread::JoinHandle<()>> {
    let idle = |scheduler: Arc<Scheduler>| {
        while !scheduler.is_over() {
            // Like a worker, it takes what it is given until there is nothing left.
            assert!(next(&scheduler).is_none_or(|tx| !scheduler.claim(tx)));
            while scheduler.take_over(&APART).is_some() {}
            scheduler.idle(None);
        }
    };
    (0..workers).map(|_| Arc::clone(scheduler)).map(|it| thread::spawn(move || idle(it))).collect()
}

/// Two transactions join a list while it is closed, opened and closed again. Each is freed, or learns
/// that there is nothing to wait for.
#[test]
fn no_transaction_is_left_on_a_waiting_list() {
    in_all_schedules(|| {
        let scheduler = scheduler(3);
        assert!(scheduler.claim(tx(0)));
        let wait = |waiter, scheduler: Arc<Scheduler>| {
            thread::spawn(move || scheduler.wait(waiter, tx(0)))
        };
        let waiters = [tx(1), tx(2)].map(|waiter| wait(waiter, Arc::clone(&scheduler)));
        let mut freed = scheduler.finish(tx(0)).expect("it is not suspected");
        scheduler.suspect([tx(0)]);
        assert!(scheduler.claim_suspect(tx(0)));
        scheduler.reopen(tx(0));
        freed.extend(scheduler.finish_anyway(tx(0)));
        let waited = waiters.map(|waiter| waiter.join().expect("it does not panic"));
        let waited = [tx(1), tx(2)].into_iter().zip(waited);
        let waited = waited.filter_map(|(tx, waits)| waits.then_some(tx));
        freed.sort_unstable();
        assert!(waited.eq(freed), "each transaction that waited is freed once");
    });
}

/// Two transactions are on a list that is closed, and one of them joins another list at once.
#[test]
fn a_list_is_followed_to_its_end_while_its_members_leave() {
    in_all_schedules(|| {
        let scheduler = scheduler(5);
        let freed = |freed: Option<Freed>| freed.map(|freed| freed.iter().map(|tx| tx.0).collect());
        assert!(scheduler.claim(tx(0)) && scheduler.claim(tx(3)));
        assert!(scheduler.wait(tx(4), tx(3)));
        assert!(scheduler.wait(tx(1), tx(0)) && scheduler.wait(tx(2), tx(0)));
        let restless = thread::spawn({
            let scheduler = Arc::clone(&scheduler);
            move || assert!(scheduler.wait(tx(2), tx(3)), "it is on one of the lists")
        });
        assert_eq!(freed(scheduler.finish(tx(0))), Some(vec![1, 2]));
        restless.join().expect("it does not panic");
        assert!(
            scheduler.wait(tx(2), tx(3)) && scheduler.wait(tx(1), tx(3)),
            "both can wait again"
        );
        assert_eq!(freed(scheduler.finish(tx(3))), Some(vec![1, 2, 4]));
    });
}

#[test]
fn a_transaction_has_one_owner() {
    in_all_schedules(|| {
        let scheduler = scheduler(1);
        let claims = |scheduler: Arc<Scheduler>| thread::spawn(move || scheduler.claim(tx(0)));
        let others = [(); 2].map(|()| claims(Arc::clone(&scheduler)));
        let role = scheduler.try_enter_commit();
        let pending = Some((tx(0), CommitClaim::Pending));
        let commits = role.is_some_and(|role| role.begin(None) == pending);
        let others = others.map(|other| other.join().expect("it does not panic"));
        let owners = others.into_iter().filter(|owns| *owns).count() + usize::from(commits);
        assert_eq!(owners, 1);
    });
}

#[test]
fn a_suspected_transaction_has_one_owner() {
    in_all_schedules(|| {
        let scheduler = scheduler(1);
        assert!(scheduler.claim(tx(0)) && scheduler.finish(tx(0)).is_some());
        scheduler.suspect([tx(0)]);
        let claims =
            |scheduler: Arc<Scheduler>| thread::spawn(move || scheduler.claim_suspect(tx(0)));
        let others = [(); 2].map(|()| claims(Arc::clone(&scheduler)));
        let role = scheduler.try_enter_commit();
        let executed = Some((tx(0), CommitClaim::Executed));
        let commits = role.is_some_and(|role| role.begin(None) == executed);
        let others = others.map(|other| other.join().expect("it does not panic"));
        let owners = others.into_iter().filter(|owns| *owns).count() + usize::from(commits);
        assert_eq!(owners, 1);
    });
}

/// Suspicion is a hint, but a lost one costs an execution at the commit.
#[test]
fn suspicion_reaches_the_owner_or_the_queue() {
    in_all_schedules(|| {
        let scheduler = scheduler(1);
        assert_eq!(next(&scheduler), Some(tx(0)));
        assert!(scheduler.claim(tx(0)));
        let doubts = thread::spawn({
            let scheduler = Arc::clone(&scheduler);
            move || scheduler.suspect([tx(0)])
        });
        let kept = scheduler.finish(tx(0)).is_none();
        doubts.join().expect("it does not panic");
        let queued = next(&scheduler) == Some(tx(0)) && scheduler.claim_suspect(tx(0));
        assert!(kept != queued, "kept: {kept}, queued: {queued}");
    });
}

/// Workers give their permits back all the time, as if to read, and wait when there is nothing to do.
/// All make progress, and never more run than there are permits.
#[test]
fn permits_pass_from_worker_to_worker() {
    in_all_schedules(|| {
        const WORKERS: usize = 3;
        let permits = Permits::new(1, WORKERS, Hooks::none());
        let scheduler = Scheduler::new(WINDOW as usize, Hooks::none(), Some(permits));
        let scheduler = Arc::new(scheduler);
        let running = Arc::new(AtomicUsize::new(0));
        let work = |scheduler: Arc<Scheduler>, running: Arc<AtomicUsize>| {
            let seat = scheduler.seat().expect("there are permits");
            let _release = ReleaseOnDrop(seat);
            seat.wait_for_work(&scheduler);
            while !scheduler.is_over() {
                assert_eq!(running.fetch_add(1, SeqCst), 0, "another worker runs");
                running.fetch_sub(1, SeqCst);
                if let Some(role) = scheduler.try_enter_commit() {
                    if let Some((tx, CommitClaim::Executed | CommitClaim::Pending)) =
                        role.begin(None)
                    {
                        seat.without_permit(tx.version(), || ());
                        let freed = role.commit(tx);
                        scheduler.push(freed);
                    }
                } else if let Some(tx) = next(&scheduler) {
                    if scheduler.claim(tx) {
                        seat.without_permit(tx.version(), || ());
                        let freed = scheduler.finish(tx);
                        scheduler.push(freed.unwrap_or_else(|| scheduler.finish_anyway(tx)));
                    }
                } else {
                    seat.wait_for_work(&scheduler);
                }
            }
        };
        let start = |_| {
            let (scheduler, running) = (Arc::clone(&scheduler), Arc::clone(&running));
            thread::spawn(move || work(scheduler, running))
        };
        let workers: Vec<_> = (0..WORKERS).map(start).collect();
        workers.into_iter().for_each(|worker| worker.join().expect("no worker waits for ever"));
        assert_eq!(scheduler.next_commit(), tx(WINDOW));
    });
}

/// A worker that waits for a permit gets one when another worker releases it, although none is idle.
#[test]
fn a_worker_that_releases_its_permit_calls_a_waiting_one() {
    in_all_schedules(|| {
        const WORKERS: usize = 3;
        let permits = Arc::new(Permits::new(1, WORKERS, Hooks::none()));
        let start = |_| {
            let permits = Arc::clone(&permits);
            thread::spawn(move || {
                let seat = permits.seat(None);
                let _release = ReleaseOnDrop(seat);
                seat.acquire_permit(Version::FIRST);
                seat.without_permit(Version::FIRST, || ());
            })
        };
        let workers: Vec<_> = (0..WORKERS).map(start).collect();
        workers.into_iter().for_each(|worker| worker.join().expect("no worker waits for ever"));
    });
}
