//! All ways to recover the senders of a block agree with alloy.

use alloy_consensus::{
    BlockBody, Header, SignableTransaction as _, TxEip1559, TxEip2930, TxEip4844, TxEip7702,
    TxLegacy, crypto::SECP256K1N_HALF, transaction::SignerRecoverable as _,
};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, B256, Signature, U256, keccak256};
use warpline_chain::ChainSpec;
use warpline_primitives::{Key, RecoveredBlock, SenderSource, Transaction};
use warpline_replay::{
    BlockDecodeError, PendingSenders, decode_block, decode_block_in_parallel, decode_block_of,
    pipeline::{self, Steps},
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

fn rlp_of(transactions: &[Transaction], number: u64) -> Vec<u8> {
    let withdrawals = (number > HOMESTEAD).then(Default::default);
    let body = BlockBody { transactions: transactions.to_vec(), ommers: Vec::new(), withdrawals };
    alloy_rlp::encode(body.into_block(Header { number, ..Header::default() }))
}

/// The senders or the error, which all three ways must agree on.
fn senders(transactions: &[Transaction], number: u64) -> Result<Vec<Address>, String> {
    let (rlp, chain) = (rlp_of(transactions, number), ChainSpec::mainnet());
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

    let block = decode_block_of::<warpline_primitives::Transaction>(&rlp).unwrap();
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
    for count in [0, 1, 2, 15, 16, 17, 70, 800, 2_100] {
        let transactions: Vec<_> = transactions(71).into_iter().cycle().take(count).collect();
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

#[test]
fn decoding_in_parts_agrees_with_alloy_on_damaged_blocks() {
    let rlp = rlp_of(&transactions(6), HOMESTEAD + 1);
    let text = |error: BlockDecodeError| error.to_string();
    let parts =
        |it: RecoveredBlock| (it.header, it.hash, it.transactions, it.ommers, it.withdrawals);
    for at in 0..rlp.len() {
        let bytes =
            [0, 2, 0x80, 0xb8, 0xc0, 0xf8, rlp[at].wrapping_add(1), rlp[at].wrapping_sub(1)];
        let changed = bytes.map(|byte| [&rlp[..at], &[byte], &rlp[at + 1..]].concat());
        for rlp in changed.into_iter().chain([rlp[..at].to_vec(), [&rlp, &rlp[..at]].concat()]) {
            let found = pipeline::decode_signed(&rlp).map(parts).map_err(text);
            assert_eq!(
                found,
                decode_block_of::<warpline_primitives::Transaction>(&rlp).map(parts).map_err(text),
                "byte {at}"
            );
        }
    }
}

#[test]
fn the_pipeline_runs_each_check_and_reports_the_first_fault() {
    /// The steps whose bits are set fail. With `true`, the execution takes the work beside it.
    struct Failing(u32, bool);
    impl Failing {
        fn step(&self, step: u32) -> Result<(), u32> {
            if self.0 >> step & 1 == 1 { Err(step) } else { Ok(()) }
        }
    }
    impl Steps for Failing {
        type Trie = ();
        type Output = ();
        type After = ();
        type Error = u32;

        fn unsigned(_: BlockDecodeError) -> u32 {
            0
        }
        fn execute(&self, senders: &dyn SenderSource, (): &mut ()) -> Result<(), u32> {
            while self.1 && senders.recover_part() {}
            assert_eq!(senders.open_parts() == 0, self.1);
            self.step(1)
        }
        fn check_body(&self) -> Result<(), u32> {
            self.step(2)
        }
        fn check_receipts(&self, (): &()) -> Result<(), u32> {
            self.step(3)
        }
        fn check_state(&self, (): &(), (): ()) -> Result<(), u32> {
            self.step(4)
        }
    }
    for (count, helps) in [(3, true), (40, true), (40, false)] {
        for faults in 0..32_u32 {
            let mut transactions = transactions(count);
            let mut expected = senders(&transactions, 0).unwrap();
            if faults % 2 == 1 {
                transactions[2] = TxLegacy::default()
                    .into_signed(Signature::new(U256::ZERO, U256::ONE, false))
                    .into();
            }
            let mut block = pipeline::decode_signed(&rlp_of(&transactions, 0)).unwrap();
            let mut known = vec![Address::ZERO; count.into()];
            [known[1], expected[1]] = [Address::repeat_byte(1); 2];
            pipeline::name_senders(&mut block, &known);
            let pending = PendingSenders::unknown(&block, &ChainSpec::mainnet());
            let expected =
                if faults == 0 { Ok((expected, (), ())) } else { Err(faults.trailing_zeros()) };
            assert_eq!(pipeline::validate(&Failing(faults, helps), pending, ()), expected);
        }
    }
}
