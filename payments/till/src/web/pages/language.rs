//! The languages of the pages, and their catalogues.
//!
//! A catalogue has a line `key = text` for each text. A name in braces is a placeholder.

use std::sync::LazyLock;

/// The language tags with their catalogues. English comes first, because it is the last resort.
const CATALOGUES: &[(&str, &str)] = &[
    ("en", include_str!("languages/en.txt")),
    ("es", include_str!("languages/es.txt")),
    ("pt", include_str!("languages/pt.txt")),
    ("fr", include_str!("languages/fr.txt")),
    ("de", include_str!("languages/de.txt")),
];

/// The maximum number of entries of `Accept-Language` that count.
const MAX_ACCEPTED: usize = 50;

static LANGUAGES: LazyLock<Vec<Language>> =
    LazyLock::new(|| CATALOGUES.iter().map(|(code, file)| Language::read(code, file)).collect());

/// The code and the own name of each language.
pub(crate) fn languages() -> impl Iterator<Item = (&'static str, &'static str)> {
    LANGUAGES.iter().map(|language| (language.code, language.text("language.name")))
}

/// The texts of one language.
pub(super) struct Language {
    pub(super) code: &'static str,
    /// The keys with their texts, in the order of the catalogue.
    pub(super) texts: Vec<(&'static str, &'static str)>,
}

impl Language {
    fn read(code: &'static str, catalogue: &'static str) -> Self {
        let lines = catalogue.lines().filter(|line| !line.starts_with('#'));
        Self { code, texts: lines.filter_map(|line| line.split_once(" = ")).collect() }
    }

    pub(super) fn english() -> &'static Self {
        &LANGUAGES[0]
    }

    /// The language of a tag such as `de`, `pt-BR` or `fr_CA`. A region without a catalogue gets its language's.
    pub(super) fn find(tag: &str) -> Option<&'static Self> {
        let tag = tag.trim().replace('_', "-");
        let with = |code: &str| LANGUAGES.iter().find(|it| it.code.eq_ignore_ascii_case(code));
        with(&tag).or_else(|| with(tag.split('-').next()?))
    }

    /// The language with the highest weight in a header `Accept-Language` (RFC 9110, 12.5.4).
    pub(super) fn accepted(header: &str) -> Option<&'static Self> {
        let weighed = header.split(',').take(MAX_ACCEPTED).filter_map(|entry| {
            let (tag, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
            let weight: f32 = weight.trim().to_lowercase().strip_prefix("q=")?.parse().ok()?;
            (weight > 0.0 && weight <= 1.0).then_some((weight, Self::find(tag)?))
        });
        // Descending order with `min_by`, so that the first of equal weights wins.
        weighed.min_by(|(a, _), (b, _)| b.total_cmp(a)).map(|(_, language)| language)
    }

    /// The text of a key. A test shows that each catalogue has all keys.
    pub(super) fn text(&self, key: &'static str) -> &'static str {
        self.texts.iter().find(|(it, _)| *it == key).map_or(key, |(_, text)| text)
    }

    /// The text of a key, with values for its placeholders. Braces in the values stay as they are.
    pub(super) fn fill(&self, key: &'static str, values: &[(&str, &str)]) -> String {
        let mut pieces = self.text(key).split(['{', '}']);
        let mut text = pieces.next().unwrap_or_default().to_owned();
        while let (Some(name), Some(after)) = (pieces.next(), pieces.next()) {
            let value = values.iter().find(|(it, _)| *it == name).map_or(name, |(_, value)| value);
            text.extend([value, after]);
        }
        text
    }
}
