//! Divides the file descriptors of a shop among its servers.

use warpline_format::resources::{file_limit, raise_file_limit};

const API: usize = 1_000;
const MIN_PAGES: usize = 500;
const MAX_PAGES: usize = 2_000;
const MIN_GATE: usize = 250;
const MAX_GATE: usize = 2_000;
/// A connection to the paywall needs a second descriptor for the service, and a third for a long answer.
const FILES_PER_GATE_CONNECTION: usize = 3;

/// The most connections that each server of a shop accepts.
#[derive(Clone, Copy, Debug)]
pub struct Connections {
    /// The pages for payers.
    pub pages: usize,
    /// The API, with the back office.
    pub api: usize,
    /// The paywall.
    pub gate: usize,
}

impl Connections {
    /// Raises the process's limit on open files, and divides it.
    pub fn of_this_process() -> Self {
        raise_file_limit();
        let free = file_limit().saturating_sub(API);
        let gate = free.saturating_sub(MIN_PAGES) / FILES_PER_GATE_CONNECTION;
        let gate = gate.clamp(MIN_GATE, MAX_GATE);
        let pages = free.saturating_sub(gate * FILES_PER_GATE_CONNECTION);
        Self { pages: pages.clamp(MIN_PAGES, MAX_PAGES), api: API, gate }
    }
}
