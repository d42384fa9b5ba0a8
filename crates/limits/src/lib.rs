//! Refuses input that would take too much memory. `docs/limits.md` lists the limits.
//!
//! ```
//! use warpline_limits::{FileLimit, JsonLimit};
//!
//! let error = FileLimit::KEY.read_from(std::io::repeat(b'a')).unwrap_err();
//! assert_eq!(error.to_string(), "larger than 1 MiB, the limit for a key file");
//! assert!(JsonLimit::REQUEST.check(br#"{"method": "eth_chainId"}"#).is_ok());
//! ```

#![warn(missing_docs)]

mod file;
mod json;
mod memory;
mod settings;

pub use encoding_rs::{Encoding, UTF_8};
pub use file::{DecodeError, FileLimit, decode};
pub use json::{JsonLimit, JsonLimitError};
#[doc(hidden)]
pub use memory::{MemoryBudget, Reservation, SMALL_MESSAGE_BYTES};
pub use settings::parse_toml;
