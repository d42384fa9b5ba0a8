//! Lets single transactions of different requests share the vector lanes, the pool's lock and its journal.
//!
//! No transaction waits for a timer. One task takes all that have arrived, and later ones gather while it works. So a
//! lone transaction starts at once, and batches grow with the load.

use std::{collections::VecDeque, sync::Arc};

use alloy_primitives::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::RpcError;
use crate::{Accepted, AddError};

/// Larger batches gain nothing, and delay their first callers.
const MAX_BATCH: usize = 256;
/// Bounds the memory of requests whose clients have left.
const MAX_WAITING: usize = 4096;

/// A signed transaction, and its caller.
#[derive(Debug)]
pub(super) struct Single {
    pub(super) raw: Bytes,
    pub(super) caller: oneshot::Sender<Result<Result<Accepted, AddError>, RpcError>>,
}

/// The waiting items. `None` while no task takes them.
#[derive(Debug)]
pub(super) struct Intake<T>(Mutex<Option<VecDeque<T>>>);

/// The duty to take the items. If its task ends early, the waiting items are dropped, and the next one starts anew.
pub(super) struct Turn<T>(Option<Arc<Intake<T>>>);

impl<T> Intake<T> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(None)))
    }

    /// Adds an item. With a turn, the caller must start the task.
    pub(super) fn push(self: &Arc<Self>, item: T) -> Result<Option<Turn<T>>, RpcError> {
        let mut waiting = self.0.lock();
        let (was_idle, waiting) = (waiting.is_none(), waiting.get_or_insert_default());
        if waiting.len() == MAX_WAITING {
            return Err(RpcError::Busy);
        }
        waiting.push_back(item);
        Ok(was_idle.then(|| Turn(Some(Arc::clone(self)))))
    }
}

impl<T> Turn<T> {
    /// The oldest items.
    pub(super) fn take(&self) -> Vec<T> {
        let oldest = |items: &mut VecDeque<T>| items.drain(..items.len().min(MAX_BATCH)).collect();
        self.0.as_ref().and_then(|it| it.0.lock().as_mut().map(oldest)).unwrap_or_default()
    }

    /// Ends the turn, unless items wait.
    pub(super) fn renewed(mut self) -> Option<Self> {
        let ended = self.0.take_if(|it| it.0.lock().take_if(|items| items.is_empty()).is_some());
        ended.is_none().then_some(self)
    }
}

impl<T> Drop for Turn<T> {
    fn drop(&mut self) {
        self.0.take().inspect(|intake| *intake.0.lock() = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_gather_in_order_while_one_task_works() {
        let intake = Intake::new();
        let turn = intake.push(7).unwrap().unwrap();
        assert_eq!(turn.take(), [7]);
        assert!((0..MAX_WAITING).all(|item| intake.push(item).unwrap().is_none()));
        assert!(matches!(intake.push(0), Err(RpcError::Busy)));
        let turn = turn.renewed().unwrap();
        assert!((0..MAX_WAITING / MAX_BATCH).flat_map(|_| turn.take()).eq(0..MAX_WAITING));
        assert!(turn.renewed().is_none());
        drop(intake.push(8).unwrap().unwrap());
        assert_eq!(intake.push(9).unwrap().unwrap().take(), [9]);
    }
}
