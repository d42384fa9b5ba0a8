//! Blocks in the form of the Engine API.

use alloy_consensus::{
    BlockBody, EMPTY_OMMER_ROOT_HASH, Header, Transaction as _, proofs::calculate_withdrawals_root,
};
use alloy_eip7928::BlockAccessList;
use alloy_eips::{
    Decodable2718 as _, Encodable2718 as _, eip4895::Withdrawal,
    eip7594::BlobTransactionSidecarVariant, eip7685::Requests,
};
use alloy_primitives::{Address, B256, Bloom, Bytes, U64, U256, keccak256};
use alloy_rlp::Encodable as _;
use serde::{Deserialize, Serialize};
use warpline_primitives::{RecoveredBlock, Transaction};
use warpline_trie::list_root;

/// A block without the values that a consensus client knows anyway. Later forks have more members.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Payload {
    pub(super) parent_hash: B256,
    fee_recipient: Address,
    state_root: B256,
    receipts_root: B256,
    logs_bloom: Bloom,
    prev_randao: B256,
    block_number: U64,
    gas_limit: U64,
    gas_used: U64,
    pub(super) timestamp: U64,
    extra_data: Bytes,
    base_fee_per_gas: U256,
    pub(super) block_hash: B256,
    transactions: Vec<Bytes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) withdrawals: Option<Vec<Withdrawal>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) blob_gas_used: Option<U64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) excess_blob_gas: Option<U64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) block_access_list: Option<Bytes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) slot_number: Option<U64>,
}

/// The values of a block that its payload lacks.
#[derive(Clone, Debug, Default)]
pub(super) struct Sidecar {
    /// The hashes of all blobs in the block.
    pub(super) versioned_hashes: Option<Vec<B256>>,
    pub(super) parent_beacon_block_root: Option<B256>,
    pub(super) requests: Option<Vec<Bytes>>,
}

/// A decoded payload. The senders of the transactions are still unknown.
#[derive(Debug)]
pub(super) struct DecodedPayload {
    pub(super) header: Header,
    pub(super) body: BlockBody<Transaction>,
    /// Length of the block's RLP in bytes.
    pub(super) encoded_len: usize,
    /// `None` also for a malformed list. The execution then builds a list, whose hash differs.
    pub(super) access_list: Option<BlockAccessList>,
}

/// Why a payload is not a block.
#[derive(Debug, thiserror::Error)]
pub(super) enum PayloadError {
    #[error("transaction {0} is malformed")]
    Transaction(usize),
    #[error("the base fee {0} is too large")]
    BaseFee(U256),
    #[error("the versioned hashes are not those of the block")]
    VersionedHashes,
    #[error("the block has the hash {found}, expected {expected}")]
    Hash { expected: B256, found: B256 },
}

impl Payload {
    pub(super) fn new(block: &RecoveredBlock, access_list: Option<Bytes>) -> Self {
        let header = &block.header;
        Self {
            parent_hash: header.parent_hash,
            fee_recipient: header.beneficiary,
            state_root: header.state_root,
            receipts_root: header.receipts_root,
            logs_bloom: header.logs_bloom,
            prev_randao: header.mix_hash,
            block_number: U64::from(header.number),
            gas_limit: U64::from(header.gas_limit),
            gas_used: U64::from(header.gas_used),
            timestamp: U64::from(header.timestamp),
            extra_data: header.extra_data.clone(),
            base_fee_per_gas: U256::from(header.base_fee_per_gas.unwrap_or_default()),
            block_hash: block.hash,
            transactions: encoded_transactions(block),
            withdrawals: block.withdrawals.as_ref().map(|withdrawals| withdrawals.to_vec()),
            blob_gas_used: header.blob_gas_used.map(U64::from),
            excess_blob_gas: header.excess_blob_gas.map(U64::from),
            block_access_list: access_list,
            slot_number: header.slot_number.map(U64::from),
        }
    }

    /// Decodes the block, and checks that it has the given hash.
    pub(super) fn decode(self, sidecar: Sidecar) -> Result<DecodedPayload, PayloadError> {
        let decode = |(index, raw): (usize, &Bytes)| {
            Transaction::decode_2718_exact(raw).map_err(|_| PayloadError::Transaction(index))
        };
        let transactions = self.transactions.iter().enumerate().map(decode);
        let transactions = transactions.collect::<Result<Vec<_>, _>>()?;
        let base_fee = u64::try_from(self.base_fee_per_gas);
        let base_fee = base_fee.map_err(|_| PayloadError::BaseFee(self.base_fee_per_gas))?;
        let hashes = transactions.iter().filter_map(|tx| tx.blob_versioned_hashes()).flatten();
        if sidecar.versioned_hashes.is_some_and(|expected| !hashes.eq(&expected)) {
            return Err(PayloadError::VersionedHashes);
        }
        let header = Header {
            parent_hash: self.parent_hash,
            ommers_hash: EMPTY_OMMER_ROOT_HASH,
            beneficiary: self.fee_recipient,
            state_root: self.state_root,
            transactions_root: list_root(&transactions),
            receipts_root: self.receipts_root,
            logs_bloom: self.logs_bloom,
            number: self.block_number.to(),
            gas_limit: self.gas_limit.to(),
            gas_used: self.gas_used.to(),
            timestamp: self.timestamp.to(),
            extra_data: self.extra_data,
            mix_hash: self.prev_randao,
            base_fee_per_gas: Some(base_fee),
            withdrawals_root: self.withdrawals.as_deref().map(calculate_withdrawals_root),
            blob_gas_used: self.blob_gas_used.map(|gas| gas.to()),
            excess_blob_gas: self.excess_blob_gas.map(|gas| gas.to()),
            parent_beacon_block_root: sidecar.parent_beacon_block_root,
            requests_hash: sidecar.requests.map(|it| Requests::new(it).requests_hash()),
            block_access_list_hash: self.block_access_list.as_ref().map(keccak256),
            slot_number: self.slot_number.map(|slot| slot.to()),
            ..Header::default()
        };
        let found = header.hash_slow();
        if found != self.block_hash {
            return Err(PayloadError::Hash { expected: self.block_hash, found });
        }
        let withdrawals = self.withdrawals.map(Into::into);
        let body = BlockBody { transactions, ommers: Vec::new(), withdrawals };
        let block = header.into_block(body);
        let encoded_len = block.length();
        let access_list =
            self.block_access_list.and_then(|list| alloy_rlp::decode_exact(list).ok());
        Ok(DecodedPayload { header: block.header, body: block.body, encoded_len, access_list })
    }
}

pub(super) fn encoded_transactions(block: &RecoveredBlock) -> Vec<Bytes> {
    block.transactions.iter().map(|transaction| transaction.encoded_2718().into()).collect()
}

/// The blobs of a new block.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct BlobsBundle {
    commitments: Vec<Bytes>,
    proofs: Vec<Bytes>,
    blobs: Vec<Bytes>,
}

impl BlobsBundle {
    pub(super) fn add(&mut self, sidecar: &BlobTransactionSidecarVariant) {
        fn bytes<T: AsRef<[u8]>>(items: &[T]) -> impl Iterator<Item = Bytes> {
            items.iter().map(|item| Bytes::copy_from_slice(item.as_ref()))
        }
        let (blobs, commitments, proofs) = match sidecar {
            BlobTransactionSidecarVariant::Eip4844(sidecar) => {
                (&sidecar.blobs, &sidecar.commitments, &sidecar.proofs)
            }
            BlobTransactionSidecarVariant::Eip7594(sidecar) => {
                (&sidecar.blobs, &sidecar.commitments, &sidecar.cell_proofs)
            }
        };
        self.blobs.extend(bytes(blobs));
        self.commitments.extend(bytes(commitments));
        self.proofs.extend(bytes(proofs));
    }
}
