//! The two texts of a public key (BIP 340).
//!
//! The *plain* form has 64 hexadecimal digits. Half of all such numbers are valid keys, so a typing
//! error or a secret key often passes. The *checked* form is Bech32m (BIP 350), which detects any
//! four wrong characters. Its prefix keeps it apart from addresses, so no wallet pays to it.

use std::str::FromStr;

use bitcoin::{
    XOnlyPublicKey,
    bech32::{self, Bech32m, Hrp, primitives::decode::CheckedHrpstring},
};

const PREFIX: Hrp = Hrp::parse_unchecked("pegkey");

/// A public key on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TypedKey {
    pub(crate) key: XOnlyPublicKey,
    pub(crate) has_checksum: bool,
}

impl FromStr for TypedKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = &text.trim().to_ascii_lowercase();
        if text.contains(char::is_whitespace) {
            return Err("a key has no spaces or line breaks: separate keys with commas");
        }
        if !text.starts_with(PREFIX.as_str()) {
            let key = text.parse().map(|key| Self { key, has_checksum: false });
            return key.map_err(|_| "expected a public key, as `warpline peg key` prints it");
        }
        let decoded = CheckedHrpstring::new::<Bech32m>(text).ok();
        let bytes = decoded.map(|it| Vec::from_iter(it.byte_iter())).unwrap_or_default();
        // Encoding the key again also checks the prefix and the padding.
        let key = XOnlyPublicKey::from_slice(&bytes).ok();
        key.filter(|it| checked(it) == *text)
            .map(|key| Self { key, has_checksum: true })
            .ok_or("the checksum is wrong, so a character is wrong or missing: copy the key again")
    }
}

/// Reads a key in either form.
pub(crate) fn public_key(text: &str) -> Result<XOnlyPublicKey, &'static str> {
    text.parse().map(|it: TypedKey| it.key)
}

pub(crate) fn checked(key: &XOnlyPublicKey) -> String {
    bech32::encode::<Bech32m>(PREFIX, &key.serialize())
        .expect("32 bytes are below the length limit")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798";
    const CHECKED: &str = "pegkey10xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vq7476m4";

    #[test]
    fn both_forms_give_the_same_key() {
        let key = PLAIN.parse().unwrap();
        assert_eq!(checked(&key), CHECKED);
        for (text, has_checksum) in [
            (PLAIN, false),
            (CHECKED, true),
            (&CHECKED.to_uppercase(), true),
            (&CHECKED.replacen('p', "P", 1), true),
        ] {
            assert_eq!(text.parse(), Ok(TypedKey { key, has_checksum }));
        }
    }

    #[test]
    fn no_wrong_missing_or_added_character_passes() {
        for at in 0..CHECKED.len() {
            let (start, end) = CHECKED.split_at(at);
            let typos = ('0'..='9')
                .chain('a'..='z')
                .flat_map(|it| [format!("{start}{it}{end}"), format!("{start}{it}{}", &end[1..])]);
            for text in typos.chain([format!("{start}{}", &end[1..])]).filter(|it| it != CHECKED) {
                assert!(public_key(&text).is_err(), "{text}");
            }
        }
    }

    #[test]
    fn other_texts_with_a_valid_checksum_are_no_keys() {
        let bytes = public_key(PLAIN).unwrap().serialize();
        for text in [
            bech32::encode::<bech32::Bech32>(PREFIX, &bytes),
            bech32::encode::<Bech32m>(Hrp::parse_unchecked("pegkeys"), &bytes),
            bech32::encode::<Bech32m>(PREFIX, &bytes[1..]),
            bech32::encode::<Bech32m>(PREFIX, &[0xff; 32]),
            Ok("bc1p0xlxvlhemja6c4dqv22uapctqupfhlxm9h8z3k2e72q4k9hcz7vqzk5jj0".to_owned()),
        ] {
            assert!(public_key(text.as_ref().unwrap()).is_err(), "{text:?}");
        }
    }
}
