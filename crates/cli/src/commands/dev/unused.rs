//! Options of anvil that `warpline dev` takes, but does not need.

use std::path::PathBuf;

use clap::Args;

#[derive(Args, Debug)]
#[command(next_help_heading = "Options of anvil without effect")]
pub(super) struct UnusedArgs {
    /// The node can trace the steps of any transaction.
    #[arg(long, visible_alias = "tracing")]
    steps_tracing: bool,
    /// The node keeps the transactions of all blocks.
    #[arg(long, value_name = "N")]
    transaction_block_keeper: Option<u64>,
    /// The node moves no states to the disk.
    #[arg(long, value_name = "N")]
    max_persisted_states: Option<u64>,
    /// The node moves no states to the disk.
    #[arg(long, value_name = "DIR")]
    cache_path: Option<PathBuf>,
}

impl UnusedArgs {
    /// A remark if anvil would forget history that this node keeps.
    pub(super) fn note(&self) -> Option<String> {
        let forgets =
            self.transaction_block_keeper.is_some() || self.max_persisted_states.is_some();
        forgets.then(|| "This node keeps all history: --transaction-block-keeper and --max-persisted-states have no effect.".to_owned())
    }
}
