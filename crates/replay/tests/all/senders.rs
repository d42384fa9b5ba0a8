//! All ways to recover the senders of a block agree with alloy.

use alloy_consensus::{
    BlockBody, Header, SignableTransaction as _, TxEip1559, TxEip2930, TxEip4844, TxEip7702,
    TxLegacy, crypto::SECP256K1N_HALF, transaction::SignerRecoverable as _,
};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, B256, Signature, U256, keccak256};
use warpline_chain::ChainSpec;
use warpline_primitives::{Key, RecoveredBlock, SenderSource as _, Transaction};
use warpline_replay::{
    BlockDecodeError, PendingSenders, decode_block, decode_block_in_parallel,
    decode_block_without_senders,
};

const HOMESTEAD: u64 = 1_150_000;

/// Transactions of all types and many lengths, each from another sender.
fn transactions(count: u8) -> Vec<Transaction> {
    let sign = |number: u8| {
        let (key, input) =
            (Key::new(B256::repeat_byte(number + 1)), vec![7; 9 * usize::from(number)].into());
        let signed = match number % 6 {
            0 => key.sign(TxLegacy { input, ..TxLegacy::default() }),
            1 => key.sign(TxLegacy { input, chain_id: Some(1), ..TxLegacy::default() }),
            2 => key.sign(TxEip2930 { input, ..TxEip2930::default() }),
            3 => key.sign(TxEip1559 { input, ..TxEip1559::default() }),
            4 => key.sign(TxEip4844 { input, ..TxEip4844::default() }),
            _ => key.sign(TxEip7702 { input, ..TxEip7702::default() }),
        };
        signed.into_inner()
    };
    (0..count).map(sign).collect()
}

/// The senders or the error, which all three ways must agree on.
fn senders(transactions: &[Transaction], number: u64) -> Result<Vec<Address>, String> {
    let body =
        BlockBody { transactions: transactions.to_vec(), ommers: Vec::new(), withdrawals: None };
    let (rlp, chain) = (
        alloy_rlp::encode(body.into_block(Header { number, ..Header::default() })),
        ChainSpec::mainnet(),
    );
    let of = |block: RecoveredBlock| {
        assert!(
            block
                .transactions
                .iter()
                .all(|tx| *tx.tx_hash() == keccak256(tx.inner().encoded_2718()))
        );
        block.transactions.iter().map(|tx| tx.signer()).collect::<Vec<_>>()
    };
    let text = |error: BlockDecodeError| error.to_string();
    let found = decode_block(&rlp, &chain).map(of).map_err(text);
    assert_eq!(decode_block_in_parallel(&rlp, &chain).map(of).map_err(text), found);

    let block = decode_block_without_senders(&rlp).unwrap();
    let pending = PendingSenders::new(&block, &chain);
    let asked: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| while pending.recover_part() {});
        (0..transactions.len()).rev().map(|index| pending.sender(index)).collect()
    });
    assert_eq!((pending.open_parts(), pending.finish().map_err(text)), (0, found.clone()));
    assert!(found.iter().all(|found| found.iter().eq(asked.iter().rev())));
    found
}

#[test]
fn blocks_of_all_sizes_get_alloys_senders_and_hashes() {
    for count in [0, 1, 2, 15, 16, 17, 70] {
        let transactions = transactions(count);
        let expected = transactions.iter().map(|tx| tx.recover_signer().unwrap());
        assert_eq!(senders(&transactions, HOMESTEAD), Ok(expected.collect()));
    }
}

#[test]
fn a_high_s_is_valid_only_before_homestead_and_the_first_error_counts() {
    let mut transactions = transactions(40);
    let expected = senders(&transactions, 0);
    let (plain, signature, _) = transactions[18].as_legacy().unwrap().clone().into_parts();
    let order = SECP256K1N_HALF * U256::from(2) + U256::ONE;
    transactions[18] = plain
        .into_signed(Signature::new(signature.r(), order - signature.s(), !signature.v()))
        .into();
    assert_eq!(senders(&transactions, HOMESTEAD - 1), expected);

    // No point has the x-coordinate 5.
    transactions[35] =
        TxLegacy::default().into_signed(Signature::new(U256::from(5), U256::ONE, false)).into();
    let error_at = |index: usize| {
        Err(format!("transaction {index}: {}", transactions[index].recover_signer().unwrap_err()))
    };
    assert_eq!(senders(&transactions, HOMESTEAD - 1), error_at(35));
    assert_eq!(senders(&transactions, HOMESTEAD), error_at(18));
}
