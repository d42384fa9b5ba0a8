//! Gives the program `replay` the stack of `warpline`.

fn main() {
    warpline_version::build_script::set_stack_size();
}
