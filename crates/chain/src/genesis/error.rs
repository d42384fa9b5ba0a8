//! Errors in genesis files.

use std::fmt;

/// A genesis file is invalid or not supported.
#[derive(Debug, thiserror::Error)]
pub enum GenesisError {
    /// The file is not a JSON object.
    #[error("not a genesis file: {0}")]
    Json(#[source] serde_json::Error),
    /// A field is missing or has an invalid value.
    #[error("{path}: {problem}")]
    Field {
        /// The field.
        path: FieldPath,
        /// The reason.
        problem: FieldProblem,
    },
    /// A field of `config` looks like a fork that this program does not know, or selects the rules of another kind of
    /// chain. If the field were ignored, the program would apply wrong rules.
    #[error("{path}: {}", unknown_rules(path))]
    UnknownFork {
        /// The field.
        path: FieldPath,
    },
    /// A fork activates before an earlier fork.
    #[error("config.{later}: {later_at} is before config.{earlier}, which is {earlier_at}")]
    ForkOrder {
        /// The fork that must come first.
        earlier: &'static str,
        /// The activation of the earlier fork.
        earlier_at: u64,
        /// The fork that must come later.
        later: &'static str,
        /// The activation of the later fork.
        later_at: u64,
    },
    /// A fork is missing, but a later fork builds on it.
    #[error("config.{missing} is missing: config.{later} needs the fork before it")]
    ForkMissing {
        /// The missing fork.
        missing: &'static str,
        /// The later fork.
        later: &'static str,
    },
    /// EIP-155 and EIP-158 activate at different blocks. This program supports them only together,
    /// as Spurious Dragon.
    #[error(
        "config.eip155Block and config.eip158Block must be equal: found {} and {}",
        or_none(eip155),
        or_none(eip158)
    )]
    SpuriousDragon {
        /// The activation of EIP-155.
        eip155: Option<u64>,
        /// The activation of EIP-158.
        eip158: Option<u64>,
    },
    /// A fork activates by time, but the chain has no merge. Only forks after the merge can do
    /// that.
    #[error(
        "config.{fork} needs config.terminalTotalDifficulty; it is 0 for a chain without proof of work"
    )]
    NoMerge {
        /// The fork.
        fork: &'static str,
    },
    /// The blob schedule lacks a fork that the chain has.
    #[error("config.{fork}: config.blobSchedule does not list the fork's blob counts")]
    NoBlobCounts {
        /// The fork.
        fork: &'static str,
    },
    /// The chain uses neither proof of work nor proof of stake.
    #[error("config.{engine}: only proof of work and proof of stake are supported")]
    Seal {
        /// The field of `config` for the other consensus engine.
        engine: &'static str,
    },
}

fn unknown_rules(path: &FieldPath) -> String {
    match super::foreign::request_of(path.as_str()) {
        Some(request) => format!("asks for {request}, which Warpline does not support"),
        None if path.as_str().eq_ignore_ascii_case("config.confidentialTime") => "this program lacks the precompile for confidential payments: build it with the feature `confidential`".to_owned(),
        None => "unknown fork; remove it if the chain never reaches it".to_owned(),
    }
}

fn or_none(block: &Option<u64>) -> String {
    block.map_or_else(|| "none".to_owned(), |block| block.to_string())
}

/// The path of a field in a genesis file, such as `config.shanghaiTime`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldPath(String);

/// The reason why a field of a genesis file is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldProblem {
    /// The field is required.
    #[error("missing")]
    Missing,
    /// The value is not a JSON object.
    #[error("not a JSON object")]
    NotAnObject,
    /// The value is neither `true` nor `false`.
    #[error("neither true nor false")]
    NotABoolean,
    /// The value is not a whole number.
    #[error("not a whole number: use decimal digits, or a string such as \"0x1f\"")]
    NotANumber,
    /// The number is too large.
    #[error("a number of more than {bits} bits")]
    TooLarge {
        /// The limit in bits.
        bits: usize,
    },
    /// The value is zero.
    #[error("must not be zero")]
    Zero,
    /// The value is not zero.
    #[error("must be zero")]
    NotZero,
    /// The value is not a string of hexadecimal digits, or has an odd number of them.
    #[error("not a string of pairs of hexadecimal digits")]
    NotHexadecimal,
    /// The value has the wrong length.
    #[error("{found} bytes instead of {expected}")]
    Length {
        /// The required length in bytes.
        expected: usize,
        /// The length of the value in bytes.
        found: usize,
    },
    /// The field's name is not a Unix time in seconds.
    #[error("not a start time: name each entry by a Unix time in seconds, such as \"0\"")]
    NotATime,
    /// The object cannot have this field.
    #[error("unknown: use {}", .known.join(", "))]
    Unknown {
        /// The fields that it can have.
        known: &'static [&'static str],
    },
    /// The account or the fork is listed twice. The two names may be written differently.
    #[error("listed twice, perhaps under another name: remove one of the two")]
    Duplicate,
}

impl FieldPath {
    /// The path of the field `name` below this one.
    pub(crate) fn join(&self, name: &str) -> Self {
        if self.0.is_empty() { Self(name.to_owned()) } else { Self(format!("{}.{name}", self.0)) }
    }

    /// The path as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
