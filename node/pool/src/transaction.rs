//! Transactions that have passed all checks that need no state.

use std::time::SystemTime;

use alloy_consensus::{
    Signed, Transaction as _, TxEip4844Variant, TxEip4844WithSidecar, TxEnvelope,
    crypto::{RecoveryError, secp256k1::recover_signer},
    transaction::Recovered,
};
use alloy_eips::{
    eip2718::{Decodable2718, Encodable2718},
    eip7594::{BlobTransactionSidecarVariant, Encodable7594},
};
use alloy_primitives::{Address, B256, Bytes, U256};
use rayon::prelude::*;
use warpline_op::TxDeposit;
use warpline_op::envelope::{DEPOSIT_TYPE, Encoded, deposit_of, envelope_of, is_deposit};
use warpline_primitives::Transaction;
use warpline_replay::{SENDERS_PER_PART, SignatureRange, senders_of};

use crate::{MAX_TRANSACTION_LEN, PoolError, Rules};

/// A transaction that the pool can take.
///
/// A deposit of a rollup has no nonce and no price. For the pool, it is the only transaction of an account of its own,
/// costs nothing, and offers any base fee without a tip.
#[derive(Debug)]
pub struct PooledTransaction {
    transaction: Recovered<Transaction>,
    /// Computed early, because the pool needs it while its caller holds a lock.
    hash: B256,
    sender: Address,
    sidecar: Option<BlobTransactionSidecarVariant>,
    /// The accounts that the transaction delegates (EIP-7702).
    pub(super) authorities: Vec<Address>,
    /// The first arrival at this node.
    pub(crate) received: SystemTime,
    encoded_len: usize,
    max_cost: U256,
    bid: Bid,
}

/// The lowest prices and the gas limit of the next block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadFees {
    /// The base fee in wei per gas; 0 before London.
    pub base_fee: u64,
    /// The price for blob gas in wei; 0 before Cancun.
    pub blob_base_fee: u128,
    /// The gas limit of the block.
    pub gas_limit: u64,
}

/// The highest prices that a transaction pays, and the gas that it wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bid {
    /// The highest price for gas, in wei.
    pub fee_cap: u128,
    /// The highest tip, in wei per gas. Transactions without a tip offer their whole price.
    pub tip_cap: u128,
    /// The highest price for blob gas, in wei; `None` without blobs.
    pub blob_fee_cap: Option<u128>,
    /// The gas limit.
    pub gas_limit: u64,
}

impl Bid {
    /// The fee cap for ordering transactions. A deposit takes any base fee, but pays nothing.
    pub(super) const fn offered_cap(&self) -> u128 {
        if self.fee_cap == u128::MAX && self.tip_cap == 0 { 0 } else { self.fee_cap }
    }

    /// The tip in the next block, in wei per gas; `None` if the transaction cannot be in that
    /// block.
    #[inline]
    pub fn tip_in(&self, head: &HeadFees) -> Option<u128> {
        let room = self.fee_cap.checked_sub(head.base_fee.into())?;
        let fits = self.gas_limit <= head.gas_limit
            && self.blob_fee_cap.is_none_or(|cap| cap >= head.blob_base_fee);
        fits.then(|| self.tip_cap.min(room))
    }
}

impl PooledTransaction {
    /// Decodes transactions from `eth_sendRawTransaction`. Their signatures share the vector lanes.
    fn decode_together(raw: &[Bytes], rules: &Rules) -> Vec<Result<Self, PoolError>> {
        let unpacked: Vec<_> = raw.iter().map(|raw| unpack(raw, rules)).collect();
        let transactions = unpacked.iter().flatten().map(|(transaction, _)| transaction);
        let mut senders = senders_of(transactions, SignatureRange::LowerHalf).into_iter();
        let pooled = unpacked.into_iter().map(|unpacked| {
            let unpacked = unpacked?;
            let sender = senders.next().unwrap_or_else(|| Err(RecoveryError::new()));
            Self::with_sender(unpacked, sender, rules)
        });
        pooled.collect()
    }

    fn with_sender(
        (transaction, sidecar): Unpacked,
        signer: Result<Address, RecoveryError>,
        rules: &Rules,
    ) -> Result<Self, PoolError> {
        let sender = match deposit_of(&transaction) {
            Some(deposit) => deposit.from,
            None => signer.map_err(PoolError::Sender)?,
        };
        let transaction = Recovered::new_unchecked(transaction, sender);
        let mut pooled = Self::new(transaction, rules)?;
        if let Some(sidecar) = sidecar {
            check_sidecar(&pooled.transaction, &sidecar, rules)?;
            pooled.sidecar = Some(sidecar);
        }
        Ok(pooled)
    }

    /// A transaction with a known sender, and without blobs. Its signature is not checked.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn recovered(
        transaction: Recovered<Transaction>,
        rules: &Rules,
    ) -> Result<Self, PoolError> {
        Self::new(transaction, rules)
    }

    /// A transaction whose signature is not checked. It may lack its blobs.
    pub fn impersonated(
        envelope: TxEnvelope,
        sender: Address,
        rules: &Rules,
    ) -> Result<Self, PoolError> {
        let has_blobs = envelope.as_eip4844().is_some_and(|it| it.tx().sidecar().is_some());
        let (transaction, blobs) =
            if has_blobs { split(envelope)? } else { (envelope.into(), None) };
        let transaction = warpline_storage::with_sender(transaction, sender).into_inner();
        Self::with_sender((transaction, blobs), Ok(sender), rules)
    }

    fn new(transaction: Recovered<Transaction>, rules: &Rules) -> Result<Self, PoolError> {
        let (max, encoded_len) =
            (rules.max_len_without_blobs(), Encoded(&transaction).encode_2718_len());
        if encoded_len > max {
            return Err(PoolError::Size { max, found: encoded_len });
        }
        rules.check(&transaction)?;
        Ok(Self::unchecked(transaction, encoded_len))
    }

    /// A transaction that a pool has accepted before, or that a valid block has contained. No rule is checked.
    pub(crate) fn trusted(
        transaction: Recovered<Transaction>,
        sidecar: Option<BlobTransactionSidecarVariant>,
    ) -> Self {
        let encoded_len = Encoded(&transaction).encode_2718_len();
        Self { sidecar, ..Self::unchecked(transaction, encoded_len) }
    }

    fn unchecked(transaction: Recovered<Transaction>, encoded_len: usize) -> Self {
        if let Some(deposit) = deposit_of(&transaction) {
            return Self::deposit(deposit, encoded_len);
        }
        let fee_cap = transaction.max_fee_per_gas();
        let bid = Bid {
            fee_cap,
            tip_cap: transaction.max_priority_fee_per_gas().unwrap_or(fee_cap),
            blob_fee_cap: transaction.max_fee_per_blob_gas(),
            gas_limit: transaction.gas_limit(),
        };
        Self {
            hash: *transaction.tx_hash(),
            sender: transaction.signer(),
            sidecar: None,
            authorities: authorities(&transaction),
            received: SystemTime::now(),
            encoded_len,
            max_cost: max_cost(&transaction, &bid),
            bid,
            transaction,
        }
    }

    fn deposit(deposit: TxDeposit, encoded_len: usize) -> Self {
        let gas_limit = deposit.gas_limit;
        let transaction = envelope_of(deposit, 0);
        let hash = *transaction.tx_hash();
        Self {
            transaction,
            hash,
            sender: Address::from_word(hash),
            sidecar: None,
            authorities: Vec::new(),
            received: SystemTime::now(),
            encoded_len,
            max_cost: U256::ZERO,
            bid: Bid { fee_cap: u128::MAX, tip_cap: 0, blob_fee_cap: None, gas_limit },
        }
    }

    /// The transaction's hash.
    pub const fn hash(&self) -> &B256 {
        &self.hash
    }

    /// The sender. For a deposit, this is an address that follows from its hash, and only
    /// [`transaction`](Self::transaction) has the true sender.
    pub const fn sender(&self) -> Address {
        self.sender
    }

    /// The sender's nonce.
    #[inline]
    pub fn nonce(&self) -> u64 {
        self.transaction.nonce()
    }

    /// The transaction as blocks contain it, without blobs.
    pub const fn transaction(&self) -> &Recovered<Transaction> {
        &self.transaction
    }

    /// The blobs, with their commitments and proofs.
    pub const fn sidecar(&self) -> Option<&BlobTransactionSidecarVariant> {
        self.sidecar.as_ref()
    }

    /// A copy whose blobs have cell proofs (EIP-7594). That takes a fraction of a second for each blob. `None` without
    /// valid blobs.
    pub fn with_cell_proofs(&self) -> Option<Self> {
        let sidecar = self.sidecar.clone()?;
        Some(Self {
            sidecar: Some(sidecar.try_convert_into_eip7594_with_settings(crate::kzg_setup()).ok()?),
            transaction: self.transaction.clone(),
            authorities: self.authorities.clone(),
            ..*self
        })
    }

    /// Encodes the transaction as `eth_sendRawTransaction` takes it, with its blobs.
    pub fn encode(&self) -> Bytes {
        match (&self.sidecar, self.transaction.inner()) {
            (Some(sidecar), Transaction::Eip4844(signed)) => {
                let (signature, hash) = (*signed.signature(), *signed.hash());
                let with =
                    TxEip4844WithSidecar::from_tx_and_sidecar(signed.tx().clone(), sidecar.clone());
                Signed::new_unchecked(with, signature, hash).encoded_2718().into()
            }
            (_, transaction) => Encoded(transaction).encoded_2718().into(),
        }
    }

    /// The length of the encoded transaction without blobs, in bytes.
    pub const fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// The length of the encoded sidecar, in bytes.
    pub fn sidecar_len(&self) -> usize {
        self.sidecar.as_ref().map_or(0, Encodable7594::encode_7594_len)
    }

    /// When the transaction has first arrived at this node.
    pub const fn received(&self) -> SystemTime {
        self.received
    }

    /// The most that the sender can lose: value and fees, in wei.
    pub const fn max_cost(&self) -> U256 {
        self.max_cost
    }

    /// The prices and the gas limit.
    pub const fn bid(&self) -> &Bid {
        &self.bid
    }
}

/// Separates the transaction of a block from its blobs.
fn split(
    envelope: TxEnvelope,
) -> Result<(Transaction, Option<BlobTransactionSidecarVariant>), PoolError> {
    let transaction = match envelope {
        TxEnvelope::Legacy(signed) => signed.into(),
        TxEnvelope::Eip2930(signed) => signed.into(),
        TxEnvelope::Eip1559(signed) => signed.into(),
        TxEnvelope::Eip7702(signed) => signed.into(),
        TxEnvelope::Eip4844(signed) => {
            let (transaction, signature, hash) = signed.into_parts();
            let TxEip4844Variant::TxEip4844WithSidecar(transaction) = transaction else {
                return Err(PoolError::MissingSidecar);
            };
            let (transaction, sidecar) = transaction.into_parts();
            let signed = Signed::new_unchecked(transaction, signature, hash);
            return Ok((signed.into(), Some(sidecar)));
        }
    };
    Ok((transaction, None))
}

/// Checks the version of the sidecar first, because the proofs take milliseconds.
fn check_sidecar(
    transaction: &Transaction,
    sidecar: &BlobTransactionSidecarVariant,
    rules: &Rules,
) -> Result<(), PoolError> {
    let (expected, found) = (rules.sidecar_version(), sidecar.is_eip7594().into());
    if expected != found && !rules.takes_any_sidecar {
        return Err(PoolError::SidecarVersion { expected, found });
    }
    let hashes = transaction.blob_versioned_hashes().unwrap_or_default();
    sidecar.validate(hashes, crate::kzg_setup()).map_err(PoolError::Sidecar)
}

/// A transaction and its blobs.
type Unpacked = (Transaction, Option<BlobTransactionSidecarVariant>);

fn unpack(raw: &[u8], rules: &Rules) -> Result<Unpacked, PoolError> {
    let (max, found) = (rules.max_len(raw.first().copied()), raw.len());
    if found > max {
        return Err(PoolError::Size { max, found });
    }
    if raw.first() == Some(&DEPOSIT_TYPE) && rules.is_for_development() {
        let deposit = TxDeposit::decode_2718_exact(raw).map_err(PoolError::Malformed)?;
        return Ok((envelope_of(deposit, 0).into_inner(), None));
    }
    let unpacked = split(TxEnvelope::decode_2718_exact(raw).map_err(PoolError::Malformed)?)?;
    // Only the node may make the envelope of a deposit, whose signature is invalid.
    if is_deposit(&unpacked.0) {
        return Err(PoolError::Sender(RecoveryError::new()));
    }
    Ok(unpacked)
}

fn max_cost(transaction: &Transaction, bid: &Bid) -> U256 {
    let gas = U256::from(bid.gas_limit) * U256::from(bid.fee_cap);
    let blob_gas = transaction.blob_gas_used().unwrap_or_default();
    let blobs = U256::from(blob_gas) * U256::from(bid.blob_fee_cap.unwrap_or_default());
    transaction.value().saturating_add(gas).saturating_add(blobs)
}

/// The signers of the delegations. A delegation with an invalid signature has no effect.
fn authorities(transaction: &Transaction) -> Vec<Address> {
    let list = transaction.authorization_list().unwrap_or_default().iter();
    list.filter_map(|signed| {
        recover_signer(&signed.signature().ok()?, signed.signature_hash()).ok()
    })
    .collect()
}

/// Decodes many transactions in parallel, on threads of its own. The global threads of rayon
/// compute state roots, which must not wait for clients.
#[derive(Debug)]
pub struct Decoder {
    threads: rayon::ThreadPool,
}

impl Decoder {
    /// Starts `threads` threads.
    ///
    /// # Errors
    /// If the operating system refuses a thread.
    pub fn new(threads: usize) -> Result<Self, rayon::ThreadPoolBuildError> {
        let threads = rayon::ThreadPoolBuilder::new()
            .num_threads(threads.max(1))
            .thread_name(|index| format!("decode-{index}"))
            .build()?;
        Ok(Self { threads })
    }

    /// Decodes the transactions of a batch in the same order, and makes all checks that need no state. An error is
    /// the first broken rule of its transaction.
    ///
    /// Each takes tens of microseconds, most of them for the signature. Blobs take milliseconds.
    pub fn decode_all(
        &self,
        raw: &[Bytes],
        rules: &Rules,
    ) -> Vec<Result<PooledTransaction, PoolError>> {
        let decode = |part| PooledTransaction::decode_together(part, rules);
        // Blobs take far longer than signatures, so each of their transactions is a part of its own.
        let has_blobs = raw.iter().any(|raw| raw.len() > MAX_TRANSACTION_LEN);
        // On few cores, waking another thread costs more than it gives.
        let parts = (8 / self.threads.current_num_threads()).max(1);
        let part = if has_blobs { 1 } else { parts * SENDERS_PER_PART };
        if raw.len() <= part {
            return decode(raw);
        }
        self.threads.install(|| raw.par_chunks(part).flat_map_iter(decode).collect())
    }
}
