//! Derives keys from a mnemonic phrase (BIP-39), as wallets do (BIP-32).

use std::{fmt, str::FromStr};

use alloy_primitives::B256;
use bip39::Mnemonic;
use bitcoin_hashes::{Hash as _, HashEngine as _, HmacEngine, sha512};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use secp256k1::{Scalar, SecretKey};
use warpline_workloads::Key;

/// Marks a child that only the secret key can derive.
const HARDENED: u32 = 1 << 31;

/// The steps from the root to the parent of the accounts, such as `m/44'/60'/0'/0/`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DerivationPath(Vec<u32>);

impl FromStr for DerivationPath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let step = |step: &str| {
            let (digits, mark) =
                step.strip_suffix(['\'', 'h']).map_or((step, 0), |it| (it, HARDENED));
            let index = digits.parse::<u32>().ok().and_then(|index| index.checked_add(mark));
            index.ok_or_else(|| format!("`{step}` is no step of a path such as m/44'/60'/0'/0/"))
        };
        let mut steps = text.strip_suffix('/').unwrap_or(text).split('/').peekable();
        steps.next_if_eq(&"m");
        steps.map(step).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for DerivationPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("m/")?;
        self.0.iter().try_for_each(|step| {
            write!(f, "{}{}/", step & !HARDENED, if step & HARDENED == 0 { "" } else { "'" })
        })
    }
}

/// A secret key with the chain code that derives its children.
#[derive(Clone, Copy)]
struct Node {
    secret: SecretKey,
    chain_code: [u8; 32],
}

/// Returns a new phrase. Three words hold four bytes.
pub(super) fn random(words: usize) -> Result<Mnemonic, bip39::Error> {
    let mut entropy = vec![0; words / 3 * 4];
    rand::fill(&mut entropy[..]);
    Mnemonic::from_entropy(&entropy)
}

/// Returns anvil's phrase for `seed`: the lowest byte of each of 16 numbers from ChaCha12.
pub(super) fn seeded(seed: u64) -> Result<Mnemonic, bip39::Error> {
    let mut numbers = StdRng::seed_from_u64(seed);
    Mnemonic::from_entropy(&[(); 16].map(|()| numbers.next_u32().to_le_bytes()[0]))
}

/// Returns the keys of the first `count` accounts.
pub(super) fn keys(
    phrase: &Mnemonic,
    path: &DerivationPath,
    count: u32,
) -> Result<Vec<Key>, secp256k1::Error> {
    let seed = phrase.to_seed_normalized("");
    let (secret, chain_code) = halves(b"Bitcoin seed", &[&seed]);
    let root = Node { secret: SecretKey::from_secret_bytes(secret)?, chain_code };
    let accounts = path.0.iter().try_fold(root, |node, index| node.child(*index))?;
    (0..count)
        .map(|index| {
            let secret = B256::from(accounts.child(index)?.secret.to_secret_bytes());
            Key::checked(secret).ok_or(secp256k1::Error::InvalidSecretKey)
        })
        .collect()
}

impl Node {
    fn child(&self, index: u32) -> Result<Self, secp256k1::Error> {
        let number = index.to_be_bytes();
        let (tweak, chain_code) = if index & HARDENED == 0 {
            let public = self.secret.public_key().serialize();
            halves(&self.chain_code, &[&public, &number])
        } else {
            halves(&self.chain_code, &[&[0], &self.secret.to_secret_bytes(), &number])
        };
        let tweak = Scalar::from_be_bytes(tweak).map_err(|_| secp256k1::Error::InvalidTweak)?;
        Ok(Self { secret: self.secret.add_tweak(&tweak)?, chain_code })
    }
}

/// The two halves of HMAC-SHA512.
fn halves(key: &[u8], parts: &[&[u8]]) -> ([u8; 32], [u8; 32]) {
    let mut engine = HmacEngine::<sha512::HashEngine>::new(key);
    parts.iter().for_each(|part| engine.input(part));
    let hash = engine.finalize().to_byte_array();
    let (mut left, mut right) = ([0; 32], [0; 32]);
    left.copy_from_slice(&hash[..32]);
    right.copy_from_slice(&hash[32..]);
    (left, right)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_those_of_other_tools() {
        let phrase = "test test test test test test test test test test test junk";
        let path = "m/44'/60'/0'/0".parse().unwrap();
        let keys = keys(&Mnemonic::parse_normalized(phrase).unwrap(), &path, 10).unwrap();
        let addresses: Vec<_> = keys.iter().map(|key| key.address.to_string()).collect();
        assert_eq!(addresses[0], "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266");
        assert_eq!(addresses[9], "0xa0Ee7A142d267C1f36714E4a8F75612F20a79720");
        let secret = "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80";
        assert_eq!(keys[0].secret().to_string(), secret);
    }
}
