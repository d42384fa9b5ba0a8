//! The pool of worker threads, which outlives blocks.

use std::{
    hint::spin_loop,
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rayon::Yield;

use crate::serial;

/// The caller spins this long for the other workers, before it sleeps. Waking it would take about as long.
const JOIN_SPIN: Duration = Duration::from_micros(50);
/// Workers stay awake this long, while the caller runs the step after the transactions.
const LINGER: Duration = Duration::from_micros(100);

/// A persistent pool. The calling thread is one of its workers, so never more than `threads`
/// threads run.
#[derive(Debug)]
pub(crate) struct Pool {
    threads: usize,
    /// The number of workers, including those that wait for reads.
    workers: usize,
    /// The number of workers that the machine can keep busy.
    useful: usize,
    /// The useful workers besides the caller; `None` if there are none.
    others: Option<rayon::ThreadPool>,
    /// The workers beyond the useful ones, for callers that ask for a width. rayon wakes any thread of a pool, so
    /// in one pool each block would find other workers, with cold caches.
    surplus: Option<rayon::ThreadPool>,
}

/// The worker threads could not be started.
#[derive(Debug, thiserror::Error)]
#[error("starting {threads} worker threads failed: {source}")]
pub struct PoolError {
    threads: usize,
    source: rayon::ThreadPoolBuildError,
}

impl Pool {
    /// A pool of `threads` workers; 0 means one for each core.
    ///
    /// If `read_depth` is higher, the pool has that many workers. They must make sure that no more
    /// than `threads` run. `pin` keeps each worker except the caller on one logical processor, if
    /// there are enough processors and `read_depth` is not higher than `threads`.
    pub(crate) fn new(threads: usize, read_depth: usize, pin: bool) -> Result<Self, PoolError> {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Self::on_cores(cores, threads, read_depth, pin)
    }

    fn on_cores(
        cores: usize,
        threads: usize,
        read_depth: usize,
        pin: bool,
    ) -> Result<Self, PoolError> {
        let threads = if threads == 0 { cores } else { threads };
        let workers = threads.max(read_depth);
        let useful = threads.min(cores).max(read_depth);
        let pinned = (pin && workers == threads).then(core_affinity::get_core_ids).flatten();
        let pinned = pinned.filter(|cores| cores.len() >= workers).unwrap_or_default();
        let start = |indices: Range<usize>| {
            // The model starts its own threads for each block.
            if indices.is_empty() || cfg!(feature = "model") {
                return Ok(None);
            }
            let (first, pinned) = (indices.start, pinned.clone());
            let builder = rayon::ThreadPoolBuilder::new()
                .num_threads(indices.len())
                .start_handler(move |index| {
                    // The first core is left to the calling thread, which is not pinned. If the
                    // system refuses to pin a thread, it places the thread as usual.
                    if let Some(core) = pinned.get(first + index) {
                        core_affinity::set_for_current(*core);
                    }
                })
                .thread_name(move |index| format!("warpline-{}", first + index));
            builder.build().map(Some).map_err(|source| PoolError { threads: workers, source })
        };
        Ok(Self {
            threads,
            workers,
            useful,
            others: start(1..useful)?,
            surplus: start(useful..workers)?,
        })
    }

    /// The number of workers that may run at once.
    pub(crate) const fn threads(&self) -> usize {
        self.threads
    }

    /// The number of workers that the machine can keep busy: one for each core, or for each outstanding read.
    pub(crate) const fn useful(&self) -> usize {
        self.useful
    }

    /// The index of the calling worker; 0 for a thread outside the pool.
    pub(crate) fn index(&self) -> usize {
        let index_in = |pool: &Option<rayon::ThreadPool>| pool.as_ref()?.current_thread_index();
        let index = index_in(&self.others).map(|index| index + 1);
        index.or_else(|| index_in(&self.surplus).map(|index| index + self.useful)).unwrap_or(0)
    }

    /// The number of workers, if it is higher than the number that may run at once.
    pub(crate) fn depth(&self) -> Option<usize> {
        Some(self.workers).filter(|workers| *workers > self.threads)
    }

    /// Runs `work` on `width` workers at once, the caller included. Returns when all are done.
    pub(crate) fn run(&self, width: usize, work: impl Fn() + Sync) {
        #[cfg(feature = "model")]
        if self.others.is_none() {
            return crate::sync::run(width.min(self.workers), work);
        }
        let start = (width > 1 && serial::is_measured()).then(Instant::now);
        self.beside(width, &work, &work);
        start.inspect(|start| serial::note(start.elapsed(), Duration::ZERO));
    }

    /// Runs `own` on the calling thread, and `work` on `width - 1` other workers. Returns when all are done.
    pub(crate) fn beside<T>(
        &self,
        width: usize,
        work: impl Fn() + Sync,
        own: impl FnOnce() -> T,
    ) -> T {
        fn with<T>(
            (pool, count): (&Option<rayon::ThreadPool>, usize),
            work: &(impl Fn() + Sync),
            own: impl FnOnce() -> T,
        ) -> T {
            let Some(pool) = pool.as_ref().filter(|_| count > 0) else { return own() };
            let running = AtomicUsize::new(count);
            pool.in_place_scope(|scope| {
                for _ in 0..count {
                    scope.spawn(|_| {
                        work();
                        running.fetch_sub(1, Relaxed);
                    });
                }
                let result = own();
                // The end of the scope would put the caller to sleep at once. Relaxed, because that end orders the memory.
                let end = Instant::now() + JOIN_SPIN;
                while running.load(Relaxed) > 0 && Instant::now() < end {
                    spin_loop();
                }
                result
            })
        }
        let width = width.clamp(1, self.workers);
        let surplus = width.saturating_sub(self.useful);
        with((&self.others, width - 1 - surplus), &work, || {
            with((&self.surplus, surplus), &work, own)
        })
    }

    /// Keeps up to `width - 1` other workers awake until their next task, for [`LINGER`] at most. Returns at once.
    pub(crate) fn linger(&self, width: usize) {
        // With a read depth, the workers may outnumber the cores.
        let Some(others) = self.others.as_ref().filter(|_| self.depth().is_none()) else { return };
        let end = Instant::now() + LINGER;
        for _ in 1..width.min(self.useful) {
            others.spawn(move || {
                while rayon::yield_now() == Some(Yield::Idle) && Instant::now() < end {
                    spin_loop();
                }
            });
        }
    }

    /// Calls `work` with each index below `count`, on `width` workers.
    pub(crate) fn for_each(&self, width: usize, count: usize, work: impl Fn(usize) + Sync) {
        self.fold(width, count, || (), |(), index| work(index));
    }

    /// Calls `work` with each index below `count`, on `width` workers. `start` makes a value for
    /// each worker. Returns these values.
    pub(crate) fn fold<T: Send>(
        &self,
        width: usize,
        count: usize,
        start: impl Fn() -> T + Sync,
        work: impl Fn(&mut T, usize) + Sync,
    ) -> Vec<T> {
        let next = AtomicUsize::new(0);
        let results = Mutex::new(Vec::new());
        let (is_measured, times) = (width > 1 && serial::is_measured(), Mutex::new(Vec::new()));
        self.run(width, || {
            let mut result = start();
            loop {
                // Relaxed: the workers share only the index.
                let index = next.fetch_add(1, Relaxed);
                if index >= count {
                    break;
                }
                let start = is_measured.then(Instant::now);
                work(&mut result, index);
                start.inspect(|start| times.lock().push(start.elapsed()));
            }
            results.lock().push(result);
        });
        serial::note(Duration::ZERO, times.into_inner().into_iter().max().unwrap_or_default());
        results.into_inner()
    }
}

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For both workers of a pool, the number of cores that they may run on.
    fn cores(pin: bool) -> [usize; 2] {
        let pool = Pool::new(2, 0, pin).unwrap();
        let found = Mutex::new([0; 2]);
        let (arrived, both) = (AtomicUsize::new(0), 2);
        pool.run(2, || {
            // Without this, one worker could do the work of both.
            arrived.fetch_add(1, Relaxed);
            while arrived.load(Relaxed) < both {
                std::thread::yield_now();
            }
            let cores = core_affinity::get_core_ids().unwrap_or_default();
            found.lock()[pool.index()] = cores.len();
        });
        found.into_inner()
    }

    #[test]
    fn surplus_workers_run_only_if_the_width_needs_them() {
        let pool = Pool::on_cores(2, 5, 0, false).unwrap();
        assert_eq!((pool.threads(), pool.useful()), (5, 2));
        for width in [2, 2, 2, 5, 2, 9] {
            let (indices, all) = (Mutex::new(Vec::new()), std::sync::Barrier::new(width.min(5)));
            pool.run(width, || {
                indices.lock().push(pool.index());
                all.wait();
            });
            indices.lock().sort_unstable();
            assert_eq!(indices.into_inner(), (0..width.min(5)).collect::<Vec<_>>());
        }
        assert_eq!(Pool::on_cores(2, 5, 4, false).unwrap().useful(), 4, "reads need no core");
    }

    #[test]
    fn each_lingering_worker_takes_the_next_task() {
        let pool = Pool::on_cores(4, 4, 0, false).unwrap();
        for _ in 0..20 {
            let all = std::sync::Barrier::new(4);
            let leaders = AtomicUsize::new(0);
            pool.linger(4);
            pool.run(4, || _ = leaders.fetch_add(all.wait().is_leader().into(), Relaxed));
            assert_eq!(leaders.into_inner(), 1);
        }
    }

    #[test]
    fn a_pinned_worker_has_one_core_and_the_caller_all() {
        let all = core_affinity::get_core_ids().unwrap_or_default().len();
        assert_eq!(cores(false), [all; 2]);
        if cfg!(target_os = "linux") {
            let own = if all >= 2 { 1 } else { all };
            assert_eq!(cores(true), [all, own], "with too few cores, no worker is pinned");
        }
    }
}
