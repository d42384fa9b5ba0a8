//! Analyses contract code within a budget, and fills in the templates of its storage slots.

#![no_main]

use alloy_primitives::{Address, U256};
use libfuzzer_sys::fuzz_target;
use warpline_analysis::{
    bytecode::{BlockInputs, Budget, Contract, Inputs, Names},
    layout::Layout,
};

/// Smaller than the default, so that each run is fast.
const BUDGET: Budget = Budget { function_steps: 5_000, contract_steps: 40_000 };
/// The analysis may exceed its budget, because it finishes the current instruction and starts every
/// function.
const SLACK: u64 = 20_000;

fuzz_target!(|code: &[u8]| {
    let contract = Contract::analyze_within(code, BUDGET);
    assert!(contract.steps <= BUDGET.contract_steps + SLACK);
    let inputs = Inputs {
        this: Address::repeat_byte(1),
        caller: Address::repeat_byte(2),
        origin: Address::repeat_byte(3),
        value: U256::MAX,
        calldata: code,
        block: BlockInputs::default(),
    };
    let names = Names::default();
    let layout = Layout::default();
    let wording = names.with_layout(&layout);
    for function in &contract.functions {
        for access in &function.accesses {
            let filled = access.slot.fill(&inputs, &mut |_, slot| Some(slot));
            assert_eq!(filled.is_some(), access.slot.is_known());
        }
        for touch in contract.touches(function) {
            drop(wording.touch(function, &touch));
        }
    }
});
