//! Imports the blocks of a test into a database, which must accept and reject the same blocks.

use anyhow::{anyhow, bail};
use warpline_engine::{Engine, Ethereum};
use warpline_node::{Chain, ChainOptions, ImportError, Imported, IncomingBlock};
use warpline_primitives::{AccountDiff, StateDiff};
use warpline_replay::{BlockOutcome, CaseReport, ChainTest, decode_block};
use warpline_storage::{Database, GenesisBlock};

/// Imports the blocks of `test` and compares the results with `report`.
pub(super) fn compare(
    test: &ChainTest,
    report: &CaseReport,
    engine: &Engine<Ethereum>,
) -> anyhow::Result<()> {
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
            Err(ImportError::Storage(error)) => return Err(error.into()),
            found => found,
        };
        if !agrees(&expected.outcome, &found) {
            let found = found.map_or_else(|error| error.to_string(), |ok| format!("{ok:?}"));
            bail!("block {index} was {}, but the database {found}", describe(&expected.outcome));
        }
    }
    chain.finish()?;
    let (expected, found) = (test.last_block_hash, chain.head().hash);
    if report.passed() && expected != found {
        bail!("the head in the database is {found}, expected {expected}");
    }
    chain.database().check(|_| {}).map_err(|error| anyhow!("the database is damaged: {error}"))?;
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
