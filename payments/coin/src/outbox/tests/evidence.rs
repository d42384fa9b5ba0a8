//! A used nonce ends an intent only if the node shows the transaction that has used it.

use std::{thread::sleep, time::Duration};

use alloy_consensus::TxEip1559;

use super::{
    Call, Depth, Fate, IntentStore as _, SEARCH_INTERVAL, TIP, World, claim, key, payment,
};
use crate::SignedTransaction;

const RECEIPT: &str = "eth_getTransactionReceipt";
const BLOCK_RECEIPTS: &str = "eth_getBlockReceipts";

/// Lets another wallet replace the transaction with the nonce 0 by `call`, in a block that is not final.
fn replace_by(world: &World, call: Call) {
    let mut chain = world.chain.lock();
    let old = chain.mempool[&0].fields().unwrap();
    let Call { to, value, input } = call;
    let new = TxEip1559 { to, value, input, max_fee_per_gas: 9 * TIP, ..old };
    chain.mempool.insert(0, SignedTransaction::sign(&key(), new));
    chain.mine();
}

#[test]
fn a_payment_whose_receipt_the_node_has_forgotten_is_paid() {
    let mut world = World::new();
    world.chain.lock().forgotten = vec![RECEIPT];
    world.run(5);
    world.pay().unwrap();
    (0..7).for_each(|_| world.chain.lock().mine());
    world.run(1);
    assert_eq!(world.ended, [1, 0]);
    world.assert_books_agree();
}

#[test]
fn a_payment_without_any_receipt_is_uncertain_and_holds_up_no_other() {
    let mut world = World::new();
    world.chain.lock().forgotten = vec![RECEIPT, BLOCK_RECEIPTS];
    world.pay().unwrap();
    world.run(2);
    let (_, intent) = world.disks[0].pending(0).unwrap().remove(0);
    let block = world.node.newest().unwrap();
    let signed = intent.signed;
    let execution =
        world.node.execution(key().address, signed.nonce, &[signed.hash], &block).unwrap();
    assert_eq!(Fate::of(execution), Fate::Pending);
    world.chain.lock().time += 60;
    world.pay().unwrap();
    world.run(1);
    assert_eq!((world.executions(&payment()), world.ended), (2, [0, 0]));
    assert!(world.concern().contains("is uncertain, so do not pay again"), "{}", world.concern());

    world.chain.lock().forgotten.clear();
    sleep(SEARCH_INTERVAL);
    world.poll().unwrap();
    assert_eq!((world.ended, world.concern()), ([2, 0], String::new()));
    world.assert_books_agree();
}

#[test]
fn a_claim_with_an_unknown_result_can_be_repeated() {
    let mut world = World::new();
    world.chain.lock().forgotten = vec![RECEIPT, BLOCK_RECEIPTS];
    let first = world.claim(0, 10_000).unwrap();
    world.run(1);
    assert!(!world.claims.is_idle().unwrap());
    assert_ne!(world.claim(0, 10_000).unwrap(), first);
}

#[test]
fn only_a_final_block_replaces_a_payment() {
    let world = World::new();
    let id = world.pay().unwrap();
    replace_by(&world, claim(7));
    let fate = || world.payments.wait(id, Depth::Included, Duration::ZERO).unwrap();
    assert_eq!(fate(), Fate::Pending);
    world.chain.lock().finalize();
    sleep(SEARCH_INTERVAL);
    assert_eq!(fate(), Fate::Replaced);
}

/// A restored backup lacks the versions that were signed after it.
#[test]
fn a_version_that_the_store_lacks_is_no_replacement() {
    let mut world = World::new();
    world.pay().unwrap();
    replace_by(&world, payment());
    world.run(1);
    assert_eq!((world.executions(&payment()), world.ended), (1, [1, 0]));
    world.assert_books_agree();
}
