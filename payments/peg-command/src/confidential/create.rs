//! `warpline confidential create`.

use alloy_primitives::{Address, B256, FixedBytes, U256};
use alloy_sol_types::{SolCall as _, SolValue as _};
use anyhow::Context as _;
use clap::Args;
use warpline_coin::issued::IssuedMoney::allowCall;
use warpline_contracts::CONFIDENTIAL_MONEY;

use super::{
    money::Money,
    wallet::{connect, explain},
};
use crate::{account::AccountArgs, pay::destination::account, progress::succeed};

#[derive(Args, Debug)]
pub struct CreateArgs {
    /// The address of the issued money.
    #[arg(value_parser = account)]
    token: Address,
    /// What `warpline confidential auditor-key` has printed. Nobody can replace it later.
    #[arg(long, value_name = "PUBLIC_KEY")]
    auditor: String,
    /// The most that the pool holds.
    #[arg(long, value_name = "AMOUNT")]
    cap: String,
    /// By how much withdrawals may exceed deposits in a day.
    #[arg(long, value_name = "AMOUNT")]
    daily_limit: String,
    #[command(flatten)]
    issuer: AccountArgs,
}

pub(super) fn create(args: &CreateArgs) -> anyhow::Result<Address> {
    // An error of clap would repeat a secret key.
    let auditor: FixedBytes<96> = args.auditor.trim().parse().ok().context(
        "--auditor: expected the 192 hexadecimal digits that `auditor-key` prints, not its file",
    )?;
    let (key, node) = connect(&args.issuer)?;
    let money = Money::of(&node, args.token)?;
    let (cap, limit) = (
        money.read(&args.cap).context("--cap")?,
        money.read(&args.daily_limit).context("--daily-limit")?,
    );
    let arguments =
        (args.token, [0, 32, 64].map(|at| B256::from_slice(&auditor[at..at + 32])), cap, limit)
            .abi_encode_params();
    let (sent, pool) = node
        .create(&key, [&CONFIDENTIAL_MONEY.bytecode[..], &arguments].concat().into())
        .map_err(explain)?;
    succeed(&node, sent)?;
    let allowed = node
        .send(&key, args.token, U256::ZERO, allowCall { account: pool }.abi_encode().into())
        .map_err(explain);
    allowed
        .and_then(|sent| succeed(&node, sent))
        .with_context(|| format!("the pool {pool} exists, but the token must still `allow` it"))?;
    Ok(pool)
}
