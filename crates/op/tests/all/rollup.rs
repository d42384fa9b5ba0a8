//! Small blocks of a rollup.

use alloy_consensus::{Header, Signed, TxEip1559, transaction::Recovered};
use alloy_primitives::{Address, B256, Signature, U256};
use warpline_chain::{ChainSpec, OpFork, OpSchedule};
use warpline_engine::{Engine, EngineConfig, Strategy, testing::Perturbation};
use warpline_op::{OpBlock, OpOutput, OpStack, OpTxEnvelope, TxDeposit, execute_reference};
use warpline_primitives::{Account, MemoryState, SenderSource, StateSource};
use warpline_testkit::Asm;

pub(crate) const ALICE: Address = Address::repeat_byte(0xa1);
pub(crate) const BOB: Address = Address::repeat_byte(0xb0);
pub(crate) const SEQUENCER: Address = Address::repeat_byte(0x5e);
pub(crate) const BASE_FEE: u64 = 7;
pub(crate) const TIME: u64 = 1_000;

pub(crate) struct Rollup {
    pub(crate) schedule: OpSchedule,
    pub(crate) state: MemoryState,
    pub(crate) block: OpBlock,
}

impl Rollup {
    pub(crate) fn at(fork: OpFork) -> Self {
        let header = Header {
            number: 1,
            timestamp: TIME,
            gas_limit: 100_000_000,
            beneficiary: SEQUENCER,
            base_fee_per_gas: Some(BASE_FEE),
            excess_blob_gas: Some(0),
            parent_beacon_block_root: Some(B256::ZERO),
            ..Header::default()
        };
        let block = OpBlock {
            header,
            hash: B256::ZERO,
            transactions: Vec::new(),
            ommers: Vec::new(),
            withdrawals: None,
        };
        let rollup =
            Self { schedule: OpSchedule::new([(fork, 0)]), state: MemoryState::default(), block };
        [
            OpSchedule::L1_BLOCK,
            OpSchedule::BASE_FEE_VAULT,
            OpSchedule::L1_FEE_VAULT,
            OpSchedule::OPERATOR_FEE_VAULT,
        ]
        .into_iter()
        .fold(rollup, |rollup, address| rollup.contract(address, Asm::new().push(0)))
    }

    pub(crate) fn contract(mut self, address: Address, code: Asm) -> Self {
        let code_hash = self.state.insert_code(code.build());
        self.state.insert_account(address, Account { code_hash, ..Account::default() });
        self
    }

    pub(crate) fn fund(mut self, address: Address, balance: u64) -> Self {
        self.state.insert_account(
            address,
            Account { balance: U256::from(balance), ..Account::default() },
        );
        self
    }

    /// Sets slots of `L1Block`.
    pub(crate) fn prices(mut self, slots: &[(u8, u128)]) -> Self {
        for (slot, value) in slots {
            self.state.insert_storage(OpSchedule::L1_BLOCK, U256::from(*slot), U256::from(*value));
        }
        self
    }

    pub(crate) fn deposit(mut self, deposit: TxDeposit) -> Self {
        let from = deposit.from;
        self.block.transactions.push(Recovered::new_unchecked(deposit.into(), from));
        self
    }

    pub(crate) fn send(mut self, from: Address, tx: TxEip1559) -> Self {
        self.block.transactions.push(Recovered::new_unchecked(signed(tx), from));
        self
    }

    pub(crate) fn engine(&self) -> Engine<OpStack> {
        let vm = OpStack::new(ChainSpec::of_op_stack("test", 1, self.schedule.clone())).unwrap();
        Engine::new(vm, EngineConfig::with_threads(3)).unwrap()
    }

    /// The output, which all ways of execution must share, and the state after the block.
    pub(crate) fn execute(&self) -> Result<(OpOutput, After), String> {
        let output = in_all_ways(&self.engine(), &self.block, &self.state)?;
        let mut after = self.state.clone();
        after.apply(&output.state);
        Ok((output, After(after)))
    }
}

pub(crate) struct After(pub(crate) MemoryState);

impl After {
    pub(crate) fn account(&self, address: Address) -> Account {
        self.0.account(address).unwrap().unwrap_or_default()
    }

    pub(crate) fn balance(&self, address: Address) -> u64 {
        self.account(address).balance.to()
    }

    pub(crate) fn slot(&self, address: Address, slot: u64) -> u64 {
        self.0.storage(address, U256::from(slot)).unwrap().to()
    }
}

/// A call with a tip of 2 wei per gas.
pub(crate) fn call(to: Address, gas_limit: u64) -> TxEip1559 {
    let max_fee_per_gas = u128::from(BASE_FEE) + 2;
    TxEip1559 {
        chain_id: 1,
        to: to.into(),
        gas_limit,
        max_fee_per_gas,
        max_priority_fee_per_gas: 2,
        ..TxEip1559::default()
    }
}

pub(crate) fn signed(tx: TxEip1559) -> OpTxEnvelope {
    Signed::new_unhashed(tx, Signature::test_signature()).into()
}

/// Executes with plain revm, sequentially, and on disturbed schedules.
pub(crate) fn in_all_ways<S: StateSource>(
    engine: &Engine<OpStack>,
    block: &OpBlock,
    state: &S,
) -> Result<OpOutput, String> {
    let expected = execute_reference(engine, block, state).map_err(|error| error.to_string());
    let parallel =
        (0..3).map(|seed| (engine.perturbed(Perturbation::seeded(seed)), Strategy::Parallel(3)));
    for (way, (engine, strategy)) in
        [(engine.clone(), Strategy::Sequential)].into_iter().chain(parallel).enumerate()
    {
        match (&expected, engine.execute_with(block, state, strategy)) {
            (Ok(expected), Ok(found)) => assert_eq!(expected.compare(&found), Ok(()), "way {way}"),
            (expected, found) => assert_eq!(
                expected.as_ref().err(),
                found.err().map(|it| it.to_string()).as_ref(),
                "way {way}"
            ),
        }
    }
    if let Ok(expected) = &expected {
        let mut unsigned = block.clone();
        for tx in &mut unsigned.transactions {
            *tx = Recovered::new_unchecked(tx.clone_inner(), Address::ZERO);
        }
        let found = engine.execute_recovering(&unsigned, &SendersOf(block), state, Strategy::Auto);
        assert_eq!(expected.compare(&found.map_err(|it| it.to_string()).unwrap()), Ok(()));
    }
    expected
}

struct SendersOf<'a>(&'a OpBlock);

impl SenderSource for SendersOf<'_> {
    fn sender(&self, index: usize) -> Address {
        self.0.transactions[index].signer()
    }

    fn recover_part(&self) -> bool {
        false
    }

    fn open_parts(&self) -> usize {
        0
    }
}
