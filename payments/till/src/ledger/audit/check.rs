//! Checks an exported audit log.
//!
//! An export has a line for each entry: the entry, or only its hash if the export's filter excludes
//! it. The first and the last line are [seals](crate::Seal). A "noted" seal is one that an auditor
//! has saved earlier.

use bitcoin::hashes::{Hash as _, sha256};
use serde_json::Value;

use super::Seal;

/// Why an audit log or its export proves nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditError {
    /// The file is no export.
    #[error("line {line} is neither a seal, an entry nor the hash of an entry")]
    Damaged {
        /// The number of the line.
        line: usize,
    },
    /// The last seal is missing.
    #[error("the last line is not a seal, so the end of the file is missing")]
    Unsealed,
    /// The entries do not lead to the next seal.
    #[error("an entry between {first} and {last} was changed, added or removed")]
    Changed {
        /// The first entry that can be wrong.
        first: u64,
        /// The last entry that can be wrong.
        last: u64,
    },
    /// The entries do not lead to a noted seal.
    #[error("an entry was changed since the seal {0} was noted")]
    Rewritten(Seal),
    /// The log ends before a noted seal.
    #[error("the end of the log is missing: it has {found} entries, but had {noted} before")]
    CutOff {
        /// The number of entries in the noted seal.
        noted: u64,
        /// The number of entries now.
        found: u64,
    },
    /// The export starts after a noted seal.
    #[error("the export starts after entry {first}. Compare it with a newer seal than {noted}")]
    TooOld {
        /// The noted seal.
        noted: Seal,
        /// The number of entries before the export.
        first: u64,
    },
}

/// Checks the lines of an export, and compares them with seals that were `noted` earlier. Returns
/// the seal after the last entry.
///
/// # Errors
/// Fails if the lines do not agree with each other or with a noted seal.
pub fn check<'l>(
    lines: impl IntoIterator<Item = &'l str>,
    noted: &[Seal],
) -> Result<Seal, AuditError> {
    check_lines(lines.into_iter(), noted)
}

/// Does [`check`] for streamed lines.
pub(super) fn check_lines(
    lines: impl Iterator<Item = impl AsRef<str>>,
    noted: &[Seal],
) -> Result<Seal, AuditError> {
    let mut seals: Option<(Seal, Seal)> = None;
    let mut is_sealed = false;
    for (line, text) in (1..).zip(lines) {
        let text = text.as_ref();
        let damaged = || AuditError::Damaged { line };
        let content: Value = serde_json::from_str(text).map_err(|_| damaged())?;
        // A seal line has no other field. Otherwise a forged entry with a `seal` field would escape
        // the hash chain.
        let seal = content.as_object().filter(|line| line.len() == 1);
        let seal = seal.and_then(|line| line.get("seal"));
        is_sealed = seal.is_some();
        if let Some(seal) = seal {
            let seal = seal.as_str().and_then(|seal| seal.parse().ok()).ok_or_else(damaged)?;
            let (first, last) = *seals.get_or_insert((seal, seal));
            if last != seal {
                let last = last.entries.max(seal.entries);
                return Err(AuditError::Changed { first: first.entries.saturating_add(1), last });
            }
        } else {
            let (_, last) = seals.as_mut().ok_or_else(damaged)?;
            let next = last.entries.checked_add(1).ok_or_else(damaged)?;
            *last = last.after(match &content {
                Value::String(hash) => hash.parse().map_err(|_| damaged())?,
                Value::Object(entry) if entry.get("entry") == Some(&next.into()) => {
                    sha256::Hash::hash(text.as_bytes())
                }
                Value::Object(_) => return Err(AuditError::Changed { first: next, last: next }),
                _ => return Err(damaged()),
            });
        }
        let (_, last) = seals.ok_or_else(damaged)?;
        if let Some(noted) = noted.iter().find(|it| it.entries == last.entries && **it != last) {
            return Err(AuditError::Rewritten(*noted));
        }
    }
    let (first, last) = seals.filter(|_| is_sealed).ok_or(AuditError::Unsealed)?;
    for &noted in noted {
        if noted.entries > last.entries {
            return Err(AuditError::CutOff { noted: noted.entries, found: last.entries });
        }
        if noted.entries < first.entries {
            return Err(AuditError::TooOld { noted, first: first.entries });
        }
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log whose entry 2 is about another customer.
    fn log() -> (Vec<String>, Vec<Seal>) {
        let mut seals = vec![Seal::empty()];
        let mut lines = vec![format!(r#"{{"seal":"{}"}}"#, seals[0])];
        for entry in 1..=4 {
            let line = format!(r#"{{"entry":{entry},"satoshis":"{entry}000"}}"#);
            let hash = sha256::Hash::hash(line.as_bytes());
            seals.push(seals.last().unwrap().after(hash));
            lines.push(if entry == 2 { format!("\"{hash}\"") } else { line });
        }
        lines.push(format!(r#"{{"seal":"{}"}}"#, seals[4]));
        (lines, seals)
    }

    fn checked(lines: &[String], noted: &[Seal]) -> Result<Seal, AuditError> {
        check(lines.iter().map(String::as_str), noted)
    }

    #[test]
    fn an_unchanged_log_agrees_with_all_seals() {
        let (lines, seals) = log();
        assert_eq!(checked(&lines, &seals), Ok(seals[4]));
        assert_eq!(seals[4].to_string().parse(), Ok(seals[4]));
    }

    #[test]
    fn a_change_in_the_middle_is_found() {
        let (lines, _) = log();
        let changed = Err(AuditError::Changed { first: 1, last: 4 });
        let mut other = lines.clone();
        other[3] = other[3].replace("3000", "9000");
        assert_eq!(checked(&other, &[]), changed);
        let mut other = lines.clone();
        other[2] = format!("\"{}\"", sha256::Hash::hash(b"other"));
        assert_eq!(checked(&other, &[]), changed);
        for removed in 1..=3 {
            let mut other = lines.clone();
            other.remove(removed);
            assert!(matches!(checked(&other, &[]), Err(AuditError::Changed { .. })), "{removed}");
        }
        let mut other = lines;
        other.swap(3, 4);
        assert_eq!(checked(&other, &[]), Err(AuditError::Changed { first: 3, last: 3 }));
    }

    /// The owner of the machine can compute new seals, but cannot change the noted ones.
    #[test]
    fn a_log_that_was_written_again_differs_from_a_noted_seal() {
        let (mut lines, seals) = log();
        lines[3] = lines[3].replace("3000", "9000");
        let hash = |line: &str| sha256::Hash::hash(line.as_bytes());
        let end = seals[2].after(hash(&lines[3])).after(hash(&lines[4]));
        lines[5] = format!(r#"{{"seal":"{end}"}}"#);
        assert_eq!(checked(&lines, &seals[..3]), Ok(end), "nobody has noted a later seal");
        assert_eq!(checked(&lines, &seals[3..4]), Err(AuditError::Rewritten(seals[3])));
    }

    #[test]
    fn a_seal_with_other_fields_is_an_entry() {
        let (mut lines, seals) = log();
        lines.insert(2, format!(r#"{{"entry":2,"event":"forged","seal":"{}"}}"#, seals[1]));
        assert!(matches!(checked(&lines, &[]), Err(AuditError::Changed { .. })));
    }

    #[test]
    fn a_missing_end_is_found() {
        let (mut lines, seals) = log();
        lines.pop();
        assert_eq!(checked(&lines, &[]), Err(AuditError::Unsealed));
        lines.pop();
        lines.push(format!(r#"{{"seal":"{}"}}"#, seals[3]));
        assert_eq!(checked(&lines, &[]), Ok(seals[3]), "nobody has noted a later seal");
        let missing = AuditError::CutOff { noted: 4, found: 3 };
        assert_eq!(checked(&lines, &seals[4..]), Err(missing));
    }

    #[test]
    fn other_files_are_refused() {
        let (lines, seals) = log();
        for (text, line) in [("", 1), ("{}", 1), ("\"a\"", 1), ("[1]", 1)] {
            assert_eq!(check([text], &[]), Err(AuditError::Damaged { line }), "{text}");
        }
        assert_eq!(check([], &[]), Err(AuditError::Unsealed));
        let late = [format!(r#"{{"seal":"{}"}}"#, seals[2]), lines[3].clone()];
        let late = [&late[..], &[format!(r#"{{"seal":"{}"}}"#, seals[3])]].concat();
        assert_eq!(checked(&late, &seals[2..4]), Ok(seals[3]));
        let too_old = AuditError::TooOld { noted: seals[1], first: 2 };
        assert_eq!(checked(&late, &seals[1..2]), Err(too_old));
    }

    #[test]
    fn a_seal_with_the_highest_number_is_no_overflow() {
        let hash = "0".repeat(64);
        let [highest, other] = [u64::MAX, 1].map(|it| format!(r#"{{"seal":"{it}-{hash}"}}"#));
        assert!(matches!(check([&*highest, "{}"], &[]), Err(AuditError::Damaged { line: 2 })));
        assert!(matches!(check([&*highest, &*other], &[]), Err(AuditError::Changed { .. })));
    }
}
