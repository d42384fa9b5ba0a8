//! Asks a chain's node whether it has all blocks. A node that lags would let a paid invoice expire.

use serde_json::{Value, json};
use warpline_coin::{ChainNode, ChainNodeError};

use crate::{ledger::Ledger, store::StoreError, waiting::blocking};

/// The result of `eth_syncing` is cached this long, unless an invoice is due to expire.
const VALID_S: u64 = 10;

/// When the node was last in sync, in monotonic seconds.
#[derive(Default)]
pub(super) struct SyncCheck(Option<u64>);

#[derive(Debug, thiserror::Error)]
#[error("the chain's node lacks blocks. Look at its log, and at the node that it follows")]
pub(crate) struct Behind;

impl SyncCheck {
    /// Returns the current Unix time if the node is in sync: the next poll then sees all earlier
    /// payments. `watcher` names the polling task, for which expiring invoices wait.
    pub(super) async fn check<E: From<StoreError> + From<ChainNodeError>>(
        &mut self,
        ledger: &Ledger,
        node: &ChainNode,
        watcher: &str,
    ) -> Result<Result<u64, Behind>, E> {
        let (time, steady, node) = (ledger.now().time, ledger.steady(), node.clone());
        if self.0.is_none_or(|it| steady >= it + VALID_S)
            || !ledger.awaiting_poll_by(watcher, time)?.is_empty()
        {
            self.0 = match blocking(move || node.ask::<Value>("eth_syncing", json!([]))).await {
                Ok(progress) if progress.is_object() => None,
                // A proxy may lack the method.
                Ok(_) | Err(ChainNodeError::Refused { .. }) => Some(steady),
                Err(error) => return Err(error.into()),
            };
        }
        Ok(self.0.map(|_| time).ok_or(Behind))
    }
}
