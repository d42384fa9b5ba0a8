//! Counts the values of a JSON request before a parser allocates memory for them.
//!
//! A value takes two bytes in a request, but up to a hundred in the buffers of serde. So the number
//! of allowed values grows with the length of the request. Hashes and addresses are long enough
//! for any number of them to fit. The count does not validate the JSON.

/// The deepest nesting. serde_json allows 128 levels inside one argument.
const MAX_DEPTH: usize = 256;
/// The most escapes and bytes beyond printable ASCII. An error of serde quotes a whole string, with
/// up to six bytes for each of these.
const MAX_SPECIAL_BYTES: usize = 256 << 10;
/// The values that each further call adds to the limit of a batch.
const VALUES_PER_CALL: usize = 32;

/// The number of values that a JSON text may have. The names of members count as values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonLimit {
    /// The values that a text of any length may have.
    base: usize,
    /// The bytes of text that allow one more value.
    bytes_per_value: usize,
    /// The number of values that a list or an object counts as.
    container: usize,
}

/// The limit that a JSON text exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonLimitError {
    /// The text has too many values for its length.
    #[error("too many JSON values: the limit is {max} in {bytes} bytes; send fewer in one request")]
    Values {
        /// The limit for this text.
        max: usize,
        /// The length of the text.
        bytes: usize,
    },
    /// The batch has too many entries.
    #[error("too many calls: the limit for a batch is {max}")]
    Batch {
        /// The limit.
        max: usize,
    },
    /// Lists and objects are nested too deeply.
    #[error("the JSON is nested too deeply: the limit is {MAX_DEPTH} levels")]
    Depth,
    /// The strings have too many escapes and bytes beyond printable ASCII.
    #[error("too many escapes and non-ASCII bytes: the limit is {MAX_SPECIAL_BYTES}")]
    SpecialBytes,
}

impl JsonLimit {
    /// A request that becomes small structs, or that serde buffers for an untagged enum.
    pub const REQUEST: Self = Self { base: 65_536, bytes_per_value: 32, container: 2 };
    /// JSON that becomes a `serde_json::Value`, or a list of structs with hundreds of bytes.
    pub const COSTLY: Self = Self { base: 65_536, bytes_per_value: 64, container: 8 };
    /// A request about one invoice or payment.
    pub const PAYMENT: Self = Self { base: 32_768, ..Self::COSTLY };

    /// Checks a JSON text without allocating.
    ///
    /// # Errors
    /// Fails at the first value beyond a limit.
    pub fn check(self, json: &[u8]) -> Result<(), JsonLimitError> {
        self.count(json, None)
    }

    /// Checks a JSON-RPC call, or a batch with at most `max_batch` entries.
    ///
    /// # Errors
    /// Fails at the first value or entry beyond a limit.
    pub fn check_calls(self, json: &[u8], max_batch: usize) -> Result<(), JsonLimitError> {
        self.count(json, json.trim_ascii_start().starts_with(b"[").then_some(max_batch))
    }

    fn count(self, json: &[u8], max_batch: Option<usize>) -> Result<(), JsonLimitError> {
        let mut max = self.base + json.len() / self.bytes_per_value;
        let (mut values, mut depth, mut entries, mut special) = (0, 0_usize, 1, 0);
        let mut rest = json;
        while let [byte, tail @ ..] = rest {
            rest = tail;
            match (byte, max_batch) {
                (b'"', _) => {
                    values += 1;
                    rest = after_string(rest, &mut special)?;
                }
                (b'[' | b'{', _) if depth == MAX_DEPTH => return Err(JsonLimitError::Depth),
                (b'[' | b'{', _) => {
                    values += self.container;
                    depth += 1;
                }
                (b']' | b'}', _) => depth = depth.saturating_sub(1),
                (b',', Some(max_batch)) if depth == 1 => {
                    if entries >= max_batch {
                        return Err(JsonLimitError::Batch { max: max_batch });
                    }
                    entries += 1;
                    max += VALUES_PER_CALL;
                }
                _ if is_literal(*byte) && !rest.first().copied().is_some_and(is_literal) => {
                    values += 1;
                }
                _ => {}
            }
            if values > max {
                return Err(JsonLimitError::Values { max, bytes: json.len() });
            }
        }
        Ok(())
    }
}

/// Whether a byte can belong to a number, `true`, `false` or `null`.
const fn is_literal(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.')
}

/// Returns the text after the closing quote, and adds the special bytes of the string to `special`.
fn after_string<'a>(mut rest: &'a [u8], special: &mut usize) -> Result<&'a [u8], JsonLimitError> {
    let stops = |byte: &u8| (*byte == b'"') | (*byte == b'\\') | (*byte >= 0x7f);
    while *special <= MAX_SPECIAL_BYTES {
        // The fold has no branches, so the compiler uses vector instructions.
        while let Some((chunk, tail)) = rest.split_first_chunk::<16>()
            && !chunk.iter().fold(false, |found, byte| found | stops(byte))
        {
            rest = tail;
        }
        rest = match &rest[rest.iter().position(stops).unwrap_or(rest.len())..] {
            [] => return Ok(&[]),
            [b'"', tail @ ..] => return Ok(tail),
            [b'\\', _, tail @ ..] | [_, tail @ ..] => tail,
        };
        *special += 1;
    }
    Err(JsonLimitError::SpecialBytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_outside_of_strings() {
        let long = format!(r#"["{}\"[0,0]\\", "é"]"#, "a,".repeat(23));
        for (json, values) in [
            ("-1.5e+3", 1),
            ("[ ]", 2),
            ("[true,null , 10]", 5),
            (r#"{"a":{"":0}}"#, 7),
            (&long, 4),
            (r#"]]["cut\"#, 3),
        ] {
            let limit = |base| JsonLimit { base, bytes_per_value: usize::MAX, container: 2 };
            assert_eq!(limit(values).check(json.as_bytes()), Ok(()), "{json}");
            let error = JsonLimitError::Values { max: values - 1, bytes: json.len() };
            assert_eq!(limit(values - 1).check(json.as_bytes()), Err(error), "{json}");
        }
    }

    #[test]
    fn a_batch_stops_at_its_first_surplus_entry() {
        let check = |json: &str| JsonLimit::REQUEST.check_calls(json.as_bytes(), 2);
        assert_eq!(check(r#" [[1,2,3],",,"]"#), Ok(()));
        assert_eq!(check(r#"{"a":1,"b":2,"c":3}"#), Ok(()));
        let unread = "[".repeat(1000);
        assert_eq!(check(&format!(" [1,2,{unread}")), Err(JsonLimitError::Batch { max: 2 }));
    }

    #[test]
    fn a_longer_batch_may_have_more_values() {
        let call = r#"{"jsonrpc":"2.0","id":1,"method":"eth_chainId","params":[]}"#;
        let batch = format!("[{}]", vec![call; 50_000].join(","));
        assert_eq!(JsonLimit::REQUEST.check_calls(batch.as_bytes(), 50_000), Ok(()));
    }

    #[test]
    fn depth_and_special_bytes_are_limited() {
        let check = |json: String| JsonLimit::REQUEST.check(json.as_bytes());
        assert_eq!(check("[".repeat(MAX_DEPTH)), Ok(()));
        assert_eq!(check("[".repeat(MAX_DEPTH + 1)), Err(JsonLimitError::Depth));
        let text = "é".repeat(MAX_SPECIAL_BYTES / 2);
        assert_eq!(check(format!(r#"["{text}"]"#)), Ok(()));
        assert_eq!(check(format!(r#"["{text}","\n"]"#)), Err(JsonLimitError::SpecialBytes));
    }
}
