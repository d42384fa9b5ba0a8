//! The rules of `Swap.sol`.

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall as _, SolError as _, SolValue as _, sol};
use bitcoin::hashes::{Hash as _, sha256};
use warpline_coin::{ChainNode, ChainNodeError};
use warpline_contracts::SWAP_ADDRESS;
use warpline_primitives::Key;

use crate::world::{CHAIN, CUSTOMER, HUB, TIMEOUT, key, run, start_chain};

sol! {
    #[derive(Debug)]
    interface Swap {
        struct Terms {
            bytes32 hash;
            address payer;
            address claimant;
            uint256 amount;
            uint256 tip;
            uint256 deadline;
        }
        function lock(bytes32 hash, address claimant, uint256 deadline, uint256 tip);
        function claim(bytes32 preimage, Terms terms);
        function refund(Terms terms, bytes signature);
        error NotLocked(bytes32 state);
        error TooLate();
        error TooEarly();
        error WrongPreimage();
    }
}

/// The account that gets the coins.
const SHOP: u8 = 90;
const PREIMAGE: [u8; 32] = [7; 32];
const AMOUNT: u64 = 5_000_000;
const TIP: u64 = 1_000_000;

/// Calls the contract. Returns the identifier of its error if it refuses.
fn call(node: &ChainNode, key: &Key, value: u64, call: Vec<u8>) -> Result<(), [u8; 4]> {
    match node.send(key, SWAP_ADDRESS, U256::from(value), call.into()) {
        Ok(sent) => {
            let receipt = node.wait(sent, TIMEOUT).unwrap().unwrap();
            // A block can be too late for a call that was possible before.
            if receipt.has_succeeded() { Ok(()) } else { Err([0; 4]) }
        }
        Err(ChainNodeError::Refused { reason, .. }) => Err(reason[..4].try_into().unwrap()),
        Err(error) => panic!("{error}"),
    }
}

fn terms(node: &ChainNode, seconds: u64) -> Swap::Terms {
    let deadline = node.newest().unwrap().timestamp.to::<u64>() + seconds;
    Swap::Terms {
        hash: sha256::Hash::hash(&PREIMAGE).to_byte_array().into(),
        payer: key(HUB).address,
        claimant: key(SHOP).address,
        amount: U256::from(AMOUNT),
        tip: U256::from(TIP),
        deadline: U256::from(deadline),
    }
}

fn lock(terms: &Swap::Terms) -> Vec<u8> {
    let Swap::Terms { hash, claimant, deadline, tip, .. } = *terms;
    Swap::lockCall { hash, claimant, deadline, tip }.abi_encode()
}

fn claim(terms: &Swap::Terms, preimage: [u8; 32]) -> Vec<u8> {
    Swap::claimCall { preimage: preimage.into(), terms: terms.clone() }.abi_encode()
}

fn refund(terms: &Swap::Terms, signer: Option<&Key>) -> Vec<u8> {
    let id = keccak256(terms.abi_encode());
    let digest: B256 = keccak256((U256::from(CHAIN), SWAP_ADDRESS, id).abi_encode());
    let signature = signer.map(|key| Bytes::from(key.sign_hash(digest).as_bytes()));
    Swap::refundCall { terms: terms.clone(), signature: signature.unwrap_or_default() }.abi_encode()
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_coins_move_once_and_in_time() {
    let (stop, node) = start_chain().await;
    let check = move || {
        let (hub, other) = (key(HUB), key(CUSTOMER));
        let coins = |account: Address| node.funds(account).unwrap();
        let locked = Err(Swap::NotLocked::SELECTOR);

        // Another account claims for the shop, which has no coins.
        let first = terms(&node, 3_600);
        assert_eq!(call(&node, &other, 0, claim(&first, PREIMAGE)), locked);
        assert_eq!(call(&node, &hub, AMOUNT + TIP, lock(&first)), Ok(()));
        assert_eq!(call(&node, &hub, AMOUNT + TIP, lock(&first)), locked);
        let wrong = Err(Swap::WrongPreimage::SELECTOR);
        assert_eq!(call(&node, &other, 0, claim(&first, [8; 32])), wrong);
        let more = Swap::Terms { amount: U256::from(AMOUNT + 1), ..first.clone() };
        assert_eq!(call(&node, &other, 0, claim(&more, PREIMAGE)), locked);
        let early = Err(Swap::TooEarly::SELECTOR);
        assert_eq!(call(&node, &hub, 0, refund(&first, Some(&hub))), early);
        assert_eq!(call(&node, &other, 0, claim(&first, PREIMAGE)), Ok(()));
        assert_eq!(coins(first.claimant), U256::from(AMOUNT));
        assert_eq!(call(&node, &other, 0, claim(&first, PREIMAGE)), locked);
        assert_eq!(call(&node, &other, 0, refund(&first, Some(&key(SHOP)))), locked);

        // The shop gives the coins back early.
        let second = terms(&node, 7_200);
        assert_eq!(call(&node, &hub, AMOUNT + TIP, lock(&second)), Ok(()));
        assert_eq!(call(&node, &other, 0, refund(&second, Some(&key(SHOP)))), Ok(()));
        assert_eq!(call(&node, &other, 0, claim(&second, PREIMAGE)), locked);

        // After the deadline, only a refund is possible.
        let mut seconds = 2;
        let third = loop {
            let third = terms(&node, seconds);
            if call(&node, &hub, AMOUNT + TIP, lock(&third)).is_ok() {
                break third;
            }
            seconds *= 2;
        };
        while node.newest().unwrap().timestamp.to::<U256>() < third.deadline {
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        let late = Err(Swap::TooLate::SELECTOR);
        assert_eq!(call(&node, &other, 0, claim(&third, PREIMAGE)), late);
        assert_eq!(call(&node, &hub, 0, refund(&third, None)), Ok(()));
        assert_eq!(coins(SWAP_ADDRESS), U256::ZERO);
    };
    run(check).await;
    stop.send(()).unwrap();
}
