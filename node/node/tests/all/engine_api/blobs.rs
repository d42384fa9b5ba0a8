//! Blobs in new blocks, and from the pool.

use alloy_consensus::{
    SidecarBuilder, Signed, SimpleCoder, TxEip4844, TxEip4844Variant, TxEnvelope,
};
use alloy_eips::{Encodable2718 as _, eip7594::BlobTransactionSidecarVariant};
use alloy_primitives::{Address, B256, Bytes, Signature};
use serde_json::{Value, json};
use warpline_pool::kzg_setup;
use warpline_testkit::{Key, harness::wait_until};

use super::{
    node::{Driven, FORKS, ZERO},
    two_nodes::follow,
};

fn blob() -> SidecarBuilder<SimpleCoder> {
    SidecarBuilder::from_slice(b"some data")
}

/// Sends a transaction with one blob, and returns the versioned hash.
fn send(node: &mut Driven, sidecar: BlobTransactionSidecarVariant) -> B256 {
    let hash = sidecar.versioned_hashes().next().unwrap();
    let transaction = TxEip4844 {
        chain_id: 1337,
        gas_limit: 60_000,
        max_fee_per_gas: 10_000_000_000,
        max_fee_per_blob_gas: 10,
        to: Address::repeat_byte(9),
        blob_versioned_hashes: vec![hash],
        ..TxEip4844::default()
    };
    let signed = Signed::new_unhashed(transaction.clone(), Signature::test_signature());
    let signature = *Key::new(1).sign(signed.into()).signature();
    let with_blob = TxEip4844Variant::from(transaction.with_sidecar(sidecar));
    let raw = TxEnvelope::from(Signed::new_unhashed(with_blob, signature)).encoded_2718();
    node.result("eth_sendRawTransaction", &json!([Bytes::from(raw)]));
    hash
}

#[test]
fn a_blob_has_one_proof_before_osaka() {
    let (mut node, sidecar) =
        (Driven::new(FORKS[2]), blob().build_4844_with_settings(kzg_setup()).unwrap());
    let hash = send(&mut node, sidecar.clone().into());
    let expected = json!([{"blob": sidecar.blobs[0], "proof": sidecar.proofs[0]}, null]);
    assert!(node.result("engine_getBlobsV1", &json!([[hash, ZERO]])) == expected);
    let built = node.build(&json!(node.head()), 12);
    let expected = json!({"blobs": sidecar.blobs, "commitments": sidecar.commitments, "proofs": sidecar.proofs});
    assert!(built["blobsBundle"] == expected);
    for (hashes, expected) in [(json!([]), "INVALID"), (json!([hash]), "VALID")] {
        let params = json!([built["executionPayload"], hashes, ZERO]);
        assert_eq!(node.result("engine_newPayloadV3", &params)["status"], expected);
    }
}

#[test]
fn a_blob_has_a_proof_for_each_cell_and_bits_select_the_cells() {
    let (mut node, sidecar) =
        (Driven::new(FORKS[5]), blob().build_7594_with_settings(kzg_setup()).unwrap());
    let hash = send(&mut node, sidecar.clone().into());
    let whole = json!({"blob": sidecar.blobs[0], "proofs": sidecar.cell_proofs});
    assert!(node.result("engine_getBlobsV2", &json!([[hash]])) == json!([whole]));
    assert!(node.result("engine_getBlobsV2", &json!([[hash, ZERO]])).is_null());
    assert!(node.result("engine_getBlobsV3", &json!([[hash, ZERO]])) == json!([whole, null]));

    let cells_0_and_9 = format!("0x0102{}", "00".repeat(14));
    let found = node.result("engine_getBlobsV4", &json!([[hash, ZERO], cells_0_and_9]));
    assert_eq!(found[0]["proofs"], json!([sidecar.cell_proofs[0], sidecar.cell_proofs[9]]));
    // The first half of the cells is the blob itself.
    assert_eq!(found[0]["blob_cells"][0], json!(Bytes::from(sidecar.blobs[0][..2048].to_vec())));
    assert_eq!(found[1], Value::Null);
    assert_eq!(node.error("engine_getBlobsV4", &json!([[hash], "0x01"])), -32602);

    let built = node.build(&json!(node.head()), 12);
    assert_eq!(built["blobsBundle"]["proofs"], whole["proofs"]);
}

#[test]
fn a_blob_survives_a_reorganisation_and_the_start_of_osaka() {
    let mut node = Driven::with_genesis(FORKS[3], |it| it["config"]["osakaTime"] = 100.into());
    let genesis = json!(node.head());
    let hash = send(&mut node, blob().build_4844_with_settings(kzg_setup()).unwrap().into());
    let removed = node.build(&genesis, 12);
    follow(&mut node, &removed);
    assert!(node.result("engine_getBlobsV1", &json!([[hash]])) == json!([null]));
    assert!(node.build(&genesis, 13)["blobsBundle"] == removed["blobsBundle"]);

    node.fork = FORKS[4];
    let first = node.build(&genesis, 100);
    assert_eq!(first["executionPayload"]["transactions"], json!([]));
    follow(&mut node, &first);
    wait_until("the blob has cell proofs", || {
        !node.result("engine_getBlobsV2", &json!([[hash]])).is_null()
    });
    let second = node.build(&json!(node.head()), 112);
    assert_eq!(
        second["blobsBundle"]["proofs"],
        json!(blob().build_7594_with_settings(kzg_setup()).unwrap().cell_proofs)
    );
}
