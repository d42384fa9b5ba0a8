//! Finds the messages of ISO 20022 in a file of any encoding. Some banks put an envelope around them.

use quick_xml::{DeError, Reader, events::Event};
use warpline_limits::{Encoding, UTF_8, decode};

use crate::{
    error::{MAX_FILE, ReadError},
    read::{self, Report},
    status::{self, Status},
    tally::Source,
    text::short,
};

/// The deepest nesting of elements. The messages need about 15 levels.
const MAX_DEPTH: usize = 64;
/// The name suffixes of elements whose number is limited. Each takes hundreds of bytes in memory,
/// even if it is empty.
const LIMITED_ELEMENTS: [&str; 6] =
    ["TxDtls", "NtryDtls", "Btch", "InfAndSts", "StsRsnInf", "AddtlInf"];

/// The parsed messages of a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    pub(crate) reports: Vec<Report>,
    pub(crate) statuses: Vec<Status>,
}

#[derive(Clone, Copy)]
enum Kind {
    Bookings(Source),
    Status,
}

impl Kind {
    fn of(element: &str) -> Option<Self> {
        match element.strip_suffix("V01").unwrap_or(element) {
            "BkToCstmrAcctRpt" => Some(Self::Bookings(Source::Report)),
            "BkToCstmrStmt" => Some(Self::Bookings(Source::Statement)),
            "BkToCstmrDbtCdtNtfctn" => Some(Self::Bookings(Source::Notification)),
            "CstmrPmtStsRpt" => Some(Self::Status),
            _ => None,
        }
    }
}

fn format_error(cause: impl Into<String>) -> ReadError {
    DeError::Custom(cause.into()).into()
}

/// Reads all messages of a file.
pub(crate) fn read(file: &[u8]) -> Result<Content, ReadError> {
    if file.len() > MAX_FILE {
        return Err(ReadError::TooLarge(file.len()));
    }
    if !is_xml(file) {
        return Err(format_error(describe(file)));
    }
    let text = decode(file, declared_encoding(file)?)?;
    check_element_count(&text)?;
    let mut content = Content::default();
    for (kind, message) in messages(&text)? {
        match kind {
            Kind::Bookings(source) => {
                content.reports.extend(read::reports(&quick_xml::de::from_str(message)?, source)?);
            }
            Kind::Status => {
                content.statuses.extend(status::read(&quick_xml::de::from_str(message)?))
            }
        }
    }
    Ok(content)
}

/// Whether a file starts with `<`, in any encoding.
pub(crate) fn is_xml(file: &[u8]) -> bool {
    file.iter().find(|byte| byte.is_ascii_graphic()) == Some(&b'<')
}

/// Names the format of a file that is no XML.
fn describe(file: &[u8]) -> &'static str {
    let start = &file[..file.len().min(512)];
    match file.trim_ascii_start() {
        [] => "the file is empty",
        [b'%', b'P', b'D', b'F', ..] => "it is a PDF file. Download the statement as XML",
        [b'P', b'K', ..=8, ..] | [0x1f, 0x8b, ..] => "it is an archive. Unpack it first",
        _ if start.windows(4).any(|it| it == b":20:") => {
            "it has the format MT940. Download the statement as XML"
        }
        _ => "it is no XML file. Download the statement as XML",
    }
}

/// The kind and the text of each message.
fn messages(text: &str) -> Result<Vec<(Kind, &str)>, ReadError> {
    let mut reader = Reader::from_str(text);
    let position = |reader: &Reader<_>| usize::try_from(reader.buffer_position()).unwrap_or(0);
    let is_html = |at| text.get(at..).is_some_and(|it: &str| it.starts_with("<!DOCTYPE html"));
    let (mut found, mut open, mut depth, mut other) = (Vec::new(), None, 0, None);
    loop {
        let before = position(&reader);
        let event = reader.read_event().map_err(|error| {
            let line = text.bytes().take(before).filter(|it| *it == b'\n').count() + 1;
            format_error(format!("line {line} is damaged: {}", short(&error.to_string())))
        })?;
        match event {
            Event::Start(_) if depth == MAX_DEPTH => {
                return Err(format_error(format!("it has more than {MAX_DEPTH} levels")));
            }
            Event::Start(element) => {
                if open.is_none() {
                    let name = element.local_name().into_inner();
                    open = Kind::of(name).map(|kind| (kind, before, depth));
                    other = other.or_else(|| (name != "Document").then(|| short(name)));
                }
                depth += 1;
            }
            Event::End(_) => {
                depth = depth.saturating_sub(1);
                if let Some((kind, start, _)) = open.take_if(|(_, _, level)| *level == depth) {
                    found.push((kind, text.get(start..position(&reader)).unwrap_or_default()));
                }
            }
            // DTD entities can read other files (XXE), or exhaust the memory.
            Event::DocType(_) if depth > 0 || !is_html(before) => {
                return Err(format_error("document type definitions are not allowed"));
            }
            Event::DocType(_) => return Err(format_error("it is a web page")),
            Event::Eof => break,
            _ => {}
        }
    }
    match other.as_deref() {
        _ if depth > 0 => Err(format_error("its end is missing. Get the file from the bank again")),
        _ if !found.is_empty() => Ok(found),
        Some("CstmrCdtTrfInitn") => Err(format_error("it is an order for a bank (pain.001)")),
        Some(name) => Err(format_error(format!("it contains `{name}`"))),
        None => Err(format_error("it contains no message")),
    }
}

fn check_element_count(text: &str) -> Result<(), ReadError> {
    let max = 16_384 + text.len() / 48;
    // An end tag starts with a slash, so its name is empty here.
    let names =
        text.split('<').filter_map(|tag| tag.split(['>', '/', ' ', '\t', '\r', '\n']).next());
    match names.filter(|name| LIMITED_ELEMENTS.iter().any(|it| name.ends_with(it))).nth(max) {
        None => Ok(()),
        Some(_) => Err(format_error(format!(
            "too many details such as `TxDtls`: the limit is {max} in {} bytes",
            text.len()
        ))),
    }
}

/// The encoding that the first line of a file names.
fn declared_encoding(file: &[u8]) -> Result<&'static Encoding, ReadError> {
    let Ok(Event::Decl(declaration)) = Reader::from_reader(file.trim_ascii_start()).read_event()
    else {
        return Ok(UTF_8);
    };
    let Some(Ok(name)) = declaration.encoding() else { return Ok(UTF_8) };
    // A declaration that is readable as ASCII is not in UTF-16, even if it says so.
    let encoding = Encoding::for_label(name.as_bytes()).map(Encoding::output_encoding);
    encoding.ok_or_else(|| ReadError::Encoding(short(&name)))
}
