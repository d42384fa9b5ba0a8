//! Ends a sale whose body follows its head, and charges a stream by what it has used (`docs/design/paywall.md`).
//!
//! ```text
//! ceiling held ──▶ head sent ──▶ each report charged ──▶ last charge stored ──▶ rest released ──▶ body ended
//! ```
//!
//! The [reports](super::super::usage) come from the paywall's upstream service. Only a charge is
//! durable, so after a crash the buyer owes no more than was reported.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{DISCONNECT_TIMEOUT, Sale};
use crate::{
    Meter,
    store::StoreError,
    web::gate::{
        sold::StoredResponse,
        spool::{BodyState, Spool},
        usage::End,
    },
};

/// How long a safe request continues after its buyer has disconnected. Its stream may be endless.
const SAFE_DISCONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest time between two charges of a running stream. Each is a write to the disk.
const CHARGE_INTERVAL: Duration = Duration::from_secs(1);
/// A stream without reports is charged in full at this age. The seller cannot claim a hold, so the
/// buyer of an endless stream could otherwise withdraw its deposit. The contract's shortest
/// withdrawal delay is 15 minutes.
const UNREPORTED_TIMEOUT: Duration = Duration::from_secs(600);

/// A response whose body has not ended.
pub(super) struct Unfinished {
    pub(super) sold: StoredResponse,
    pub(super) spool: Spool,
    /// `None` if the charge is final.
    pub(super) meter: Option<Box<dyn Meter>>,
}

/// The payment of a running stream.
struct Running<'a> {
    sale: &'a Sale,
    sold: StoredResponse,
    meter: Box<dyn Meter>,
    /// `None` until the database has the sale.
    charged: Option<u128>,
}

impl Sale {
    /// `has_head` says whether the buyer's connection has taken the response.
    pub(super) async fn finish(&self, rest: Unfinished, has_head: bool) -> Result<(), StoreError> {
        let Unfinished { mut sold, mut spool, meter } = rest;
        let max_wait = if self.is_action { DISCONNECT_TIMEOUT } else { SAFE_DISCONNECT_TIMEOUT };
        let Some(meter) = meter else {
            let end = spool.pass(has_head, max_wait).await;
            sold.extent = self.extent(&spool, end, false);
            let saved = self.save(&sold, Some(std::mem::take(&mut spool.tail)));
            spool.close().await;
            return saved.await;
        };
        let (reports, most) = (spool.usage.watch(), spool.usage.most);
        let mut running = Running { sale: self, sold, meter, charged: None };
        let end = tokio::select! {
            biased;
            end = spool.pass(has_head, max_wait) => end,
            never = running.follow(reports, most) => match never {},
        };
        let extent = self.extent(&spool, end, spool.usage.measured(end).is_some());
        let (due, tail) = (spool.usage.due(end), std::mem::take(&mut spool.tail));
        let close = spool.close();
        let saved = match due.or(running.charged) {
            Some(used) => running.charge(used, extent, Some(tail)).await,
            None => Ok(()),
        };
        // The buyer's next voucher must find the final total, so the body ends after the release.
        drop(running);
        close.await;
        saved
    }

    /// A buyer lacks nothing if it has paid only for what it got, or has cancelled an action.
    fn extent(&self, spool: &Spool, end: End, is_metered: bool) -> BodyState {
        let is_cancelled = self.is_action && end == End::Stopped && spool.is_disposable();
        match spool.extent() {
            BodyState::Partial if is_metered || is_cancelled => BodyState::Passed,
            extent => extent,
        }
    }
}

impl Running<'_> {
    /// Charges the reports while the stream runs.
    async fn follow(&mut self, mut reports: watch::Receiver<Option<u128>>, most: u128) -> ! {
        let is_late = timeout(UNREPORTED_TIMEOUT, reports.wait_for(Option::is_some)).await.is_err();
        let mut unreported = is_late.then_some((most, BodyState::Partial));
        loop {
            let report = reports.borrow_and_update().map(|used| (used, BodyState::Passed));
            if let Some((used, extent)) = report.or(unreported.take())
                && let Err(error) = self.charge(used, extent, None).await
            {
                tracing::error!(%error, "cannot store the charge of a stream");
            }
            sleep(CHARGE_INTERVAL).await;
            if reports.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sets the charge to `used`, and stores the sale with it.
    async fn charge(
        &mut self,
        used: u128,
        extent: BodyState,
        last_row: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        self.sold.extent = extent;
        self.sold.set_receipt(&self.meter.receipt(used));
        // A free read leaves no record, so that the same voucher can pay for the next one.
        let needs_record = self.sale.is_action || used > 0 || self.charged.is_some();
        let saved = needs_record.then(|| self.sale.save(&self.sold, last_row));
        self.charged = needs_record.then_some(used);
        if let Err(unpaid) = self.meter.charge(used).await {
            tracing::error!(sale = %self.sale.id(), cause = unpaid.text, "cannot charge a stream");
        }
        match saved {
            Some(saved) => saved.await,
            None => Ok(()),
        }
    }
}
