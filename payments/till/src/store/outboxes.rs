//! The outboxes whose intents a database keeps. Each part of a shop has the database, so all of them reach one health
//! check through it.

use warpline_coin::outbox::Concerns;

use super::Store;

impl Store {
    pub(crate) fn watch(&self, outbox: &Concerns) {
        let mut outboxes = self.outboxes.lock();
        if !outboxes.contains(outbox) {
            outboxes.push(outbox.clone());
        }
    }

    /// Sentences about the transactions that are stuck, or near their deadline. It reads nothing from the disk.
    pub(crate) fn outbox_concerns(&self) -> Vec<String> {
        self.outboxes.lock().iter().flat_map(Concerns::list).collect()
    }
}
