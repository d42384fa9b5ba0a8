//! The names of files in directories and archives: which are read, and in which order.

use std::{cmp::Ordering, ffi::OsStr, path::Path};

/// Whether a file in a directory or archive may contain inputs, according to its name.
pub(super) fn is_candidate(path: &Path) -> bool {
    const ENDINGS: [&str; 8] =
        [".json", ".json.gz", ".json.zst", ".capture", ".tar", ".tar.gz", ".tgz", ".tar.zst"];
    ends_with_any(path, &ENDINGS) || is_for_rlp(path)
}

/// Whether a file may be a block in RLP. Chain files and contracts have such names too.
pub(super) fn is_for_rlp(path: &Path) -> bool {
    ends_with_any(path, &[".rlp", ".rlp.gz", ".rlp.zst", ".hex", ".hex.gz", ".hex.zst"])
}

fn ends_with_any(path: &Path, endings: &[&str]) -> bool {
    let name = path.file_name().map(|name| name.to_string_lossy().to_ascii_lowercase());
    // macOS keeps the attributes of NAME in `._NAME`, in archives and on foreign disks.
    let name = name.filter(|name| !name.starts_with("._"));
    name.is_some_and(|name| endings.iter().any(|ending| name.ends_with(ending)))
}

/// Compares file names as text, but numbers in them by value.
pub(super) fn natural_order(one: &OsStr, other: &OsStr) -> Ordering {
    let (one, other) = (one.as_encoded_bytes(), other.as_encoded_bytes());
    sort_keys(one).cmp(sort_keys(other)).then_with(|| one.cmp(other))
}

/// Returns a key for each number in a name, and for each other byte. The key of a number contains its
/// length without leading zeros, because a longer number is larger.
fn sort_keys(name: &[u8]) -> impl Iterator<Item = (u8, usize, &[u8])> {
    let parts = name.chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit());
    parts.map(|part| match part {
        [byte, ..] if !byte.is_ascii_digit() => (*byte, 0, &part[..0]),
        number => {
            let zeros = number.iter().take_while(|digit| **digit == b'0').count();
            (b'0', number.len() - zeros, &number[zeros..])
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_file_names_are_compared_by_value() {
        let sorted =
            ["-", "007.json", "9.json", "10.json", "a", "a9-b", "a10", "a10-b2", "a10-b10"];
        let mut names = sorted;
        names.reverse();
        names.sort_by(|one, other| natural_order(one.as_ref(), other.as_ref()));
        assert_eq!(names, sorted);
    }
}
