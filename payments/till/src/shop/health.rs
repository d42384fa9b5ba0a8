//! Whether the shop's ways to pay work.

use super::Shop;
use crate::{Health, OtherNetwork};

impl Shop {
    /// What keeps the shop from working now.
    pub fn health(&self) -> Health {
        let mut health = self.inner.sight.health(self.now().time);
        if let Some(lightning) = self.lightning() {
            health.problems.extend(lightning.problem());
            health.warnings.extend(lightning.warnings());
        }
        health
    }

    /// Waits for the result of the first look at the bitcoin network, for at most 15 seconds. Without
    /// a [watcher](crate::Sources::watch), it returns at once.
    ///
    /// # Errors
    /// Fails if all sources follow another network. [`health`](Self::health) names other failures.
    pub async fn first_look(&self) -> Result<(), OtherNetwork> {
        self.inner.sight.first_look().await
    }

    /// Whether the shop would notice a payment to a new bitcoin address.
    pub(super) async fn sees_bitcoin(&self) -> bool {
        self.first_look().await.is_ok()
            && self.inner.sight.allows_sales(self.now().time).unwrap_or_else(|| self.height() > 0)
    }
}
