//! Records how an execution depends on a few slots, so that the commit can *repair* its result for other values.
//!
//! A token payment adds to the receiver's balance, and checks some bounds. With another balance it takes the same
//! path, uses the same gas and writes the same log. Only the new balance differs. The [`Recorder`] finds the operations
//! that lead from the old value to the new one, and makes a [`Program`] of them.
//!
//! The database offers some of its reads as *inputs*. A word on the stack, in memory or in storage is *derived* if it
//! depends on an input, and then has a *tag*: the register of the program that computes it. A *guard* is a step of the
//! program that fails if the execution would go differently. These are all the uses of a derived word:
//!
//! | Use | Effect |
//! |---|---|
//! | arithmetic, comparisons and shifts with fixed gas | the result is derived |
//! | `DUP`, `SWAP`, `POP`; `MSTORE` and `MLOAD` of the whole word | the tag moves with the word |
//! | the condition of `JUMPI` | guard: it is zero, or not, as before |
//! | `SSTORE` of the word, or over it | the slot gets the tag. Guard: gas and refund stay the same |
//! | `SLOAD` of such a slot | the result has the slot's tag |
//! | a frame fails | its slots get their earlier tags back |
//! | any other operand, and memory that another instruction reads or writes | guard: the word is *pinned* to its value |
//! | an unknown instruction; a precompile uses the state; a bound is exceeded | the recorder *gives up*: the execution depends on the exact inputs |
//!
//! The argument is by induction over the instructions. While all guards hold, the execution on other inputs has the same
//! program counter, gas and words, apart from the derived ones, which the program computes.

mod frame;
mod program;
mod recorder;
mod steps;

pub(super) use frame::Operands;
pub(crate) use program::{Broken, InputSet, Program, Registers, Repaired};
pub(crate) use recorder::Recorder;
pub(super) use steps::Recording;

/// Finds the recorder in a database.
pub(crate) type RecorderOf<DB> = fn(&mut DB) -> &mut Recorder;
