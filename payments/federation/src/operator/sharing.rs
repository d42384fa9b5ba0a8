//! Copies the address books of the peers over HTTP. Operators sign both question and answer.

use std::{io, sync::Arc, thread, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    Operator, Peers,
    operator::deposits::{Cursor, Page},
    peers::{is_signed, sign},
};

pub(crate) const PATH: &str = "/address-book";
/// Stands in for the path in the signature of an answer, which must not pass as a question.
const ANSWER: &str = "address-book-page";
/// The pause between two pages. It limits the work that a faulty peer can cause.
const PAGE_PAUSE: Duration = Duration::from_millis(50);

/// A page, signed together with the cursor that it answers. The reader encodes the page again to check the
/// signature, so a page with other members needs another path.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SignedPage {
    page: Page,
    signature: String,
}

impl Operator {
    /// Copies the deposit addresses and payments of `peers` at this interval, until the last owner drops the
    /// operator. Each peer has a thread of its own, so a hanging peer delays no other.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn share_addresses(self: &Arc<Self>, peers: &Peers, interval: Duration) -> io::Result<()> {
        let mut peers = peers.clone();
        self.pull_from(&peers.each(), interval)?;
        self.repeat("cannot copy the deposit addresses of new peers", interval, move |operator| {
            let known = peers.urls().len();
            peers = operator.with_added(&peers);
            operator
                .pull_from(&peers.each()[known..], interval)
                .map(|()| false)
                .map_err(|it| it.to_string())
        })?;
        self.repeat("cannot review the deposits", interval, |operator| {
            operator.review_deposits().map_err(|error| error.to_string())
        })
    }

    fn pull_from(self: &Arc<Self>, peers: &[Peers], interval: Duration) -> io::Result<()> {
        peers.iter().cloned().try_for_each(|peer| {
            let mut cursor = Cursor::default();
            let failure = "cannot copy the deposit addresses of a peer";
            self.repeat(failure, interval, move |operator| operator.pull(&peer, &mut cursor))
        })
    }

    pub(crate) fn signed_page(&self, cursor: &Cursor) -> SignedPage {
        let page = self.page(cursor);
        SignedPage { signature: sign(&self.key, ANSWER, json(&(cursor, &page)).as_bytes()), page }
    }

    fn pull(&self, peer: &Peers, cursor: &mut Cursor) -> Result<bool, String> {
        let answer = peer.ask_all(Some(&self.key), PATH, Some(json(cursor))).pop();
        let Some(SignedPage { page, signature }) = answer.transpose()? else { return Ok(false) };
        let signed = json(&(*cursor, &page));
        if !is_signed(&self.colleagues(), &signature, ANSWER, signed.as_bytes()) {
            return Err(format!("{}: no operator has signed the answer", peer.urls().concat()));
        }
        self.take_page(&page, cursor).map_err(|error| error.to_string())
    }

    /// Runs `step` on a new thread. It returns whether it has more to do at once.
    fn repeat(
        self: &Arc<Self>,
        failure: &'static str,
        interval: Duration,
        mut step: impl FnMut(&Arc<Self>) -> Result<bool, String> + Send + 'static,
    ) -> io::Result<()> {
        let operator = Arc::downgrade(self);
        thread::Builder::new().name("addresses".into()).spawn(move || {
            let mut reported = None;
            while let Some(result) = operator.upgrade().map(|it| step(&it)) {
                let pause = if result == Ok(true) { PAGE_PAUSE } else { interval };
                let error = result.err();
                if let Some(error) = error.as_ref().filter(|_| error != reported) {
                    tracing::warn!(%error, "{failure}");
                }
                reported = error;
                thread::sleep(pause);
            }
        })?;
        Ok(())
    }
}

/// Cursors and pages always have a form in JSON.
fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
