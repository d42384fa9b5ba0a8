//! The passwords of key files. They come from a file that an environment variable names, or from the
//! terminal. No option takes one, because other users of the machine can read a command line.

use std::{
    env,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use unicode_normalization::{UnicodeNormalization as _, is_nfkc};
use warpline_limits::FileLimit;

/// Names a file with the password, or a folder with a file `NAME.password` for each key file `NAME`.
const PRESENT: &str = "WARPLINE_PASSWORD_FILE";
/// The same for the password that `peg key` sets.
const NEW: &str = "WARPLINE_NEW_PASSWORD_FILE";

/// A password. It has no `Debug`, so that no log shows it.
pub(super) struct Password {
    pub(super) text: String,
    /// The file that it came from.
    file: Option<PathBuf>,
}

impl Password {
    /// The password that opens the file `key`.
    pub(super) fn of(key: &Path) -> anyhow::Result<Self> {
        let typed = || Self::typed(&format!("Password of {}: ", key.display()), PRESENT);
        Self::named_by(PRESENT, key)?.map_or_else(typed, Ok)
    }

    /// The password that the file `key` gets. `is_first` says that it has none yet.
    pub(super) fn new_for(key: &Path, is_first: bool) -> anyhow::Result<Self> {
        let variable = if is_first && path_in(NEW).is_none() { PRESENT } else { NEW };
        if let Some(password) = Self::named_by(variable, key)? {
            return password.checked();
        }
        let prompt = format!("New password of {}: ", key.display());
        let password = Self::typed(&prompt, variable)?.checked()?;
        let again = Self::typed("Repeat it: ", variable)?;
        ensure!(again.text == password.text, "the two passwords differ");
        Ok(password)
    }

    /// What other programs make of this password: geth takes it as it is, foundry drops spaces at the
    /// end of a file, and ethers normalises it.
    pub(super) fn spellings(&self) -> Vec<String> {
        let text = &self.text;
        let mut all = vec![text.clone()];
        for other in [text.trim_end().to_owned(), text.nfkc().collect()] {
            if !all.contains(&other) {
                all.push(other);
            }
        }
        all
    }

    /// Names the password in an error.
    pub(super) fn origin(&self) -> String {
        let empty = if self.text.is_empty() { "empty " } else { "" };
        let place = self.file.as_ref().map(|file| format!(" in {}", file.display()));
        format!("the {empty}password{}", place.unwrap_or_default())
    }

    /// Refuses a new password that protects nothing, or with which another wallet could not open the file.
    fn checked(self) -> anyhow::Result<Self> {
        let (text, origin) = (&self.text, self.origin());
        ensure!(!text.is_empty(), "{origin} would protect nothing");
        ensure!(text.trim_end() == text, "{origin} ends with a space, which some wallets drop");
        ensure!(
            is_nfkc(text) && !text.contains(char::is_control),
            "{origin} has a character that wallets read in different ways, such as a tab, ² or a \
             separate accent: choose another password"
        );
        Ok(self)
    }

    fn named_by(variable: &str, key: &Path) -> anyhow::Result<Option<Self>> {
        let Some(mut file) = path_in(variable) else { return Ok(None) };
        // The usual error would print a password that stands in the variable by mistake.
        let found = file.metadata();
        let found = found.with_context(|| format!("{variable} must name a file or a folder"))?;
        if found.is_dir() {
            let mut name = key.file_name().unwrap_or_default().to_owned();
            name.push(".password");
            file.push(name);
        }
        let named = || format!("{variable}: {}", file.display());
        let text = FileLimit::KEY.read_text(&file).with_context(named)?;
        let (line, rest) = text.split_once(['\r', '\n']).unwrap_or((&text, ""));
        ensure!(
            rest.trim().is_empty(),
            "{}: expected one line. For several keys, name a folder with a file NAME.password for \
             each key file NAME",
            named()
        );
        Ok(Some(Self { text: line.to_owned(), file: Some(file) }))
    }

    fn typed(prompt: &str, variable: &str) -> anyhow::Result<Self> {
        ensure!(
            io::stdin().is_terminal(),
            "there is no terminal to ask for the password: set {variable} to a file that contains it"
        );
        let text = rpassword::prompt_password(prompt).context("cannot read the password")?;
        Ok(Self { text, file: None })
    }
}

fn path_in(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|it| !it.is_empty()).map(PathBuf::from)
}
