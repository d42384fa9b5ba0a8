//! Prints texts that come from lists and from the files of banks.

use std::fmt::Display;

/// A text without control characters, which could change what a terminal shows.
pub(super) fn sanitize(text: impl Display) -> String {
    text.to_string().replace(char::is_control, " ")
}

pub(super) fn print_line(text: impl Display) {
    anstream::println!("{}", sanitize(text));
}

pub(super) fn warn(text: impl Display) {
    anstream::eprintln!("warning: {}", sanitize(text));
}
