//! Flow control of a WebSocket.
//!
//! A client may send calls without waiting for responses, and may leave responses unread. jsonrpsee
//! would start all of these calls at once and keep all of these responses in memory. Instead:
//!
//! - A connection runs a few calls at a time, and one batch.
//! - The stream reads nothing more while many calls are open, or while the client does not read.
//! - No call starts while too many bytes of responses wait to be sent: see
//!   [`unsent`](super::unsent).
//!
//! HTTP needs none of this: a connection sends its next request after the last response.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Waker},
};

use jsonrpsee::server::Extensions;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::unsent::{ServerUnsent, Unsent, frame_bytes};

/// Calls that one connection runs at a time.
const MAX_RUNNING_CALLS: usize = 8;

/// Open calls, running or waiting, at which the stream stops reading.
pub(super) const MAX_OPEN_CALLS: usize = 64;

/// The flow control of one connection, shared by its stream, calls and subscriptions.
#[derive(Clone, Debug)]
pub(in crate::rpc) struct FlowControl(Arc<State>);

#[derive(Debug)]
struct State {
    /// Calls and batches that are received but not answered.
    open_calls: AtomicUsize,
    call_permits: Arc<Semaphore>,
    batch_permit: Arc<Semaphore>,
    /// Held by the one subscription that is reading the blocks that it has missed.
    catch_up_permit: Arc<Semaphore>,
    unsent: Unsent,
    /// Notifies waiting calls when the client has read something.
    progress: Notify,
    /// Whether a write is waiting for the client to read.
    is_blocked: AtomicBool,
    /// The task that [`must_wait`](FlowControl::must_wait) holds back.
    reader: Mutex<Option<Waker>>,
}

/// An open call or batch. Dropping it closes it.
#[derive(Debug)]
pub(super) struct OpenCall {
    state: Arc<State>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// Counts the bytes of a response as unsent while the response is being built.
#[derive(Debug)]
pub(in crate::rpc) struct PendingResponse {
    state: Arc<State>,
    bytes: usize,
}

impl Default for FlowControl {
    fn default() -> Self {
        Self::new(ServerUnsent::default())
    }
}

impl FlowControl {
    pub(super) fn new(server: ServerUnsent) -> Self {
        Self(Arc::new(State {
            open_calls: AtomicUsize::new(0),
            call_permits: Arc::new(Semaphore::new(MAX_RUNNING_CALLS)),
            batch_permit: Arc::new(Semaphore::new(1)),
            catch_up_permit: Arc::new(Semaphore::new(1)),
            unsent: Unsent::new(server),
            progress: Notify::new(),
            is_blocked: AtomicBool::new(false),
            reader: Mutex::new(None),
        }))
    }

    /// Returns the flow control of the WebSocket that sent a call; `None` for HTTP.
    pub(in crate::rpc) fn of(extensions: &Extensions) -> Option<Self> {
        extensions.get().cloned()
    }

    /// Waits until the connection may run another call.
    pub(super) async fn start_call(&self) -> OpenCall {
        let call = self.open(&self.0.call_permits).await;
        self.wait_for_room().await;
        call
    }

    /// Waits until the connection may run another batch.
    pub(super) async fn start_batch(&self) -> OpenCall {
        let batch = self.open(&self.0.batch_permit).await;
        self.wait_for_room().await;
        batch
    }

    /// Waits until the connection may run another call of the current batch. Waiting for unsent
    /// bytes would deadlock, because the batch's own response is not sent before its last call.
    pub(super) async fn start_call_in_batch(&self) -> OpenCall {
        self.open(&self.0.call_permits).await
    }

    async fn open(&self, permits: &Arc<Semaphore>) -> OpenCall {
        // Relaxed here and below: see `must_wait`.
        self.0.open_calls.fetch_add(1, Ordering::Relaxed);
        let mut call = OpenCall { state: Arc::clone(&self.0), _permit: None };
        call._permit = Arc::clone(permits).acquire_owned().await.ok();
        call
    }

    /// Waits until no other subscription of the connection catches up with the chain. The
    /// subscription must keep the permit while it catches up.
    pub(in crate::rpc) async fn start_catch_up(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0.catch_up_permit).acquire_owned().await.ok()
    }

    /// Waits until the client has read enough for another response.
    pub(in crate::rpc) async fn wait_for_room(&self) {
        loop {
            // Created before the check, so that it sees every later notification.
            let progress = self.0.progress.notified();
            if !self.0.is_blocked.load(Ordering::Relaxed) && self.0.unsent.has_room() {
                return;
            }
            progress.await;
        }
    }

    pub(in crate::rpc) fn new_response(&self) -> PendingResponse {
        PendingResponse { state: Arc::clone(&self.0), bytes: 0 }
    }

    /// The number of calls and batches that are received but not answered.
    #[cfg(any(unix, test))]
    pub(super) fn open_calls(&self) -> usize {
        self.0.open_calls.load(Ordering::Relaxed)
    }

    /// Records that `bytes` were sent.
    pub(super) fn sent(&self, bytes: usize) {
        let was_blocked = self.0.is_blocked.swap(false, Ordering::Relaxed);
        if was_blocked {
            self.0.wake_reader();
        }
        if self.0.unsent.remove(bytes) || was_blocked {
            self.0.progress.notify_waiters();
        }
    }

    /// Records that a write waits for the client to read.
    pub(super) fn blocked(&self) {
        self.0.is_blocked.store(true, Ordering::Relaxed);
    }

    /// Whether the stream must not read now. If so, the task of `context` is woken when it may.
    ///
    /// The condition may change between the first check and storing the waker, so the second check
    /// is necessary. The waking task changes `open_calls` or `is_blocked` first and then takes the
    /// waker. Either it finds the waker, or it took the lock earlier, and then the second check
    /// sees the change. The lock orders both sides, so the atomics themselves can be relaxed.
    pub(super) fn must_wait(&self, context: &Context<'_>) -> bool {
        if !self.0.is_full() {
            return false;
        }
        *self.0.reader.lock() = Some(context.waker().clone());
        self.0.is_full()
    }
}

impl State {
    fn is_full(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
            || self.open_calls.load(Ordering::Relaxed) >= MAX_OPEN_CALLS
    }

    fn wake_reader(&self) {
        let reader = self.reader.lock().take();
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if self.state.open_calls.fetch_sub(1, Ordering::Relaxed) == MAX_OPEN_CALLS {
            self.state.wake_reader();
        }
    }
}

impl PendingResponse {
    /// Adds `bytes` to the response.
    pub(in crate::rpc) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.state.unsent.add(bytes);
    }

    /// Hands over the whole response as one message of `bytes`, which count until they are sent.
    pub(super) fn finish(mut self, bytes: usize) {
        let added = std::mem::take(&mut self.bytes);
        self.state.unsent.add(frame_bytes(bytes));
        self.state.unsent.remove(added);
    }

    /// Hands over `bytes` of the response as a message of their own, which count until they are
    /// sent.
    pub(in crate::rpc) fn finish_part(&mut self, bytes: usize) {
        let part = bytes.min(self.bytes);
        self.bytes -= part;
        self.state.unsent.add(frame_bytes(bytes));
        self.state.unsent.remove(part);
    }
}

impl Drop for PendingResponse {
    /// Releases the bytes that were never handed over.
    fn drop(&mut self) {
        if self.state.unsent.remove(self.bytes) {
            self.state.progress.notify_waiters();
        }
    }
}
