//! Serializes byte arrays as hexadecimal strings with the prefix `0x`.

use bitcoin::hex::{DisplayHex as _, FromHex as _};
use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

pub(crate) fn serialize<const N: usize, S: Serializer>(
    bytes: &[u8; N],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format!("0x{}", bytes.as_hex()))
}

pub(crate) fn deserialize<'de, const N: usize, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<[u8; N], D::Error> {
    let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
    let digits = text.strip_prefix("0x").unwrap_or(&text);
    let bytes = Vec::from_hex(digits).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| {
        D::Error::custom(format!("expected {N} bytes in hexadecimal, found {text:?}"))
    })
}
