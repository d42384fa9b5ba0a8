//! Options and helpers of several commands. Nothing here imports a command.
//!
//! A new chain family goes into `family`. `warpline_terminal` has the exit statuses, tables and output files.

pub(crate) mod block_chain;
pub(crate) mod compare;
pub(crate) mod datadir;
pub(crate) mod embedded;
pub(crate) mod family;
pub(crate) mod features;
pub(crate) mod genesis;
pub(crate) mod json;
pub(crate) mod measure;
pub(crate) mod options;
#[cfg(feature = "peg")]
pub(crate) mod peg;
#[cfg_attr(not(feature = "rpc"), expect(dead_code, reason = "only `rpc` connects to nodes"))]
pub(crate) mod remote;
pub(crate) mod serve;
pub(crate) mod whole;
