//! The checks of raw transactions.

use alloy_consensus::{
    Signed, TxEip2930, TxEip4844, TxEip4844Variant, TxEip7702, TxEnvelope, TxLegacy,
    crypto::secp256k1::recover_signer,
};
use alloy_eips::{
    eip2718::Encodable2718,
    eip4844::builder::{SidecarBuilder, SimpleCoder},
    eip7594::BlobTransactionSidecarVariant,
};
use alloy_primitives::{B256, Bytes};
use warpline_primitives::Transaction;
use warpline_testkit::Key;

use super::*;
use crate::kzg_setup;
use crate::{Decoder, MAX_TRANSACTION_LEN, transaction::Bid};

/// Signs a transaction with key 1, and encodes it.
fn raw<T: SignableTransaction<Signature>>(transaction: T) -> Bytes
where
    Transaction: From<Signed<T>>,
{
    let unsigned = Signed::new_unchecked(transaction, Signature::test_signature(), B256::ZERO);
    Key::new(1).sign(unsigned.into()).encoded_2718().into()
}

fn payment() -> TxEip1559 {
    TxEip1559 {
        chain_id: 1,
        gas_limit: 21_000,
        max_fee_per_gas: 7,
        max_priority_fee_per_gas: 2,
        to: TxKind::Call(Address::ZERO),
        ..TxEip1559::default()
    }
}

fn decode(raw: &[u8], rules: &Rules) -> Result<PooledTransaction, PoolError> {
    Decoder::new(1).unwrap().decode_all(&[Bytes::copy_from_slice(raw)], rules).remove(0)
}

/// The start of the error message for a raw transaction.
#[track_caller]
fn assert_refused(fork: EthereumHardfork, raw: &[u8], expected: &str) {
    let error = decode(raw, &rules(fork)).unwrap_err().to_string();
    assert!(error.starts_with(expected), "{error}");
}

#[test]
fn a_payment_has_its_sender_hash_and_prices() {
    let raw = raw(payment());
    let pooled = decode(&raw, &rules(EthereumHardfork::Osaka)).unwrap();
    assert_eq!(pooled.sender(), Key::new(1).address);
    assert_eq!(*pooled.hash(), alloy_primitives::keccak256(&raw));
    assert_eq!((pooled.nonce(), pooled.encoded_len()), (0, raw.len()));
    assert_eq!(pooled.max_cost(), U256::from(147_000));
    let bid = Bid { fee_cap: 7, tip_cap: 2, blob_fee_cap: None, gas_limit: 21_000 };
    assert_eq!(*pooled.bid(), bid);
    assert_eq!(
        [4, 5, 6, 7, 8].map(|fee| bid.tip_in(&head(fee))),
        [Some(2), Some(2), Some(1), Some(0), None]
    );
}

#[test]
fn rules_need_no_state() {
    use EthereumHardfork::{Berlin, Istanbul, London, Osaka, Prague, Shanghai};
    let create = |len| TxEip1559 {
        to: TxKind::Create,
        gas_limit: 10_000_000,
        input: vec![0; len].into(),
        ..payment()
    };
    let delegation = TxEip7702 { chain_id: 1, gas_limit: 100_000, ..TxEip7702::default() };
    let list = TxEip2930 { chain_id: 1, gas_limit: 21_000, ..TxEip2930::default() };
    let data = |gas_limit| TxEip1559 { gas_limit, input: vec![1; 1_000].into(), ..payment() };
    let rows = [
        (London, raw(TxEip1559 { chain_id: 5, ..payment() }), "expected chain id 1, found 5"),
        (Berlin, raw(payment()), "transaction type EIP-1559 is only valid since London"),
        (Istanbul, raw(list), "transaction type EIP-2930 is only valid since Berlin"),
        (Osaka, raw(TxEip1559 { gas_limit: 20_999, ..payment() }), "intrinsic gas too low"),
        (Osaka, raw(data(60_000)), "insufficient gas for floor data gas cost"),
        (Shanghai, raw(data(30_000)), "intrinsic gas too low"),
        (Prague, raw(data(GAS_LIMIT + 1)), "exceeds block gas limit"),
        (Osaka, raw(data(GAS_LIMIT)), "transaction gas limit too high (cap: 16777216"),
        (
            Osaka,
            raw(TxEip1559 { max_priority_fee_per_gas: 8, ..payment() }),
            "max priority fee per gas higher than max fee per gas",
        ),
        (Shanghai, raw(create(49_153)), "max initcode size exceeded"),
        (Prague, raw(delegation), "empty authorization list"),
        (Osaka, raw(create(MAX_TRANSACTION_LEN)), "oversized data"),
        (Osaka, vec![0xc0].into(), "malformed transaction"),
        (Osaka, Bytes::new(), "malformed transaction"),
    ];
    for (fork, raw, expected) in rows {
        assert_refused(fork, &raw, expected);
    }
    let old = TxLegacy { gas_limit: 60_000, to: TxKind::Create, ..TxLegacy::default() };
    decode(&raw(old), &rules(Osaka)).unwrap();
    let amsterdam = EthereumHardfork::Amsterdam;
    decode(&raw(create(128 << 10)), &rules(amsterdam)).unwrap();
    assert_refused(amsterdam, &raw(create((128 << 10) + 1)), "max initcode size exceeded");
}

#[test]
fn a_damaged_signature_is_refused() {
    let mut damaged = Vec::from(raw(payment()));
    let last = damaged.len() - 32;
    damaged[last..].fill(0xff);
    assert_refused(EthereumHardfork::Osaka, &damaged, "invalid sender");
}

/// A transaction with one blob and `sidecar`.
fn with_blob(sidecar: BlobTransactionSidecarVariant) -> Bytes {
    let transaction = TxEip4844 {
        chain_id: 1,
        gas_limit: 21_000,
        max_fee_per_blob_gas: 3,
        blob_versioned_hashes: sidecar.versioned_hashes().collect(),
        ..TxEip4844::default()
    };
    let signed = Signed::new_unchecked(transaction, Signature::test_signature(), B256::ZERO);
    let Transaction::Eip4844(signed) = Key::new(1).sign(signed.into()).into_inner() else {
        panic!("signing keeps the type");
    };
    let (transaction, signature, hash) = signed.into_parts();
    let transaction = TxEip4844Variant::from(transaction.with_sidecar(sidecar));
    TxEnvelope::from(Signed::new_unchecked(transaction, signature, hash)).encoded_2718().into()
}

#[test]
fn blobs_have_the_proofs_of_the_fork() {
    use EthereumHardfork::{Cancun, Osaka, Prague};
    let blobs = || SidecarBuilder::<SimpleCoder>::from_slice(b"some data");
    let old: BlobTransactionSidecarVariant =
        blobs().build_4844_with_settings(kzg_setup()).unwrap().into();
    let new: BlobTransactionSidecarVariant =
        blobs().build_7594_with_settings(kzg_setup()).unwrap().into();
    for (fork, valid, other) in [(Prague, &old, &new), (Osaka, &new, &old)] {
        let raw = with_blob(valid.clone());
        let pooled = decode(&raw, &rules(fork)).unwrap();
        assert_eq!(pooled.sidecar(), Some(valid));
        assert_eq!(pooled.sender(), Key::new(1).address);
        let in_block = pooled.transaction().encoded_2718();
        assert_eq!(*pooled.hash(), alloy_primitives::keccak256(&in_block));
        assert_eq!(pooled.encoded_len(), in_block.len());
        assert_refused(fork, &with_blob(other.clone()), "blob sidecar version");
        assert_refused(fork, &in_block, "blob transaction without blobs");
        assert_refused(Cancun.min(fork), &in_block[..40], "malformed transaction");
    }
    let BlobTransactionSidecarVariant::Eip7594(mut wrong) = new else { panic!("built above") };
    wrong.cell_proofs.swap(0, 1);
    assert_refused(Osaka, &with_blob(wrong.into()), "invalid blobs");
    let empty = TxEip4844 { chain_id: 1, gas_limit: 21_000, ..TxEip4844::default() };
    assert_refused(Osaka, &raw(empty), "blob transaction without blobs");
}

#[test]
fn a_batch_keeps_its_order() {
    let rules = rules(EthereumHardfork::Osaka);
    let batch: Vec<_> = (0..100)
        .map(|nonce| if nonce == 50 { Bytes::new() } else { raw(TxEip1559 { nonce, ..payment() }) })
        .collect();
    let decoded = Decoder::new(3).unwrap().decode_all(&batch, &rules);
    for (nonce, decoded) in (0..).zip(decoded) {
        match decoded {
            Ok(pooled) => assert_eq!(pooled.nonce(), nonce),
            Err(error) => assert!(nonce == 50 && matches!(error, PoolError::Malformed(_))),
        }
    }
}

#[test]
fn each_transaction_of_a_batch_keeps_its_own_sender() {
    let rules = rules(EthereumHardfork::Prague);
    let keys: Vec<_> = (1..40).map(Key::new).collect();
    let unsigned =
        || Transaction::from(payment().into_signed(Signature::new(U256::ZERO, U256::ONE, false)));
    let mut transactions: Vec<_> =
        keys.iter().map(|key| key.sign(unsigned()).into_inner()).collect();
    let senders: Vec<_> = keys.iter().map(|key| key.address).collect();
    let decoder = Decoder::new(3).unwrap();

    transactions[20] = unsigned();
    let mut batch: Vec<Bytes> = transactions.iter().map(|tx| tx.encoded_2718().into()).collect();
    batch[18] = Bytes::new();
    for (index, decoded) in decoder.decode_all(&batch, &rules).into_iter().enumerate() {
        match decoded {
            Ok(pooled) => assert_eq!(pooled.sender(), senders[index]),
            Err(error) => assert!(matches!(
                (index, error),
                (18, PoolError::Malformed(_)) | (20, PoolError::Sender(_))
            )),
        }
    }
}

#[test]
fn authorities_are_those_with_valid_signatures() {
    let authority = Key::new(9);
    let valid = authority.authorize(Address::ZERO, 0);
    let hash = valid.signature_hash();
    assert_eq!(recover_signer(&valid.signature().unwrap(), hash).unwrap(), authority.address);
    let invalid = valid.inner().clone().into_signed(Signature::new(U256::ZERO, U256::ZERO, false));
    let transaction = TxEip7702 {
        chain_id: 1,
        gas_limit: 100_000,
        authorization_list: vec![invalid, valid],
        ..TxEip7702::default()
    };
    let decoded = decode(&raw(transaction), &rules(EthereumHardfork::Prague));
    assert_eq!(decoded.unwrap().authorities, [authority.address]);
}
