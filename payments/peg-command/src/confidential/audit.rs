//! `warpline confidential audit`: the auditor's report.

use std::{collections::BTreeMap, io, path::PathBuf};

use alloy_primitives::Address;
use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::json;
use warpline_coin::{
    ChainNode,
    confidential::{
        Contract::{self, ContractEvents as Event},
        Party, ViewKey, bytes_of, parse_view_key,
    },
    issued::IssuedMoney,
};
use warpline_limits::FileLimit;

use super::money::open_pool;
use crate::{advice::note, pay::destination::account, progress::warn_if_syncing};

/// The most blocks in one question.
const MAX_BLOCKS: u16 = 2_000;
const ADVICE: &str =
    "Use a node with all logs. If this one has them, tell the issuer to freeze the pool";

#[derive(Args, Debug)]
pub struct AuditArgs {
    /// The auditor's key, from `warpline confidential auditor-key`.
    #[arg(value_name = "FILE")]
    key: PathBuf,
    /// The address of the pool.
    #[arg(long, env = "WARPLINE_POOL", value_name = "ADDRESS", value_parser = account)]
    pool: Address,
    /// The JSON-RPC of a node with all logs.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8545")]
    rpc: String,
    /// The last block of the report [default: the newest final one].
    #[arg(long, value_name = "NUMBER")]
    block: Option<u64>,
    /// Print each deposit, payment and withdrawal, and not the balances.
    #[arg(long)]
    payments: bool,
}

/// The name of a movement, its sender and its receiver within the pool, and its amount.
type Movement = (&'static str, [Option<Address>; 2], u64);

/// Applies an event. A forged proof shows as an unreadable amount or as an overdraft.
fn apply(
    balances: &mut BTreeMap<Address, u64>,
    key: &ViewKey,
    event: Event,
) -> anyhow::Result<Option<Movement>> {
    let movement @ (_, [from, to], units) = match event {
        Event::Deposited(it) => ("deposit", [None, Some(it.owner)], it.amount.to()),
        Event::Withdrawn(it) => ("withdrawal", [Some(it.owner), None], it.amount.to()),
        Event::Paid(it) => (
            "payment",
            [Some(it.from), Some(it.to)],
            key.amount(&bytes_of(&it.amount), Party::Auditor)
                .context("its amount cannot be decrypted")?,
        ),
        Event::Registered(it) => {
            balances.entry(it.owner).or_default();
            return Ok(None);
        }
        Event::LimitsChanged(_) => return Ok(None),
    };
    if let Some(from) = from {
        let balance = balances.entry(from).or_default();
        *balance = balance
            .checked_sub(units)
            .with_context(|| format!("{from} spends more than it has"))?;
    }
    if let Some(to) = to {
        *balances.entry(to).or_default() += units;
    }
    Ok(Some(movement))
}

pub(super) fn audit(args: &AuditArgs) -> anyhow::Result<()> {
    let name = args.key.display().to_string();
    ensure!(
        parse_view_key(&name).is_err(),
        "expected the name of a file, but found a key: save it in a file"
    );
    let key = parse_view_key(&FileLimit::KEY.read_text(&args.key).context(name.clone())?)
        .map_err(|it| anyhow::anyhow!("{name}: {it}"))?;
    let node = ChainNode::new(&args.rpc);
    let (pool, money) = open_pool(&node, args.pool)?;
    ensure!(pool.auditor == key.public(), "{name} is not the key of this pool's auditor");
    warn_if_syncing(&node);
    let last = args
        .block
        .map_or_else(|| node.newest().map(Some), |it| node.block(it))?
        .context("the chain does not have this block yet")?;
    let (end, mut balances, mut table) =
        (last.number.to::<u64>(), BTreeMap::new(), csv::Writer::from_writer(io::stdout()));
    let total: u64 = node
        .view(pool.address, &Contract::totalCall {}, last.hash)
        .context("the node has no state of the pool at this block")?
        .to();
    let tokens: u64 = node
        .view(pool.token, &IssuedMoney::accountOfCall { owner: pool.address }, last.hash)?
        .balance
        .saturating_to();
    table.write_record(if args.payments {
        &["block", "transaction", "event", "from", "to", "amount"][..]
    } else {
        &["account", "balance"]
    })?;
    for start in (0..=end).step_by(MAX_BLOCKS.into()) {
        for log in
            node.logs(pool.address, &json!([]), start..=end.min(start + u64::from(MAX_BLOCKS) - 1))?
        {
            let moved = apply(&mut balances, &key, log.decode_as()?).map_err(|it| {
                anyhow::anyhow!("the transaction {}: {it}. {ADVICE}", log.transaction_hash)
            })?;
            if let Some((event, parties, units)) = moved.filter(|_| args.payments) {
                let [from, to] = parties.map(|it| it.map(|it| it.to_string()).unwrap_or_default());
                table.write_record([
                    log.block_number.to_string(),
                    log.transaction_hash.to_string(),
                    event.to_owned(),
                    from,
                    to,
                    money.number(units),
                ])?;
            }
        }
    }
    for (account, units) in balances.iter().filter(|_| !args.payments) {
        table.write_record([account.to_string(), money.number(*units)])?;
    }
    table.flush()?;
    let sum: u64 = balances.values().sum();
    let summary = format!(
        "after block {end}, the balances add up to {}, and the pool holds {}",
        money.show(sum),
        money.show(tokens)
    );
    ensure!(sum == total && total <= tokens, "{summary}. {ADVICE}");
    note(if total < tokens {
        summary + ". The rest came by plain transfers, and belongs to nobody"
    } else {
        summary
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{B256, aliases::U48};

    use super::*;

    #[test]
    fn an_overdraft_and_an_unreadable_amount_fail_the_audit() {
        let (owner, key) = (Address::repeat_byte(1), ViewKey::new(&[1; 64]));
        let error = |event| apply(&mut [(owner, 5)].into(), &key, event).unwrap_err().to_string();
        assert!(
            error(Event::Withdrawn(Contract::Withdrawn { owner, amount: U48::from(6) }))
                .contains("more than it has")
        );
        assert!(
            error(Event::Paid(Contract::Paid {
                from: owner,
                to: owner,
                tag: B256::ZERO,
                amount: [key.public().into(); 8]
            }))
            .contains("decrypted")
        );
    }
}
