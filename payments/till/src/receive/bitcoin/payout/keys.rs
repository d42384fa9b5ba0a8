//! Extended public keys, and the kinds of address that their prefixes and paths stand for.

use bitcoin::{PrivateKey, base58, bip32::Xpub};

use super::{PayoutError, format_error};

/// The bytes with which `xpub` and `tpub` begin (BIP 32).
const VERSION_MAIN: [u8; 4] = [0x04, 0x88, 0xb2, 0x1e];
const VERSION_TEST: [u8; 4] = [0x04, 0x35, 0x87, 0xcf];
/// The length of an extended key in characters.
const LENGTH: usize = 111;
/// The path from an account's key to its receive addresses (BIP 44).
pub(super) const RECEIVE: &str = "/0/*";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressType {
    Legacy,
    Nested,
    Native,
    Taproot,
}

impl AddressType {
    /// The kind that the prefix of a key tells (SLIP-132). Wallets use `xpub` and `tpub` for all kinds.
    pub(super) fn of_key(key: &str) -> Option<Self> {
        match key.chars().next()?.to_ascii_lowercase() {
            'y' | 'u' => Some(Self::Nested),
            'z' | 'v' => Some(Self::Native),
            _ => None,
        }
    }

    /// The kind with a name such as `P2SH-P2WSH`, for multisig wallets.
    pub(super) fn of_multisig(name: &str) -> Result<Self, PayoutError> {
        match name.to_ascii_uppercase().replace('_', "-").as_str() {
            "P2SH" => Ok(Self::Legacy),
            "P2SH-P2WSH" | "P2WSH-P2SH" => Ok(Self::Nested),
            "P2WSH" => Ok(Self::Native),
            _ => {
                Err(format_error("the multisig wallet needs the format P2WSH, P2SH-P2WSH or P2SH"))
            }
        }
    }
}

/// The descriptor of a wallet with one key. `path` leads from the seed to the key, as in `m/84h/0h/0h`, and can be
/// empty. `default_type` applies if neither the key nor the path tells the kind of address.
pub(super) fn single(
    key: &str,
    path: &str,
    default_type: AddressType,
) -> Result<String, PayoutError> {
    let bare = key.rsplit(']').next().unwrap_or(key);
    let mut steps = path.split('/').filter(|it| !it.eq_ignore_ascii_case("m"));
    let purpose = steps.next().unwrap_or_default().trim_end_matches(['\'', 'h', 'H']);
    if !is_public(bare) {
        return Err(format_error("found none of them"));
    }
    if bare.starts_with(char::is_uppercase) || ["45", "48", "87"].contains(&purpose) {
        return Err(format_error(
            "this key is only one of a multisig wallet. Export the descriptor of the whole wallet",
        ));
    }
    let by_path = match purpose {
        "44" => AddressType::Legacy,
        "49" => AddressType::Nested,
        "84" => AddressType::Native,
        "86" => AddressType::Taproot,
        _ => default_type,
    };
    let end = if bare.contains('/') { "" } else { RECEIVE };
    Ok(match AddressType::of_key(bare).unwrap_or(by_path) {
        AddressType::Legacy => format!("pkh({key}{end})"),
        AddressType::Nested => format!("sh(wpkh({key}{end}))"),
        AddressType::Native => format!("wpkh({key}{end})"),
        AddressType::Taproot => format!("tr({key}{end})"),
    })
}

/// The descriptor of a wallet that needs `needed` of `total` signatures, with sorted keys (BIP 67).
pub(super) fn multisig(
    (needed, total): (u64, u64),
    keys: &[&str],
    kind: AddressType,
) -> Result<String, PayoutError> {
    if keys.len() as u64 != total {
        return Err(format_error(format!(
            "the wallet has {total} keys, but the export has {}",
            keys.len()
        )));
    }
    let keys: Vec<_> = keys.iter().map(|key| format!("{key}{RECEIVE}")).collect();
    let script = format!("sortedmulti({needed},{})", keys.join(","));
    Ok(match kind {
        AddressType::Legacy => format!("sh({script})"),
        AddressType::Nested => format!("sh(wsh({script}))"),
        AddressType::Native | AddressType::Taproot => format!("wsh({script})"),
    })
}

/// Whether a text starts like an extended public key.
pub(super) fn is_public(text: &str) -> bool {
    has_prefix(text, "pub")
}

fn has_prefix(text: &str, prefix: &str) -> bool {
    let rest = text.strip_prefix(|it| "xyztuvYZUV".contains(it));
    let rest = rest.and_then(|it| it.strip_prefix(prefix)).unwrap_or_default();
    // Wallet files also have fields with the names `xpub` and `xprv`.
    rest.bytes().take_while(u8::is_ascii_alphanumeric).count() > 8
}

/// The runs of letters and digits in a text.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric())
}

/// Whether a text contains a private key, or consists of about as many words as a seed phrase.
pub(super) fn has_secret(text: &str) -> bool {
    let is_single =
        |word: &str| (51..=52).contains(&word.len()) && PrivateKey::from_wif(word).is_ok();
    if words(text).any(|word| has_prefix(word, "prv") || is_single(word)) {
        return true;
    }
    let count = text.split([' ', '\u{3000}', '\t', '\n', '\r', ',']);
    let count = count.filter(|word| word.contains(char::is_alphabetic)).count();
    (11..=36).contains(&count) && !text.contains(['{', '(']) && !words(text).any(is_public)
}

/// Gives a key the prefix `xpub` or `tpub`, which are the only ones in descriptors.
pub(super) fn standard(key: &str) -> Result<String, PayoutError> {
    if key.len() != LENGTH {
        let found = key.len();
        return Err(format_error(format!(
            "a key has {found} characters, not {LENGTH}. Copy it again"
        )));
    }
    let damaged = || format_error("a key has a wrong character. Copy it again");
    let mut bytes = base58::decode_check(key).map_err(|_| damaged())?;
    let is_main = key.starts_with(|it| "xyzYZ".contains(it));
    *bytes.first_chunk_mut().ok_or_else(damaged)? =
        if is_main { VERSION_MAIN } else { VERSION_TEST };
    Ok(Xpub::decode(&bytes).map_err(|_| damaged())?.to_string())
}
