//! Imports the blocks of a test into a database, which must accept and reject the same blocks.

use alloy_primitives::B256;
use warpline_engine::{Engine, Ethereum};
use warpline_node::{Chain, ChainOptions, ImportError, Imported, IncomingBlock, OpenError};
use warpline_primitives::{AccountDiff, StateDiff};
use warpline_replay::{BlockOutcome, CaseReport, ChainTest, decode_block};
use warpline_storage::{CheckError, Database, GenesisBlock, StorageError};

/// A difference between the import and the test run.
#[derive(Debug, thiserror::Error)]
pub(super) enum Difference {
    /// Only one of them accepted the block.
    #[error("block {block} was {expected}, but the database {found}")]
    Verdict {
        /// The index of the block in the case.
        block: usize,
        /// The result of the test run.
        expected: Box<str>,
        /// The result of the import.
        found: Box<str>,
    },
    /// The chain has another head.
    #[error("the head in the database is {found}, expected {expected}")]
    Head {
        /// The head in the test.
        expected: B256,
        /// The head in the database.
        found: B256,
    },
    /// The database failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The chain cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The check of the database found damage.
    #[error("the database is damaged: {0}")]
    Check(#[from] CheckError),
}

/// Imports the blocks of `test` and compares the results with `report`.
pub(super) fn compare(
    test: &ChainTest,
    report: &CaseReport,
    engine: &Engine<Ethereum>,
) -> Result<(), Difference> {
    let database = Database::in_memory(&genesis(test))?;
    let rules = test.chain.rules_at_genesis();
    let options = ChainOptions::default();
    let mut chain = Chain::with_engine(database, test.chain.clone(), engine.clone(), options)?;
    for (index, (block, expected)) in test.blocks.iter().zip(&report.blocks).enumerate() {
        let imported = match decode_block(&block.rlp, rules) {
            Ok(decoded) => {
                let encoded_len = Some(block.rlp.len());
                chain.import(IncomingBlock { block: decoded, encoded_len })
            }
            Err(error) => Err(ImportError::Rejected(error.into())),
        };
        let found = match imported {
            Ok(imported) => Ok(imported),
            Err(ImportError::Storage(error)) => return Err(error.into()),
            Err(error) => Err(error),
        };
        if !agrees(&expected.outcome, &found) {
            return Err(Difference::Verdict {
                block: index,
                expected: describe(&expected.outcome),
                found: found.map_or_else(|error| error.to_string(), |ok| format!("{ok:?}")).into(),
            });
        }
    }
    chain.finish()?;
    let (expected, found) = (test.last_block_hash, chain.head().hash);
    if report.passed() && expected != found {
        return Err(Difference::Head { expected, found });
    }
    chain.database().check(|_| {})?;
    Ok(())
}

fn agrees(expected: &BlockOutcome, found: &Result<Imported, ImportError>) -> bool {
    match expected {
        BlockOutcome::Accepted(_) => found.is_ok(),
        BlockOutcome::Rejected(_) => matches!(found, Err(ImportError::Rejected(_))),
        // The test run stopped at this block.
        BlockOutcome::Failed => true,
    }
}

fn describe(outcome: &BlockOutcome) -> Box<str> {
    match outcome {
        BlockOutcome::Accepted(_) => "accepted".into(),
        BlockOutcome::Rejected(rejection) => format!("rejected ({rejection})").into(),
        BlockOutcome::Failed => "not decided".into(),
    }
}

/// The state of the test as a genesis block.
#[expect(clippy::iter_over_hash_type, reason = "the order of insertion does not matter")]
fn genesis(test: &ChainTest) -> GenesisBlock {
    let mut state = StateDiff::default();
    for (address, account, slots) in test.pre.accounts() {
        let storage = slots.into_iter().flatten().map(|(slot, value)| (*slot, *value)).collect();
        let entry = AccountDiff { account: Some(*account), storage_wiped: false, storage };
        state.insert_account(*address, entry);
    }
    for (hash, code) in test.pre.codes() {
        state.insert_code(*hash, code.clone());
    }
    GenesisBlock { config: Box::default(), header: test.genesis.clone(), state, is_forked: false }
}
