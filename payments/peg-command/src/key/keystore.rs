//! Encrypted keys in the form that geth, foundry and ethers use: version 3 of the
//! [Web3 Secret Storage](https://ethereum.org/developers/docs/data-structures-and-encoding/web3-secret-storage/).
//!
//! A key derivation function (KDF) makes 32 bytes of the password. The first half is the key for
//! AES-128-CTR, and the second half goes into the MAC. The file chooses the KDF's cost, so the cost has limits.

use aes::cipher::{KeyIvInit as _, StreamCipher as _};
use alloy_primitives::{Address, B128, B256, Bytes, hex, keccak256};
use anyhow::{Context as _, bail, ensure};
use bitcoin::key::{Keypair, Secp256k1};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};
use warpline_primitives::Key;

const VERSION: u64 = 3;
const CIPHER: &str = "aes-128-ctr";
const DERIVED_BYTES: usize = 32;
/// The cost of new files, as in ethers: scrypt with N = 2^17, r = 8 and p = 1 takes 128 MiB.
const NEW_COST: (u8, u32, u32) = (17, 8, 1);
/// The largest N × r × p of scrypt, which takes up to 1 GiB. It is four times the cost that geth chooses.
const MAX_SCRYPT_COST: u64 = 1 << 23;
/// The largest r and p of scrypt. Large ones take long even with a small N.
const MAX_SCRYPT_FACTOR: u32 = 64;
const MAX_PBKDF2_ROUNDS: u32 = 10_000_000;

/// An encrypted key whose parameters are within the limits.
#[derive(Debug)]
pub(super) struct Keystore {
    address: Option<Address>,
    kdf: Kdf,
    salt: Bytes,
    iv: B128,
    ciphertext: B256,
    mac: B256,
    /// ethers adds the wallet's seed phrase to the file.
    pub(super) has_seed_phrase: bool,
}

#[derive(Debug)]
enum Kdf {
    Scrypt(scrypt::Params),
    Pbkdf2 { rounds: u32 },
}

#[derive(Deserialize)]
struct Document {
    address: Option<Address>,
    #[serde(alias = "Crypto")]
    crypto: Crypto,
    #[serde(rename = "x-ethers")]
    ethers: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Crypto {
    cipher: String,
    cipherparams: CipherParams,
    ciphertext: Bytes,
    kdf: String,
    kdfparams: KdfParams,
    mac: B256,
}

#[derive(Deserialize)]
struct CipherParams {
    iv: B128,
}

#[derive(Deserialize)]
struct KdfParams {
    salt: Bytes,
    dklen: usize,
    n: Option<u64>,
    r: Option<u32>,
    p: Option<u32>,
    c: Option<u32>,
    prf: Option<String>,
}

impl Keystore {
    /// Parses the file, and validates everything that needs no password.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        const DAMAGED: &str = "the keystore is damaged, so use your backup";
        let json: Value = serde_json::from_str(text).context(DAMAGED)?;
        ensure!(json["version"] == VERSION, "expected a keystore of version {VERSION}");
        let Document { address, crypto, ethers } = serde_json::from_str(text).context(DAMAGED)?;
        ensure!(crypto.cipher == CIPHER, "expected a keystore with the cipher {CIPHER}");
        let ciphertext = B256::try_from(&crypto.ciphertext[..]).ok();
        Ok(Self {
            address,
            kdf: Kdf::new(&crypto.kdf, &crypto.kdfparams)?,
            salt: crypto.kdfparams.salt,
            iv: crypto.cipherparams.iv,
            ciphertext: ciphertext.context("expected a ciphertext of 32 bytes").context(DAMAGED)?,
            mac: crypto.mac,
            has_seed_phrase: ethers.is_some(),
        })
    }

    /// Returns `None` if the MAC differs: the password is wrong, or the file is damaged.
    pub(super) fn decrypt(&self, password: &str) -> anyhow::Result<Option<Keypair>> {
        let derived = self.kdf.derive(password, &self.salt)?;
        if mac(derived, self.ciphertext) != self.mac {
            return Ok(None);
        }
        let secret = apply_cipher(derived, self.iv, self.ciphertext);
        let key = Keypair::from_seckey_slice(&Secp256k1::new(), secret.as_slice()).ok();
        let key = key.context("the keystore holds no private key of secp256k1")?;
        // The MAC does not cover the IV. With a damaged IV, the right password gives another key.
        if let Some(address) = self.address {
            ensure!(
                address == Key::new(secret).address,
                "the keystore is damaged, so use your backup: its key does not open its account {address}"
            );
        }
        Ok(Some(key))
    }
}

/// The text of a new keystore. It stores the secret as it is, without BIP 340's negation for an odd y, so wallets show
/// the same account.
pub(super) fn encrypt(key: &Key, password: &str) -> anyhow::Result<String> {
    let (log_n, r, p) = NEW_COST;
    let (salt, iv) = (rand::random::<[u8; 32]>(), B128::new(rand::random()));
    let kdf = Kdf::Scrypt(scrypt::Params::new(log_n, r, p).ok().context("scrypt")?);
    let derived = kdf.derive(password, &salt)?;
    let ciphertext = apply_cipher(derived, iv, key.secret());
    let document = json!({
        "address": hex::encode(key.address),
        "crypto": {
            "cipher": CIPHER,
            "cipherparams": { "iv": hex::encode(iv) },
            "ciphertext": hex::encode(ciphertext),
            "kdf": "scrypt",
            "kdfparams": {
                "dklen": DERIVED_BYTES, "n": 1 << log_n, "r": r, "p": p, "salt": hex::encode(salt),
            },
            "mac": hex::encode(mac(derived, ciphertext)),
        },
        "id": uuid(),
        "version": VERSION,
    });
    Ok(format!("{document}\n"))
}

impl Kdf {
    fn new(name: &str, params: &KdfParams) -> anyhow::Result<Self> {
        // A larger `dklen` can be ignored, because a longer output of scrypt or PBKDF2 starts with the same bytes.
        ensure!(params.dklen >= DERIVED_BYTES, "expected a dklen of at least {DERIVED_BYTES}");
        match (name, params) {
            ("scrypt", &KdfParams { n: Some(n), r: Some(r), p: Some(p), .. }) => {
                let found =
                    format!("the keystore asks for scrypt with n = {n}, r = {r} and p = {p}");
                ensure!(
                    r.max(p) <= MAX_SCRYPT_FACTOR
                        && n.saturating_mul(u64::from(r * p)) <= MAX_SCRYPT_COST,
                    "{found}, but the limits are {MAX_SCRYPT_FACTOR} for r and p, and \
                     {MAX_SCRYPT_COST} for the product of all three"
                );
                let log_n = u8::try_from(n.trailing_zeros())?;
                let params = scrypt::Params::new(log_n, r, p).ok();
                let params = params.filter(|_| n > 1 && n.is_power_of_two());
                Ok(Self::Scrypt(
                    params.with_context(|| format!("{found}, which RFC 7914 forbids"))?,
                ))
            }
            ("pbkdf2", KdfParams { c: Some(rounds), prf: Some(prf), .. })
                if prf == "hmac-sha256" =>
            {
                ensure!(
                    (1..=MAX_PBKDF2_ROUNDS).contains(rounds),
                    "the keystore asks for {rounds} rounds of pbkdf2, but the limits are 1 and {MAX_PBKDF2_ROUNDS}"
                );
                Ok(Self::Pbkdf2 { rounds: *rounds })
            }
            _ => bail!(
                "expected a keystore with scrypt (n, r, p), or with pbkdf2 (c) and hmac-sha256"
            ),
        }
    }

    fn derive(&self, password: &str, salt: &[u8]) -> anyhow::Result<B256> {
        let (password, mut derived) = (password.as_bytes(), [0; DERIVED_BYTES]);
        match self {
            Self::Scrypt(params) => {
                scrypt::scrypt(password, salt, params, &mut derived).ok().context("scrypt")?;
            }
            Self::Pbkdf2 { rounds } => {
                pbkdf2::pbkdf2_hmac::<sha2::Sha256>(password, salt, *rounds, &mut derived);
            }
        }
        Ok(derived.into())
    }
}

/// Encrypts or decrypts, which is the same in counter mode.
fn apply_cipher(derived: B256, iv: B128, mut data: B256) -> B256 {
    let key = B128::from_slice(&derived[..16]);
    let mut cipher = ctr::Ctr128BE::<aes::Aes128>::new(&key.0.into(), &iv.0.into());
    cipher.apply_keystream(&mut data.0);
    data
}

fn mac(derived: B256, ciphertext: B256) -> B256 {
    keccak256([&derived[16..], &ciphertext[..]].concat())
}

/// A random UUID (RFC 9562, version 4). geth and foundry refuse a file without one.
fn uuid() -> String {
    let mut bytes: [u8; 16] = rand::random();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&bytes[part])).join("-")
}
