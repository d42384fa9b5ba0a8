//! Reads blocks together with their parent state, and verifies the results of their execution.
//!
//! - [`Inputs`] finds blocks in files, directories and archives. It recognises snapshots, execution
//!   witnesses, blockchain tests and captures by their contents.
//! - A [`BlockInput`] is a block with its [`ParentState`]. [`BlockInput::verify`] compares the
//!   output of its execution with the header.
//! - [`run_chain_test`] runs a blockchain test.
//! - A [`RemoteNode`] fetches blocks from a node.
//! - A [`Capture`] is everything that the execution of a block needs. It can be saved to a file.
//!   A [`CaptureFolder`] is a directory for many captures, with an index.
//! - A [`ChainFile`] contains the blocks of a whole chain.
//!
//! This crate does not execute blocks itself: callers pass a closure that does.
//!
//! ```
//! use warpline_replay::{Input, Inputs};
//!
//! # let file = std::env::temp_dir().join(format!("warpline-doc-{}.json", std::process::id()));
//! # std::fs::write(&file, r#"{"block": "0xc0", "witness": {"state": [], "codes": []}}"#)?;
//! for input in Inputs::open([&file]) {
//!     match input {
//!         Ok(Input::Block(input)) => println!("block {} of {}", input.number(), input.origin),
//!         Ok(Input::ChainTest(test)) => println!("{} blocks in {}", test.blocks.len(), test.origin),
//!         Ok(Input::Skipped(origin)) => println!("{origin} contains no blocks"),
//!         // The error names the file, the position and the reason. The iterator goes on after it.
//!         Err(error) => println!("{error}"),
//!     }
//! }
//! # std::fs::remove_file(&file)?;
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! All requests for the witnesses and traces of blocks go through `StateClient` (`remote/state.rs`).
//! `pipeline.rs` overlaps sender recovery, execution and roots, for `replay --whole` and for the node
//! (`docs/design/validation.md#the-pipeline`).

#![warn(missing_docs)]

mod any_block;
mod block;
mod capture;
mod chain_file;
mod documents;
mod error;
mod format;
mod input;
mod json;
mod origin;
mod parent;
#[doc(hidden)]
pub mod pipeline;
mod read;
mod remote;
mod roots;
mod runner;
mod sample;
mod senders;
mod verify;
mod witness;

pub use block::{BlockDecodeError, decode_block, decode_block_in_parallel, decode_block_of};
pub use capture::{
    CAPTURE_VERSION, Capture, CaptureError, CaptureFolder, CaptureFolderError, CapturePart,
    CapturedAccount, CapturedState, ChainProblem, IndexRow, RecordedState, read_index,
};
pub use chain_file::{ChainFile, ChainFileError, ChainFileWriter, MAX_BLOCK_BYTES, RawBlock};
pub use documents::{Document, Documents};
#[doc(hidden)]
pub use documents::{TRACED_CASE, part_in};
pub use error::{InputError, InputProblem, JsonFault};
#[doc(hidden)]
pub use format::part::Part;
pub use format::{ChainTest, Expectation, PostState, TestBlock};
pub use input::{BlockInput, Ommers, PreconditionError};
pub use origin::{JsonPath, Origin};
pub use parent::{CompleteState, ParentState, ParentStateError};
pub use read::{Captured, Captures, Input, Inputs, decode_document};
pub use remote::{
    BlockHead, BodyPart, FetchError, JsonRpc, RemoteNode, RpcAnswer, RpcFault, RpcRequest,
    StateFrom, TransportError, ask, chain_id_of, decode, system_contracts,
};
#[doc(hidden)]
pub use remote::{Overloaded, SavedBlock, StateClient, TraceRequest};
pub use roots::{TransactionRoots, pre_byzantium_receipts};
pub use runner::{
    BlockOutcome, BlockReport, CaseFailure, CaseReport, ExecutionError, Rejection, Verdict,
    run_chain_test,
};
pub use sample::Sample;
pub use senders::{
    PendingSenders, SENDERS_PER_PART, Senders, SignatureRange, senders_of, senders_of_signed,
};
pub use verify::{
    Proof, ProofLevel, ProofLimit, VerifyError, verify, verify_output, verify_results,
};
pub use witness::WitnessState;
