//! Derives Ethereum accounts from a seed (BIP 32).

use alloy_primitives::{Address, B256};
use bitcoin::{
    NetworkKind,
    bip32::{ChildNumber, DerivationPath, Xpriv, Xpub},
    secp256k1::{All, PublicKey, Secp256k1},
};
use warpline_primitives::Key;

/// The accounts of a seed, in the order in which wallets such as MetaMask show them (BIP 44, `m/44'/60'/0'/0`).
/// So the owner can restore them there from the same seed phrase.
#[derive(Clone)]
pub struct Accounts {
    parent: Xpriv,
    secp: Secp256k1<All>,
}

/// The addresses of [`Accounts`]. They reveal no key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses(Xpub);

impl Accounts {
    /// The accounts of the seed that BIP 39 computes from 12 words.
    ///
    /// # Panics
    /// Never for a seed that is not chosen to fail: the chance is below 2^-120, as in all later methods.
    pub fn new(seed: &[u8; 64]) -> Self {
        let secp = Secp256k1::new();
        let path = [44, 60, 0].map(|index| ChildNumber::Hardened { index });
        let path: DerivationPath =
            [path.as_slice(), &[ChildNumber::Normal { index: 0 }]].concat().into();
        // The network changes only how a key is serialized.
        let parent = Xpriv::new_master(NetworkKind::Main, seed)
            .and_then(|master| master.derive_priv(&secp, &path))
            .expect("all hashes are valid keys, except with negligible chance");
        Self { parent, secp }
    }

    /// The key of the account with this index.
    ///
    /// # Panics
    /// If the index is 2^31 or more.
    pub fn key(&self, index: u32) -> Key {
        let child = self.parent.derive_priv(&self.secp, &[ChildNumber::Normal { index }]);
        let child = child.expect("the number is below 2^31");
        Key::new(B256::new(child.private_key.secret_bytes()))
    }

    /// The addresses of the accounts.
    pub fn addresses(&self) -> Addresses {
        Addresses(Xpub::from_priv(&self.secp, &self.parent))
    }
}

impl Addresses {
    /// The address of the account with this index.
    ///
    /// # Panics
    /// If the index is 2^31 or more.
    pub fn get(&self, index: u32) -> Address {
        let child =
            self.0.derive_pub(&Secp256k1::verification_only(), &[ChildNumber::Normal { index }]);
        address(&child.expect("the number is below 2^31").public_key)
    }
}

/// The account of a public key.
pub fn address(key: &PublicKey) -> Address {
    Address::from_raw_public_key(&key.serialize_uncompressed()[1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wallets_find_the_same_accounts() {
        // The seed of "test test test test test test test test test test test junk", which development nodes use.
        let seed = "9dfc3c64c2f8bede1533b6a79f8570e5943e0b8fd1cf77107adf7b72cef42185d564a3aee24cab43f80e3c4538087d70fc824eabbad596a23c97b6ee8322ccc0";
        let seed: Vec<u8> = alloy_primitives::hex::decode(seed).unwrap();
        let accounts = Accounts::new(&seed.try_into().unwrap());
        let expected = [
            "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266",
            "0x70997970C51812dc3A010C7d01b50e0d17dc79C8",
        ];
        for (index, expected) in (0..).zip(expected) {
            assert_eq!(accounts.key(index).address.to_string(), expected);
            assert_eq!(accounts.addresses().get(index).to_string(), expected);
        }
    }
}
