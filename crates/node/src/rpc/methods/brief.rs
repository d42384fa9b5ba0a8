//! Work that takes less time than handing it to another thread. A development node does it on the thread of the
//! connection, because a test suite sends one small request after the other.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Deadline, Node, RpcError, Weight};

/// The methods that read a few values. They wait for the sequencer only at `pending`.
const METHODS: [&str; 15] = [
    "eth_accounts",
    "eth_blockNumber",
    "eth_chainId",
    "eth_gasPrice",
    "eth_getBalance",
    "eth_getBlockByHash",
    "eth_getBlockByNumber",
    "eth_getCode",
    "eth_getStorageAt",
    "eth_getTransactionByHash",
    "eth_getTransactionCount",
    "eth_getTransactionReceipt",
    "eth_maxPriorityFeePerGas",
    "net_version",
    "web3_clientVersion",
];
/// Maximum length of the arguments of these methods, in bytes.
const MAX_ARGUMENTS: usize = 256;

/// Maximum length of a transaction that is signed and checked briefly, in bytes.
pub(crate) const SMALL_INPUT: usize = 64 << 10;

/// Whether a call of the method `name` is brief. With `true`, a block has all its transactions.
pub(super) fn is_brief(name: &str, params: Option<&str>) -> bool {
    let params = params.unwrap_or_default();
    params.len() <= MAX_ARGUMENTS
        && METHODS.contains(&name)
        && (name == "eth_getTransactionCount" || !params.contains("pending"))
        // An escape could hide either word.
        && !params.contains("true")
        && !params.contains('\\')
}

impl Node {
    /// Runs `work` as [`ThreadPool::run`](super::pool::ThreadPool::run) does. A development node runs it at once if it
    /// `is_brief`, unless a read may wait for the other node of a fork.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        (weight, is_brief): (Weight, bool),
        deadline: Deadline,
        work: impl FnOnce() -> Result<T, RpcError> + Send + 'static,
    ) -> Result<T, RpcError> {
        if is_brief && !self.follows_geth() && self.context.reader.view().fork().is_none() {
            return catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(RpcError::Panicked));
        }
        self.pool.run(weight, deadline, work).await
    }
}
