//! The trusted setup for the KZG proofs of blobs. Loading it takes seconds.

use std::sync::OnceLock;

use alloy_eips::eip4844::{
    c_kzg::{KzgSettings, ethereum_kzg_settings},
    env_settings::EnvKzgSettings,
};

static PRELOADED: OnceLock<&KzgSettings> = OnceLock::new();

/// Loads the setup before the first blob. The calling thread may have a low priority, because no other one waits for it.
pub fn preload_kzg_setup() {
    // c-kzg has one copy and one lock for each size of its precomputed tables. The default has none.
    PRELOADED.get_or_init(|| ethereum_kzg_settings(2));
}

pub(crate) fn setup() -> &'static KzgSettings {
    PRELOADED.get().copied().unwrap_or_else(|| EnvKzgSettings::Default.get())
}
