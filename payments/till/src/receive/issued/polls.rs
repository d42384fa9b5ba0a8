//! The status of each stablecoin watcher. New invoices offer only tokens whose last poll has
//! succeeded.

use std::collections::BTreeMap;

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::{IssuedMoney, Key};
use crate::receive::watcher_status::FIRST_POLL_TIMEOUT;

/// The last poll of each account since the start of the shop.
#[derive(Debug, Default)]
pub(crate) struct LastPolls(watch::Sender<BTreeMap<Key, PollStatus>>);

#[derive(Debug)]
enum PollStatus {
    /// The first poll has begun at this time.
    First(Instant),
    Good,
    /// Payers can see this reason.
    Failed(String),
}

impl LastPolls {
    pub(super) fn start(&self, money: &IssuedMoney) {
        self.0.send_modify(|it| _ = it.insert(money.key(), PollStatus::First(Instant::now())));
    }

    pub(super) fn set(&self, money: &IssuedMoney, poll: Result<(), String>) {
        let poll = poll.map_or_else(PollStatus::Failed, |()| PollStatus::Good);
        self.0.send_modify(|it| _ = it.insert(money.key(), poll));
    }

    /// Waits for the first poll of each token. The timeout counts from the start of that poll, so a
    /// long catch-up does not delay every invoice.
    pub(crate) async fn wait_for_first(&self) {
        let start = |polls: &BTreeMap<Key, PollStatus>| {
            polls
                .values()
                .find_map(|it| if let PollStatus::First(at) = it { Some(*at) } else { None })
        };
        let Some(at) = start(&self.0.borrow()) else { return };
        let mut polls = self.0.subscribe();
        drop(timeout_at(at + FIRST_POLL_TIMEOUT, polls.wait_for(|it| start(it).is_none())).await);
    }

    /// Whether the last poll of this token has succeeded.
    pub(crate) fn is_healthy(&self, money: &IssuedMoney) -> bool {
        matches!(self.0.borrow().get(&money.key()), Some(PollStatus::Good))
    }

    /// Why a stablecoin is unavailable, if a poll has failed or is pending.
    pub(crate) fn problem(&self) -> Option<String> {
        self.0.borrow().values().find_map(|poll| match poll {
            PollStatus::First(_) => {
                Some("it still waits for the chain's node. Try again later".to_owned())
            }
            PollStatus::Good => None,
            PollStatus::Failed(reason) => Some(reason.clone()),
        })
    }
}
