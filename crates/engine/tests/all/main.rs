//! The tests of the engine's public interface. They are one program, because each test program would
//! contain its own copy of the virtual machine's generic code.

#![expect(clippy::unwrap_used, reason = "a test may panic")]
#![expect(
    clippy::print_stdout,
    reason = "a random test prints its seed before the process can die"
)]

mod balances;
mod building;
mod code;
pub mod examples;
mod failures;
mod hints;
mod hostile;
mod perturbation;
mod random;
mod read_ahead;
mod senders;
mod trace;
mod workloads;
