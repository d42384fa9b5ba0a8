//! The peg as a rule of the chain.
//!
//! A chain has a peg if its genesis block has code at [`PEG_ADDRESS`](warpline_chain::PEG_ADDRESS).
//! [`Chain`](crate::Chain) then asks a [`Guard`] before it takes, leaves or makes a block, whichever way
//! the block comes. A block maker first [catches up](catch_up) with its peers.
//!
//! This module uses no file, socket or clock, so a simulation can run it over a chain in memory.

mod forced;
mod guard;
mod peers;
mod record;
mod refusal;
mod resume;

pub(crate) use self::record::Countersigned;
pub use self::{
    forced::{Duty, Parent},
    guard::{Guard, has_acceptance},
    peers::{CatchUp, Peer, QUEUE_SLOT, Standing, after_import, catch_up},
    record::{Blocks, Link, Record},
    refusal::Refusal,
    resume::Unproven,
};
