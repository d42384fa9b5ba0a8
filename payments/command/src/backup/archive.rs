//! The file of a backup: an uncompressed ZIP archive inside an [age](https://age-encryption.org/v1) file, whose
//! passphrase is the seed phrase. A plain archive is read too.
//!
//! Both layers are streams. So the memory does not grow with the database, and no plain copy is written.

use std::{
    fs::{self, File},
    io::{self, BufReader, Read, Seek, Write},
    iter,
    path::Path,
};

use age::{DecryptError, Decryptor, Encryptor, scrypt, secrecy::SecretString};
use anyhow::{Context as _, ensure};
use bip39::Mnemonic;
use serde::{Deserialize, Serialize};
use warpline_format::Newer;
use warpline_limits::FileLimit;
use warpline_terminal::sync_folder;
use warpline_till::store;
use zip::{CompressionMethod, ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::{
    folder::{API_FILE, SEED_PHRASE_FILE, UNUSED_SEED_FILE, check_json},
    words::proof::PROOF_FILE,
};

pub(super) const VERSION: u32 = 2;
const MANIFEST_FILE: &str = "backup.json";
const RECORDS_FILE: &str = "records.redb";
const AGE_MAGIC: &[u8] = b"age-encryption.org/";
/// The offset of the first entry's name in a ZIP archive.
const FIRST_NAME_OFFSET: usize = 30;
/// The base-2 logarithm of scrypt's cost. A seed phrase has at least 128 random bits, so it needs no stretching.
const WORK_FACTOR: u8 = 10;
/// The work factor of `age --passphrase`, which takes 256 MiB.
const MAX_WORK_FACTOR: u8 = 18;

/// The content of [`MANIFEST_FILE`].
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) version: u32,
    /// The time of the backup in Unix seconds.
    pub(super) time: u64,
    /// The random name by which a database knows its own backups. Version 1 has none.
    pub(super) id: Option<String>,
    #[serde(default)]
    pub(super) extent: Extent,
}

/// How far the database of a backup has come. Version 1 does not say, so all are zero.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Extent {
    pub(super) invoices: u64,
    pub(super) next_address: u32,
    pub(super) next_account: u32,
}

/// What the first bytes of a file show.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Encrypted,
    /// A ZIP archive that starts with the manifest, as those of all releases do.
    Plain,
    Other,
}

/// Why a file gives no [`Archive`].
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenError {
    #[error(transparent)]
    Unreadable(io::Error),
    #[error("the backup belongs to another seed phrase")]
    OtherWords,
    /// The seed phrase opens the header, so the file belongs to this shop.
    #[error(transparent)]
    Damaged(anyhow::Error),
    /// The file does not show whose it is.
    #[error(transparent)]
    Unknown(anyhow::Error),
    #[error(transparent)]
    Newer(#[from] Newer),
}

trait Source: Read + Seek {}

impl<T: Read + Seek> Source for T {}

/// An open backup.
pub(super) struct Archive {
    zip: ZipArchive<Box<dyn Source>>,
    pub(super) manifest: Manifest,
}

impl Kind {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        // Opening a named pipe would wait for ever.
        if !fs::metadata(path)?.is_file() {
            return Ok(Self::Other);
        }
        let mut start = Vec::new();
        File::open(path)?.take(64).read_to_end(&mut start)?;
        let first_name = start.get(FIRST_NAME_OFFSET..).unwrap_or_default();
        Ok(if start.starts_with(AGE_MAGIC) {
            Self::Encrypted
        } else if start.starts_with(b"PK") && first_name.starts_with(MANIFEST_FILE.as_bytes()) {
            Self::Plain
        } else {
            Self::Other
        })
    }
}

impl Archive {
    /// Opens an encrypted or a plain backup, but only if it belongs to `words`.
    pub(super) fn open(path: &Path, words: &Mnemonic) -> Result<Self, OpenError> {
        if Kind::of(path).map_err(OpenError::Unreadable)? == Kind::Encrypted {
            return Self::open_encrypted(
                path,
                File::open(path).map_err(OpenError::Unreadable)?,
                words,
            );
        }
        let mut archive = Self::open_plain(path)?;
        if archive.words().map_err(OpenError::Unknown)? != *words {
            return Err(OpenError::OtherWords);
        }
        Ok(archive)
    }

    /// Opens an encrypted `file`, whose name is or will be `path`.
    pub(super) fn open_encrypted(
        path: &Path,
        file: File,
        words: &Mnemonic,
    ) -> Result<Self, OpenError> {
        Self::read(path, Box::new(decrypt(file, words)?), OpenError::Damaged)
    }

    /// Opens the plain backup of any shop.
    pub(super) fn open_plain(path: &Path) -> Result<Self, OpenError> {
        if !path.is_file() {
            return Err(OpenError::Unknown(anyhow::anyhow!("it is not a regular file")));
        }
        let file = File::open(path).map_err(OpenError::Unreadable)?;
        Self::read(path, Box::new(file), OpenError::Unknown)
    }

    fn read(
        path: &Path,
        source: Box<dyn Source>,
        failure: fn(anyhow::Error) -> OpenError,
    ) -> Result<Self, OpenError> {
        let mut zip = ZipArchive::new(source).map_err(|error| failure(error.into()))?;
        let text = read_text(&mut zip, MANIFEST_FILE).map_err(failure)?;
        check_json(path, &text, VERSION)?;
        let manifest = serde_json::from_str(&text).map_err(|error| failure(error.into()))?;
        Ok(Self { zip, manifest })
    }

    fn words(&mut self) -> anyhow::Result<Mnemonic> {
        let text = read_text(&mut self.zip, SEED_PHRASE_FILE)?;
        text.trim().parse().context("its seed phrase is damaged")
    }

    /// Reads all entries, which checks their checksums.
    pub(super) fn verify(&mut self) -> anyhow::Result<()> {
        for index in 0..self.zip.len() {
            io::copy(&mut self.zip.by_index(index)?, &mut io::sink())?;
        }
        Ok(())
    }

    /// Writes the shop's files into the empty folder `to`.
    pub(super) fn unpack(&mut self, to: &Path) -> anyhow::Result<()> {
        ensure!(self.zip.index_for_name(RECORDS_FILE).is_some(), "it has no {RECORDS_FILE}");
        for index in 0..self.zip.len() {
            let mut entry = self.zip.by_index(index)?;
            let packed_name = entry.name()?.into_owned();
            let name = match packed_name.as_str() {
                MANIFEST_FILE => continue,
                RECORDS_FILE => store::FILE,
                name => name,
            };
            // Refusing compressed entries rules out ZIP bombs.
            let is_stored = entry.compression() == CompressionMethod::Stored;
            ensure!(is_stored, "another program has packed {name:?}");
            // No part of such a name leads out of the folder.
            let is_allowed = packed_name == RECORDS_FILE || name.split('/').all(belongs_in_backup);
            ensure!(is_allowed, "it contains {name:?}");
            let path = to.join(name);
            let folder = path.parent().unwrap_or(to);
            fs::create_dir_all(folder)?;
            let mut options = File::options();
            options.write(true).create_new(true);
            #[cfg(unix)]
            {
                let mode = 0o600 | (entry.unix_mode().unwrap_or(0) & 0o100);
                std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
            }
            let mut file = options.open(&path)?;
            io::copy(&mut entry, &mut file)?;
            file.sync_all()?;
            sync_folder(folder)?;
        }
        Ok(())
    }
}

fn read_text(zip: &mut ZipArchive<Box<dyn Source>>, name: &str) -> anyhow::Result<String> {
    let entry = zip.by_name(name).with_context(|| format!("cannot find its file `{name}`"))?;
    Ok(String::from_utf8(FileLimit::KEY.read_from(entry)?)?)
}

/// The words in lower case, with one space between them. The owner types the same for `age --decrypt`.
fn passphrase(words: &Mnemonic) -> SecretString {
    words.to_string().into()
}

/// The plain content of the encrypted file at `path`.
pub(super) fn decrypt(file: File, words: &Mnemonic) -> Result<impl Read + Seek + use<>, OpenError> {
    let file = BufReader::new(file);
    let mut identity = scrypt::Identity::new(passphrase(words));
    // The default bound depends on the speed of the machine.
    identity.set_max_work_factor(MAX_WORK_FACTOR);
    let identities = iter::once(&identity as &dyn age::Identity);
    let opened = Decryptor::new_buffered(file).and_then(|header| header.decrypt(identities));
    opened.map_err(|error| match error {
        DecryptError::DecryptionFailed => OpenError::OtherWords,
        error => OpenError::Unknown(anyhow::anyhow!("{error}")),
    })
}

/// Encrypts what `write` writes.
pub(super) fn encrypt(
    to: &mut File,
    words: &Mnemonic,
    write: impl FnOnce(&mut dyn Write) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut recipient = scrypt::Recipient::new(passphrase(words));
    recipient.set_work_factor(WORK_FACTOR);
    let encryptor = Encryptor::with_recipients(iter::once(&recipient as &dyn age::Recipient))?;
    let mut stream = encryptor.wrap_output(to)?;
    write(&mut stream)?;
    stream.finish()?;
    Ok(())
}

/// Writes the backup of the shop in `directory`. `records` is the copy of its database.
pub(super) fn write(
    to: &mut File,
    words: &Mnemonic,
    manifest: &Manifest,
    records: &Path,
    directory: &Path,
) -> anyhow::Result<()> {
    encrypt(to, words, |plain| {
        let mut zip = ZipWriter::new_stream(plain);
        zip.start_file(MANIFEST_FILE, entry_options())?;
        serde_json::to_writer(&mut zip, manifest)?;
        zip.start_file(RECORDS_FILE, entry_options())?;
        io::copy(&mut File::open(records)?, &mut zip)?;
        pack_folder(&mut zip, directory, "")?;
        zip.finish()?;
        Ok(())
    })
}

fn entry_options() -> SimpleFileOptions {
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    options.large_file(true).unix_permissions(0o600)
}

/// Includes unknown files, such as the merchant's AML policy and its lists. `prefix` starts each entry's name.
fn pack_folder(
    zip: &mut ZipWriter<impl Write + Seek>,
    folder: &Path,
    prefix: &str,
) -> anyhow::Result<()> {
    let entries = fs::read_dir(folder);
    for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
        let entry = entry?;
        let path = entry.path();
        let name = entry.file_name();
        let Some(name) = name.to_str().filter(|name| belongs_in_backup(name)) else { continue };
        if path.is_dir() && path.is_symlink() {
            // The link can lead to a whole bitcoin node, or in a circle.
            anstream::eprintln!("warning: the backup lacks the linked folder {}", path.display());
        } else if path.is_dir() {
            pack_folder(zip, &path, &format!("{prefix}{name}/"))?;
        }
        if !path.is_file() {
            continue;
        }
        let mut file = match File::open(&path) {
            // The running shop has just removed the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let options = entry_options();
        #[cfg(unix)]
        let options = {
            let mode = std::os::unix::fs::MetadataExt::mode(&file.metadata()?);
            options.unix_permissions(0o600 | (mode & 0o100))
        };
        zip.start_file(format!("{prefix}{name}"), options)?;
        io::copy(&mut file, zip)?;
    }
    Ok(())
}

/// Whether a file or a folder with this name belongs into a backup.
fn belongs_in_backup(name: &str) -> bool {
    const OMITTED: [&str; 6] =
        [API_FILE, UNUSED_SEED_FILE, PROOF_FILE, MANIFEST_FILE, RECORDS_FILE, "lost+found"];
    let is_database = name.starts_with(store::FILE) || name.starts_with("till.age");
    let is_plain = !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\\', ':']);
    let is_log = Path::new(name).extension().is_some_and(|extension| extension == "log");
    is_plain && !is_database && !is_log && !OMITTED.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_entry_leads_out_of_the_folder_or_brings_channels() {
        for name in ["../words", "/words", "a/../../words", "a\\b", "C:words", "old/till.redb"] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("shop.zip");
            let mut zip = ZipWriter::new(File::create(&path).unwrap());
            for name in [MANIFEST_FILE, RECORDS_FILE, name] {
                zip.start_file(name, entry_options()).unwrap();
                zip.write_all(br#"{"version":1,"time":0}"#).unwrap();
            }
            zip.finish().unwrap();
            let unpacked = Archive::open_plain(&path).unwrap().unpack(&folder.path().join("to"));
            assert!(unpacked.unwrap_err().to_string().starts_with("it contains"), "{name}");
        }
    }
}
