//! Fetches from another node the blocks that a consensus client has named, and this node lacks.
//!
//! The consensus client still chooses the chain. The node asks only while a block is missing, and
//! only if that block is part of the upstream node's chain. It then imports this chain up to that
//! block.

use std::sync::Arc;

use alloy_primitives::B256;
use serde_json::json;
use tokio::{sync::watch, task::spawn_blocking};
use warpline_replay::{FetchError, JsonRpc};

use super::{
    BlockFetcher, FollowError, POLL_INTERVAL, poll_until_stopped,
    range::{BlockNumberJson, rpc_call},
};

impl BlockFetcher {
    /// Fills gaps until `stopped` is true. After a failure, it tries again.
    pub(crate) async fn fill_gaps(self, stopped: watch::Receiver<bool>) {
        let failed = "cannot get missing blocks from the other node";
        poll_until_stopped(
            || self.fill_gap(),
            POLL_INTERVAL,
            (failed, "missing blocks cause no more errors"),
            stopped,
        )
        .await;
    }

    /// Imports some blocks towards the missing one. Returns their number.
    async fn fill_gap(&self) -> Result<usize, FollowError> {
        let Some(missing) = self.sequencer.missing_block() else { return Ok(0) };
        if self.reader.view().number(missing)?.is_some() {
            return Ok(0);
        }
        let (connection, remote) = (Arc::clone(&self.connection), Arc::clone(&self.remote));
        let find = move || {
            let Some(number) = number_of(&connection, missing)? else { return Ok(None) };
            Ok::<_, FetchError>((remote.head(number)?.hash == missing).then_some(number))
        };
        let number = spawn_blocking(find).await??.ok_or(FollowError::NotCanonical(missing))?;
        self.import_towards(number).await
    }
}

/// The number of the block `hash`; `None` if the upstream node does not have the block.
fn number_of(connection: &impl JsonRpc, hash: B256) -> Result<Option<u64>, FetchError> {
    let block: Option<BlockNumberJson> =
        rpc_call(connection, "eth_getBlockByHash", json!([hash, false]))?;
    Ok(block.map(|block| block.number.to()))
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;
    use warpline_replay::{RpcAnswer, RpcFault, RpcRequest, TransportError};

    use super::*;

    /// Gives this result or error message for each request.
    struct Provider(Result<&'static str, &'static str>);

    impl JsonRpc for Provider {
        fn send(&self, _: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
            let result = self.0.map(|json| RawValue::from_string(json.into()).unwrap());
            Ok(vec![result.map_err(|message| RpcFault { code: -32005, message: message.into() })])
        }
    }

    #[test]
    fn only_null_means_that_the_other_node_lacks_the_block() {
        let rpc_call =
            |answer| number_of(&Provider(answer), B256::ZERO).map_err(|it| it.to_string());
        assert_eq!(rpc_call(Ok(r#"{"number":"0x7"}"#)), Ok(Some(7)));
        assert_eq!(rpc_call(Ok("null")), Ok(None));
        assert_eq!(
            rpc_call(Err("no credits")),
            Err("eth_getBlockByHash: no credits (-32005)".into())
        );
        assert!(rpc_call(Ok("{}")).unwrap_err().contains("the answer cannot be read"));
    }
}
