//! The version of the program, and the build script of its commands.
#![doc(hidden)] // Only the program's own crates use these names, so they are not part of the Rust API.

pub mod build_script;

/// The version that users see. The command's test of `--version` compares it with the command's manifest.
pub const VERSION: &str = "0.4.0";
