//! Stored files: their versions, their frames, and safe ways to write them.
//!
//! Data without a version has version 1. A program refuses a newer version with [`Newer::check`].
//!
//! ```
//! use warpline_format::Newer;
//!
//! assert!(Newer::check("till.redb".as_ref(), 1, 2).is_ok());
//! assert_eq!(Newer::check("till.redb".as_ref(), 3, 2).unwrap_err().found, 3);
//! ```

pub mod disk;
pub mod frame;
mod newer;
pub mod resources;

pub use newer::Newer;
