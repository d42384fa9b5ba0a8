//! Cargo obeys `build-dependencies` only in a crate with a build script.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
