//! Other spellings of the name of a payment run (`pay-list --run`), so that a typo does not pay a list twice.
//! The chain has only hashes of names, so a search must try each spelling.

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const SEPARATORS: [&str; 7] = ["", "-", " ", "_", "/", ".", " - "];
/// Bounds the combinations of a long name.
const MAX_SPELLINGS: usize = 20_000;
/// Short words that differ in one letter are usually different words, as `mar` and `may` are.
const MIN_LETTERS_FOR_TYPOS: usize = 5;

/// Names that mean the same as `name`, which is in lower case. Another number or month is another run.
pub(super) fn of(name: &str) -> Vec<String> {
    let parts = split(name);
    let words =
        Vec::from_iter(parts.iter().copied().filter(|it| it.starts_with(char::is_alphanumeric)));
    let (mut reversed, mut swapped) = (words.clone(), words.clone());
    reversed.reverse();
    swapped[words.len().saturating_sub(2)..].reverse();
    let mut variants = [words, reversed, swapped].map(|it| combine(&it)).concat();
    // Also try the numbers and months alone, without other words. So `salary 2027-02` and the typo `2027-o2` both match
    // `2027-02`.
    let is_date = |it: &&str| {
        it.starts_with(char::is_alphanumeric) && synonyms(it)[0].starts_with(char::is_numeric)
    };
    variants.extend(combine(&Vec::from_iter(parts.iter().copied().filter(is_date))));
    for (at, part) in parts.iter().enumerate() {
        let (before, after) = (parts[..at].concat(), parts[at + 1..].concat());
        variants.extend(
            synonyms(part).into_iter().chain(typos(part)).map(|it| format!("{before}{it}{after}")),
        );
    }
    variants.retain(|it| it != name);
    variants
}

/// Splits a name into words, numbers and separators. A date such as `202701` has several numbers.
fn split(mut name: &str) -> Vec<&str> {
    let class = |it: char| (it.is_alphanumeric(), it.is_ascii_digit());
    let mut parts = Vec::new();
    while let Some(first) = name.chars().next() {
        let part;
        (part, name) =
            name.split_at(name.find(|it| class(it) != class(first)).unwrap_or(name.len()));
        match part.len() {
            5 | 6 if part.starts_with("20") => parts.extend([&part[..4], &part[4..]]),
            8 if part.starts_with("20") => parts.extend([&part[..4], &part[4..6], &part[6..]]),
            _ => parts.push(part),
        }
    }
    parts
}

/// Joins the synonyms of `words` in all combinations, with each separator.
fn combine(words: &[&str]) -> Vec<String> {
    let Some((last, earlier)) = words.split_last() else { return Vec::new() };
    let ends = synonyms(last);
    if earlier.is_empty() {
        return ends;
    }
    let ends =
        Vec::from_iter(ends.iter().flat_map(|end| SEPARATORS.map(|it| format!("{it}{end}"))));
    let starts = combine(earlier);
    starts
        .iter()
        .flat_map(|start| ends.iter().map(move |end| format!("{start}{end}")))
        .take(MAX_SPELLINGS)
        .collect()
}

fn synonyms(part: &str) -> Vec<String> {
    if !part.starts_with(char::is_alphanumeric) {
        return SEPARATORS.map(str::to_owned).into();
    }
    let month = MONTHS.iter().position(|it| part.len() >= 3 && it.starts_with(part));
    let Some(number) = month.map(|it| it + 1).or(part.parse().ok()) else {
        return vec![part.to_owned()];
    };
    let mut variants = vec![number.to_string(), format!("{number:02}"), format!("{number:03}")];
    variants.dedup();
    match number {
        1..=12 => {
            variants.extend([MONTHS[number - 1], &MONTHS[number - 1][..3]].map(str::to_owned))
        }
        20..100 => variants.push(format!("20{number}")),
        2020..2100 => variants.push((number - 2000).to_string()),
        _ => {}
    }
    variants
}

/// The word with one letter missing, added, changed or moved.
fn typos(word: &str) -> Vec<String> {
    let mut variants = Vec::new();
    if word.len() < MIN_LETTERS_FOR_TYPOS || !word.bytes().all(|it| it.is_ascii_alphabetic()) {
        return variants;
    }
    for at in 0..=word.len() {
        let (start, end) = word.split_at(at);
        let rest = end.get(1..).unwrap_or_default();
        variants.push(format!("{start}{rest}"));
        variants.extend(
            ('a'..='z').flat_map(|letter| [end, rest].map(|it| format!("{start}{letter}{it}"))),
        );
        variants.extend(end.get(2..).map(|it| [start, &end[1..2], &end[..1], it].concat()));
    }
    variants
}

#[cfg(test)]
mod tests {
    #[test]
    fn spellings_of_one_run_find_each_other_and_no_other_run() {
        let runs = [
            &["2027-01", "2027-1", "2027/01", "202701", "1.2027", "jan 2027", "january 27"][..],
            &["2027-02"],
            &["2027-11"],
            &["2028-01"],
            &["salary 2027-03", "salray 2027-03"],
            &["löhne 2027-03", "löhne_mar_2027"],
            &["mar"],
            &["may"],
            &["--"],
        ];
        for name in ["salary 2027-02", "2027-o2", "2027-02b"] {
            assert!(super::of(name).contains(&"2027-02".to_owned()), "{name}");
        }
        for run in runs {
            for name in run {
                let found = super::of(name);
                for other in runs.concat() {
                    assert_eq!(
                        found.iter().any(|it| it == other),
                        other != *name && run.contains(&other),
                        "{name}, {other}"
                    );
                }
            }
        }
    }
}
