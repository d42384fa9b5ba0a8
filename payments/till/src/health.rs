//! Whether the shop sees the payments that it asks for.

use crate::Shop;

/// What keeps a shop from working, and what soon will.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The ways to pay that do not work now, with the cause. One sentence each.
    pub problems: Vec<String>,
    /// What the merchant should attend to soon. One sentence each.
    pub warnings: Vec<String>,
}

impl Shop {
    /// What keeps the shop from working now.
    pub fn health(&self) -> Health {
        let lightning = self.lightning();
        Health {
            problems: lightning.and_then(|it| it.problem()).into_iter().collect(),
            warnings: lightning.map(|it| it.warnings()).unwrap_or_default(),
        }
    }

    /// Whether the shop would notice a payment to a new bitcoin address.
    pub(crate) fn sees_bitcoin(&self) -> bool {
        self.height() > 0
    }
}
