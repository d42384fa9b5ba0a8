//! Block patterns that break parallel engines, executed in every way.
//!
//! The name of a test describes its block. All ways to execute the block must give the same output,
//! and the assertions check its contents.

mod balances;
mod beneficiary;
mod creating;
mod delegation;
mod destroying;
mod emptiness;
mod lists;
mod nonces;
mod repairs;
mod shapes;
mod storage;
mod system;

use alloy_primitives::{Address, U256};
use warpline_testkit::{Asm, Case, Fork, account, op};

const ALICE: Address = account(0xa1);
const BOB: Address = account(0xb0);
const CAROL: Address = account(0xca);
const DAVE: Address = account(0xda);
/// An address that no state contains.
const NOBODY: Address = account(0x99);
/// A contract.
const CONTRACT: Address = account(0xcc);
/// Another contract.
const OTHER: Address = account(0xdd);

/// A block in which Alice, Bob, Carol and Dave have ether.
fn case(fork: Fork) -> Case {
    Case::new(fork).fund_all([ALICE, BOB, CAROL, DAVE])
}

/// The sender with this index.
fn sender(index: usize) -> Address {
    Address::left_padding_from(&[&[0x5e][..], &index.to_be_bytes()].concat())
}

/// Converts a small number to an index.
fn index(number: u64) -> usize {
    usize::try_from(number).expect("a small number")
}

/// Forks in which a self-destruct deletes the account, with CREATE2 and EXTCODEHASH.
const BEFORE_CANCUN: [Fork; 4] = [Fork::Petersburg, Fork::Istanbul, Fork::London, Fork::Shanghai];

/// Counts its calls in slot 0.
fn increment() -> Asm {
    Asm::new().push(1).add_to_slot(0)
}

/// Runs the instruction `question` on the address in the first argument, and stores the result in
/// the slot in the second one.
fn ask(question: u8) -> Asm {
    Asm::new().arg(0).op(question).arg(1).op(op::SSTORE)
}

/// An address as call data.
fn word(address: Address) -> [u8; 32] {
    address.into_word().into()
}

/// Call data: an address, then numbers.
fn about(address: Address, numbers: &[u64]) -> Vec<u8> {
    let words = numbers.iter().map(|number| U256::from(*number).to_be_bytes::<32>());
    std::iter::once(word(address)).chain(words).flatten().collect()
}
