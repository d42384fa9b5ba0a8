//! What commands need from the database or the node of a shop or a hub, also while it runs.
//!
//! A running program has its database for itself, so it does the errand on the command's behalf.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, bail, ensure};
use axum::{
    Json, Router,
    http::{HeaderMap, StatusCode, header::AUTHORIZATION},
    routing::post,
};
use bitcoin::hashes::{Hash as _, sha256};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::spawn_blocking};
use warpline_lightning::{LightningNode, StopOnDrop};
use warpline_till::{InvoiceId, Role, UserError, Users, open_store, store::Store};

use crate::{
    blocks,
    client::{Refusal, call},
    config::{Access, Settings},
    loss,
};

/// The beginning of the name of a file for [`Errand::Copy`].
pub(crate) const COPY: &str = ".backup-";
const ROUTE: &str = "/commands/errand";
/// The code of an errand that has failed.
const REFUSED: &str = "errand-failed";

/// A request of a command.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Errand {
    /// Copies the records into the file with this name in the shop's folder.
    Copy(String),
    /// Lets the next address have at least this index, and returns its index.
    NextAddress(u32),
    /// Returns a [`Reserve`].
    Reserve,
    /// Records that a backup is complete.
    BackedUp,
    User(UserErrand),
}

/// A request of `till user`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum UserErrand {
    /// Returns the names with their roles.
    List,
    /// Returns the secret of the invitation, and the role.
    Invite(String, Option<Role>),
    Remove(String),
}

impl UserErrand {
    async fn run(self, users: Users) -> anyhow::Result<Value> {
        const BY: &str = "till user";
        Ok(match self {
            Self::List => json!(users.list().await?),
            Self::Invite(name, role) => match users.invite(&name, role, BY).await {
                Err(error @ UserError::Unknown(_)) => {
                    bail!("{error}: `--list` shows the names, and `--role` adds a user")
                }
                invited => json!(invited?),
            },
            Self::Remove(name) => json!(users.remove(&name, BY).await?),
        })
    }
}

/// The coins that pay the fees of closes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reserve {
    pub(crate) address: String,
    /// All coins of the node's wallet, also those without a block.
    pub(crate) sat: u64,
    pub(crate) channels: u64,
}

/// Gives the Lightning node, if it runs.
pub(crate) type NodeNow = Arc<dyn Fn() -> Option<LightningNode> + Send + Sync>;

/// Does errands with an open database.
pub(crate) struct Errands {
    pub(crate) directory: PathBuf,
    pub(crate) settings: Settings,
    pub(crate) store: Store,
    pub(crate) node: NodeNow,
}

impl Errands {
    /// The route of the commands. Only the key in `access` opens it.
    pub(crate) fn route(self, access: &Access) -> Router {
        let (errands, login) =
            (Arc::new(self), sha256::Hash::hash(format!("token {}", access.key).as_bytes()));
        let answer = move |headers: HeaderMap, body: String| async move {
            if headers.get(AUTHORIZATION).map(|it| sha256::Hash::hash(it.as_bytes())) != Some(login)
            {
                return Err((
                    StatusCode::FORBIDDEN,
                    Json(json!({ "message": "only the commands can do this" })),
                ));
            }
            let done = async { errands.run(serde_json::from_str(&body)?).await }.await;
            done.map(Json).map_err(|error| {
                (
                    StatusCode::BAD_REQUEST,
                    Json(json!({ "code": REFUSED, "message": format!("{error:#}") })),
                )
            })
        };
        Router::new().route(&format!("/api/v1{ROUTE}"), post(answer))
    }

    /// Serves the route on a port of its own until the program ends, for a hub.
    pub(crate) async fn serve(self) -> anyhow::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let access = Access { url, key: InvoiceId::random().to_string() };
        access.write(&self.directory)?;
        tokio::spawn(axum::serve(listener, self.route(&access)).into_future());
        Ok(())
    }

    async fn run(&self, errand: Errand) -> anyhow::Result<Value> {
        let Self { directory, settings, store, node } = self;
        match errand {
            Errand::Copy(name) => {
                ensure!(name.starts_with(COPY) && !name.contains(['/', '\\']), "this is no copy");
                let (store, path) = (store.clone(), directory.join(name));
                spawn_blocking(move || store.copy_records(&path)).await??;
                Ok(Value::Null)
            }
            Errand::NextAddress(index) => Ok(store.skip_to(index, 0).await?.address.into()),
            Errand::BackedUp => Ok(json!(store.note_backup().await?)),
            Errand::User(errand) => errand.run(Users::of(store.clone())).await,
            Errand::Reserve => {
                let node = node().context("the Lightning node does not run yet: see the log")?;
                let recovery = loss::recovery(settings, directory, store).await?;
                let reserve = spawn_blocking(move || {
                    blocks::sync(&node).context("cannot read the bitcoin network")?;
                    anyhow::Ok(Reserve {
                        address: recovery.reserve_address(node.ldk())?.to_string(),
                        sat: node.ldk().list_balances().total_onchain_balance_sats,
                        channels: node.ldk().list_channels().len() as u64,
                    })
                });
                Ok(serde_json::to_value(reserve.await??)?)
            }
        }
    }
}

/// Lets the running shop or hub do the errand, or opens its database. `start` starts its Lightning node.
pub(crate) async fn run(
    directory: &Path,
    errand: Errand,
    start: impl AsyncFnOnce(&Settings, Store) -> anyhow::Result<Option<LightningNode>>,
) -> anyhow::Result<Value> {
    let settings = Settings::read(directory)?;
    if let Ok(access) = Access::read(directory) {
        let body = serde_json::to_value(&errand)?;
        match spawn_blocking(move || call(&access, ROUTE, Some(&body))).await? {
            Ok(answer) => return Ok(answer),
            Err(error) => match error.downcast_ref::<Refusal>().map(|it| it.code.as_str()) {
                Some(REFUSED) => return Err(error),
                Some("not-found") => bail!("the running shop is an older release: stop it first"),
                // The file is that of an earlier run.
                _ => {}
            },
        }
    }
    let store = open_store(directory)?;
    let node = start(&settings, store.clone()).await?;
    let _stop = node.clone().map(StopOnDrop);
    // The command may open the file again at once. A Lightning node would keep it open.
    let to_close = node.is_none().then(|| store.clone());
    let node = Arc::new(move || node.clone());
    let answer =
        Errands { directory: directory.to_owned(), settings, store, node }.run(errand).await;
    if let Some(store) = to_close {
        store.close().await;
    }
    answer
}

/// The same for an errand that needs no Lightning node.
pub(crate) async fn with_records(directory: &Path, errand: Errand) -> anyhow::Result<Value> {
    run(directory, errand, async |_, _| Ok(None)).await
}
