//! Collects blocks, and executes them again as one block.
//!
//! With a block for each transaction, a stored timestamp changes in each call, and looks like a hot slot. So consecutive
//! blocks run together under the last header. If that changes the outcome of a transaction, each half runs alone.

use std::{error::Error, sync::Arc};

use alloy_consensus::Transaction as _;
use alloy_primitives::Address;
use warpline_calls::{InspectOptions, SlotKeys, slot_keys};
use warpline_engine::{Engine, Strategy, TransactionTrace};
use warpline_primitives::{RecoveredBlock, StateSource};

use super::prestate::{Codes, Merged, Noting, Prestate};
use crate::rollup;

/// A longer gap between two blocks, in seconds, means that a test has moved the clock.
const MAX_GAP_S: u64 = 30;
/// Upper bound on the recorded transactions.
const MAX_TRANSACTIONS: usize = 200_000;

type Cause = Box<dyn Error + Send + Sync>;

/// Blocks with the state that they have read.
#[derive(Debug, Default)]
pub struct Recording {
    blocks: Vec<Recorded>,
    codes: Codes,
    transactions: usize,
    failure: Option<RecordingError>,
}

#[derive(Debug)]
struct Recorded {
    engine: Engine,
    block: Arc<RecoveredBlock>,
    prestate: Prestate,
    successes: Vec<bool>,
}

/// A transaction of a recording.
#[derive(Debug)]
pub struct Executed {
    pub sender: Address,
    /// The receiver, or the created contract.
    pub to: Address,
    pub is_creation: bool,
    pub selector: Option<[u8; 4]>,
    pub is_success: bool,
    pub trace: TransactionTrace,
    pub keys: SlotKeys,
}

#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    #[error("block {0} cannot be executed again: {1}")]
    Block(u64, Cause),
    #[error("a profile takes at most {MAX_TRANSACTIONS} transactions: run fewer scripts or tests")]
    TooLong,
}

impl Recording {
    /// Adds a block. `engine` has its rules, and `state` is the one before it. [`execute`](Self::execute) reports failures.
    pub fn add<S: StateSource>(&mut self, engine: Engine, block: Arc<RecoveredBlock>, state: &S) {
        self.transactions += block.transactions.len();
        if self.transactions > MAX_TRANSACTIONS {
            self.failure = Some(RecordingError::TooLong);
        }
        if block.transactions.is_empty() || self.failure.is_some() {
            return;
        }
        let state = Noting::new(state);
        // Inspectors read the beneficiary even if it gets no fee.
        drop(state.account(block.header.beneficiary));
        match rollup::execute(&engine, &block, &state, Strategy::Sequential) {
            Ok(output) => {
                let successes = output.receipts.iter().map(|it| it.status()).collect();
                self.blocks.push(Recorded {
                    engine,
                    block,
                    prestate: state.finish(&mut self.codes),
                    successes,
                });
            }
            Err(error) => self.fail(block.number(), error.into()),
        }
    }

    pub(crate) fn fail(&mut self, number: u64, cause: Cause) {
        self.failure.get_or_insert(RecordingError::Block(number, cause));
    }

    /// Executes all transactions again, in their order.
    pub fn execute(mut self) -> Result<Vec<Executed>, RecordingError> {
        self.failure.take().map_or(Ok(()), Err)?;
        let follows = |Recorded { block: parent, .. }: &Recorded,
                       Recorded { block, .. }: &Recorded| {
            block.header.parent_hash == parent.hash
                && block.header.timestamp.abs_diff(parent.header.timestamp) <= MAX_GAP_S
        };
        let (mut runs, mut all) = (Vec::from_iter(self.blocks.chunk_by(follows).rev()), Vec::new());
        while let Some(run) = runs.pop() {
            match (self.as_one(run), run.split_at(run.len() / 2)) {
                (Ok(executed), _) => all.extend(executed),
                (Err(error), ([], _)) => {
                    return Err(RecordingError::Block(run[0].block.number(), error));
                }
                (Err(_), (first, second)) => runs.extend([second, first]),
            }
        }
        Ok(all)
    }

    fn as_one(&self, run: &[Recorded]) -> Result<Vec<Executed>, Cause> {
        let Some(Recorded { engine, block: last, .. }) = run.last() else { return Ok(Vec::new()) };
        let (mut block, blocks) = (RecoveredBlock::clone(last), || run.iter().map(|it| &it.block));
        block.transactions = blocks().flat_map(|it| it.transactions.iter().cloned()).collect();
        block.header.gas_limit =
            blocks().map(|it| it.header.gas_limit).fold(0, u64::saturating_add);
        block.header.base_fee_per_gas = blocks().filter_map(|it| it.header.base_fee_per_gas).min();
        let (block, state) = (&block, &Merged::new(run.iter().map(|it| &it.prestate), &self.codes));
        let (output, traces) = rollup::trace(engine, block, state)?;
        let successes = || run.iter().flat_map(|it| &it.successes).copied();
        if !output.receipts.iter().map(|it| it.status()).eq(successes()) {
            return Err("a transaction has another outcome".into());
        }
        let keys = rollup::on_its_vm!(|engine, block| slot_keys(
            engine,
            block,
            state,
            InspectOptions::default()
        ))?;
        let all = block.transactions.iter().zip(successes()).zip(traces.into_iter().zip(keys));
        let executed = all.map(|((tx, is_success), (trace, keys))| Executed {
            sender: tx.signer(),
            to: tx.to().unwrap_or_else(|| tx.signer().create(tx.nonce())),
            is_creation: tx.is_create(),
            selector: tx.input().first_chunk().copied(),
            is_success,
            trace,
            keys,
        });
        Ok(executed.collect())
    }
}
