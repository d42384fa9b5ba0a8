//! This crate has no code. It is a dev-dependency of the other crates, and its manifest selects the features of the
//! whole workspace. So `cargo test -p CRATE` uses the dependencies that the whole suite has compiled.
