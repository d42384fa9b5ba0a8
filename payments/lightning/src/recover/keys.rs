//! The keys of all outputs that a node can spend without its database.
//!
//! LDK lists the scripts of closed channels, but gives their keys only for a known channel. So this
//! module derives them as `KeysManager` does, and a test compares the scripts.

use bitcoin::{
    Amount, CompressedPublicKey, EcdsaSighashType, FeeRate, Network, OutPoint, ScriptBuf, Sequence,
    Transaction, TxIn, TxOut, Weight, Witness,
    absolute::LockTime,
    bip32::{self, ChildNumber, Xpriv},
    ecdsa,
    secp256k1::{All, Message, PublicKey, Secp256k1, SecretKey},
    sighash::SighashCache,
    transaction::Version,
};
use ldk_node::lightning::{
    ln::chan_utils::get_to_countersigner_keyed_anchor_redeemscript as anchor_script,
    sign::STATIC_PAYMENT_KEY_COUNT,
};
use serde::{Deserialize, Serialize};

/// The child of LDK's master key below which the keys of `to_remote` outputs are.
const TO_REMOTE: u32 = 8;
/// The largest witness of an input: a signature, and a key or the script of an anchor channel.
const MAX_WITNESS_WEIGHT: Weight = Weight::from_wu(1 + 74 + 38);

/// The kind of an output, with the derivation index of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum KeyPath {
    /// The `to_remote` output of a channel without anchors (BOLT 3).
    Channel(u32),
    /// The same with anchors. It can be spent after one block.
    AnchorChannel(u32),
    /// An address of the node's wallet (BIP 84). Cooperative closes pay to these.
    Address(u32),
    /// A change address of that wallet.
    Change(u32),
}

impl KeyPath {
    /// All outputs to which a peer can close a channel by force.
    pub(super) fn of_channels() -> impl Iterator<Item = Self> {
        let indexes = 0..u32::from(STATIC_PAYMENT_KEY_COUNT);
        indexes.flat_map(|index| [Self::Channel(index), Self::AnchorChannel(index)])
    }

    pub(super) const fn is_channel(self) -> bool {
        matches!(self, Self::Channel(_) | Self::AnchorChannel(_))
    }
}

/// An unspent output of the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Utxo {
    pub(super) outpoint: OutPoint,
    pub(super) amount: Amount,
    /// The height of its block.
    pub(super) height: Option<u32>,
    pub(super) owner: KeyPath,
}

pub(super) struct Keys {
    secp: Secp256k1<All>,
    /// The seed of LDK's `KeysManager`.
    pub(super) ldk_seed: [u8; 32],
    to_remote: Xpriv,
    addresses: Xpriv,
    change: Xpriv,
}

impl Keys {
    pub(super) fn new(seed: &[u8; 64], network: Network) -> Result<Self, bip32::Error> {
        let (secp, master) = (Secp256k1::new(), Xpriv::new_master(network, seed)?);
        let hardened = |index| ChildNumber::Hardened { index };
        let ldk_seed = master.private_key.secret_bytes();
        let to_remote =
            Xpriv::new_master(network, &ldk_seed)?.derive_priv(&secp, &[hardened(TO_REMOTE)])?;
        let coin_type = u32::from(network != Network::Bitcoin);
        let account = master.derive_priv(&secp, &[84, coin_type, 0].map(hardened))?;
        let branch = |index| account.derive_priv(&secp, &[ChildNumber::Normal { index }]);
        let (addresses, change) = (branch(0)?, branch(1)?);
        Ok(Self { secp, ldk_seed, to_remote, addresses, change })
    }

    fn key(&self, owner: KeyPath) -> Result<(SecretKey, PublicKey), bip32::Error> {
        let (parent, child) = match owner {
            KeyPath::Channel(index) | KeyPath::AnchorChannel(index) => {
                (self.to_remote, ChildNumber::from_hardened_idx(index)?)
            }
            KeyPath::Address(index) => (self.addresses, ChildNumber::from_normal_idx(index)?),
            KeyPath::Change(index) => (self.change, ChildNumber::from_normal_idx(index)?),
        };
        let secret = parent.derive_priv(&self.secp, &[child])?.private_key;
        Ok((secret, secret.public_key(&self.secp)))
    }

    pub(super) fn script(&self, owner: KeyPath) -> Result<ScriptBuf, bip32::Error> {
        let (_, key) = self.key(owner)?;
        Ok(match owner {
            KeyPath::AnchorChannel(_) => anchor_script(&key).to_p2wsh(),
            _ => ScriptBuf::new_p2wpkh(&CompressedPublicKey(key).wpubkey_hash()),
        })
    }

    /// Signs a transaction that pays `coins` to one script. It leaves out coins that are worth less than
    /// their fee. `None` if nothing would arrive.
    pub(super) fn sweep(
        &self,
        coins: &[Utxo],
        to: ScriptBuf,
        rate: FeeRate,
    ) -> Result<Option<Transaction>, bip32::Error> {
        let input = |coin: &Utxo| TxIn {
            previous_output: coin.outpoint,
            // This satisfies the `1 OP_CSV` of an anchor channel's `to_remote` output, and signals
            // RBF.
            sequence: Sequence::from_height(1),
            ..TxIn::default()
        };
        let fee = |weight| rate.fee_wu(weight).unwrap_or(Amount::MAX);
        let is_economical =
            |coin: &&Utxo| coin.amount > fee(input(coin).legacy_weight() + MAX_WITNESS_WEIGHT);
        let coins: Vec<_> = coins.iter().filter(is_economical).collect();
        let dust = to.minimal_non_dust();
        let mut transaction = Transaction {
            version: Version::TWO,
            lock_time: LockTime::ZERO,
            input: coins.iter().map(|coin| input(coin)).collect(),
            output: vec![TxOut { value: Amount::ZERO, script_pubkey: to }],
        };
        // The marker of SegWit has 2 units, and nodes round up to whole virtual bytes.
        let weight =
            transaction.weight() + MAX_WITNESS_WEIGHT * coins.len() as u64 + Weight::from_wu(2 + 3);
        let value = coins.iter().map(|coin| coin.amount).sum::<Amount>().checked_sub(fee(weight));
        let Some(value) = value.filter(|value| *value >= dust) else { return Ok(None) };
        transaction.output[0].value = value;
        let unsigned = transaction.clone();
        let mut hashes = SighashCache::new(&unsigned);
        for (index, coin) in coins.into_iter().enumerate() {
            let (secret, key) = self.key(coin.owner)?;
            // BIP 143 signs the script of P2PKH for a P2WPKH output.
            let (script_code, key_or_script) = match coin.owner {
                KeyPath::AnchorChannel(_) => {
                    (anchor_script(&key), anchor_script(&key).into_bytes())
                }
                _ => {
                    let hash = CompressedPublicKey(key).pubkey_hash();
                    (ScriptBuf::new_p2pkh(&hash), key.serialize().to_vec())
                }
            };
            let hash = hashes.p2wsh_signature_hash(
                index,
                &script_code,
                coin.amount,
                EcdsaSighashType::All,
            );
            let hash = hash.expect("each coin has an input");
            let signature = self.secp.sign_ecdsa(&Message::from(hash), &secret);
            let signature = ecdsa::Signature::sighash_all(signature).to_vec();
            transaction.input[index].witness = Witness::from_slice(&[signature, key_or_script]);
        }
        Ok(Some(transaction))
    }
}

#[cfg(test)]
mod tests {
    use bitcoin::{Address, Txid, hashes::Hash as _};
    use ldk_node::{bip39::Mnemonic, lightning::sign::KeysManager};

    use super::*;

    fn keys() -> Keys {
        let words = format!("{}about", "abandon ".repeat(11)).parse::<Mnemonic>().unwrap();
        Keys::new(&words.to_seed(""), Network::Bitcoin).unwrap()
    }

    #[test]
    fn the_scripts_are_those_of_ldk_and_of_bip_84() {
        let keys = keys();
        let of_ldk = KeysManager::new(&keys.ldk_seed, 0, 0, true);
        let scripts: Vec<_> = KeyPath::of_channels().map(|it| keys.script(it).unwrap()).collect();
        assert!(scripts == of_ldk.possible_v2_counterparty_closed_balance_spks(&keys.secp));
        for (owner, expected) in [
            (KeyPath::Address(1), "bc1qnjg0jd8228aq7egyzacy8cys3knf9xvrerkf9g"),
            (KeyPath::Change(0), "bc1q8c6fshw2dlwun7ekn9qwf37cu2rn755upcp6el"),
        ] {
            let address = Address::from_script(&keys.script(owner).unwrap(), Network::Bitcoin);
            assert_eq!(address.unwrap().to_string(), expected);
        }
    }

    #[test]
    fn a_sweep_pays_its_rate_and_leaves_dust() {
        let (keys, rate) = (keys(), FeeRate::from_sat_per_kwu(2_500));
        let coin = |vout, sat, owner| Utxo {
            outpoint: OutPoint::new(Txid::all_zeros(), vout),
            amount: Amount::from_sat(sat),
            height: Some(1),
            owner,
        };
        let coins = [
            coin(0, 600, KeyPath::Change(0)),
            coin(1, 50_000, KeyPath::AnchorChannel(7)),
            coin(2, 30_000, KeyPath::Channel(8)),
        ];
        let to = keys.script(KeyPath::Address(0)).unwrap();
        let sweep = keys.sweep(&coins, to.clone(), rate).unwrap().unwrap();
        assert_eq!(sweep.input.len(), 2);
        let (fee, least) = (80_000 - sweep.output[0].value.to_sat(), 10 * sweep.vsize() as u64);
        assert!((least..least + 50).contains(&fee), "{fee} for {least}");
        assert_eq!(keys.sweep(&coins[..1], to, rate).unwrap(), None);
    }
}
