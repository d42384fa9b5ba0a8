//! The state files of `warpline dev`.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_limits::FileLimit;
use warpline_node::StateDump;

#[derive(Args, Debug)]
#[command(next_help_heading = "State files")]
pub(super) struct StateArgs {
    /// Add the accounts in this file to the state. It has the format of anvil.
    #[arg(long, value_name = "FILE")]
    load_state: Option<PathBuf>,
    /// Write the accounts that the chain has changed to this file at the end.
    #[arg(long, value_name = "FILE")]
    dump_state: Option<PathBuf>,
    /// Load the accounts in this file, if it exists, and write them back at the end.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["load_state", "dump_state", "datadir"])]
    state: Option<PathBuf>,
}

impl StateArgs {
    /// The accounts to add to the state.
    pub(super) fn loaded(&self) -> anyhow::Result<Option<StateDump>> {
        let existing = self.state.as_ref().filter(|path| path.exists());
        let Some(path) = self.load_state.as_ref().or(existing) else { return Ok(None) };
        let load = || {
            anyhow::Ok(StateDump::parse(&warpline_limits::without_bom(
                FileLimit::STATE_DUMP.read(path)?,
            ))?)
        };
        load().map(Some).with_context(|| format!("cannot load the state in {}", path.display()))
    }

    /// Where to write the state.
    pub(super) fn target(&self) -> anyhow::Result<Option<PathBuf>> {
        let dump_to = self.dump_state.clone().or_else(|| self.state.clone());
        if let Some(path) = &dump_to {
            let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
            let exists = folder.is_none_or(|folder| folder.is_dir());
            ensure!(exists, "the folder of {} does not exist", path.display());
        }
        self.dump_state.as_deref().map_or(Ok(()), StateDump::check_replaced)?;
        Ok(dump_to)
    }
}
