//! Sets the text of `--version`.

// The manifest names these only for their features.
use digest as _;
use serde as _;

fn main() {
    warpline_version::run();
}
