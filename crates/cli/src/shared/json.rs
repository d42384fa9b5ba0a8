//! Parts of several JSON reports. `docs/engine/json.md` documents all reports. An incompatible change gets a new `schema`.

use serde::Serialize;

/// The engine that produced the results.
#[derive(Debug, Serialize)]
pub(crate) struct EngineInfo {
    pub(crate) version: &'static str,
    pub(crate) threads: usize,
}

/// An input that could not be used.
#[derive(Debug, Serialize)]
pub(crate) struct Unusable {
    pub(crate) error: String,
}
