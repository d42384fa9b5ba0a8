//! The bitcoin network replaces blocks with sweeps.

use alloy_consensus::Header;
use alloy_primitives::B256;
use bitcoin::{BlockHash, hashes::Hash as _};
use warpline_chain::CreditSource as _;
use warpline_federation::{OperatorError, Replacement};

use crate::world::{CONFIRMATIONS, World, account, sat};

#[tokio::test(flavor = "multi_thread")]
async fn replaced_blocks_without_credits_change_nothing() {
    let world = World::new(2, 3).await;
    let ana = account(61).address;
    world.peg_in(ana, sat(500_000)).await;
    world.bitcoin.mine(1);
    assert!(world.sweep(0).await);
    world.bitcoin.mine(CONFIRMATIONS - 1);
    assert_eq!(world.credits().await.1, sat(0));
    world.bitcoin.remove_blocks(CONFIRMATIONS - 1);
    assert!(!world.sweep(1).await, "the sweep waits again");
    world.bitcoin.mine(CONFIRMATIONS);
    let (_, credited) = world.credits().await;
    assert!(credited > sat(490_000), "{credited}");
    world.has(ana, credited).await;
    world.bitcoin.mine(3);
    world.names(world.credits().await.0).await;
    world.has(ana, credited).await;
    world.stop().await;
}

/// Both sweeps wait again, and miners can put them into one block.
#[tokio::test(flavor = "multi_thread")]
async fn two_sweeps_in_a_block_both_count() {
    let world = World::new(2, 3).await;
    for recipient in [61, 62] {
        world.peg_in(account(recipient).address, sat(500_000)).await;
        world.bitcoin.mine(1);
        assert!(world.sweep(0).await);
        world.bitcoin.mine(1);
    }
    world.bitcoin.remove_blocks(4);
    world.bitcoin.mine(CONFIRMATIONS);
    let credits = world.next_credits(&Header::default()).await.withdrawals;
    assert_eq!(credits.len(), 2, "{credits:?}");
    for (index, credit) in credits.iter().enumerate() {
        assert_eq!(credit.index, index as u64);
        world.has(credit.address, sat(credit.amount / 10)).await;
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_blocks_with_credits_stop_the_operators() {
    for depth in [CONFIRMATIONS, CONFIRMATIONS + 1] {
        let mut world = World::new(2, 3).await;
        let ana = account(61).address;
        world.peg_in(ana, sat(500_000)).await;
        world.bitcoin.mine(1);
        assert!(world.sweep(0).await);
        world.bitcoin.mine(CONFIRMATIONS);
        let (gone, credited) = world.credits().await;
        world.names(gone).await;
        world.has(ana, credited).await;
        world.bitcoin.remove_blocks(depth);
        world.bitcoin.mine(depth + 3);

        // The chain continues without new credits.
        let node = world.nodes[0].clone();
        let paid = node.pay(&account(61), account(62).address, sat(200_000));
        world.succeeds(paid.unwrap()).await;
        world.has(account(62).address, sat(200_000)).await;
        world.peg_in(ana, sat(300_000)).await;
        world.bitcoin.mine(1);
        let error = world.try_sweep(0).await.unwrap_err();
        let expected = BlockHash::from_byte_array(gone.0);
        assert!(matches!(error, OperatorError::Replaced { block } if block == expected), "{error}");

        // The sweep is in the new blocks, too. People decide that all its credits are given.
        let parent = Header { parent_beacon_block_root: Some(gone), ..Header::default() };
        let height = world.bitcoin.height();
        assert!(world.next_credits(&parent).await.withdrawals.is_empty());
        let entry = Replacement { block: expected, height, credits: None };
        world.description = world.description.clone().with_replaced(&[entry]);
        world.bitcoin.mine(CONFIRMATIONS);
        let next = world.next_credits(&parent).await;
        assert!(next.withdrawals.is_empty() && next.up_to != gone && next.up_to != B256::ZERO);
        world.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_history_is_read_again() {
    let world = World::new(1, 1).await;
    for amount in [500_000, 300_000] {
        world.peg_in(account(61).address, sat(amount)).await;
        world.bitcoin.mine(1);
        assert!(world.sweep(0).await);
        world.bitcoin.mine(CONFIRMATIONS);
    }
    let parent = Header::default();
    let (follower, node) = (world.follower("whole"), world.bitcoind());
    let expected = world.run(move || {
        follower.update().unwrap();
        follower.next(&parent)
    });
    let expected = expected.await;
    assert_eq!(expected.withdrawals.len(), 2);
    let whole = std::fs::read(world.path("whole")).unwrap();
    for length in (0..whole.len()).step_by(97) {
        let path = world.path("cut");
        std::fs::write(&path, &whole[..length]).unwrap();
        let (description, node) = (world.description.clone(), node.clone());
        let found = world.run(move || {
            let follower = warpline_federation::Follower::open(&description, node, &path).unwrap();
            follower.update().unwrap();
            follower.next(&Header::default())
        });
        assert_eq!(found.await, expected, "cut at {length}");
        assert_eq!(std::fs::read(world.path("cut")).unwrap(), whole, "cut at {length}");
    }
    world.stop().await;
}
