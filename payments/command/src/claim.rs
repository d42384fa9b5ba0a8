//! `till claim`: claims vouchers from a shop's database, or from a copy of its file with claims.
//!
//! A running shop locks its database, so it claims on the command's behalf.
//!
//! The shop must claim its [vouchers](warpline_voucher::Vouchers) before the payer withdraws the
//! deposit. The paywall exports its [claims](warpline_voucher::Claims) to `claims.json`, so that
//! another machine can act as a watchtower.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use axum::{
    Json, Router,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use bip39::Mnemonic;
use clap::Args;
use serde_json::json;
use tokio::task::spawn_blocking;
use warpline_coin::ChainNode;
use warpline_money::Msat;
use warpline_till::{
    open_store,
    store::{self, Store},
};
use warpline_voucher::{Chain, Claimed, Claims, Vouchers};

use crate::{
    client::{ApiError, call},
    config::{ApiCredentials, write_secret},
    folder::{CLAIMS_FILE, SEED_PHRASE_FILE, check_versions},
    vouchers::{self, connect, show_funds},
};

/// How often `--watch` checks whether a payer has started to withdraw a deposit.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
const ROUTE: &str = "/commands/claim";

/// The arguments of `till claim`.
#[derive(Args, Debug)]
pub struct ClaimArgs {
    /// The claims, which the paywall writes every minute. `claims.json` in a shop's folder stands for all vouchers of
    /// that shop. The fees come from the account of the seed phrase in the file `words` in the same folder. It is made
    /// if there is none.
    #[arg(default_value = "till/claims.json", value_name = "FILE")]
    claims: PathBuf,
    /// A node of the chain.
    #[arg(long, value_name = "URL")]
    chain: String,
    /// Keep running, and claim only from payers who want their deposit back.
    #[arg(long)]
    watch: bool,
}

pub(crate) async fn run(args: ClaimArgs) -> anyhow::Result<()> {
    let directory = args.claims.parent().unwrap_or(Path::new(""));
    Claims::check_version(&args.claims)?;
    check_versions(directory)?;
    let is_shop = directory.join(store::FILE).exists();
    if (args.watch || !is_shop) && !directory.join(SEED_PHRASE_FILE).exists() {
        write_secret(
            &directory.join(SEED_PHRASE_FILE),
            &Mnemonic::generate(bip39::WordCount::Words12)?.to_string(),
        )?;
    }
    let chain = connect(ChainNode::new(&args.chain), directory).await.context("--chain")?;
    show_funds(chain.clone()).await?;
    if args.watch {
        loop {
            if let Err(error) = claim_file(&args, &chain).await {
                tracing::error!("{error:#}. This is tried again");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    if is_shop
        && args.claims.ends_with(CLAIMS_FILE)
        && let Some(claimed) = claim_shop(&args, directory, &chain).await?
    {
        show(&claimed);
        let (elsewhere, id) = (claimed.on_other_chains, chain.id());
        ensure!(
            elsewhere == Msat::ZERO,
            "vouchers over {elsewhere} are not for the chain {id}: name their node with --chain"
        );
        if claimed.transactions.is_empty() {
            anstream::println!("There is nothing to claim.");
        }
        return Ok(());
    }
    if claim_file(&args, &chain).await? == 0 {
        anstream::println!("There is nothing to claim in {}.", args.claims.display());
    }
    anstream::println!("The gate may have newer vouchers than this file.");
    Ok(())
}

/// Returns the number of transactions.
async fn claim_file(args: &ClaimArgs, chain: &Chain) -> anyhow::Result<usize> {
    let claims = Claims::read(&args.claims).with_context(|| args.claims.display().to_string())?;
    let send = if args.watch { Claims::send_before_withdrawals } else { Claims::send };
    let chain = chain.clone();
    let receipts = spawn_blocking(move || send(&claims, &chain)).await??;
    for receipt in &receipts {
        anstream::println!("claimed in the transaction {}", receipt.transaction_hash);
    }
    Ok(receipts.len())
}

/// Returns `None` if the database is unavailable. The caller then falls back to the file.
async fn claim_shop(
    args: &ClaimArgs,
    directory: &Path,
    chain: &Chain,
) -> anyhow::Result<Option<Claimed>> {
    let problem = if let Some(access) =
        ApiCredentials::read(directory).ok().filter(ApiCredentials::is_reachable)
    {
        let url = json!(args.chain);
        match spawn_blocking(move || call(&access, ROUTE, Some(&url))).await? {
            Err(error)
                if error.downcast_ref::<ApiError>().is_some_and(|it| it.code == "not-found") =>
            {
                "another command has opened the shop".to_owned()
            }
            answer => return Ok(Some(serde_json::from_value(answer?)?)),
        }
    } else {
        match open_store(directory) {
            Ok(store) => {
                let vouchers = vouchers::open(chain.clone(), directory, store).await?;
                return Ok(Some(vouchers.claim_all().await?));
            }
            Err(error) => error.to_string(),
        }
    };
    anstream::eprintln!("warning: claiming only the vouchers in {CLAIMS_FILE}: {problem}");
    Ok(None)
}

pub(crate) fn show(claimed: &Claimed) {
    for transaction in &claimed.transactions {
        anstream::println!("claimed in the transaction {transaction}");
    }
    if claimed.amount > Msat::ZERO {
        let receivers: Vec<_> = claimed.receivers.iter().map(ToString::to_string).collect();
        anstream::println!("Vouchers over {} went to {}.", claimed.amount, receivers.join(" and "));
    }
    for (token, units) in &claimed.issued {
        anstream::println!(
            "Vouchers over {units} of the smallest unit of {token} went to your account."
        );
    }
    if claimed.uncovered > Msat::ZERO {
        anstream::println!(
            "Vouchers over {} cannot be claimed: their deposits are gone.",
            claimed.uncovered
        );
    }
}

/// The running shop's side of the command.
pub(crate) struct ClaimHandler {
    pub(crate) directory: PathBuf,
    pub(crate) store: Store,
    pub(crate) node: Option<ChainNode>,
    /// The voucher store of the running paywall. Claims must go through it, because the stored
    /// vouchers may have only one writer.
    pub(crate) gate: Option<Vouchers>,
}

impl ClaimHandler {
    /// Only the CLI's own key may call this route, because the caller chooses the URL that the shop
    /// connects to.
    pub(crate) fn route(self, access: &ApiCredentials) -> Router {
        let claimer = Arc::new(self);
        let access = access.clone();
        let answer = move |headers: HeaderMap, body: String| async move {
            let refusal = |status, message: &str| (status, Json(json!({ "message": message })));
            if !access.authorizes(&headers) {
                return Err(refusal(StatusCode::FORBIDDEN, "only `till claim` can claim vouchers"));
            }
            let claimed = claimer.claim(&body).await.map(Json);
            claimed.map_err(|error| refusal(StatusCode::BAD_REQUEST, &format!("{error:#}")))
        };
        Router::new().route(&format!("/api/v1{ROUTE}"), post(answer))
    }

    async fn claim(&self, body: &str) -> anyhow::Result<Claimed> {
        let node = vouchers::node(&serde_json::from_str::<String>(body)?, self.node.as_ref());
        let chain = connect(node, &self.directory).await?;
        let found = chain.id();
        let vouchers = match &self.gate {
            Some(gate) => gate.clone(),
            None => vouchers::open(chain, &self.directory, self.store.clone()).await?,
        };
        let expected = vouchers.chain().id();
        ensure!(
            found == expected,
            "the gate is on the chain {expected}, but --chain has the chain {found}"
        );
        Ok(vouchers.claim_all().await?)
    }
}
