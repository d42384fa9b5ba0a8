//! How the engine reacts to conflicts. The scheduler follows these rules, and so do the forecasts of `warpline report`.
//!
//! They only choose between correct ways to execute a block.

mod class;
mod experience;
mod heat;

pub use class::{Class, ClassScore};
pub(crate) use experience::Experience;
pub use heat::{Distance, Heat, Sharing, Verdict};
