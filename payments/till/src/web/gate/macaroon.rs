//! Macaroons in the binary format V2 of libmacaroons, with first-party caveats.
//!
//! ```text
//! 2  [location] identifier END  ([location] caveat END)*  END  signature
//! ```
//!
//! A field is its type, its length as a varint, and its bytes. The signature is a chain of HMACs
//! over the identifier and the caveats. So a holder can add a caveat, but cannot remove one.

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use bitcoin::hashes::{Hash as _, HashEngine as _, Hmac, HmacEngine, cmp::fixed_time_eq, sha256};

const VERSION: u8 = 2;
const END: u8 = 0;
const LOCATION: u8 = 1;
const IDENTIFIER: u8 = 2;
const SIGNATURE: u8 = 6;
/// All libraries derive the first key of the chain from the root key with this text.
const KEY_GENERATOR: &[u8] = b"macaroons-key-generator";
/// The longest macaroon in base64. It limits the work for an anonymous client's request.
const MAX_LENGTH: usize = 8 << 10;
// `read_field` reads varints of at most two bytes.
const _: () = assert!(MAX_LENGTH < 1 << 14);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Macaroon {
    pub(super) identifier: Vec<u8>,
    pub(super) caveats: Vec<Vec<u8>>,
    signature: [u8; 32],
}

impl Macaroon {
    pub(super) fn new(root_key: &[u8; 32], identifier: Vec<u8>, caveats: Vec<Vec<u8>>) -> Self {
        let signature = sign(root_key, &identifier, &caveats);
        Self { identifier, caveats, signature }
    }

    pub(super) fn is_signed_by(&self, root_key: &[u8; 32]) -> bool {
        fixed_time_eq(&sign(root_key, &self.identifier, &self.caveats), &self.signature)
    }

    /// The macaroon in standard base64.
    pub(super) fn encode(&self) -> String {
        let mut bytes = vec![VERSION];
        for section in [&self.identifier].into_iter().chain(&self.caveats) {
            write_field(&mut bytes, IDENTIFIER, section);
            bytes.push(END);
        }
        bytes.push(END);
        write_field(&mut bytes, SIGNATURE, &self.signature);
        STANDARD.encode(bytes)
    }

    /// Reads both alphabets of base64, because libraries differ. `None` for a damaged macaroon, and
    /// for one with a third-party caveat.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let text = Some(text.trim_end_matches('=')).filter(|text| text.len() <= MAX_LENGTH)?;
        let bytes = STANDARD_NO_PAD.decode(text.replace('-', "+").replace('_', "/")).ok()?;
        let mut rest = bytes.strip_prefix(&[VERSION])?;
        let (identifier, mut caveats) = (read_section(&mut rest)?, Vec::new());
        while *rest.first()? != END {
            caveats.push(read_section(&mut rest)?);
        }
        rest = &rest[1..];
        let signature = read_field(&mut rest, SIGNATURE)?.try_into().ok()?;
        rest.is_empty().then_some(Self { identifier, caveats, signature })
    }
}

fn sign(root_key: &[u8; 32], identifier: &[u8], caveats: &[Vec<u8>]) -> [u8; 32] {
    let first = hmac(&hmac(KEY_GENERATOR, root_key), identifier);
    caveats.iter().fold(first, |signature, caveat| hmac(&signature, caveat))
}

fn hmac(key: &[u8], message: &[u8]) -> [u8; 32] {
    let mut engine = HmacEngine::<sha256::Hash>::new(key);
    engine.input(message);
    Hmac::from_engine(engine).to_byte_array()
}

fn write_field(bytes: &mut Vec<u8>, kind: u8, content: &[u8]) {
    bytes.push(kind);
    let mut length = content.len();
    while length >= 0x80 {
        bytes.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    bytes.push(length.to_le_bytes()[0]);
    bytes.extend(content);
}

/// Reads the identifier of the header or of a caveat. The location is only a hint, and not signed.
fn read_section(rest: &mut &[u8]) -> Option<Vec<u8>> {
    if rest.first() == Some(&LOCATION) {
        read_field(rest, LOCATION)?;
    }
    let identifier = read_field(rest, IDENTIFIER)?.to_vec();
    *rest = rest.strip_prefix(&[END])?;
    Some(identifier)
}

fn read_field<'b>(rest: &mut &'b [u8], kind: u8) -> Option<&'b [u8]> {
    // Two bytes suffice for each length within `MAX_LENGTH`.
    let (length, content) = match rest.strip_prefix(&[kind])? {
        [low @ ..0x80, content @ ..] => (usize::from(*low), content),
        [low, high @ ..0x80, content @ ..] => {
            (usize::from(low & 0x7f) | usize::from(*high) << 7, content)
        }
        _ => return None,
    };
    let (content, after) = content.split_at_checked(length)?;
    *rest = after;
    Some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// pymacaroons 0.13.0 has written this with the root key `[7; 32]` and a location.
    const FOREIGN: &str =
        "AgEEc2hvcAIDdGVhAAIDYT0xAAAGIK_VNozW4U506TJUDlGe5Uq8I3b0G-Hykf-SbXxIH2Mg";

    #[test]
    fn the_macaroon_of_another_library_is_read_and_verified() {
        let read = Macaroon::decode(FOREIGN).unwrap();
        assert_eq!(read, Macaroon::new(&[7; 32], b"tea".to_vec(), vec![b"a=1".to_vec()]));
        assert!(read.is_signed_by(&[7; 32]) && !read.is_signed_by(&[8; 32]));
        assert!(!Macaroon { caveats: Vec::new(), ..read }.is_signed_by(&[7; 32]));
    }

    #[test]
    fn no_damaged_macaroon_is_valid() {
        let whole = Macaroon::new(&[7; 32], vec![1; 66], vec![vec![b'a'; 200], b"b=2".to_vec()]);
        assert_eq!(Macaroon::decode(&whole.encode()), Some(whole.clone()));
        let bytes = STANDARD.decode(whole.encode()).unwrap();
        let is_valid = |bytes: &[u8]| {
            Macaroon::decode(&STANDARD.encode(bytes)).is_some_and(|it| it.is_signed_by(&[7; 32]))
        };
        for index in 0..bytes.len() {
            assert!(!is_valid(&bytes[..index]), "cut at {index}");
            for bit in 0..8 {
                let mut damaged = bytes.clone();
                damaged[index] ^= 1 << bit;
                assert!(!is_valid(&damaged), "bit {bit} of byte {index}");
            }
        }
    }
}
