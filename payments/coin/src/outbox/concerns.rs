//! Tells a health check which transactions of an account need the owner's attention.

use std::{collections::BTreeMap, sync::Arc, time::UNIX_EPOCH};

use alloy_primitives::Address;
use parking_lot::Mutex;

/// An intent is a concern if its deadline is at most this many seconds away.
pub const NEAR_DEADLINE_S: u64 = 1_800;
/// An intent is a concern if it is not final after this many seconds.
const PATIENCE_S: u64 = 120;

/// The state of an outbox, for a health check. Cheap to clone. It needs neither the node nor a store.
#[derive(Clone, Debug)]
pub struct Concerns(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    account: Address,
    /// The time of the newest block, in Unix seconds.
    chain_time: u64,
    /// The intents that are not final, by nonce.
    waiting: BTreeMap<u64, Waiting>,
    /// Why no block will take one of them.
    obstacle: Option<String>,
    /// The error of the last round.
    failure: Option<String>,
}

/// Times are Unix seconds.
#[derive(Debug)]
struct Waiting {
    since: u64,
    deadline: Option<u64>,
}

impl State {
    /// Deadlines pass also while the chain makes no blocks.
    fn now(&self) -> u64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().max(self.chain_time)
    }
}

impl PartialEq for Concerns {
    /// Whether both belong to the same outbox.
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Concerns {
    pub(super) fn of(account: Address) -> Self {
        Self(Arc::new(Mutex::new(State { account, ..State::default() })))
    }

    /// Sentences for the owner. The part before the first colon is stable while the concern lasts, apart from digits.
    pub fn list(&self) -> Vec<String> {
        let state = self.0.lock();
        let (account, now) = (state.account, state.now());
        let Some(since) = state.waiting.values().map(|it| it.since).min() else { return vec![] };
        let cause = state.obstacle.as_ref().or(state.failure.as_ref());
        let cause = cause.map_or("no final block has it. Check the chain's node", String::as_str);
        let deadline = state.waiting.values().filter_map(|it| it.deadline).min();
        let text = match deadline.map(|it| it.saturating_sub(now)) {
            Some(0) => "has missed its deadline".to_owned(),
            Some(left_s @ ..=NEAR_DEADLINE_S) => {
                format!("must be final within {} min, or money is at risk", left_s.div_ceil(60))
            }
            _ if state.obstacle.is_some() || now.saturating_sub(since) >= PATIENCE_S => {
                "is stuck, and holds up all others".to_owned()
            }
            _ => return vec![],
        };
        vec![format!("A transaction of {account} {text}: {cause}")]
    }

    pub(super) fn set_chain_time(&self, time: u64) {
        self.0.lock().chain_time = time;
    }

    /// `open` has the nonce and the deadline of each intent that is not final.
    pub(super) fn update(
        &self,
        open: impl Iterator<Item = (u64, Option<u64>)>,
        obstacle: Option<String>,
        failure: Option<String>,
    ) {
        let mut state = self.0.lock();
        let (now, mut waiting) = (state.now(), BTreeMap::new());
        for (nonce, deadline) in open {
            let since = state.waiting.get(&nonce).map_or(now, |it| it.since.min(now));
            let entry = waiting.entry(nonce).or_insert(Waiting { since, deadline });
            entry.deadline = entry.deadline.into_iter().chain(deadline).min();
        }
        (state.waiting, state.obstacle, state.failure) = (waiting, obstacle, failure);
    }

    /// A sender has seen the end of this nonce, and may start no further round.
    pub(super) fn forget(&self, nonce: u64) {
        self.0.lock().waiting.remove(&nonce);
    }
}
