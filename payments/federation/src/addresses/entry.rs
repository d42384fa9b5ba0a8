//! The records of the journal in which an operator stores deposit addresses.

use bitcoin::OutPoint;
use serde::{Deserialize, Serialize};
use warpline_peg::Terms;

/// A deposit address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The sidechain recipient and the refund key, from which the address derives.
    #[serde(flatten)]
    pub(crate) terms: Terms,
    /// The height of the next bitcoin block when a user first asked for the address.
    pub(crate) since: u32,
    /// The height of the next bitcoin block when a user last asked for it.
    pub(crate) asked: u32,
    /// Whether the address has received a deposit.
    pub(crate) is_used: bool,
}

/// A line of the journal.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Line {
    Address {
        #[serde(rename = "terms")]
        entry: Entry,
        /// A known deposit to the address.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        paid: Option<OutPoint>,
    },
    /// The bitcoin blocks from this height on need a rescan for deposits; `None` ends the rescan.
    Search {
        #[serde(deserialize_with = "Option::deserialize")]
        search_from: Option<u32>,
    },
}
