//! Migrates a `till.toml` without `version`, which release 0.1b has written.
//!
//! That release stored any text as `public_url`. A shop that refuses to start watches neither its payments nor its
//! channels, so the migration repairs the address. Each command migrates the settings in memory. Only a server saves
//! them, because another user's command would become the owner of the new file.

use std::{num::NonZeroU32, path::Path};

use serde::Deserialize;
use toml::Spanned;
use url::{Host, Position, Url};
use warpline_limits::{FileLimit, parse_toml};
use warpline_terminal::Planned;

use super::{Settings, public_url, public_url::is_plain};
use crate::folder::SETTINGS_FILE;

/// The part of the file that the migration changes.
#[derive(Deserialize)]
struct Stored {
    version: Option<NonZeroU32>,
    public_url: Spanned<String>,
}

/// Migrates the settings that a command has read.
pub(super) fn apply(settings: &mut Settings) {
    if settings.version.is_none() && public_url(&settings.public_url).is_err() {
        let local = || format!("http://localhost:{}", settings.pages.port());
        settings.public_url = repair(&settings.public_url).unwrap_or_else(local);
    }
}

/// Saves the migrated `settings`. The caller holds the lock of the database, so no older shop runs on this folder.
pub(crate) fn save(settings: &Settings) {
    if settings.version.is_some() {
        return;
    }
    // The settings in memory are migrated, so a read-only file need not stop the shop.
    if let Err(error) = rewrite(&settings.directory.join(SETTINGS_FILE), &settings.public_url) {
        anstream::eprintln!(
            "warning: cannot migrate {SETTINGS_FILE}: {error:#}. Write `version = 1` as its first line, and set \
             `public_url = {:?}`",
            settings.public_url
        );
    }
}

/// Edits the text in place, so that comments and the order of the settings stay.
fn rewrite(path: &Path, url: &str) -> anyhow::Result<()> {
    let mut text = FileLimit::CONFIG.read_text(path)?;
    let Stored { version: None, public_url: old } = parse_toml(&text)? else { return Ok(()) };
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let mut head = format!("version = 1{newline}");
    let is_repaired = old.get_ref() != url;
    if is_repaired {
        text.replace_range(old.span(), &toml::Value::from(url).to_string());
        head += &format!("# Before the upgrade, `public_url` was {:?}.{newline}", old.get_ref());
    }
    // One rename replaces the file, so a kill leaves the old text or the new one. The file can have a password, and
    // keeps its permissions.
    Planned::new(path)?.write((head + &text).as_bytes())?;
    if is_repaired {
        anstream::eprintln!(
            "warning: {SETTINGS_FILE}: `public_url` was invalid, and is now {url}. Correct it if payers reach the pages \
             elsewhere"
        );
    }
    Ok(())
}

/// The valid address of the server and the path that `text` names; `None` if it names no server.
fn repair(text: &str) -> Option<String> {
    let whole = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    let url = whole.or_else(|| with_scheme(text.trim()))?;
    let mut repaired =
        format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterPort]);
    for segment in url.path_segments()?.filter(|segment| !segment.is_empty()) {
        repaired.push('/');
        for byte in segment.bytes() {
            match is_plain(byte.into()) {
                true => repaired.push(byte.into()),
                false => repaired += &format!("%{byte:02X}"),
            }
        }
    }
    public_url(&repaired).ok()
}

/// Replaces a missing or mistyped scheme. Only a host that rarely has a certificate gets `http`.
fn with_scheme(text: &str) -> Option<Url> {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let plain = Url::parse(&format!("http://{rest}")).ok()?;
    match plain.host()? {
        Host::Domain(name) if name == "localhost" || name.ends_with(".onion") => Some(plain),
        Host::Domain(name) if name.contains('.') => Url::parse(&format!("https://{rest}")).ok(),
        Host::Domain(_) => None,
        Host::Ipv4(_) | Host::Ipv6(_) => Some(plain),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn old_file(url: &str) -> String {
        format!(
            "# My shop\r\nname = 'Tea'\r\ncurrency = 'EUR'\r\nnetwork = 'regtest'\r\npublic_url  = {url} # behind nginx\r\n\
             pages = '127.0.0.1:8000'\r\napi = '127.0.0.1:8001'\r\n\r\n[node]\r\nhost = 'btc'\r\nport = 1\r\n"
        )
    }

    fn migrated(folder: &Path) -> String {
        save(&Settings::read(folder).unwrap());
        fs::read_to_string(folder.join(SETTINGS_FILE)).unwrap()
    }

    #[test]
    fn an_invalid_address_becomes_the_one_that_it_means() {
        for (old, new) in [
            ("pay.example.org", "https://pay.example.org"),
            (" pay.example.org:8443/bitcoin/ ", "https://pay.example.org:8443/bitcoin"),
            ("htps://pay.example.org", "https://pay.example.org"),
            ("http:/pay.example.org", "http://pay.example.org"),
            ("localhost:9740", "http://localhost:9740"),
            ("192.168.1.5:9740", "http://192.168.1.5:9740"),
            ("tea.onion", "http://tea.onion"),
            ("https://ana:secret@example.org//a/?shop#top", "https://example.org/a"),
            ("https://example.org/büro+tee", "https://example.org/b%C3%BCro%2Btee"),
            ("my shop", "http://localhost:8000"),
            ("/pay", "http://localhost:8000"),
            ("", "http://localhost:8000"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join(SETTINGS_FILE), old_file(&format!("'{old}'"))).unwrap();
            let head =
                format!("version = 1\r\n# Before the upgrade, `public_url` was {old:?}.\r\n");
            let expected = head + &old_file(&format!("\"{new}\""));
            for _ in 0..2 {
                assert_eq!(Settings::read(folder.path()).unwrap().public_url, new);
                assert_eq!(migrated(folder.path()), expected);
            }
        }
    }

    #[test]
    #[cfg(unix)]
    fn a_valid_file_gains_only_its_version_and_stays_secret_and_linked() {
        use std::os::unix::fs::{PermissionsExt as _, symlink};
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("linked.toml");
        let old = old_file("'HTTP://Example.org/'");
        fs::write(&target, &old).unwrap();
        fs::set_permissions(&target, fs::Permissions::from_mode(0o600)).unwrap();
        symlink(&target, folder.path().join(SETTINGS_FILE)).unwrap();
        migrated(folder.path());
        assert_eq!(fs::read_to_string(&target).unwrap(), format!("version = 1\r\n{old}"));
        assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
