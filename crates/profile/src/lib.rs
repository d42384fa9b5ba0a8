//! Finds the variables and source lines that keep a contract's users from running in parallel (`docs/design/analysis.md#the-profile`).
//!
//! ```text
//! a node's blocks ── recording ─┬─ load ──────────────┬─ causes ── summary
//! forge's traces ─── forge ─────┴─ verdicts ── sample ┘    │
//!                                                      uses, abi
//! ```
//!
//! Only [`abi`] is a stable interface. The other items serve `warpline profile`, the explorer and the report.

pub mod abi;
#[doc(hidden)]
mod causes;
#[doc(hidden)]
mod filter;
#[doc(hidden)]
mod forge;
#[doc(hidden)]
mod load;
#[doc(hidden)]
mod prices;
#[doc(hidden)]
mod recording;
mod sample;
mod sandbox;
#[doc(hidden)]
mod summary;
#[doc(hidden)]
mod uses;
#[doc(hidden)]
mod verdicts;

#[doc(hidden)]
pub use self::{
    causes::{Causes, Figures, Gap, gas_times},
    filter::{Filter, UnknownName},
    forge::{ForgeSettings, TestCounts, replay_tests},
    load::{Calls, Load, Loads, between_users},
    prices::Price,
    recording::{Executed, Recording, RecordingError},
    summary::Summary,
    uses::{Observed, observe},
    verdicts::{Kind, Mix, Verdict, Verdicts},
};
