//! Executes the blocks of OP Stack rollups on all cores, from Regolith to Lagoon.
//!
//! [`OpStack`] is the virtual machine for an [`Engine`](warpline_engine::Engine). [`input_of`] prepares a block from a
//! file or a node, [`check`] applies the rules that need no execution, and [`verify`] compares the output with the
//! header.
//!
//! ```no_run
//! use warpline_engine::{Engine, EngineConfig};
//! use warpline_op::OpStack;
//! use warpline_replay::{Captured, Captures};
//!
//! for captured in Captures::open(["blocks/"]) {
//!     let Captured::Block(origin, capture) = captured? else { continue };
//!     let input = warpline_op::input_of(*capture, origin)?;
//!     let engine = Engine::new(OpStack::new(input.chain.clone())?, EngineConfig::with_threads(2))?;
//!     warpline_op::check(&input)?;
//!     let output = engine.execute(&input.block, &input.parent)?;
//!     println!("block {}: {}", input.number(), warpline_op::verify(&input, &output)?);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The crate uses only the public interface of the engine. To add another chain, start with `charges.rs`, which has
//! the fees and deposits, and `vm.rs`, which has the steps of a block. The source of all rules is the
//! [OP Stack specification](https://specs.optimism.io).

#![warn(missing_docs)]

mod block;
mod charges;
mod check;
pub mod envelope;
mod error;
mod evm;
mod precompiles;
mod prices;
mod refunds;
mod vm;

pub use block::{OpBlock, OpInput, OpOutput, decode_block, input_of, senders_of};
pub use charges::{OpCharges, OpTx};
#[doc(hidden)]
pub use check::knows_withdrawals_root;
pub use check::{base_fee_after, check, check_withdrawals_root, da_footprint, verify};
pub use error::OpError;
pub use evm::{OpEvm, OpEvmFactory};
pub use op_alloy_consensus::{OpDepositReceipt, OpReceiptEnvelope, OpTxEnvelope, TxDeposit};
pub use precompiles::factory_of;
pub use prices::upfront_fees;
pub use vm::{OpStack, execute_baseline, execute_reference};
