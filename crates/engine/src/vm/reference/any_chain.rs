//! A plain loop over revm's state for any [`BlockVm`].

use alloy_evm::{Evm as _, EvmFactory as _};
use alloy_primitives::{Address, map::AddressMap};
use parking_lot::Mutex;
use revm::{
    Database as _, DatabaseCommit as _,
    database::{State, WrapDatabaseRef, states::bundle_state::BundleRetention},
    state::Account as RevmAccount,
};
use warpline_primitives::{Account, BlockOutput, StateSource, WorkCounts};

use super::{Source, diff_of};
use crate::{
    ExecutionError, InvalidBlock,
    block::{
        fees::BlockGas,
        job::{Job, OutputResult},
    },
    vm::{BlockDb, BlockVm, info_of, refusal},
};

type Db<'s, S> = State<WrapDatabaseRef<&'s Source<'s, S>>>;

impl<S: StateSource> BlockDb for Db<'_, S> {
    fn overwrite_account(&mut self, address: Address, account: Account) -> Result<(), Self::Error> {
        let before = RevmAccount::from(self.basic(address)?.unwrap_or_default());
        let after = before.with_info(info_of(account, None)).with_touched_mark();
        self.commit(AddressMap::from_iter([(address, after)]));
        Ok(())
    }
}

/// Executes the block of `job`.
pub(crate) fn execute_plainly<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
) -> OutputResult<V, S> {
    let Job { source, codes, .. } = job;
    let source =
        Source { source, codes, irregular: AddressMap::default(), failure: Mutex::new(None) };
    let output = run(job, &source);
    source.failure.into_inner().map_or(output, |error| Err(ExecutionError::StateRead(error)))
}

fn run<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    source: &Source<'_, S>,
) -> OutputResult<V, S> {
    let Job { vm, block, env, rules, .. } = job;
    let db = State::builder().with_database(WrapDatabaseRef(source)).with_bundle_update().build();
    let mut evm = vm.factory().create_evm(db, env.clone());
    vm.pre_block(&mut evm, block).map_err(InvalidBlock::System)?;
    let (mut gas, mut receipts) =
        (BlockGas::default(), Vec::with_capacity(block.transactions.len()));
    for (index, tx) in block.transactions.iter().enumerate() {
        gas.check(index, tx.inner(), &rules)?;
        let done = match evm.transact_raw(job.tx_env(index)) {
            Ok(done) => done,
            Err(error) => return Err(refusal(index, error)?.into()),
        };
        let cumulative = gas.add(done.result.gas(), tx.inner());
        let mut receipt = job.receipt(index, done.result, &done.state);
        V::set_cumulative_gas(&mut receipt, cumulative);
        receipts.push(receipt);
        evm.db_mut().commit(done.state);
    }
    let requests = vm.post_block(&mut evm, block, &receipts).map_err(InvalidBlock::System)?;
    let mut db = evm.into_db();
    db.merge_transitions(BundleRetention::PlainState);
    let executions = receipts.len() as u64;
    Ok(BlockOutput {
        receipts,
        state: diff_of(db.take_bundle(), AddressMap::default()),
        requests,
        gas_used: gas.used(&rules),
        blob_gas_used: gas.blob(),
        access_list: None,
        work: WorkCounts {
            executions,
            most_executions: executions.min(1),
            width: 1,
            ..WorkCounts::default()
        },
    })
}
