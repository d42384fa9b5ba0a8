//! Tells the owner when a [concern](super::concerns) starts, and when it ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Shop, concerns::Concern};
use crate::{ledger::settings, store::StoreError, waiting::blocking};

const ALERTED_KEY: &str = "concerns that the owner knows";
/// The interval between polls of the concerns, and so the minimum between two messages.
const POLL_INTERVAL_S: u64 = 30;
/// The cap on the backoff after failed messages. Mail servers lock an account after many failed
/// logins.
const MAX_BACKOFF: Duration = Duration::from_secs(1_800);
/// A concern is resolved after it is absent from this many polls. After a restart, the shop needs
/// that time to detect an outage again.
const POLLS_TO_RESOLVE: u8 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Alert {
    text: String,
    subjects: BTreeSet<String>,
    #[serde(skip)]
    polls_absent: u8,
}

/// The unresolved concerns that the owner was told about, by their identifiers.
type SentAlerts = BTreeMap<String, Alert>;

impl Shop {
    /// Calls `send` with the subject and the text of each message, until the task is cancelled. It repeats a message after an error.
    pub async fn tell_owner<F: Future<Output = Result<(), String>>>(
        &self,
        send: impl Fn(String, String) -> F,
    ) {
        let stored = self.store().read().and_then(|it| settings::read(&it, ALERTED_KEY));
        // With a damaged list, the owner hears of each concern again.
        let (mut known, mut last): (SentAlerts, _) =
            (stored.ok().flatten().unwrap_or_default(), BTreeSet::new());
        let mut delay_s = POLL_INTERVAL_S;
        loop {
            let start = self.ledger().steady();
            match self.poll(&mut known, &mut last, &send).await {
                Ok(true) => delay_s = POLL_INTERVAL_S,
                Ok(false) => {
                    delay_s = warpline_http::backoff(Duration::from_secs(delay_s), 1, MAX_BACKOFF)
                        .as_secs()
                }
                Err(error) => tracing::error!(%error, "cannot tell the owner about concerns"),
            }
            while self.ledger().steady() < start + delay_s {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// Sends a message if the concerns have changed. `last` has those of the previous poll. Returns
    /// `false` if sending has failed.
    async fn poll<F: Future<Output = Result<(), String>>>(
        &self,
        known: &mut SentAlerts,
        last: &mut BTreeSet<String>,
        send: &impl Fn(String, String) -> F,
    ) -> Result<bool, StoreError> {
        const FAILURE: &str = "The shop cannot send its e-mails";
        let shop = self.clone();
        let mut present = blocking(move || shop.concerns()).await?;
        let before = std::mem::replace(last, present.iter().map(|it| it.id.clone()).collect());
        present.retain(|it| {
            it.id != FAILURE
                && (!it.can_be_transient() || before.contains(&it.id) || known.contains_key(&it.id))
        });
        let (next, started, ended) = compare(known, present);
        if started.is_empty() && ended.is_empty() {
            *known = next;
            return Ok(true);
        }
        let subject = format!(
            "{}: {}",
            self.config().name,
            if started.is_empty() { "resolved" } else { "needs attention" }
        );
        let parts = [("Needs attention", started), ("Resolved", ended)]
            .into_iter()
            .filter(|(_, texts)| !texts.is_empty());
        let text: String = parts
            .map(|(title, texts)| format!("{title}:\n\n- {}\n\n", texts.join("\n- ")))
            .collect();
        let failure =
            send(subject, text + "The overview of the back office has the details.\n").await.err();
        let is_sent = failure.is_none();
        if is_sent {
            known.clone_from(&next);
            self.store().write(move |it| settings::set(it, ALERTED_KEY, &next)).await?;
        }
        self.inner.watcher_status.set_warning(FAILURE.to_owned(), failure);
        Ok(is_sent)
    }
}

/// Returns the sent alerts after the next message, and the texts of the new and the resolved
/// concerns.
fn compare(known: &SentAlerts, present: Vec<Concern>) -> (SentAlerts, Vec<String>, Vec<String>) {
    let (mut next, mut started) = (known.clone(), Vec::new());
    next.values_mut().for_each(|it| it.polls_absent += 1);
    for Concern { id, text, subjects, .. } in present {
        if known.get(&id).is_none_or(|it| !subjects.is_subset(&it.subjects)) {
            started.push(text.clone());
        }
        next.insert(id, Alert { text, subjects, polls_absent: 0 });
    }
    // A payout that has moved to another concern is not resolved.
    let open: BTreeSet<_> = next
        .values()
        .filter(|it| it.polls_absent == 0)
        .flat_map(|it| it.subjects.clone())
        .collect();
    let ended = next
        .extract_if(.., |_, it| it.polls_absent >= POLLS_TO_RESOLVE)
        .filter(|(_, it)| it.subjects.is_disjoint(&open))
        .map(|(_, it)| it.text)
        .collect();
    (next, started, ended)
}
