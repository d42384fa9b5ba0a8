//! Sets the text of `--version`.

fn main() {
    warpline_version::run();
}
