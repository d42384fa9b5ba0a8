//! Polls all addresses in turn, for ever, so that no payment is too late for the books.
//!
//! The position is stored. A shop that restarts often would otherwise never reach the last addresses.
//! A database without a position comes from a release that stopped watching after a week, or from a
//! shop with a node. Its first round runs at the rate of overdue polls.

use std::ops::Bound;

use bitcoin::ScriptBuf;
use redb::ReadableTable as _;
use serde::{Deserialize, Serialize};

use crate::{
    InvoiceId,
    ledger::{Ledger, record, settings},
    receive::bitcoin::{
        node,
        schedule::{Schedule, WatchReason},
    },
    store::StoreError,
};

const KEY: &str = "round of old addresses";
/// Upper bound on the addresses that one step passes over.
const MAX_SKIPPED: usize = 1_000;

/// How far the slow polls have come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Round {
    /// The script of the last polled address; empty at the start of a round.
    cursor: ScriptBuf,
    /// Whether some address has had no turn yet.
    pub(super) is_first: bool,
    /// The invoices that were due to retire before this Unix time have left the schedule.
    pub(super) retired_until: u64,
}

impl Round {
    /// Reads the position, or stores the first one.
    pub(super) async fn open(ledger: &Ledger) -> Result<Self, StoreError> {
        let open = ledger.write(|transaction, now| {
            // A node would not read the blocks of the time with servers.
            node::demand_scan(transaction)?;
            if let Some(round) = settings::get(transaction, KEY)? {
                return Ok(round);
            }
            let is_first = transaction.open_table(record::SCRIPTS)?.first()?.is_some();
            let round = Self { cursor: ScriptBuf::new(), is_first, retired_until: now.time };
            settings::set(transaction, KEY, &round).map(|()| round)
        });
        open.await
    }

    /// The next invoice that gets no urgent polls, with the position after it.
    pub(super) fn next(
        &self,
        ledger: &Ledger,
        schedule: &Schedule,
    ) -> Result<(Option<InvoiceId>, Self), StoreError> {
        let scripts = ledger.store.read()?.open_table(record::SCRIPTS)?;
        let after = (Bound::Excluded(self.cursor.as_bytes()), Bound::Unbounded);
        let mut later = scripts.range(after)?;
        let mut next = self.clone();
        for _ in 0..MAX_SKIPPED {
            let Some((script, id)) = later.next().transpose()? else {
                return Ok((None, Self { cursor: ScriptBuf::new(), is_first: false, ..next }));
            };
            next.cursor = ScriptBuf::from_bytes(script.value().to_vec());
            let watched = schedule.invoices.get(&id.value());
            if watched.is_none_or(|watched| watched.reason == WatchReason::Ended) {
                return Ok((Some(InvoiceId(id.value())), next));
            }
        }
        Ok((None, next))
    }

    /// Moves to the position `next`, and stores it with the progress of the retirements.
    pub(super) async fn advance(
        &mut self,
        mut next: Self,
        ledger: &Ledger,
        schedule: &Schedule,
    ) -> Result<(), StoreError> {
        if next.cursor == self.cursor && next.is_first == self.is_first {
            return Ok(());
        }
        let pending = schedule.invoices.values().map(|watched| watched.retires_at());
        next.retired_until = pending.fold(ledger.now().time, u64::min).max(self.retired_until);
        *self = next.clone();
        ledger.store.write(move |transaction| settings::set(transaction, KEY, &next)).await
    }
}
