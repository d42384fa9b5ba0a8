//! Parses TOML files without quoting them in errors.

use std::io;

use serde::de::DeserializeOwned;

/// Parses the text of a TOML file.
///
/// # Errors
/// The error names the line, but does not quote it: the line may hold a password, or the user may
/// have named a key file by mistake.
pub fn parse_toml<T: DeserializeOwned>(text: &str) -> io::Result<T> {
    toml::from_str(text).map_err(|mut error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = before.split('\n').count();
        error.set_input(None);
        let mut cause = error.to_string().trim_end().replace('\n', ", ");
        // Serde quotes a value of the wrong type.
        if cause.starts_with("invalid type")
            && let Some(end) = cause.rfind(", expected")
            && let Some(start) = cause[..end].find(['"', '`'])
        {
            cause.replace_range(start - 1..end, "");
        }
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("TOML parse error at line {line}: {cause}"),
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn errors_name_the_place_and_quote_no_secret() {
        for (text, expected) in [
            ("secret words of a seed", "line 1"),
            ("a = 1\nurl = https://example.org/secret", "line 2"),
            ("a = 1\n\nport = true # secret", "`port`"),
            ("port = 'a secret, expected'", "invalid type: string, expected u16"),
        ] {
            let error = parse_toml::<BTreeMap<String, u16>>(text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }
}
