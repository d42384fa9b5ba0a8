//! The code that a block writes, for a witness that omits it.
//!
//! A canonical witness (EIP-8025) lacks the code of an account if the block has written the same code before. The executors
//! keep the code in the results of earlier transactions. But revm asks the database during a transaction, and a result
//! lacks code that its transaction has replaced or destroyed. So the source itself must answer.

use alloy_consensus::Transaction;
use alloy_evm::{Evm as _, EvmFactory as _};
use alloy_primitives::{Address, B256, Bytes, U256, keccak256, map::B256Map};
use parking_lot::Mutex;
use revm::{
    Inspector,
    bytecode::Bytecode,
    interpreter::{CreateInputs, CreateOutcome},
};
use warpline_primitives::{Account, RecoveredBlock, StateSource};

use crate::{
    block::{fees::BlockGas, job::Job, step},
    vm::BlockVm,
};

/// A source with further code.
pub(crate) struct WithCode<S, F> {
    pub(crate) source: S,
    /// Finds code that `source` lacks.
    pub(crate) find: F,
}

/// How long a search for code may take.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Search {
    Quick,
    /// It may execute the block.
    Thorough,
}

/// The delegations that the authorizations in `block` can write (EIP-7702), by hash.
pub(crate) fn delegations(block: &RecoveredBlock<impl Transaction>) -> B256Map<Bytes> {
    let all = block.transactions.iter().filter_map(|tx| tx.authorization_list()).flatten();
    let codes = all.map(|it| Bytecode::new_eip7702(it.address).original_bytes());
    codes.map(|code| (keccak256(&code), code)).collect()
}

/// Executes the transactions in order, and adds the code of each new contract to `created`. A failed read ends the search.
pub(crate) fn find_created<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    created: &Mutex<B256Map<Bytes>>,
) {
    let Job { vm, block, source, env, rules, .. } = job;
    let Ok(((), db)) = step::run(&job, source, false, |evm| vm.pre_block(evm, block)) else {
        return;
    };
    let mut evm = vm.factory().create_evm_with_inspector(db, env.clone(), Creations(created));
    let mut gas = BlockGas::default();
    for (index, tx) in block.transactions.iter().enumerate() {
        // A new block skips invalid candidates.
        if gas.check(index, tx.inner(), &rules).is_ok()
            && let Ok(done) = evm.transact_raw(job.tx_env(index))
        {
            gas.add(done.result.gas(), tx.inner());
            revm::DatabaseCommit::commit(evm.db_mut(), done.state);
        }
        if evm.db_mut().take_failure().is_some() {
            return;
        }
    }
}

struct Creations<'c>(&'c Mutex<B256Map<Bytes>>);

impl<C> Inspector<C> for Creations<'_> {
    fn create_end(&mut self, _: &mut C, _: &CreateInputs, outcome: &mut CreateOutcome) {
        if outcome.result.is_ok() {
            self.0.lock().insert(keccak256(outcome.output()), outcome.output().clone());
        }
    }
}

impl<S: StateSource, F: Fn(B256, Search) -> Option<Bytes> + Send + Sync> StateSource
    for WithCode<S, F>
{
    type Error = S::Error;

    fn account(&self, address: Address) -> Result<Option<Account>, S::Error> {
        self.source.account(address)
    }

    #[inline(always)]
    fn account_with_code(
        &self,
        address: Address,
    ) -> Result<(Option<Account>, Option<Bytes>), S::Error> {
        self.source.account_with_code(address)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, S::Error> {
        self.source.storage(address, slot)
    }

    fn has_storage(&self, address: Address) -> Result<bool, S::Error> {
        self.source.has_storage(address)
    }

    fn code(&self, hash: B256) -> Result<Bytes, S::Error> {
        let found = self.source.lacks_code(hash).then(|| (self.find)(hash, Search::Thorough));
        found.flatten().map_or_else(|| self.source.code(hash), Ok)
    }

    fn lacks_code(&self, hash: B256) -> bool {
        self.source.lacks_code(hash) && (self.find)(hash, Search::Quick).is_none()
    }

    fn block_hash(&self, number: u64) -> Result<B256, S::Error> {
        self.source.block_hash(number)
    }
}
