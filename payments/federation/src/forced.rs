//! Encodes and decodes [forced withdrawals](crate::ForcedRequest)
//! (`docs/design/peg.md#forced-withdrawals`).
//!
//! ```text
//! output 0   OP_RETURN   mark (4) | nonce (4) | amount (4) | highest fee (3) | gas price (1) | signature (64)
//! output 1   the script that receives the withdrawal
//! ```
//!
//! These outputs determine a transaction (EIP-1559) that calls `withdraw`. Numbers are big-endian,
//! amounts are in satoshis, and the signature has the form of EIP-2098. The mark is the start of
//! the peg's [custody id](crate::Description::custody_id).

use std::sync::OnceLock;

use alloy_consensus::{
    SignableTransaction as _, Signed, TxEip1559, crypto::secp256k1::recover_signer,
    transaction::Recovered,
};
use alloy_primitives::{Address, B256, FixedBytes, Signature, TxKind};
use alloy_sol_types::SolCall as _;
use bitcoin::{Amount, ScriptBuf, Transaction, TxOut, script::PushBytesBuf};
use serde::{Deserialize, Serialize};
use warpline_chain::PEG_ADDRESS;
use warpline_coin::wei;
use warpline_primitives::Key;

use crate::chain::contract::withdrawCall;

/// The longest script of an address.
const MAX_SCRIPT_BYTES: usize = 34;
/// The largest base-2 exponent of the gas price in wei. A higher price would exceed all bitcoin.
const MAX_PRICE_BITS: u8 = 96;

/// A forced withdrawal: a request that its sender publishes on Bitcoin, so that the sequencer
/// cannot censor it.
///
/// This type is the request before its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForcedRequest {
    /// The script of the bitcoin address.
    pub script: ScriptBuf,
    /// What the chain takes from the sender. At most 42 bitcoin.
    pub amount: Amount,
    /// The most that the receiver pays of the bitcoin transaction's fee. At most 0.16 bitcoin.
    pub max_fee: Amount,
    /// The nonce of the sender's account.
    pub nonce: u64,
    /// The highest base fee is 2 to this power, in wei. The request pays no tip.
    pub price_bits: u8,
}

impl ForcedRequest {
    /// The gas limit of each request.
    pub const GAS: u64 = 300_000;
    /// The number of bitcoin blocks between a request and its deadline.
    pub const DEADLINE_BLOCKS: u32 = 6;

    /// A request with the given fields.
    pub const fn new(
        script: ScriptBuf,
        amount: Amount,
        max_fee: Amount,
        nonce: u64,
        price_bits: u8,
    ) -> Self {
        Self { script, amount, max_fee, nonce, price_bits }
    }

    /// Signs the request for the chain with this id. Returns the script of the first output, and the hash of the
    /// transaction on the chain. `None` if a field is too large.
    pub fn sign(&self, key: &Key, chain_id: u64, custody: B256) -> Option<(ScriptBuf, B256)> {
        let be_u32 = |number: u64| u32::try_from(number).ok().map(u32::to_be_bytes);
        let max_fee = be_u32(self.max_fee.to_sat()).filter(|it| it[0] == 0)?;
        let unsigned = self.transaction(chain_id)?;
        let signature = key.sign_hash(unsigned.signature_hash());
        let (nonce, amount) = (be_u32(self.nonce)?, be_u32(self.amount.to_sat())?);
        let data = [
            &custody[..4],
            &nonce,
            &amount,
            &max_fee[1..],
            &[self.price_bits],
            &signature.as_erc2098(),
        ];
        let script = ScriptBuf::new_op_return(PushBytesBuf::try_from(data.concat()).ok()?);
        Some((script, *unsigned.into_signed(signature).hash()))
    }

    fn transaction(&self, chain_id: u64) -> Option<TxEip1559> {
        let script = Some(self.script.to_bytes()).filter(|it| it.len() <= MAX_SCRIPT_BYTES)?.into();
        Some(TxEip1559 {
            chain_id,
            nonce: self.nonce,
            gas_limit: Self::GAS,
            max_fee_per_gas: (self.price_bits <= MAX_PRICE_BITS).then(|| 1 << self.price_bits)?,
            max_priority_fee_per_gas: 0,
            to: TxKind::Call(PEG_ADDRESS),
            value: wei(self.amount),
            access_list: Default::default(),
            input: withdrawCall { script, maxFee: self.max_fee.to_sat() }.abi_encode().into(),
        })
    }
}

/// An unvalidated request from a bitcoin transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PublishedRequest {
    /// The data after the mark.
    data: FixedBytes<76>,
    script: ScriptBuf,
    /// Caches the recovered signer, with the chain id for which it was recovered.
    #[serde(skip)]
    sender: OnceLock<(u64, Option<Address>)>,
}

impl PartialEq for PublishedRequest {
    fn eq(&self, other: &Self) -> bool {
        (self.data, &self.script) == (other.data, &other.script)
    }
}

impl Eq for PublishedRequest {}

impl PublishedRequest {
    /// The request in a transaction, if its outputs have the form for the peg with this custody id.
    pub(crate) fn of(transaction: &Transaction, custody: B256) -> Option<Self> {
        let [TxOut { script_pubkey: op_return, .. }, TxOut { script_pubkey: script, .. }, ..] =
            &transaction.output[..]
        else {
            return None;
        };
        // `OP_RETURN OP_PUSHDATA1 80`
        let data =
            op_return.as_bytes().strip_prefix(&[0x6a, 0x4c, 80])?.strip_prefix(&custody[..4])?;
        let data = data.try_into().ok().filter(|_| script.len() <= MAX_SCRIPT_BYTES)?;
        Some(Self { data, script: script.clone(), sender: OnceLock::new() })
    }

    /// The transaction on the chain with this id; `None` if the signature or the gas price is impossible.
    pub(crate) fn transaction(
        &self,
        chain_id: u64,
    ) -> Option<Recovered<warpline_primitives::Transaction>> {
        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, it| sum << 8 | u64::from(*it));
        let data = &self.data.0;
        let [amount, max_fee] = [&data[4..8], &data[8..11]].map(|it| Amount::from_sat(number(it)));
        let request =
            ForcedRequest::new(self.script.clone(), amount, max_fee, number(&data[..4]), data[11]);
        let (unsigned, signature) =
            (request.transaction(chain_id)?, Signature::from_erc2098(&data[12..]));
        let recover = || recover_signer(&signature, unsigned.signature_hash()).ok();
        let (cached_chain_id, cached_sender) = *self.sender.get_or_init(|| (chain_id, recover()));
        let sender = if cached_chain_id == chain_id { cached_sender } else { recover() }?;
        Some(Recovered::new_unchecked(Signed::new_unhashed(unsigned, signature).into(), sender))
    }
}

#[cfg(test)]
mod tests {
    use alloy_consensus::Transaction as _;
    use bitcoin::{absolute::LockTime, transaction::Version};

    use super::*;

    const CUSTODY: B256 = B256::repeat_byte(9);

    fn request() -> ForcedRequest {
        let script = ScriptBuf::from_bytes([&[0, 20][..], &[7; 20]].concat());
        ForcedRequest::new(
            script,
            Amount::from_sat(u32::MAX.into()),
            Amount::from_sat(0xff_ffff),
            5,
            30,
        )
    }

    fn published(op_return: ScriptBuf) -> Option<PublishedRequest> {
        let output = [op_return, request().script]
            .map(|script_pubkey| TxOut { value: Amount::ZERO, script_pubkey });
        let (version, lock_time) = (Version::TWO, LockTime::ZERO);
        PublishedRequest::of(
            &Transaction { version, lock_time, input: Vec::new(), output: output.into() },
            CUSTODY,
        )
    }

    #[test]
    fn eighty_bytes_give_the_signed_transaction() {
        let key = Key::new(B256::repeat_byte(1));
        let (op_return, hash) = request().sign(&key, 7, CUSTODY).unwrap();
        assert_eq!(op_return.len(), 83, "the limit of Bitcoin Core 28");
        let found = published(op_return).unwrap();
        let transaction = found.transaction(7).unwrap();
        assert_eq!((transaction.signer(), *transaction.tx_hash()), (key.address, hash));
        assert_eq!((transaction.nonce(), transaction.value()), (5, wei(request().amount)));
        assert_ne!(found.transaction(8).unwrap().signer(), key.address);
        assert!(published(request().sign(&key, 7, B256::ZERO).unwrap().0).is_none());
    }

    #[test]
    fn no_changed_byte_spends_the_coins_of_the_signer() {
        let key = Key::new(B256::repeat_byte(1));
        let op_return = request().sign(&key, 7, CUSTODY).unwrap().0.into_bytes();
        for (at, bit) in (0..op_return.len()).flat_map(|at| [(at, 1), (at, 128)]) {
            let mut changed = op_return.clone();
            changed[at] ^= bit;
            let found = published(changed.into()).and_then(|it| it.transaction(7));
            assert_ne!(found.map(|it| it.signer()), Some(key.address), "byte {at}");
        }
    }

    #[test]
    fn a_field_that_does_not_fit_is_refused() {
        let key = Key::new(B256::repeat_byte(1));
        let more = |it: Amount| it + Amount::ONE_SAT;
        for request in [
            ForcedRequest { amount: more(request().amount), ..request() },
            ForcedRequest { max_fee: more(request().max_fee), ..request() },
            ForcedRequest { nonce: 1 << 32, ..request() },
            ForcedRequest { price_bits: 255, ..request() },
        ] {
            assert_eq!(request.sign(&key, 7, CUSTODY), None, "{request:?}");
        }
    }
}
