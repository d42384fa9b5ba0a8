//! The tests of the adapters, as one program.

mod deprecated;
pub mod example;
mod executor;
mod foreign;
pub mod list;
mod reth;
