//! Syncs the peers' deposit addresses over HTTP. Operators sign both the request and the response.

use std::{io, sync::Arc, thread, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    Operator, Peers,
    operator::deposits::{Cursor, Page},
    peers::{is_signed, sign},
};

pub(crate) const PATH: &str = "/address-book";
/// The signing domain of a response. It differs from each path, so a response cannot be replayed as
/// a request.
const RESPONSE_DOMAIN: &str = "address-book-page";
/// The interval between two pages. It limits the work that a faulty peer can cause.
const PAGE_INTERVAL: Duration = Duration::from_millis(50);

/// A page of deposit addresses, signed together with the cursor that it answers.
///
/// The reader serializes the page again to check the signature. A new field would break that check
/// during a rolling upgrade, so a new format needs a new HTTP path.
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
        self.pull_from(&peers.split_by_peer(), interval)?;
        self.spawn_periodic(
            "cannot copy the deposit addresses of new peers",
            interval,
            move |operator| {
                let known = peers.urls().len();
                peers = operator.with_voted_peers(&peers);
                operator
                    .pull_from(&peers.split_by_peer()[known..], interval)
                    .map(|()| false)
                    .map_err(|it| it.to_string())
            },
        )?;
        self.spawn_periodic("cannot review the deposits", interval, |operator| {
            operator.rescan_deposits().map_err(|error| error.to_string())
        })
    }

    fn pull_from(self: &Arc<Self>, peers: &[Peers], interval: Duration) -> io::Result<()> {
        peers.iter().cloned().try_for_each(|peer| {
            let mut cursor = Cursor::default();
            let failure = "cannot copy the deposit addresses of a peer";
            self.spawn_periodic(failure, interval, move |operator| {
                operator.pull(&peer, &mut cursor)
            })
        })
    }

    pub(crate) fn signed_page(&self, cursor: &Cursor) -> SignedPage {
        let page = self.page(cursor);
        SignedPage {
            signature: sign(&self.key, RESPONSE_DOMAIN, json(&(cursor, &page)).as_bytes()),
            page,
        }
    }

    fn pull(&self, peer: &Peers, cursor: &mut Cursor) -> Result<bool, String> {
        let response = peer.request_all(Some(&self.key), PATH, Some(json(cursor))).pop();
        let Some(SignedPage { page, signature }) = response.transpose()? else { return Ok(false) };
        let signed = json(&(*cursor, &page));
        if !is_signed(&self.known_operator_keys(), &signature, RESPONSE_DOMAIN, signed.as_bytes()) {
            return Err(format!("{}: no operator has signed the answer", peer.urls().concat()));
        }
        self.import_page(&page, cursor).map_err(|error| error.to_string())
    }

    /// Runs `step` periodically on a new thread. `step` returns whether it has more to do at once.
    fn spawn_periodic(
        self: &Arc<Self>,
        failure: &'static str,
        interval: Duration,
        mut step: impl FnMut(&Arc<Self>) -> Result<bool, String> + Send + 'static,
    ) -> io::Result<()> {
        let operator = Arc::downgrade(self);
        thread::Builder::new().name("addresses".into()).spawn(move || {
            let mut reported = None;
            while let Some(result) = operator.upgrade().map(|it| step(&it)) {
                let delay = if result == Ok(true) { PAGE_INTERVAL } else { interval };
                let error = result.err();
                if let Some(error) = error.as_ref().filter(|_| error != reported) {
                    tracing::warn!(%error, "{failure}");
                }
                reported = error;
                thread::sleep(delay);
            }
        })?;
        Ok(())
    }
}

/// Serialization cannot fail for cursors and pages.
fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
