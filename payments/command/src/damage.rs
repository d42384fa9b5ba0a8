//! Mails the owner if the database is corrupt. The usual alerts do not work then, because they are
//! stored in it.

use std::{fs, path::Path};

use warpline_till::store::{Store, StoreError};

use crate::config::Settings;

/// This file marks that the mail was sent. Without it, each restart by a service manager would send
/// another.
const MARKER_FILE: &str = "till.redb.damaged";

/// The error with which `program` exits after its database has failed. After corruption, any read
/// returns the cause.
pub(crate) fn failure(store: &Store, program: &str) -> anyhow::Error {
    store.read().err().filter(StoreError::is_damage).map_or_else(
        || anyhow::anyhow!("the database failed: see the log, and start the {program} again"),
        Into::into,
    )
}

/// Runs a server, and sends one mail if damage ends it.
pub(crate) async fn run_and_report(
    directory: &Path,
    server: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let ended = server.await;
    if let Err(error) = &ended {
        report(directory, error).await;
    }
    ended
}

async fn report(directory: &Path, error: &anyhow::Error) {
    let is_damage = error.chain().any(|it| it.downcast_ref().is_some_and(StoreError::is_damage));
    if !is_damage || directory.join(MARKER_FILE).exists() {
        return;
    }
    let (directory, text) =
        (directory.to_owned(), format!("The shop has stopped, and pays nobody.\n\n{error}\n"));
    let send = move || {
        let settings = Settings::read(&directory)?;
        let Some(mail) = settings.mail else { return Ok(()) };
        mail.read()?.send(&format!("{}: needs attention", settings.name), text.clone())?;
        anyhow::Ok(fs::write(directory.join(MARKER_FILE), text)?)
    };
    if let Ok(Err(error)) = tokio::task::spawn_blocking(send).await {
        tracing::error!(%error, "cannot tell the owner about the damage");
    }
}

/// The database has passed its check, so later damage gets a new mail.
pub(crate) fn clear_marker(directory: &Path) {
    // The file is usually absent.
    let _ = fs::remove_file(directory.join(MARKER_FILE));
}
