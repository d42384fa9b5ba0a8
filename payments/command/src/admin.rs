//! Administrative requests that need the database or the Lightning node of a shop or a
//! [hub](warpline_hub::Hub).
//!
//! A running server locks its database, so the command sends the request to it. Otherwise, the
//! command opens the database itself.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, bail, ensure};
use axum::{
    Json, Router,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::spawn_blocking};
use warpline_lightning::{LightningNode, StopOnDrop};
use warpline_till::{Confirmation, InvoiceId, Role, UserError, Users, open_store, store::Store};

use crate::{
    backup::BackupRequest,
    blocks,
    client::{ApiError, call},
    config::{ApiCredentials, Settings},
    loss,
};

/// The beginning of the name of a file for [`AdminRequest::Copy`].
pub(crate) const BACKUP_TEMP_PREFIX: &str = ".backup-";
const ROUTE: &str = "/commands/errand";
/// The error code of a failed request.
const FAILED_CODE: &str = "errand-failed";

/// A request of a command.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AdminRequest {
    /// Copies the database, without the state of Lightning channels, into the file with this name
    /// in the shop's folder.
    Copy(String),
    /// Raises the derivation index of the next bitcoin address to at least this value, and returns
    /// the resulting index.
    NextAddress(u32),
    /// Returns a [`Reserve`].
    Reserve,
    /// Records that a backup is complete.
    BackedUp,
    Backup(BackupRequest),
    User(UserRequest),
    /// Confirms keys, users or payments, and returns what [still waits](warpline_till::Unconfirmed).
    Confirm(Confirmation),
}

/// A request of `till user`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum UserRequest {
    /// Returns the names with their roles.
    List,
    /// Returns the secret of the invitation, and the role.
    Invite(String, Option<Role>),
    Remove(String),
}

impl UserRequest {
    async fn run(self, users: Users) -> anyhow::Result<Value> {
        const AUDIT_ACTOR: &str = "till user";
        Ok(match self {
            Self::List => json!(users.list().await?),
            Self::Invite(name, role) => match users.invite(&name, role, AUDIT_ACTOR).await {
                Err(error @ UserError::Unknown(_)) => {
                    bail!("{error}: `--list` shows the names, and `--role` adds a user")
                }
                invited => json!(invited?),
            },
            Self::Remove(name) => json!(users.remove(&name, AUDIT_ACTOR).await?),
        })
    }
}

/// The anchor reserve, which pays for the fee bumps of force closes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reserve {
    pub(crate) address: String,
    /// The on-chain balance of the node, including unconfirmed outputs.
    pub(crate) sat: u64,
    pub(crate) channels: u64,
}

/// Gives the Lightning node, if it runs.
pub(crate) type NodeGetter = Arc<dyn Fn() -> Option<LightningNode> + Send + Sync>;

/// Executes requests on an open database.
pub(crate) struct AdminHandler {
    pub(crate) directory: PathBuf,
    pub(crate) settings: Settings,
    pub(crate) store: Store,
    pub(crate) node: NodeGetter,
}

impl AdminHandler {
    /// The HTTP route for these requests. It accepts only the key in `access`.
    pub(crate) fn route(self, access: &ApiCredentials) -> Router {
        let admin = Arc::new(self);
        let access = access.clone();
        let answer = move |headers: HeaderMap, body: String| async move {
            if !access.authorizes(&headers) {
                return Err((
                    StatusCode::FORBIDDEN,
                    Json(json!({ "message": "only the commands can do this" })),
                ));
            }
            let done = async { admin.run(serde_json::from_str(&body)?).await }.await;
            done.map(Json).map_err(|error| {
                (
                    StatusCode::BAD_REQUEST,
                    Json(json!({ "code": FAILED_CODE, "message": format!("{error:#}") })),
                )
            })
        };
        Router::new().route(&format!("/api/v1{ROUTE}"), post(answer))
    }

    /// Serves the route on a port of its own until the program ends, for a hub.
    pub(crate) async fn serve(self) -> anyhow::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context(
            "the hub's admin API cannot listen at 127.0.0.1:0: check the loopback interface",
        )?;
        let url = format!("http://{}", listener.local_addr()?);
        let access = ApiCredentials { url, key: InvoiceId::random().to_string() };
        access.write(&self.directory)?;
        tokio::spawn(axum::serve(listener, self.route(&access)).into_future());
        Ok(())
    }

    async fn run(&self, request: AdminRequest) -> anyhow::Result<Value> {
        let Self { directory, settings, store, node } = self;
        match request {
            AdminRequest::Copy(name) => {
                ensure!(
                    name.starts_with(BACKUP_TEMP_PREFIX) && !name.contains(['/', '\\']),
                    "this is no copy"
                );
                let (store, path) = (store.clone(), directory.join(name));
                spawn_blocking(move || store.copy_records(&path)).await??;
                Ok(Value::Null)
            }
            AdminRequest::NextAddress(index) => Ok(store.skip_to(index, 0).await?.address.into()),
            AdminRequest::BackedUp => Ok(json!(store.note_backup().await?)),
            AdminRequest::Backup(request) => request.run(self).await,
            AdminRequest::User(request) => request.run(Users::of(store.clone())).await,
            AdminRequest::Confirm(confirmation) => {
                store.confirm(confirmation, "till confirm").await?;
                Ok(json!(store.unconfirmed().await?))
            }
            AdminRequest::Reserve => {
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

/// Sends the request to the running shop or hub, or else executes it locally. In that case, `start`
/// starts the Lightning node.
pub(crate) async fn run(
    directory: &Path,
    request: AdminRequest,
    start: impl AsyncFnOnce(&Settings, Store) -> anyhow::Result<Option<LightningNode>>,
) -> anyhow::Result<Value> {
    let settings = Settings::read(directory)?;
    if let Ok(access) = ApiCredentials::read(directory) {
        let body = serde_json::to_value(&request)?;
        let is_failure = |refusal: &ApiError| refusal.code == FAILED_CODE;
        match spawn_blocking(move || call(&access, ROUTE, Some(&body))).await? {
            Ok(answer) => return Ok(answer),
            Err(error) if error.downcast_ref().is_some_and(is_failure) => return Err(error),
            // No server has taken the request: the credentials in `api.json` are left over from an earlier run.
            Err(_) => {}
        }
    }
    let store = open_store(directory)?;
    let node = start(&settings, store.clone()).await?;
    let _stop = node.clone().map(StopOnDrop);
    // Close the database afterwards, because the command may open it again at once. That is not
    // possible with a Lightning node, which keeps the database open.
    let to_close = node.is_none().then(|| store.clone());
    let node = Arc::new(move || node.clone());
    let answer =
        AdminHandler { directory: directory.to_owned(), settings, store, node }.run(request).await;
    if let Some(store) = to_close {
        store.close().await;
    }
    answer
}

/// As [`run`], for a request that needs no Lightning node.
pub(crate) async fn with_records(directory: &Path, request: AdminRequest) -> anyhow::Result<Value> {
    run(directory, request, async |_, _| Ok(None)).await
}
