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

    /// Waits for the results of the first looks at the [bitcoin network](crate::Sources::watch) and at
    /// [issued money](crate::follow_issued), for at most 15 seconds. Without such a watcher, it returns at once.
    ///
    /// # Errors
    /// Fails if all sources follow another network. [`health`](Self::health) names other failures.
    pub async fn first_look(&self) -> Result<(), OtherNetwork> {
        self.inner.sight.first_look().await?;
        self.inner.issued_looks.first().await;
        Ok(())
    }

    /// Whether the shop would notice a payment to a new bitcoin address.
    pub(super) async fn sees_bitcoin(&self) -> bool {
        self.inner.sight.first_look().await.is_ok()
            && self.inner.sight.allows_sales(self.now().time).unwrap_or_else(|| self.height() > 0)
    }
}
