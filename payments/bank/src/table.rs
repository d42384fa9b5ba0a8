//! Tables as spreadsheets save them: with any of the usual separators and encodings, titles and empty rows.

use std::{borrow::Cow, collections::BTreeSet, ops::RangeInclusive};

use encoding_rs::{Encoding, WINDOWS_1252};

use crate::text::bare_utf16;

/// The largest table in bytes.
const MAX_TABLE: usize = 256 << 20;
/// The largest number of cells in a row, as in spreadsheets.
const MAX_CELLS: usize = 16_384;
/// The headings are within this number of rows that are not empty.
const MAX_TITLES: usize = 20;
const SEPARATORS: [u8; 4] = *b",;\t|";

/// A file is no readable table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The file has no cells.
    #[error("the file is empty")]
    Empty,
    /// The file is larger than 256 MiB.
    #[error("the file has {0} bytes, more than {MAX_TABLE}")]
    TooLarge(usize),
    /// The file is no text, but for example a workbook.
    #[error("the file is a workbook or other binary data: save it as CSV")]
    Binary,
    /// The line with this number has an unknown encoding.
    #[error("line {0} is not UTF-8, UTF-16 or Windows-1252: save the file as CSV with UTF-8")]
    Encoding(usize),
    /// A cell in the row with this number has swallowed other rows.
    #[error("row {0}: a quotation mark is not closed")]
    Quote(usize),
    /// The row with this number has too many cells.
    #[error("row {0} has more than {MAX_CELLS} cells")]
    Wide(usize),
}

/// A row that is not empty.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// The number that a spreadsheet shows. The first row has 1.
    pub(crate) number: usize,
    /// The cells, without spaces around them.
    pub(crate) cells: Vec<String>,
    /// For each cell, whether it has quotation marks in the file.
    pub(crate) quoted: Vec<bool>,
    /// The numbers of its lines in the file.
    lines: RangeInclusive<usize>,
}

pub(crate) struct Table {
    text: String,
    /// The numbers of the lines that are not UTF-8, and were read as Windows-1252.
    guessed: BTreeSet<usize>,
    pub(crate) separator: u8,
    /// The row with the headings.
    pub(crate) headings: Row,
}

impl Table {
    /// Chooses the separator and the row that give the most known headings.
    pub(crate) fn read(file: &[u8], is_heading: impl Fn(&str) -> bool) -> Result<Self, TableError> {
        let mut guessed = BTreeSet::new();
        let mut text = decode(file, &mut guessed)?.replace("\r\n", "\n").replace('\r', "\n");
        let first = text.lines().next().unwrap_or_default().trim_matches(['"', ' ']).as_bytes();
        let separators = match first {
            [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', named, ..] if named.is_ascii() => {
                let named = vec![*named];
                text.replace_range(..text.find('\n').unwrap_or(text.len()), "");
                named
            }
            _ => SEPARATORS.to_vec(),
        };
        let (mut best, mut problem) = (None::<(usize, u8, Row)>, TableError::Empty);
        for separator in separators {
            for row in rows(&text, separator).take(MAX_TITLES) {
                let Ok(row) = row.map_err(|error| problem = error) else { break };
                let known = row.cells.iter().filter(|cell| is_heading(cell)).count();
                if best.as_ref().is_none_or(|(most, ..)| known > *most) {
                    best = Some((known, separator, row));
                }
            }
        }
        let (_, separator, headings) = best.ok_or(problem)?;
        Ok(Self { text, guessed, separator, headings })
    }

    /// Whether the encoding of any line is a guess.
    pub(crate) fn has_guesses(&self) -> bool {
        !self.guessed.is_empty()
    }

    /// Whether the encoding of a row is a guess.
    pub(crate) fn is_guessed(&self, row: &Row) -> bool {
        self.guessed.range(row.lines.clone()).next().is_some()
    }

    /// All rows but the headings, also those above them.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Result<Row, TableError>> {
        // The headings come again where two lists were joined.
        let is_headings = |row: &Row| row.cells == self.headings.cells;
        rows(&self.text, self.separator).filter(move |row| !row.as_ref().is_ok_and(is_headings))
    }
}

/// A row of [`read_table`].
#[doc(hidden)]
#[derive(Debug)]
pub struct TableRow {
    /// The number that a spreadsheet shows.
    pub number: usize,
    pub cells: Vec<String>,
    /// For each cell, whether it has no quotation marks in a file that commas separate. Such a cell may be half of an amount.
    pub is_bare: Vec<bool>,
}

/// All rows that are not empty. The headings come first.
#[doc(hidden)]
pub fn read_table(
    file: &[u8],
    is_heading: impl Fn(&str) -> bool,
) -> Result<Vec<TableRow>, TableError> {
    let table = Table::read(file, is_heading)?;
    let convert = |Row { number, cells, quoted, .. }| {
        let is_bare =
            quoted.iter().map(|is_quoted| table.separator == b',' && !is_quoted).collect();
        TableRow { number, cells, is_bare }
    };
    [Ok(table.headings.clone())]
        .into_iter()
        .chain(table.rows())
        .map(|row| row.map(convert))
        .collect()
}

fn rows(text: &str, separator: u8) -> impl Iterator<Item = Result<Row, TableError>> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(separator).has_headers(false).flexible(true);
    let mut inner_breaks = 0;
    let row = move |record: csv::Result<csv::StringRecord>| {
        // A text in memory has no errors of input or encoding.
        let record = record.map_err(|_| TableError::Binary)?;
        let (line, start) = record.position().map_or((1, 0), |it| (it.line(), it.byte()));
        let [line, start] = [line, start].map(|it| usize::try_from(it).unwrap_or_default());
        let rest = text.as_bytes().get(start..).unwrap_or_default();
        let empty_lines = rest.iter().take_while(|it| **it == b'\n').count();
        let number = (line + empty_lines).saturating_sub(inner_breaks);
        if record.len() > MAX_CELLS {
            return Err(TableError::Wide(number));
        }
        for line in record.iter().flat_map(|cell| cell.split('\n').skip(1)) {
            inner_breaks += 1;
            // A line with four cells inside a quoted cell is probably a payment row that an unclosed quotation mark has
            // swallowed.
            if line.bytes().filter(|it| *it == separator).count() >= 3 {
                return Err(TableError::Quote(number));
            }
        }
        let lines = line + empty_lines..=number + inner_breaks;
        let quoted = quoted(&rest[empty_lines..], &record, separator);
        Ok(Row { number, cells: record.iter().map(clean).collect(), quoted, lines })
    };
    let rows = builder.from_reader(text.as_bytes()).into_records().map(row);
    rows.filter(|row| !row.as_ref().is_ok_and(|row| row.cells.iter().all(String::is_empty)))
}

/// Which cells have quotation marks. The reader does not tell. `raw` starts with the text of the record.
fn quoted(mut raw: &[u8], record: &csv::StringRecord, separator: u8) -> Vec<bool> {
    // Without this bound, each row without a separator would search the rest of the file.
    raw = raw.get(..2 * record.as_slice().len() + 3 * record.len()).unwrap_or(raw);
    let is_quoted = |cell: &str| {
        let is_quoted = raw.starts_with(b"\"") || cell.contains('"');
        // The cell ends at the first separator that is not part of its content.
        let inner = cell.bytes().filter(|it| *it == separator).count();
        raw = raw.splitn(inner + 2, |it| *it == separator).nth(inner + 1).unwrap_or_default();
        is_quoted
    };
    record.iter().map(is_quoted).collect()
}

/// Removes spaces, invisible marks, and the `="…"` that keeps leading zeros in spreadsheets.
fn clean(cell: &str) -> String {
    let is_blank =
        |it: char| it.is_whitespace() || matches!(it, '\u{200b}'..='\u{200f}' | '\u{feff}');
    let text = cell.trim_matches(is_blank);
    // A space after the separator hides the quotation marks from the reader.
    let opening = if cell.starts_with(" \"") { "\"" } else { "=\"" };
    text.strip_prefix(opening).and_then(|it| it.strip_suffix('"')).unwrap_or(text).to_owned()
}

/// Adds the numbers of the lines that it reads as Windows-1252 to `guessed`.
fn decode<'f>(file: &'f [u8], guessed: &mut BTreeSet<usize>) -> Result<Cow<'f, str>, TableError> {
    if file.len() > MAX_TABLE {
        return Err(TableError::TooLarge(file.len()));
    }
    if let Some(encoding) = Encoding::for_bom(file).map(|(it, _)| it).or(bare_utf16(file)) {
        let (text, _, is_damaged) = encoding.decode(file);
        let good = text.split('\u{fffd}').next().unwrap_or_default();
        return match is_damaged || text.contains('\0') {
            true => Err(TableError::Encoding(good.split('\n').count())),
            false => Ok(text),
        };
    }
    if file.contains(&0) || file.starts_with(b"%PDF") {
        return Err(TableError::Binary);
    }
    // Decode each line separately, because a list can have lines from programs with different encodings.
    let (mut text, mut number) = (String::new(), 0);
    for line in file.split_inclusive(|it| matches!(it, b'\n' | b'\r')) {
        number += usize::from(line != b"\n" || !text.ends_with('\r'));
        if let Ok(line) = str::from_utf8(line) {
            text.push_str(line);
            continue;
        }
        let (decoded, _) = WINDOWS_1252.decode_without_bom_handling(line);
        // Western words have no four accents in a row, so four non-ASCII bytes indicate another code page, such as a
        // Cyrillic or Greek one.
        let is_other = line.windows(4).any(|bytes| bytes.iter().all(|it| !it.is_ascii()));
        if is_other || decoded.contains(|it| ('\u{80}'..='\u{9f}').contains(&it)) {
            return Err(TableError::Encoding(number));
        }
        guessed.insert(number);
        text.push_str(&decoded);
    }
    Ok(text.into())
}
