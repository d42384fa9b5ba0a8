//! The commands with which a stablecoin's issuer controls its [pool](warpline_coin::confidential::Pool): `deploy`
//! and `set-auditor`.

use std::path::PathBuf;

use alloy_primitives::{Address, B256, Bytes, FixedBytes, TxKind, U256, aliases::U48};
use alloy_sol_types::{SolCall as _, SolValue as _, sol};
use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::json;
use warpline_coin::{
    ChainNode, ChainNodeError,
    confidential::Contract,
    issued::IssuedMoney::{accountOfCall, allowCall},
    outbox::Call,
};
use warpline_contracts::CONFIDENTIAL_MONEY;
use warpline_primitives::Key;

use super::{
    money::{Denomination, open_pool, require_version_2},
    send::{connect, explain, transact},
};
use crate::{account::AccountArgs, advice::note, pay::destination::account, progress::Sent};

/// How many of the account's last transactions are searched for an equal pool.
const SEARCHED_NONCES: u64 = 200;

sol! {
    function issuer() returns (address);
}

#[derive(Args, Debug)]
pub struct DeployArgs {
    /// The address of the issued money.
    #[arg(value_parser = account)]
    token: Address,
    /// What `warpline confidential auditor-key` has printed.
    #[arg(long, value_name = "PUBLIC_KEY")]
    auditor: String,
    /// The most that the pool holds.
    #[arg(long, value_name = "AMOUNT")]
    cap: String,
    /// By how much withdrawals may exceed deposits in a day.
    #[arg(long, value_name = "AMOUNT")]
    daily_limit: String,
    /// Deploy although your account has deployed a pool with this token and auditor.
    #[arg(long)]
    again: bool,
    #[command(flatten)]
    account: AccountArgs,
}

#[derive(Args, Debug)]
pub struct AuditorArgs {
    /// What `warpline confidential auditor-key` has printed for the new auditor.
    #[arg(value_name = "PUBLIC_KEY")]
    auditor: String,
    /// The address of the pool.
    #[arg(long, env = "WARPLINE_POOL", value_name = "ADDRESS", value_parser = account)]
    pool: Address,
    /// The issuer's key. Without it, the command prints the call for a multisig.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// The JSON-RPC of a node of the chain.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8545")]
    rpc: String,
}

/// Parses the auditor's public key with its proof. clap does not parse this value, because its error would repeat a
/// secret key that was given by mistake.
fn parse_auditor(text: &str) -> anyhow::Result<[B256; 3]> {
    let bytes: FixedBytes<96> =
        text.trim().parse().ok().context(
            "expected the 192 hexadecimal digits that `auditor-key` prints, not its file",
        )?;
    Ok([0, 32, 64].map(|at| B256::from_slice(&bytes[at..at + 32])))
}

fn issuer_of(node: &ChainNode, token: Address) -> anyhow::Result<Address> {
    node.view(token, &issuerCall {}, node.latest()?.hash)
        .with_context(|| format!("cannot read the issuer of {token}"))
}

/// The newest pool of `deployer` with this token and auditor, and whether it is the account's last transaction. The
/// address of a contract follows from its creator's nonce, so the search needs no old blocks or states.
fn earlier_pool(
    node: &ChainNode,
    deployer: Address,
    token: Address,
    auditor: B256,
) -> anyhow::Result<Option<(Address, bool)>> {
    let next = node.transactions_of(deployer, "latest")?;
    let nonces = (next.saturating_sub(SEARCHED_NONCES)..next).rev();
    let addresses: Vec<_> = nonces.map(|nonce| deployer.create(nonce)).collect();
    let params = addresses.iter().map(|address| json!([address, "latest"]));
    let codes: Vec<Bytes> = node.ask_all("eth_getCode", params)?;
    let at = node.latest()?.hash;
    for (&pool, _) in addresses.iter().zip(codes).filter(|(_, code)| !code.is_empty()) {
        let terms = node.view(pool, &Contract::tokenCall {}, at).and_then(|pool_token| {
            node.view(pool, &Contract::versionCall {}, at)?;
            Ok((pool_token, node.view(pool, &Contract::auditorCall {}, at)?))
        });
        match terms {
            Ok(terms) if terms == (token, auditor) => {
                return Ok(Some((pool, pool == addresses[0])));
            }
            Err(error @ ChainNodeError::Connection { .. }) => return Err(error.into()),
            // Another contract, or a pool of version 1, whose issuer needs a new one.
            _ => {}
        }
    }
    Ok(None)
}

fn create_pool(node: &ChainNode, key: &Key, arguments: &[u8]) -> anyhow::Result<Address> {
    let code = [&CONFIDENTIAL_MONEY.bytecode[..], arguments].concat();
    let tx_hash =
        Sent::new(node, key, Call::new(TxKind::Create, U256::ZERO, code), explain)?.succeed()?;
    let receipt: serde_json::Value = node.ask("eth_getTransactionReceipt", json!([tx_hash]))?;
    serde_json::from_value(receipt["contractAddress"].clone()).with_context(|| {
        format!("the transaction {tx_hash} has created the pool, but its address is unknown")
    })
}

/// Returns the pool's address, and on further lines the calls that the issuer must still send.
pub(super) fn deploy(args: &DeployArgs) -> anyhow::Result<String> {
    let (token, auditor) = (args.token, parse_auditor(&args.auditor).context("--auditor")?);
    let (key, node, _) = connect(&args.account)?;
    let (money, issuer) = (Denomination::of(&node, token)?, issuer_of(&node, token)?);
    let limits = [
        money.parse(&args.cap).context("--cap")?,
        money.parse(&args.daily_limit).context("--daily-limit")?,
    ];
    let is_issuer = key.address == issuer;
    let earlier =
        if args.again { None } else { earlier_pool(&node, key.address, token, auditor[0])? };
    let pool = match earlier {
        None => {
            let arguments = (token, auditor, if is_issuer { limits } else { [0; 2] });
            create_pool(&node, &key, &arguments.abi_encode_params())?
        }
        // Two pools would split the users, who can pay only within one.
        Some((pool, is_last)) => {
            let at = node.latest()?.hash;
            let is_allowed = node.view(token, &accountOfCall { owner: pool }, at)?.isAllowed;
            let cap = node.view(pool, &Contract::capCall {}, at)?;
            let daily_limit = node.view(pool, &Contract::dailyLimitCall {}, at)?;
            let has_limits = !is_issuer || [cap.to::<u64>(), daily_limit.to()] == limits;
            let was_interrupted = is_last && !is_allowed && has_limits;
            ensure!(
                was_interrupted,
                "nothing was sent: your account has deployed the pool {pool} with this token and auditor. For a \
                 second pool, add --again"
            );
            note("your last transaction has created this pool, so the command continues with it");
            pool
        }
    };
    let allow = allowCall { account: pool };
    if is_issuer {
        transact(&node, &key, token, &allow).with_context(|| {
            format!(
                "the pool {pool} exists, but the token must still `allow` it: repeat the command"
            )
        })?;
        return Ok(pool.to_string());
    }
    let [cap, daily_limit] = limits.map(U48::from);
    let set_limits = Contract::setLimitsCall { cap, dailyLimit: daily_limit };
    let [allow, set_limits] = [allow.abi_encode(), set_limits.abi_encode()].map(Bytes::from);
    note(format_args!(
        "the pool takes no money until the issuer {issuer} sends `allow` and `setLimits`. The last two lines have their addresses and calldata"
    ));
    Ok(format!("{pool}\n{token} {allow}\n{pool} {set_limits}"))
}

pub(super) fn set_auditor(args: &AuditorArgs) -> anyhow::Result<String> {
    let call = Contract::setAuditorCall { keyAndProof: parse_auditor(&args.auditor)? };
    let (pool, _) = open_pool(&ChainNode::new(&args.rpc), args.pool)?;
    require_version_2(&pool)?;
    let current_auditor =
        pool.node.view(pool.address, &Contract::auditorCall {}, pool.node.latest()?.hash)?;
    ensure!(
        current_auditor != call.keyAndProof[0],
        "this is the present auditor's key: `auditor-key` makes a new one"
    );
    if let Some(key) = args.key.clone() {
        let (key, node, _) = connect(&AccountArgs { key, rpc: args.rpc.clone() })?;
        return Ok(format!(
            "replaced the auditor: {}",
            transact(&node, &key, pool.address, &call)?
        ));
    }
    let (issuer, input) = (issuer_of(&pool.node, pool.token)?, Bytes::from(call.abi_encode()));
    pool.node
        .estimate(&json!({ "from": issuer, "to": pool.address, "input": input }))
        .map_err(explain)?;
    note(format_args!(
        "nothing was sent: the issuer {issuer} must send this calldata to this address"
    ));
    Ok(format!("{} {input}", pool.address))
}
