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
const PASSWORD_VARIABLE: &str = "WARPLINE_PASSWORD_FILE";
/// The same for the password that `peg key` sets.
const NEW_PASSWORD_VARIABLE: &str = "WARPLINE_NEW_PASSWORD_FILE";

/// A password. It has no `Debug`, so that no log shows it.
pub(super) struct Password {
    pub(super) text: String,
    /// The file that it came from.
    file: Option<PathBuf>,
}

impl Password {
    /// The password that opens the file `key`.
    pub(super) fn of(key: &Path) -> anyhow::Result<Self> {
        let from_terminal =
            || Self::from_terminal(&format!("Password of {}: ", key.display()), PASSWORD_VARIABLE);
        Self::from_variable(PASSWORD_VARIABLE, key)?.map_or_else(from_terminal, Ok)
    }

    /// The password that the file `key` gets. `is_first` says that it has none yet.
    pub(super) fn new_for(key: &Path, is_first: bool) -> anyhow::Result<Self> {
        let variable = if is_first && path_from_env(NEW_PASSWORD_VARIABLE).is_none() {
            PASSWORD_VARIABLE
        } else {
            NEW_PASSWORD_VARIABLE
        };
        if let Some(password) = Self::from_variable(variable, key)? {
            return password.validate_new();
        }
        let prompt = format!("New password of {}: ", key.display());
        let password = Self::from_terminal(&prompt, variable)?.validate_new()?;
        let again = Self::from_terminal("Repeat it: ", variable)?;
        ensure!(again.text == password.text, "the two passwords differ");
        Ok(password)
    }

    /// The forms that other programs may have used: geth takes a password as it is, foundry trims
    /// trailing whitespace, and ethers applies NFKC.
    pub(super) fn variants(&self) -> Vec<String> {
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
    fn validate_new(self) -> anyhow::Result<Self> {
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

    fn from_variable(variable: &str, key: &Path) -> anyhow::Result<Option<Self>> {
        let Some(mut file) = path_from_env(variable) else { return Ok(None) };
        // The error omits the variable's value, which may be the password by mistake.
        let found = file.metadata();
        let found = found.with_context(|| format!("{variable} must name a file or a folder"))?;
        if found.is_dir() {
            let mut name = key.file_name().unwrap_or_default().to_owned();
            name.push(".password");
            file.push(name);
        }
        let context = || format!("{variable}: {}", file.display());
        let text = FileLimit::KEY.read_text(&file).with_context(context)?;
        let (line, rest) = text.split_once(['\r', '\n']).unwrap_or((&text, ""));
        ensure!(
            rest.trim().is_empty(),
            "{}: expected one line. For several keys, name a folder with a file NAME.password for \
             each key file NAME",
            context()
        );
        Ok(Some(Self { text: line.to_owned(), file: Some(file) }))
    }

    fn from_terminal(prompt: &str, variable: &str) -> anyhow::Result<Self> {
        ensure!(
            io::stdin().is_terminal(),
            "there is no terminal to ask for the password: set {variable} to a file that contains it"
        );
        let text = rpassword::prompt_password(prompt).context("cannot read the password")?;
        Ok(Self { text, file: None })
    }
}

fn path_from_env(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|it| !it.is_empty()).map(PathBuf::from)
}
