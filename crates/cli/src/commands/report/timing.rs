//! Times the transactions of another chain: each runs on its traced prestate, in Ethereum's EVM.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    hint::black_box,
    time::{Duration, Instant},
};

use alloy_evm::{Evm as _, EvmEnv, EvmFactory as _};
use alloy_primitives::{Address, B256, U256, hex, logs_bloom, map::HashMap};
use cpu_time::ThreadTime;
use revm::{
    Database,
    context::{CfgEnv, TxEnv, either::Either, result::HaltReason},
    primitives::hardfork::SpecId,
    state::{AccountInfo, Bytecode},
};
use warpline_engine::{DeferringEvm, DeferringEvmFactory, Transacted};
use warpline_savings::{
    Place,
    estimate::{Timing, TracedAccesses},
};

use crate::shared::remote::traces::{Sent, TracedBlock};

/// The forks whose prices differ much. A chain follows one of them, more or less.
const FORKS: [SpecId; 7] = [
    SpecId::OSAKA,
    SpecId::CANCUN,
    SpecId::BERLIN,
    SpecId::ISTANBUL,
    SpecId::BYZANTIUM,
    SpecId::HOMESTEAD,
    SpecId::AMSTERDAM,
];
/// The shortest of this many executions counts.
const ROUNDS: usize = 5;
/// An execution counts if its gas is within this factor of the receipt's.
const MAX_GAS_FACTOR: u64 = 2;
/// A longer transaction is not executed.
const MAX_GAS: u64 = 1 << 30;

#[derive(Debug, Default)]
struct Prestate {
    accounts: HashMap<Address, AccountInfo>,
    slots: HashMap<(Address, U256), U256>,
}

/// The prestates of a block. It notes when the running transaction reads each slot.
#[derive(Debug)]
struct Reader<'p> {
    all: &'p [Prestate],
    running: usize,
    reads: Vec<(Place, Instant)>,
}

/// The timing of each transaction. It is `None` if no fork of Ethereum does what the node has traced.
pub(super) fn time(block: &TracedBlock, chain_id: u64) -> Vec<Option<Timing>> {
    let mut codes = HashMap::default();
    let states = Vec::from_iter(block.accesses.iter().map(|it| Prestate::new(it, &mut codes)));
    let reader = || Reader { all: &states, running: 0, reads: Vec::new() };
    let mut evms = Vec::from(FORKS.map(|it| {
        DeferringEvmFactory::default().create_evm(reader(), env_of(block, chain_id, it))
    }));
    let (mut order, mut runs) = (Vec::from_iter(0..FORKS.len()), Vec::new());
    for (index, (sent, traced)) in block.sent.iter().zip(&block.accesses).enumerate() {
        let Some((sent, tx)) = sent.as_ref().and_then(|it| Some((it, tx_of(it, traced.gas)?)))
        else {
            continue;
        };
        let mut nearest = None::<(u64, usize)>;
        for (at, fork) in order.iter().enumerate() {
            let error = execute(&mut evms[*fork], index, &tx, |it| gas_error(it, sent, traced))
                .and_then(|it| it.1);
            nearest = nearest.into_iter().chain(error.map(|it| (it, at))).min();
            if error == Some(0) {
                break;
            }
        }
        if let Some((_, at)) = nearest {
            order[..=at].rotate_right(1);
            runs.push((index, order[0], tx));
        }
    }
    let mut timings = vec![None::<Timing>; states.len()];
    // Whole rounds leave the processor's caches as a real block does.
    for (index, fork, tx) in runs.iter().cycle().take(ROUNDS * runs.len()) {
        let new = execute(&mut evms[*fork], *index, tx, |_| ()).map(|it| it.0);
        timings[*index] = timings[*index].take().into_iter().chain(new).min_by_key(|it| it.took);
    }
    timings
}

fn execute<T>(
    evm: &mut DeferringEvm<Reader<'_>>,
    index: usize,
    tx: &TxEnv,
    judge: impl FnOnce(&Transacted<HaltReason>) -> T,
) -> Option<(Timing, T)> {
    evm.db_mut().running = index;
    evm.db_mut().reads.clear();
    let (processor, start) = (ThreadTime::now(), Instant::now());
    let done = evm.transact_deferring(tx.clone()).ok()?;
    black_box(logs_bloom(done.result.logs()));
    // The processor's clock leaves out other programs, but it is slow, and on some systems coarse.
    let (wall, processor) = (start.elapsed(), processor.elapsed());
    let took = if processor > Duration::from_millis(1) { wall.min(processor) } else { wall };
    let share = took.div_duration_f64(wall.max(Duration::from_nanos(1)));
    let reads = BTreeMap::from_iter(
        evm.db().reads.iter().map(|(place, at)| (*place, (*at - start).mul_f64(share))),
    );
    let verdict = judge(&done);
    evm.recycle(done.state);
    Some((Timing { took, reads }, verdict))
}

/// The distance from the receipt's gas; `None` if the execution has done other work than the node's.
fn gas_error(done: &Transacted<HaltReason>, sent: &Sent, traced: &TracedAccesses) -> Option<u64> {
    let gas = done.result.gas().tx_gas_used();
    let is_changed = |(address, slot)| {
        done.state
            .get(&address)
            .and_then(|it| it.storage.get(&slot))
            .is_some_and(|it| it.is_changed())
    };
    let is_same = sent.is_success.is_none_or(|it| it == done.result.is_success())
        && gas.max(traced.gas) <= MAX_GAS_FACTOR * gas.min(traced.gas)
        && traced.changed_slots().all(is_changed);
    is_same.then(|| gas.abs_diff(traced.gas))
}

fn env_of(TracedBlock { head, .. }: &TracedBlock, chain_id: u64, fork: SpecId) -> EvmEnv {
    let mut env: EvmEnv = EvmEnv {
        cfg_env: CfgEnv::new_with_spec(fork).with_chain_id(chain_id),
        ..EvmEnv::default()
    };
    let (rules, block) = (&mut env.cfg_env, &mut env.block_env);
    rules.tx_chain_id_check = false;
    rules.disable_nonce_check = true;
    rules.disable_eip3607 = true;
    rules.disable_base_fee = true;
    rules.tx_gas_limit_cap = Some(u64::MAX);
    rules.limit_contract_code_size = Some(usize::MAX);
    (block.number, block.timestamp, block.beneficiary) =
        (head.number.to(), head.timestamp.to(), head.miner);
    block.basefee = head.base_fee_per_gas.unwrap_or_default().saturating_to();
    block.prevrandao = Some(head.mix_hash.unwrap_or_default());
    env
}

/// The transaction without its fee, because chains charge in their own ways.
fn tx_of(sent: &Sent, gas_used: u64) -> Option<TxEnv> {
    let (access_list, authorizations) =
        (sent.access_list.clone().unwrap_or_default(), sent.authorization_list.iter().flatten());
    let mut tx = TxEnv {
        caller: sent.from,
        kind: sent.to.into(),
        data: sent.input.clone(),
        value: sent.value.unwrap_or_default(),
        // A transaction that takes another course here may loop until its gas ends.
        gas_limit: sent.gas.to::<u64>().min(gas_used * MAX_GAS_FACTOR + (1 << 24)),
        chain_id: None,
        access_list,
        authorization_list: authorizations.cloned().map(Either::Left).collect(),
        ..TxEnv::default()
    };
    tx.derive_tx_type().ok()?;
    (gas_used <= MAX_GAS).then_some(tx)
}

impl Prestate {
    /// `codes` has the analysed codes of earlier transactions, by their digits.
    fn new<'t>(traced: &'t TracedAccesses, codes: &mut HashMap<&'t str, AccountInfo>) -> Self {
        let mut state = Self::default();
        for (address, account) in &traced.reads {
            let with_code = codes
                .entry(account.code.as_deref().unwrap_or_default())
                .or_insert_with_key(|digits| {
                    let code = hex::decode(digits)
                        .ok()
                        .and_then(|it| Bytecode::new_raw_checked(it.into()).ok());
                    AccountInfo::default().with_code(code.unwrap_or_default())
                });
            let (balance, nonce) =
                (account.balance.unwrap_or_default(), account.nonce.unwrap_or_default());
            state.accounts.insert(
                *address,
                with_code.clone().with_balance(balance).with_nonce(nonce.saturating_to()),
            );
            state.slots.extend(
                account.storage.iter().flatten().map(|(slot, value)| ((*address, *slot), *value)),
            );
        }
        state
    }
}

impl Database for Reader<'_> {
    type Error = Infallible;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, Infallible> {
        self.reads.push((Place::Account(address), Instant::now()));
        Ok(self.all[self.running].accounts.get(&address).cloned())
    }

    /// Each account comes with its code.
    fn code_by_hash(&mut self, _: B256) -> Result<Bytecode, Infallible> {
        Ok(Bytecode::new())
    }

    fn storage(&mut self, address: Address, slot: U256) -> Result<U256, Infallible> {
        self.reads.push((Place::Slot(address, slot), Instant::now()));
        Ok(self.all[self.running].slots.get(&(address, slot)).copied().unwrap_or_default())
    }

    /// A trace has no hashes of blocks.
    fn block_hash(&mut self, _: u64) -> Result<B256, Infallible> {
        Ok(B256::repeat_byte(1))
    }
}
