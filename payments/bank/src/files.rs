//! The files that a bank sends: statements, reports, notifications, status reports, and ZIP archives of them.

use std::io::{self, Cursor, Read as _};

use zip::ZipArchive;

use crate::{
    document::{self, Content, is_xml},
    error::{Defect, FileError, MAX_FILE, MAX_MEMBERS},
    read::{BankStatement, Report},
    text::short,
};

/// What a bank says in some files. [`check`](Self::check) compares it with payments.
#[derive(Clone, Debug, Default)]
pub struct BankFiles {
    pub(crate) content: Content,
    skipped: Vec<String>,
}

impl BankFiles {
    /// Reads a file: `camt.052`, `camt.053`, `camt.054`, `pain.002`, or a ZIP archive of them. A statement whose
    /// balances disagree with its entries is read too: see [`defects`](Self::defects).
    ///
    /// # Errors
    /// Fails if the file is damaged or too large, or has another format.
    pub fn read(file: &[u8]) -> Result<Self, FileError> {
        match is_archive(file) && file.len() <= MAX_FILE {
            true => Self::unpack(file),
            false => document::read(file).map(Self::of).map_err(FileError::Document),
        }
    }

    const fn of(content: Content) -> Self {
        Self { content, skipped: Vec::new() }
    }

    fn unpack(file: &[u8]) -> Result<Self, FileError> {
        // Count first, because `ZipArchive::new` allocates memory for all members.
        if count_members(file) > MAX_MEMBERS {
            return Err(FileError::ArchiveTooLarge);
        }
        let unreadable = |error| FileError::Archive(io::Error::other(error));
        let mut archive = ZipArchive::new(Cursor::new(file)).map_err(unreadable)?;
        // Of several files with one name, the library shows only the last one.
        let start = usize::try_from(archive.central_directory_start()).unwrap_or_default();
        if count_members(file.get(start..).unwrap_or_default()) > archive.len() {
            return Err(FileError::Archive(io::Error::other("two files have the same name")));
        }
        if archive.decompressed_size().is_some_and(|size| size > MAX_FILE as u128) {
            return Err(FileError::ArchiveTooLarge);
        }
        let (mut files, mut left, mut has_document) = (Self::default(), MAX_FILE, false);
        for index in 0..archive.len() {
            let member = archive.by_index(index).map_err(unreadable)?;
            let name = short(&String::from_utf8_lossy(member.name_raw()));
            // An archive can lie about the sizes.
            let mut bytes = Vec::new();
            member.take(left as u64 + 1).read_to_end(&mut bytes).map_err(FileError::Archive)?;
            left = left.checked_sub(bytes.len()).ok_or(FileError::ArchiveTooLarge)?;
            if is_xml(&bytes) || is_archive(&bytes) || is_named_xml(&name) {
                let content = document::read(&bytes).map(Self::of);
                files.add(content.map_err(|problem| FileError::Member { name, problem })?);
                has_document = true;
            } else if !is_metadata(&name) {
                files.skipped.push(name);
            }
        }
        if has_document { Ok(files) } else { Err(FileError::NoDocument) }
    }

    /// Adds other files. Their order does not matter, and a booking in several files counts once.
    pub fn add(&mut self, other: Self) {
        self.content.reports.extend(other.content.reports);
        self.content.statuses.extend(other.content.statuses);
        self.skipped.extend(other.skipped);
    }

    /// The defects of the statements whose balances disagree with their entries.
    pub fn defects(&self) -> impl Iterator<Item = &Defect> {
        self.content.reports.iter().filter_map(|report| report.defect.as_ref())
    }

    /// The statements, reports and notifications, without the entries that the bank has not booked yet.
    ///
    /// # Errors
    /// Fails at the first of the [defects](Self::defects).
    pub fn statements(self) -> Result<Vec<BankStatement>, Defect> {
        let statement = |Report { id, account, currency, bookings, defect, .. }| {
            let booked = bookings.into_iter().filter(|booking| !booking.is_pending);
            let movements = booked.map(|booking| booking.movement).collect();
            defect.map_or(Ok(BankStatement { id, account, currency, movements }), Err)
        };
        self.content.reports.into_iter().map(statement).collect()
    }

    /// The names of the files in archives that were not read because they are no XML, such as PDF files.
    pub fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// The number of the account of each statement, report and notification.
    pub fn accounts(&self) -> impl Iterator<Item = &str> {
        self.content.reports.iter().map(|report| report.account.as_str())
    }

    /// Drops the bookings and the defects of all other accounts.
    pub fn keep_accounts(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.content.reports.retain(|report| is_wanted(&report.account));
    }

    /// Whether the files contain neither an account nor a status.
    pub fn is_empty(&self) -> bool {
        self.content.reports.is_empty() && self.content.statuses.is_empty()
    }
}

fn is_archive(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04") || file.starts_with(b"PK\x05\x06")
}

/// The number of signatures that start an entry in the directory of an archive.
fn count_members(bytes: &[u8]) -> usize {
    bytes.windows(4).filter(|it| *it == b"PK\x01\x02").count()
}

/// Whether a member of an archive is a folder, or something that macOS adds.
fn is_metadata(name: &str) -> bool {
    name.ends_with('/') || name.starts_with("__MACOSX/") || name.ends_with(".DS_Store")
}

fn is_named_xml(name: &str) -> bool {
    name.to_lowercase().ends_with(".xml") && !is_metadata(name)
}
