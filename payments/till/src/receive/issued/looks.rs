//! Whether the shop sees each account with issued money. New invoices offer only the money that it sees.

use std::collections::BTreeMap;

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::{IssuedMoney, Key};
use crate::receive::sight::FIRST_LOOK;

/// The last look at each account since the start of the shop.
#[derive(Debug, Default)]
pub(crate) struct LastLooks(watch::Sender<BTreeMap<Key, Look>>);

#[derive(Debug)]
enum Look {
    /// The first look has begun at this time.
    First(Instant),
    Good,
    /// Payers can see this reason.
    Failed(String),
}

impl LastLooks {
    pub(super) fn start(&self, money: &IssuedMoney) {
        self.0.send_modify(|it| _ = it.insert(money.key(), Look::First(Instant::now())));
    }

    pub(super) fn set(&self, money: &IssuedMoney, look: Result<(), String>) {
        let look = look.map_or_else(Look::Failed, |()| Look::Good);
        self.0.send_modify(|it| _ = it.insert(money.key(), look));
    }

    /// Waits for the results of all first looks. The time limit counts from their start, so a long way through old
    /// blocks does not delay each invoice.
    pub(crate) async fn first(&self) {
        let start = |looks: &BTreeMap<Key, Look>| {
            looks.values().find_map(|it| if let Look::First(at) = it { Some(*at) } else { None })
        };
        let Some(at) = start(&self.0.borrow()) else { return };
        let mut looks = self.0.subscribe();
        drop(timeout_at(at + FIRST_LOOK, looks.wait_for(|it| start(it).is_none())).await);
    }

    /// Whether the shop sees payments with this money.
    pub(crate) fn is_good(&self, money: &IssuedMoney) -> bool {
        matches!(self.0.borrow().get(&money.key()), Some(Look::Good))
    }

    /// Why the shop takes no issued money, if a look has failed or has not ended.
    pub(crate) fn problem(&self) -> Option<String> {
        self.0.borrow().values().find_map(|look| match look {
            Look::First(_) => {
                Some("it still waits for the chain's node. Try again later".to_owned())
            }
            Look::Good => None,
            Look::Failed(reason) => Some(reason.clone()),
        })
    }
}
