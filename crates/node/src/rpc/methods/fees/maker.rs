//! The minimum tip of the node that gets a follower's transactions.
//!
//! A node reports its minimum as the reward of an empty block, and the genesis block is empty. A
//! node without a minimum reports zero there, as other Ethereum clients do.

use std::{
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use alloy_rpc_types_eth::FeeHistory;
use serde_json::json;
use warpline_replay::RpcRequest;

use crate::follow::BlockMaker;

/// How long an answer counts. The block maker can restart with another minimum.
const MAX_AGE: Duration = Duration::from_secs(5);
/// How long a client waits for the block maker.
const PATIENCE: Duration = Duration::from_secs(2);

/// The block maker's last answer. At most one request is under way.
#[derive(Debug, Default)]
pub(super) struct MakerMinimum {
    tip_wei: u128,
    ended_at: Option<Instant>,
    request: Option<Receiver<Option<u128>>>,
}

impl MakerMinimum {
    /// Returns the minimum in wei, or the last known one if the block maker does not answer.
    pub(super) fn get(&mut self, maker: &BlockMaker) -> u128 {
        let mut patience = Duration::ZERO;
        if self.request.is_none() && self.ended_at.is_none_or(|it| it.elapsed() >= MAX_AGE) {
            let ((answer, request), maker) = (mpsc::channel(), maker.clone());
            // Without a thread, the channel closes, which counts as no answer.
            drop(thread::Builder::new().spawn(move || answer.send(ask(&maker))));
            (self.request, patience) = (Some(request), PATIENCE);
        }
        match self.request.as_ref().map(|request| request.recv_timeout(patience)) {
            None | Some(Err(RecvTimeoutError::Timeout)) => {}
            Some(answer) => {
                self.tip_wei = answer.ok().flatten().unwrap_or(self.tip_wei);
                (self.request, self.ended_at) = (None, Some(Instant::now()));
            }
        }
        self.tip_wei
    }
}

fn ask(maker: &BlockMaker) -> Option<u128> {
    let request = RpcRequest { method: "eth_feeHistory", params: json!(["0x1", "0x0", [0]]) };
    let answer = maker.0.send(&[request]).ok()?.pop()?.ok()?;
    serde_json::from_str::<FeeHistory>(answer.get()).ok()?.reward?.pop()?.pop()
}
