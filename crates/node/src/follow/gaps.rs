//! Fetches from another node the blocks that a consensus client has named, and this node lacks.
//!
//! The consensus client still chooses the chain. The node asks only while a block is missing, and only if that block is
//! part of the other node's chain. It then imports this chain up to that block.

use std::{mem, sync::Arc, time::Duration};

use alloy_primitives::{B256, U64};
use serde::Deserialize;
use serde_json::json;
use tokio::{sync::watch, task::spawn_blocking};
use warpline_replay::{FetchError, RpcRequest};

use super::{Connection, FollowError, Followed, INTERVAL, RETRY};

impl Followed {
    /// Fills gaps until `stopped` is true. After a failure, it tries again.
    pub(crate) async fn fill_gaps(self, mut stopped: watch::Receiver<bool>) {
        let mut reported = None;
        loop {
            let wait = match self.fill_gap().await {
                Ok(has_imported) => {
                    reported = None;
                    if has_imported { Duration::ZERO } else { INTERVAL }
                }
                Err(FollowError::Stopped(_)) => return,
                Err(error) => {
                    // Each kind is reported once, because a failure may last for hours.
                    let kind = mem::discriminant(&error);
                    if reported.replace(kind) != Some(kind) {
                        tracing::error!(%error, "cannot get missing blocks from the other node");
                    }
                    RETRY
                }
            };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                _ = stopped.wait_for(|stopped| *stopped) => return,
            }
        }
    }

    /// Imports some blocks towards the missing one. Returns whether there were any.
    async fn fill_gap(&self) -> Result<bool, FollowError> {
        let Some(missing) = self.sequencer.missing() else { return Ok(false) };
        if self.reader.view().number(missing)?.is_some() {
            return Ok(false);
        }
        let (connection, remote) = (Arc::clone(&self.connection), Arc::clone(&self.remote));
        let find = move || {
            let Some(number) = number_of(&connection, missing)? else { return Ok(None) };
            Ok::<_, FetchError>((remote.head(number)?.hash == missing).then_some(number))
        };
        let number = spawn_blocking(find).await??.ok_or(FollowError::Lacks(missing))?;
        Ok(self.import_towards(number).await? > 0)
    }
}

/// The number of the block `hash`; `None` if the other node does not return the block.
fn number_of(connection: &Connection, hash: B256) -> Result<Option<u64>, FetchError> {
    #[derive(Deserialize)]
    struct Block {
        number: U64,
    }
    let request = RpcRequest { method: "eth_getBlockByHash", params: json!([hash, false]) };
    let answer = connection.send(&[request]).map_err(FetchError::Transport)?.pop();
    let block = answer.and_then(|answer| serde_json::from_str::<Block>(answer.ok()?.get()).ok());
    Ok(block.map(|block| block.number.to()))
}
