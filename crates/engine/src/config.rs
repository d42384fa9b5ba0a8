//! The configuration of an engine, and the options of an execution.

use std::fmt;

use warpline_primitives::{AccessHints, CommitObserver};

use crate::{AccessListMode, ActivityLog, Cancellation};

/// The configuration of an [`Engine`](crate::Engine).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EngineConfig {
    /// The number of threads that may run at once, including the calling thread. 0 means one for
    /// each core. Default: 0.
    ///
    /// [`Strategy::Auto`] wakes no more threads than the machine has cores, or than the block can use. For a slow
    /// state, set [`read_depth`](Self::read_depth) instead of more threads.
    pub threads: usize,
    /// The number of reads of the parent state that may be outstanding at once. Default: 0.
    ///
    /// For a state in memory, leave it at 0: a worker then waits for each read. For a slow state,
    /// set it higher than [`threads`](Self::threads). The engine then
    ///
    /// - executes another transaction while a read is outstanding,
    /// - reads ahead the keys that transactions are likely to need, so the source also gets some
    ///   useless reads,
    /// - executes small blocks in parallel, too.
    ///
    /// The engine starts this many threads. At most [`threads`](Self::threads) of them run at once;
    /// the others wait for reads.
    pub read_depth: usize,
    /// The size of the cache of analysed code, in bytes. Default: 256 MiB.
    ///
    /// One half is for code that all workers share. The workers divide the other half equally, for
    /// their own copies. A worker that reads ahead or executes two blocks at once temporarily uses
    /// its part twice. Workers beyond the cores and the read depth keep copies only during a block.
    pub code_cache_bytes: usize,
    /// Whether each worker except the calling thread stays on one logical processor. Default: no.
    ///
    /// Use it only on a machine without other work. Every engine takes the processors in the same
    /// order, that of the system, and does not distinguish hardware threads of the same core. It
    /// has no effect if the system does not support it, if there are fewer processors than
    /// [`threads`](Self::threads), or if [`read_depth`](Self::read_depth) is higher than
    /// [`threads`](Self::threads).
    pub pin: bool,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self { threads: 0, read_depth: 0, code_cache_bytes: 256 << 20, pin: false }
    }
}

impl EngineConfig {
    /// The default configuration with `threads` threads; 0 means one for each core.
    pub fn with_threads(threads: usize) -> Self {
        Self { threads, ..Self::default() }
    }

    /// Sets [`pin`](Self::pin).
    pub const fn pin(mut self, pin: bool) -> Self {
        self.pin = pin;
        self
    }

    /// Sets [`read_depth`](Self::read_depth).
    pub const fn read_depth(mut self, reads: usize) -> Self {
        self.read_depth = reads;
        self
    }
}

/// How to execute a block. Every strategy yields the same output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// The engine chooses for each block.
    #[default]
    Auto,
    /// One transaction after the other, on the calling thread.
    Sequential,
    /// In parallel on this number of workers, at most as many as the engine has threads. Even small
    /// blocks use all of them, so this is for tests and measurements.
    Parallel(usize),
}

/// The options of an execution. Start from a [`Strategy`] or the default, and chain the methods.
///
/// No option changes the output, except that [`access_list`](Self::access_list) decides whether it
/// contains an access list.
#[derive(Default)]
#[non_exhaustive]
pub struct ExecuteOptions<'a> {
    /// The strategy.
    pub strategy: Strategy,
    /// Receives the changes of each step once they are final.
    pub observer: Option<&'a mut dyn CommitObserver>,
    /// How to treat the block's access list.
    pub access_list: AccessListMode<'a>,
    /// The switch that cancels the execution.
    pub cancellation: Option<&'a Cancellation>,
    /// The log for the activity of the workers.
    pub activity: Option<&'a ActivityLog>,
    /// Expected accesses and times of the transactions.
    pub hints: Option<&'a AccessHints>,
}

impl<'a> ExecuteOptions<'a> {
    /// Sets the observer, which receives the changes of each step once they are final.
    pub fn observed_by(mut self, observer: &'a mut dyn CommitObserver) -> Self {
        self.observer = Some(observer);
        self
    }

    /// Sets how to treat the block's access list.
    pub const fn access_list(mut self, mode: AccessListMode<'a>) -> Self {
        self.access_list = mode;
        self
    }

    /// Sets hints about the accesses and times of the transactions.
    ///
    /// The parallel path starts a transaction after the one that it probably depends on, and sizes
    /// batches by the expected times. With a [`read_depth`](EngineConfig::read_depth) it also reads
    /// the expected keys ahead. Wrong hints cost time, but do not change the output. An execution
    /// from an access list ignores hints.
    pub const fn hinted_by(mut self, hints: &'a AccessHints) -> Self {
        self.hints = Some(hints);
        self
    }

    /// Sets the switch that cancels the execution.
    pub const fn cancelled_by(mut self, cancellation: &'a Cancellation) -> Self {
        self.cancellation = Some(cancellation);
        self
    }

    /// Sets the log for the activity of the workers.
    pub const fn logged_to(mut self, log: &'a ActivityLog) -> Self {
        self.activity = Some(log);
        self
    }
}

impl From<Strategy> for ExecuteOptions<'_> {
    fn from(strategy: Strategy) -> Self {
        Self { strategy, ..Self::default() }
    }
}

impl fmt::Debug for ExecuteOptions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecuteOptions")
            .field("strategy", &self.strategy)
            .field("observed", &self.observer.is_some())
            .field("access_list", &self.access_list)
            .field("cancellation", &self.cancellation)
            .field("logged", &self.activity.is_some())
            .field("hinted", &self.hints.is_some())
            .finish()
    }
}
