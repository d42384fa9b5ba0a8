//! Tells the owner when a [concern](super::concerns) starts, and when it ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Shop, concerns::Concern};
use crate::{ledger::settings, store::StoreError, waiting::blocking};

const TOLD: &str = "concerns that the owner knows";
/// The seconds between two looks at the concerns, and so between two messages.
const ROUND_S: u64 = 30;
/// The longest pause after failed messages, in seconds. Servers lock an account after many failed logins.
const MAX_BACKOFF_S: u64 = 1_800;
/// The rounds for which a concern must stay away. After a start, the shop needs them to notice an outage again.
const ROUNDS_TO_END: u8 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Told {
    text: String,
    subjects: BTreeSet<String>,
    #[serde(skip)]
    rounds_away: u8,
}

type Known = BTreeMap<String, Told>;

impl Shop {
    /// Calls `send` with the subject and the text of each message, until the task is cancelled. It repeats a message after an error.
    #[doc(hidden)]
    pub async fn tell_owner<F: Future<Output = Result<(), String>>>(
        &self,
        send: impl Fn(String, String) -> F,
    ) {
        let stored = self.store().read().and_then(|it| settings::read(&it, TOLD));
        // With a damaged list, the owner hears of each concern again.
        let (mut known, mut last): (Known, _) =
            (stored.ok().flatten().unwrap_or_default(), BTreeSet::new());
        let mut pause_s = ROUND_S;
        loop {
            let start = self.ledger().steady();
            match self.round(&mut known, &mut last, &send).await {
                Ok(true) => pause_s = ROUND_S,
                Ok(false) => pause_s = MAX_BACKOFF_S.min(2 * pause_s),
                Err(error) => tracing::error!(%error, "cannot tell the owner about concerns"),
            }
            while self.ledger().steady() < start + pause_s {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// `last` has the concerns of the round before. Returns false if a message has failed.
    async fn round<F: Future<Output = Result<(), String>>>(
        &self,
        known: &mut Known,
        last: &mut BTreeSet<String>,
        send: &impl Fn(String, String) -> F,
    ) -> Result<bool, StoreError> {
        const FAILURE: &str = "The shop cannot send its e-mails";
        let shop = self.clone();
        let mut present = blocking(move || shop.concerns()).await?;
        let before = std::mem::replace(last, present.iter().map(|it| it.id.clone()).collect());
        present.retain(|it| {
            it.id != FAILURE
                && (!it.can_pass() || before.contains(&it.id) || known.contains_key(&it.id))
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
            self.store().write(move |it| settings::set(it, TOLD, &next)).await?;
        }
        self.inner.sight.note(FAILURE.to_owned(), failure);
        Ok(is_sent)
    }
}

/// What the owner knows after a message, and the texts of the concerns that have started and ended.
fn compare(known: &Known, present: Vec<Concern>) -> (Known, Vec<String>, Vec<String>) {
    let (mut next, mut started) = (known.clone(), Vec::new());
    next.values_mut().for_each(|it| it.rounds_away += 1);
    for Concern { id, text, subjects, .. } in present {
        started.extend(
            known.get(&id).is_none_or(|it| !subjects.is_subset(&it.subjects)).then(|| text.clone()),
        );
        next.insert(id, Told { text, subjects, rounds_away: 0 });
    }
    // A payout that waits for something else now is not resolved.
    let open: BTreeSet<_> =
        next.values().filter(|it| it.rounds_away == 0).flat_map(|it| it.subjects.clone()).collect();
    let ended = next
        .extract_if(.., |_, it| it.rounds_away >= ROUNDS_TO_END)
        .filter(|(_, it)| it.subjects.is_disjoint(&open))
        .map(|(_, it)| it.text)
        .collect();
    (next, started, ended)
}
