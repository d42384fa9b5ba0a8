//! Opens the redb file of any release. A program takes three steps:
//!
//! 1. It reads the version through [`inspect`], which never changes the file.
//! 2. It refuses a newer version with `warpline_format::Newer`.
//! 3. It opens the file for writing, and calls [`migrate`].

mod inspect;
mod migrate;

pub use inspect::inspect;
pub use migrate::{Step, migrate};
