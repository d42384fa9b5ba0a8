//! The backups in one folder: `shop.zip` is the newest, and each earlier one is `shop.zip.TIME`.
//!
//! # Invariants
//!
//! 1. Only a backup of the same seed phrase gives up its name, and it gets its second name first. So a kill or a full
//!    disk loses no backup.
//! 2. A database removes only the backups that it has written. An empty, restored or rolled-back database lacks
//!    records of the others, so those stay.
//! 3. Nothing is removed before the new backup is durable, and has been read back.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind, Seek as _},
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context as _, bail, ensure};
use bip39::Mnemonic;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use warpline_format::disk::{Access, Replacement, remove_leftovers, sync_folder};

use super::{
    archive::{self, Archive, Kind, Manifest, OpenError},
    folder_of,
};

const TIME_FORMAT: &str = "%Y-%m-%dT%H%M%SZ";
/// The number of the newest earlier backups that stay.
const KEPT_NEWEST: usize = 2;
/// The first backup stays of each of the last 7 days, 4 weeks and 6 months. Only periods with a backup count, so a
/// pause or a wrong clock removes no more than a usual night.
const KEPT_PERIODS: [(&str, usize); 3] = [("%Y-%m-%d", 7), ("%G-%V", 4), ("%Y-%m", 6)];

/// The backups of one seed phrase under one name.
pub(super) struct Generations<'a> {
    newest: &'a Path,
    words: &'a Mnemonic,
}

/// The backup that has the newest's name before a new one is added.
pub(super) struct Previous {
    /// Its time in Unix seconds.
    time: u64,
}

impl<'a> Generations<'a> {
    pub(super) const fn new(newest: &'a Path, words: &'a Mnemonic) -> Self {
        Self { newest, words }
    }

    /// Fails unless the newest's name is free, or has a backup of this seed phrase.
    pub(super) fn check_replaceable(&self) -> anyhow::Result<Option<Previous>> {
        let shown = self.newest.display();
        let metadata = match self.newest.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            metadata => metadata.with_context(|| format!("cannot read {shown}"))?,
        };
        // A failed copy leaves an empty file, which has nothing to lose.
        if metadata.is_file() && metadata.len() == 0 {
            return Ok(None);
        }
        let time = match Archive::open(self.newest, self.words) {
            Ok(archive) => archive.manifest.time,
            // Damage must not stop all later backups. The file stays, because parts of it may be readable.
            Err(OpenError::Damaged(_)) => {
                metadata.modified()?.duration_since(SystemTime::UNIX_EPOCH)?.as_secs()
            }
            Err(OpenError::OtherWords) => bail!(
                "{shown} is the backup of a shop with another seed phrase, and may be the only way to its money. \
                 Restore it, move it away, or choose another name"
            ),
            Err(OpenError::Unknown(_)) => {
                bail!("{shown} exists, and is no backup of this shop: choose another name")
            }
            Err(OpenError::Unreadable(error)) => bail!("cannot read {shown}: {error}"),
            Err(OpenError::Newer(error)) => bail!(error),
        };
        Ok(Some(Previous { time }))
    }

    /// Adds the backup that `write` writes. Returns the new path of the previous one.
    pub(super) fn add(
        &self,
        previous: Option<Previous>,
        write: impl FnOnce(&mut File) -> anyhow::Result<()>,
    ) -> anyhow::Result<Option<PathBuf>> {
        let (new, written) = write_replacement(self.newest, write)?;
        Archive::open_encrypted(self.newest, written, self.words)?
            .verify()
            .context("the written file is damaged")?;
        let kept = previous.map(|previous| self.keep_newest(previous.time)).transpose()?;
        commit(new, self.newest)?;
        Ok(kept)
    }

    /// Gives the newest backup its name as an earlier one.
    fn keep_newest(&self, time: u64) -> anyhow::Result<PathBuf> {
        let time = utc(time).strftime(TIME_FORMAT).to_string();
        let mut path = self.newest.with_added_extension(&time);
        for number in 2_u32.. {
            if path.symlink_metadata().is_err() {
                break;
            }
            path = self.newest.with_added_extension(format!("{time}-{number}"));
        }
        // With a link, the newest's name is never missing. FAT and some network file systems have no links.
        if fs::hard_link(self.newest, &path).is_err() {
            fs::rename(self.newest, &path)?;
        }
        sync_folder(self.folder())?;
        Ok(path)
    }

    /// The plain backups of this seed phrase in the folder, under any name.
    pub(super) fn plain_backups(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = self.files()?;
        files.retain(|path| {
            let is_plain = Kind::of(path).is_ok_and(|kind| kind == Kind::Plain);
            is_plain && Archive::open(path, self.words).is_ok()
        });
        Ok(files)
    }

    /// Replaces a plain backup by the encryption of the same bytes.
    pub(super) fn encrypt_in_place(&self, path: &Path) -> anyhow::Result<()> {
        let copy = |to: &mut dyn io::Write| Ok(io::copy(&mut File::open(path)?, to).map(drop)?);
        let (new, written) =
            write_replacement(path, |file| archive::encrypt(file, self.words, copy))?;
        // Decryption authenticates each byte.
        let length = io::copy(&mut archive::decrypt(written, self.words)?, &mut io::sink())?;
        ensure!(length == path.metadata()?.len(), "the written file is damaged");
        Ok(commit(new, path)?)
    }

    /// The newest and the earlier backups that the seed phrase opens.
    pub(super) fn list(&self) -> io::Result<Vec<(PathBuf, Manifest)>> {
        let is_generation = |path: &PathBuf| newest_of(path).file_name() == self.newest.file_name();
        let open = |path: PathBuf| {
            let manifest = Archive::open(&path, self.words).ok()?.manifest;
            Some((path, manifest))
        };
        Ok(self.files()?.into_iter().filter(is_generation).filter_map(open).collect())
    }

    /// Removes the surplus among the backups with `own_ids`, which has the oldest first. Returns the ids that have no
    /// file any more.
    pub(super) fn prune(&self, own_ids: &[String]) -> anyhow::Result<Vec<String>> {
        let mut own = Vec::new();
        for (path, manifest) in self.list()? {
            let position = own_ids.iter().position(|id| Some(id) == manifest.id.as_ref());
            if let Some(position) = position.filter(|_| path != self.newest) {
                own.push((position, manifest.time, path));
            }
        }
        // The database gives the order, because the clock can go back.
        own.sort();
        let kept = kept(&Vec::from_iter(own.iter().map(|&(_, time, _)| time)));
        let mut gone = BTreeSet::new();
        for (index, (position, _, path)) in own.iter().enumerate() {
            if !kept.contains(&index) {
                fs::remove_file(path)
                    .with_context(|| format!("cannot remove {}", path.display()))?;
                gone.insert(*position);
            }
        }
        // After a kill, one backup can have two files.
        gone.retain(|&position| kept.iter().all(|&index| own[index].0 != position));
        Ok(gone.into_iter().map(|position| own_ids[position].clone()).collect())
    }

    fn folder(&self) -> &Path {
        folder_of(self.newest)
    }

    /// The regular files of the folder, without symbolic links.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.folder())? {
            let entry = entry?;
            if entry.file_type().is_ok_and(|kind| kind.is_file()) {
                files.push(entry.path());
            }
        }
        Ok(files)
    }
}

/// Writes the next content of `path`, and returns it with a handle that reads it back. The caller has locked the folder.
fn write_replacement(
    path: &Path,
    write: impl FnOnce(&mut File) -> anyhow::Result<()>,
) -> anyhow::Result<(Replacement, File)> {
    let unfinished = unfinished(path);
    remove_leftovers(&unfinished)?;
    let mut new = Replacement::open(&unfinished, Access::Private)?;
    write(new.file())?;
    // A full disk must show before the previous backup gives up its name.
    new.file().sync_all()?;
    let mut written = new.file().try_clone()?;
    written.rewind()?;
    Ok((new, written))
}

/// Gives the result of [`write_replacement`] the name `path`.
fn commit(new: Replacement, path: &Path) -> io::Result<()> {
    let unfinished = unfinished(path);
    new.commit()?;
    // After a kill at this point, the next backup replaces the file.
    fs::rename(&unfinished, path).inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
    sync_folder(folder_of(path))
}

/// The name under which `path` is written. Leftovers of `shop.zip` itself would look like a person's copy
/// `.shop.zip.backup`, which must stay.
fn unfinished(path: &Path) -> PathBuf {
    path.with_added_extension("unfinished")
}

/// `shop.zip` for `shop.zip.TIME`, and any other path unchanged.
pub(super) fn newest_of(path: &Path) -> PathBuf {
    let extension = path.extension().and_then(|text| text.to_str()).unwrap_or_default();
    let (time, number) = extension.split_once("Z-").unwrap_or((extension, "1"));
    let time = format!("{}Z", time.trim_end_matches('Z'));
    let is_earlier = DateTime::strptime(TIME_FORMAT, time).is_ok() && number.parse::<u32>().is_ok();
    if is_earlier { path.with_extension("") } else { path.to_owned() }
}

fn utc(unix_s: u64) -> DateTime {
    let time = i64::try_from(unix_s).ok().and_then(|second| Timestamp::from_second(second).ok());
    TimeZone::UTC.to_datetime(time.unwrap_or_default())
}

/// The indexes of the earlier backups that stay. `times` are in the order of writing.
fn kept(times: &[u64]) -> BTreeSet<usize> {
    let mut kept = BTreeSet::from_iter(times.len().saturating_sub(KEPT_NEWEST)..times.len());
    for (format, count) in KEPT_PERIODS {
        let mut periods = BTreeSet::new();
        let mut firsts = Vec::new();
        for (index, &time) in times.iter().enumerate() {
            if periods.insert(utc(time).strftime(format).to_string()) {
                firsts.push(index);
            }
        }
        kept.extend(firsts.into_iter().rev().take(count));
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 24 * 3_600;
    const START: u64 = 1_800_000_000;

    /// Adds the backups one by one, and returns the times of those that stay.
    fn after(mut times: Vec<u64>, added: impl IntoIterator<Item = u64>) -> Vec<u64> {
        for time in added {
            times.push(time);
            times = kept(&times).into_iter().map(|index| times[index]).collect();
            assert!(times.len() <= 19, "{times:?}");
        }
        times
    }

    fn nightly(days: u64) -> Vec<u64> {
        after(Vec::new(), (0..days).map(|day| START + day * DAY_S))
    }

    #[test]
    fn nightly_backups_reach_back_a_week_three_weeks_and_five_months() {
        for days in 365..400 {
            let ages = nightly(days).into_iter().map(|time| days - 1 - (time - START) / DAY_S);
            let ages = Vec::from_iter(ages);
            assert!((0..7).all(|age| ages.contains(&age)), "{ages:?}");
            assert!(ages.iter().any(|age| (21..28).contains(age)), "{ages:?}");
            assert!((150..185).contains(&ages[0]), "{ages:?}");
        }
    }

    #[test]
    fn a_burst_or_a_wrong_clock_leaves_the_old_backups() {
        let good = nightly(365);
        for now in [START + 365 * DAY_S, START + 9_999 * DAY_S, 0] {
            let times = after(good.clone(), now..now + 1_000);
            let lost = good.iter().filter(|time| !times.contains(time)).count();
            assert!(lost <= KEPT_PERIODS.len(), "{now}: {times:?}");
        }
    }

    #[test]
    fn a_backup_removes_each_leftover_of_a_kill_and_no_copy() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shop.zip");
        let start = || write_replacement(&path, |_| Ok(())).unwrap().0;
        std::mem::forget(start());
        let copies = [".shop.zip.270105", ".shop.zip.Backup", "shop.zip.2027-01-05T030000Z"];
        let leftovers =
            [".shop.zip.unfinished.ab12cd", ".shop.zip.unfinished.123456", "shop.zip.unfinished"];
        for name in copies.iter().chain(&leftovers) {
            fs::write(folder.path().join(name), "").unwrap();
        }
        commit(start(), &path).unwrap();
        let found = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let expected = copies.iter().map(|name| folder.path().join(name)).chain([path.clone()]);
        assert_eq!(BTreeSet::from_iter(found), BTreeSet::from_iter(expected));
    }

    #[test]
    fn only_a_time_marks_an_earlier_backup() {
        for name in ["shop.zip.2027-01-05T030000Z", "shop.zip.2027-01-05T030000Z-12", "shop.zip"] {
            assert_eq!(newest_of(Path::new(name)), Path::new("shop.zip"));
        }
        for name in ["shop.zip.keep", "shop.zip.2027-01-05", "shop.zip.2027-01-05T030000Z-keep"] {
            assert_eq!(newest_of(Path::new(name)), Path::new(name));
        }
    }
}
