//! The tests of the adapters, as one program.

pub mod example;
mod executor;
mod foreign;
pub mod list;
