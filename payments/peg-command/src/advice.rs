//! Warnings, and commands that the user can copy. Standard output stays free for scripts.

use std::{fmt::Display, io::Write as _};

/// Prints a warning to standard error.
pub(super) fn warn(text: impl Display) {
    let _ = writeln!(anstream::stderr(), "warning: {text}");
}

/// Prints a hint to standard error.
pub(super) fn note(text: impl Display) {
    let _ = writeln!(anstream::stderr(), "note: {text}");
}

/// `word` as one argument of a POSIX shell.
pub(super) fn quoted(word: impl Display) -> String {
    let word = word.to_string();
    let is_plain = word.chars().all(|it| it.is_alphanumeric() || "-_./:@+,".contains(it));
    if is_plain { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// `url` as an argument, or a placeholder if it may contain a secret.
pub(super) fn url_argument(url: &str) -> String {
    let is_public = warpline_http::shown(url).trim_end_matches('/') == url.trim_end_matches('/');
    if is_public { quoted(url) } else { "URL".to_owned() }
}
