//! Stops an import at a signal, between two blocks.

use std::io;

use tokio::{
    runtime::{self, Runtime},
    sync::watch,
};
use warpline_terminal::signals::{self, Signal};

/// Listens for signals until it is dropped.
pub(super) struct Stop {
    _runtime: Runtime,
    asked: watch::Receiver<Option<Signal>>,
}

impl Stop {
    /// Starts to listen.
    pub(super) fn at_signals() -> io::Result<Self> {
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
        let guard = runtime.enter();
        let first = signals::first()?;
        drop(guard);
        let (sender, asked) = watch::channel(None);
        runtime.spawn(async move { sender.send_replace(Some(first.await)) });
        Ok(Self { _runtime: runtime, asked })
    }

    /// The first signal, if one has arrived.
    pub(super) fn asked(&self) -> Option<Signal> {
        *self.asked.borrow()
    }
}
