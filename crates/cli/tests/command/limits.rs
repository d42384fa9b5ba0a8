//! The limits of `docs/limits.md`, tested under caps on memory and processor time.

// Only Linux applies `ulimit -d` to mapped memory, and shows the peak in `/proc`.
#![cfg(target_os = "linux")]

mod files;
mod requests;

use std::process::Command;

/// The program, with `memory_mib` for its heap and stacks, and 30 seconds of processor time.
fn capped(memory_mib: u64) -> Command {
    let caps = format!("ulimit -c 0 && ulimit -t 30 && ulimit -d {}", memory_mib << 10);
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!(r#"{caps} && exec "$0" "$@""#)).arg(crate::program());
    // Otherwise the number of stacks depends on the machine.
    command.env("TOKIO_WORKER_THREADS", "2").env("RAYON_NUM_THREADS", "2");
    command
}
