//! Output files. Commands write a temporary file beside the target and rename it at the end. An
//! interrupted command or a full disk therefore never destroys an older file. Pipes, devices and
//! standard output are written directly.

use std::{
    ffi::OsString,
    fs::{self, File, Metadata, OpenOptions},
    io::{self, BufWriter, Stdout, Write},
    path::{Path, PathBuf},
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::{Context as _, bail};
use serde::Serialize;

/// The destination of a command's result. A file appears only at [`finish`](Self::finish).
pub enum Output {
    Stdout(BufWriter<Stdout>),
    /// A device or a named pipe.
    Stream(BufWriter<File>),
    File(Unfinished),
}

impl Output {
    /// Opens `path`, or standard output if there is none.
    ///
    /// # Errors
    /// If `path` is not writable or is one of `sources`, the files that the command reads.
    pub fn open(path: Option<&Path>, sources: &[&Path]) -> anyhow::Result<Self> {
        let Some(path) = path else { return Ok(Self::stdout()) };
        for source in sources {
            ensure_other(path, source)?;
        }
        Self::at(path).with_context(|| format!("cannot write to {}", path.display()))
    }

    fn stdout() -> Self {
        Self::Stdout(BufWriter::new(io::stdout()))
    }

    fn at(path: &Path) -> io::Result<Self> {
        // Renaming would replace even a read-only file. Opening it, without truncation, checks the
        // permission.
        let found = match OpenOptions::new().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self::File(Unfinished::create(path)?));
            }
            opened => opened?,
        };
        let metadata = found.metadata()?;
        if is_stdout(&metadata) {
            return Ok(Self::stdout());
        }
        if !metadata.is_file() {
            return Ok(Self::Stream(BufWriter::new(found)));
        }
        // Keep a symbolic link and the permissions of its target.
        let file = Unfinished::create(&fs::canonicalize(path)?)?;
        file.writer.get_ref().set_permissions(metadata.permissions())?;
        Ok(Self::File(file))
    }

    /// Whether this is standard output. Commands then print no messages there.
    pub const fn is_stdout(&self) -> bool {
        matches!(self, Self::Stdout(_))
    }

    /// Writes buffered data and renames a temporary file to its target.
    pub fn finish(self) -> io::Result<()> {
        match self {
            Self::Stdout(mut writer) => writer.flush(),
            Self::Stream(mut writer) => writer.flush(),
            Self::File(file) => file.finish(),
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Stdout(writer) => writer.write(bytes),
            Self::Stream(writer) => writer.write(bytes),
            Self::File(file) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Stdout(writer) => writer.flush(),
            Self::Stream(writer) => writer.flush(),
            Self::File(file) => file.flush(),
        }
    }
}

/// Checks that writing to `path` does not replace `source`.
pub fn ensure_other(path: &Path, source: &Path) -> anyhow::Result<()> {
    if is_same_file(path, source) {
        bail!("{} is an input, so it cannot be the output: choose another name", path.display());
    }
    Ok(())
}

/// Whether both paths name the same file.
fn is_same_file(one: &Path, other: &Path) -> bool {
    match (fs::metadata(one), fs::metadata(other)) {
        (Ok(first), Ok(second)) if first.is_file() && second.is_file() => {
            same_file(&first, &second).unwrap_or_else(|| {
                let (one, other) = (fs::canonicalize(one), fs::canonicalize(other));
                one.is_ok_and(|one| other.is_ok_and(|other| one == other))
            })
        }
        _ => false,
    }
}

/// Whether both are the same file; `None` if the system cannot tell.
#[cfg(unix)]
fn same_file(one: &Metadata, other: &Metadata) -> Option<bool> {
    use std::os::unix::fs::MetadataExt as _;
    Some((one.dev(), one.ino()) == (other.dev(), other.ino()))
}

#[cfg(not(unix))]
fn same_file(_: &Metadata, _: &Metadata) -> Option<bool> {
    None
}

/// Whether this file is standard output: `/dev/stdout`, or the file to which the shell redirects
/// it. Two handles to the same file would overwrite each other's data.
#[cfg(unix)]
fn is_stdout(metadata: &Metadata) -> bool {
    use std::os::fd::AsFd as _;
    let stdout = io::stdout().as_fd().try_clone_to_owned().map(File::from);
    let stdout = stdout.and_then(|stdout| stdout.metadata());
    stdout.is_ok_and(|stdout| same_file(metadata, &stdout) == Some(true))
}

#[cfg(not(unix))]
fn is_stdout(_: &Metadata) -> bool {
    false
}

/// The destination of a result that a long command writes at its end, such as a report.
///
/// [`new`](Self::new) checks the path before the work begins. Until [`write`](Self::write), an
/// older file stays unchanged, and Ctrl-C leaves no temporary file behind.
pub enum Planned {
    File(PathBuf),
    /// A pipe, a device or standard output. It stays open, because closing a pipe signals its end
    /// to the reader.
    Stream(Output),
}

impl Planned {
    /// Checks that `path` can be written.
    pub fn new(path: &Path) -> anyhow::Result<Self> {
        Ok(match Output::open(Some(path), &[])? {
            Output::File(_) => Self::File(path.to_owned()),
            stream => Self::Stream(stream),
        })
    }

    /// Writes the whole result.
    pub fn write(self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut output = match self {
            Self::File(path) => Output::open(Some(&path), &[])?,
            Self::Stream(output) => output,
        };
        output.write_all(bytes)?;
        Ok(output.finish()?)
    }
}

/// Writes a file atomically.
pub fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = Unfinished::create(path)?;
    file.write_all(bytes)?;
    file.finish()
}

/// Writes a file that must not exist yet. Only its owner can read a secret one. On Windows,
/// each file inherits the access rights of its folder.
pub fn write_new(path: &Path, text: &str, is_secret: bool) -> anyhow::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    if is_secret {
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }
    let file = options.open(path);
    let mut file = file.with_context(|| format!("cannot create {}", path.display()))?;
    file.write_all(text.as_bytes())?;
    Ok(file.sync_all()?)
}

/// A temporary file beside its target. Dropping it without [`finish`](Self::finish) deletes it; a
/// killed process leaves it behind.
pub struct Unfinished {
    writer: BufWriter<File>,
    temporary: PathBuf,
    target: PathBuf,
    is_finished: bool,
}

impl Unfinished {
    pub fn create(target: &Path) -> io::Result<Self> {
        // The process id and the count make the name unique.
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let mut name = OsString::from(".");
        name.push(target.file_name().unwrap_or_default());
        name.push(format!(".{}-{}.tmp", process::id(), COUNT.fetch_add(1, Ordering::Relaxed)));
        let temporary = target.with_file_name(name);
        let writer = BufWriter::new(File::create(&temporary)?);
        Ok(Self { writer, temporary, target: target.to_owned(), is_finished: false })
    }

    /// Renames it to its target.
    pub fn finish(self) -> io::Result<()> {
        let target = self.target.clone();
        self.finish_as(&target)
    }

    /// Renames it to another target.
    pub fn finish_as(mut self, target: &Path) -> io::Result<()> {
        self.writer.flush()?;
        // Without this, the target could be empty after a power failure.
        self.writer.get_ref().sync_all()?;
        match fs::rename(&self.temporary, target) {
            // The target is a mount point, for example in a container. It can be written but not
            // replaced.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                fs::copy(&self.temporary, target)?;
            }
            renamed => {
                renamed?;
                self.is_finished = true;
            }
        }
        Ok(())
    }

    /// The path that it will have.
    pub fn target(&self) -> &Path {
        &self.target
    }
}

impl Write for Unfinished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if !self.is_finished {
            // An error here has no remedy.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Where the JSON of a command goes.
pub enum Target {
    /// Standard output, in place of the table.
    Stdout,
    File(Planned),
}

impl Target {
    /// Opens the target that `--json` names.
    pub fn open(path: Option<&Path>) -> anyhow::Result<Option<Self>> {
        match path {
            None => Ok(None),
            Some(path) if path == Path::new("-") => Ok(Some(Self::Stdout)),
            Some(path) => Ok(Some(Self::File(Planned::new(path)?))),
        }
    }

    /// The target, unless it is a file that would be replaced by a report on nothing.
    pub fn unless_empty(self, is_empty: bool) -> Option<Self> {
        (!is_empty || matches!(self, Self::Stdout)).then_some(self)
    }

    /// Writes the report.
    pub fn write(self, report: &impl Serialize) -> anyhow::Result<()> {
        let mut text = serde_json::to_vec_pretty(report)?;
        text.push(b'\n');
        match self {
            Self::Stdout => Ok(std::io::stdout().write_all(&text)?),
            Self::File(file) => file.write(&text),
        }
    }
}
