//! Collects Schnorr signatures for a taproot script path spend, and builds its witnesses.

use std::collections::BTreeMap;

use bitcoin::{
    Psbt, ScriptBuf, Sequence, Transaction, TxIn, TxOut, Weight, Witness,
    absolute::LockTime,
    hashes::Hash as _,
    key::Keypair,
    secp256k1::{Message, XOnlyPublicKey, schnorr::Signature},
    sighash::{Prevouts, SighashCache, TapSighashType},
    taproot::{ControlBlock, LeafVersion, TapLeafHash},
    transaction::{Version, predict_weight},
};

use crate::{
    custody::{Group, Leaf, SECP},
    sweep::BuildError,
};

/// The standardness limit on the weight. TRUC transactions have a lower one (BIP 431).
pub(crate) const fn max_weight(version: Version) -> Weight {
    Weight::from_wu(if version.0 == 3 { 40_000 } else { 400_000 })
}

/// A transaction without signatures, and the keys that must sign it.
#[derive(Clone, Debug)]
pub struct Unsigned {
    transaction: Transaction,
    weight: Weight,
    /// The group of the first input.
    signers: Group,
    /// Each of these groups must sign.
    groups: Vec<Group>,
    spent: Vec<TxOut>,
    leaves: Vec<Leaf>,
    /// One for each input.
    sighashes: Vec<Message>,
    /// The signatures of each signer, one for each input.
    signatures: BTreeMap<XOnlyPublicKey, Vec<Signature>>,
}

/// Signatures are refused or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The key is not one of those that must sign.
    #[error("{0} cannot sign this transaction")]
    NotASigner(XOnlyPublicKey),
    /// There is not one signature for each input.
    #[error("expected {expected} signatures by {signer}, one for each input; found {found}")]
    Count {
        /// The key of the signer.
        signer: XOnlyPublicKey,
        /// The number of inputs.
        expected: usize,
        /// The number of signatures.
        found: usize,
    },
    /// A signature is wrong. The signer may have signed another transaction.
    #[error("the signature by {signer} for input {input} is wrong")]
    Wrong {
        /// The key of the signer.
        signer: XOnlyPublicKey,
        /// The index of the input.
        input: usize,
    },
    /// Too few keys have signed.
    #[error("{found} of {expected} signers have signed")]
    Missing {
        /// The number of keys that must sign.
        expected: usize,
        /// The number of keys that have signed.
        found: usize,
    },
}

impl Unsigned {
    /// A transaction with one sequence number for all inputs. `inputs` are the spent outputs, with the
    /// leaves that spend them. There is at least one.
    pub(crate) fn new(
        version: Version,
        sequence: Sequence,
        inputs: Vec<(bitcoin::OutPoint, TxOut, Leaf)>,
        output: Vec<TxOut>,
    ) -> Result<Self, BuildError> {
        let mut input = Vec::with_capacity(inputs.len());
        let mut spent = Vec::with_capacity(inputs.len());
        let mut leaves = Vec::with_capacity(inputs.len());
        for (previous_output, coin, leaf) in inputs {
            let (script_sig, witness) = (ScriptBuf::new(), Witness::new());
            input.push(TxIn { previous_output, script_sig, sequence, witness });
            spent.push(coin);
            leaves.push(leaf);
        }
        let transaction = Transaction { version, lock_time: LockTime::ZERO, input, output };
        let weight =
            predict_weight(leaves.iter().map(Leaf::input), transaction.script_pubkey_lens());
        if weight > max_weight(version) {
            return Err(BuildError::Weight { max: max_weight(version), found: weight });
        }
        let mut cache = SighashCache::new(&transaction);
        let mut sighash = |(index, leaf): (usize, &Leaf)| {
            let leaf = TapLeafHash::from_script(&leaf.script, LeafVersion::TapScript);
            let (spent, kind) = (Prevouts::All(&spent), TapSighashType::Default);
            let hash = cache.taproot_script_spend_signature_hash(index, &spent, leaf, kind);
            Message::from_digest(hash.expect("each input has its output").to_byte_array())
        };
        let sighashes = leaves.iter().enumerate().map(&mut sighash).collect();
        let (signers, signatures) = (leaves[0].signers.clone(), BTreeMap::new());
        let mut groups = Vec::new();
        for leaf in &leaves {
            if !groups.contains(&leaf.signers) {
                groups.push(leaf.signers.clone());
            }
        }
        Ok(Self { transaction, weight, signers, groups, spent, leaves, sighashes, signatures })
    }

    /// Also demands the signatures of a group that no input needs. They show that its members agree.
    pub(crate) fn require(&mut self, group: Group) {
        self.groups.push(group);
    }

    /// The groups that must all sign, starting with the [`signers`](Self::signers).
    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    /// The keys that have signed.
    pub fn signed(&self) -> impl Iterator<Item = &XOnlyPublicKey> {
        self.signatures.keys()
    }

    /// The transaction without its witnesses. Its txid is final.
    pub const fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    /// The outputs that the transaction spends.
    pub fn spent(&self) -> &[TxOut] {
        &self.spent
    }

    /// The exact weight of the signed transaction.
    pub const fn weight(&self) -> Weight {
        self.weight
    }

    /// The multisig of the first input. There can be further [`groups`](Self::groups).
    pub const fn signers(&self) -> &Group {
        &self.signers
    }

    /// The transaction for another signer (BIP 174 and BIP 371), without any signature.
    ///
    /// # Panics
    /// Never: the transaction has no witness, and each leaf has a valid proof.
    pub fn psbt(&self) -> Psbt {
        let mut psbt =
            Psbt::from_unsigned_tx(self.transaction.clone()).expect("no input is signed");
        for ((input, spent), leaf) in psbt.inputs.iter_mut().zip(&self.spent).zip(&self.leaves) {
            let control = ControlBlock::decode(&leaf.control).expect("the leaf has encoded it");
            input.witness_utxo = Some(spent.clone());
            input.tap_internal_key = Some(control.internal_key);
            input.tap_scripts.insert(control, (leaf.script.clone(), LeafVersion::TapScript));
        }
        psbt
    }

    /// Signs all inputs. The same key always makes the same signatures.
    pub fn sign(&self, key: &Keypair) -> Vec<Signature> {
        self.sighashes.iter().map(|sighash| SECP.sign_schnorr_no_aux_rand(sighash, key)).collect()
    }

    /// Adds the signatures by one key.
    ///
    /// # Errors
    /// Fails if the key cannot sign, or if a signature is wrong. Other signatures stay valid.
    pub fn add(
        &mut self,
        signer: XOnlyPublicKey,
        signatures: Vec<Signature>,
    ) -> Result<(), SignatureError> {
        if !self.groups.iter().any(|it| it.keys().contains(&signer)) {
            return Err(SignatureError::NotASigner(signer));
        }
        let (expected, found) = (self.sighashes.len(), signatures.len());
        if found != expected {
            return Err(SignatureError::Count { signer, expected, found });
        }
        let mut checks = signatures.iter().zip(&self.sighashes);
        let is_wrong = |(signature, sighash): (&Signature, &Message)| {
            SECP.verify_schnorr(signature, sighash, &signer).is_err()
        };
        if let Some(input) = checks.position(is_wrong) {
            return Err(SignatureError::Wrong { signer, input });
        }
        self.signatures.insert(signer, signatures);
        Ok(())
    }

    /// The signed transaction. It omits surplus signatures, because `multi_a` needs exactly the
    /// threshold.
    ///
    /// # Errors
    /// Fails if too few keys have signed.
    ///
    /// # Panics
    /// If the fee was computed for another weight. No input causes this: signatures have one size.
    pub fn complete(&self) -> Result<Transaction, SignatureError> {
        if let Some(group) = self.groups.iter().find(|it| !it.is_met_by(self.signed())) {
            let (expected, found) = (group.threshold(), group.count(self.signed()));
            return Err(SignatureError::Missing { expected, found });
        }
        let mut transaction = self.transaction.clone();
        for (index, (input, leaf)) in transaction.input.iter_mut().zip(&self.leaves).enumerate() {
            let keys = leaf.signers.keys();
            let members = self.signatures.iter().filter(|(key, _)| keys.contains(key));
            let chosen: BTreeMap<_, _> = members.take(leaf.signers.threshold()).collect();
            // The script checks the first key first, so its signature is on top of the stack.
            for key in keys.iter().rev() {
                match chosen.get(key) {
                    Some(signatures) => input.witness.push(signatures[index].serialize()),
                    None => input.witness.push([]),
                }
            }
            input.witness.push(&leaf.script);
            input.witness.push(&leaf.control);
        }
        assert_eq!(transaction.weight(), self.weight, "the prediction is exact");
        Ok(transaction)
    }
}
