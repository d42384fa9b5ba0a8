//! `warpline confidential audit`: the report of the auditor of a [pool](warpline_coin::confidential::Pool).
//!
//! Each payment is also encrypted for the auditor's key, so the auditor can recompute all balances from the events.

use std::{collections::BTreeMap, io, path::PathBuf};

use alloy_primitives::{Address, B256};
use alloy_sol_types::SolEvent as _;
use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::json;
use warpline_coin::{
    ChainNode,
    confidential::{
        Contract::{self, ContractEvents as Event},
        Party, Pool, ViewKey, bytes_of,
    },
    issued::IssuedMoney,
};

use super::{money::open_pool, wallet::read_secret};
use crate::{
    advice::{note, warn},
    pay::destination::account,
    progress::warn_if_syncing,
};

/// The most blocks in one `eth_getLogs` request.
const MAX_BLOCKS: u16 = 2_000;
const MISMATCH_ADVICE: &str =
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
    /// The key of an earlier auditor of this pool. Can be repeated.
    #[arg(long, value_name = "FILE")]
    earlier: Vec<PathBuf>,
    /// Print `unknown` for the amounts and balances that need a missing key.
    #[arg(long)]
    partial: bool,
}

/// A deposit, a payment or a withdrawal. Parties outside the pool are `None`, and so is an amount whose decryption key
/// is missing.
struct Movement {
    event: &'static str,
    parties: [Option<Address>; 2],
    units: Option<u64>,
    /// The payer's reference, such as an invoice id; zero without one.
    tag: B256,
}

/// The balances, rebuilt from the pool's events. A balance is `None` if it needs a missing auditor's key.
struct Ledger {
    keys: Vec<ViewKey>,
    /// The public key for which the next payment is encrypted.
    auditor: B256,
    allows_unknown: bool,
    balances: BTreeMap<Address, Option<u64>>,
}

impl Ledger {
    fn open(args: &AuditArgs, pool: &Pool) -> anyhow::Result<Self> {
        let (node, latest) = (&pool.node, pool.node.latest()?);
        let mut auditors = Vec::new();
        for log in node.logs(
            pool.address,
            &json!([Contract::AuditorChanged::SIGNATURE_HASH]),
            0..=latest.number.to(),
        )? {
            if let Event::AuditorChanged(it) = log.decode()? {
                auditors.push(it.previous);
            }
        }
        auditors.push(node.view(pool.address, &Contract::auditorCall {}, latest.hash)?);
        let read = |file: &PathBuf| {
            let key = ViewKey::new(&read_secret(file)?.0);
            ensure!(
                auditors.contains(&key.public().into()),
                "{} is not the key of this pool's auditor",
                file.display()
            );
            Ok(key)
        };
        let keys =
            [&args.key].into_iter().chain(&args.earlier).map(read).collect::<Result<_, _>>()?;
        Ok(Self {
            keys,
            auditor: auditors[0],
            allows_unknown: args.partial,
            balances: BTreeMap::new(),
        })
    }

    fn decrypt(&self, amount: &[B256]) -> anyhow::Result<Option<u64>> {
        let Some(key) = self.keys.iter().find(|it| self.auditor == it.public()) else {
            ensure!(
                self.allows_unknown,
                "it needs the key of the auditor {}: add that file with --earlier, or add --partial",
                self.auditor
            );
            return Ok(None);
        };
        key.amount(&bytes_of(amount), Party::Auditor)
            .map(Some)
            .with_context(|| format!("its amount cannot be decrypted. {MISMATCH_ADVICE}"))
    }

    /// Applies an event. A forged proof shows as an unreadable amount, an overdraft, or a balance that changes in a key rotation.
    fn apply(&mut self, event: Event) -> anyhow::Result<Option<Movement>> {
        let (event, parties @ [from, to], units, tag) = match event {
            Event::Deposited(it) => {
                ("deposit", [None, Some(it.owner)], Some(it.amount.to()), B256::ZERO)
            }
            Event::Withdrawn(it) => {
                ("withdrawal", [Some(it.owner), None], Some(it.amount.to()), B256::ZERO)
            }
            Event::Paid(it) => {
                ("payment", [Some(it.from), Some(it.to)], self.decrypt(&it.amount)?, it.tag)
            }
            Event::Registered(it) => {
                self.balance(it.owner);
                return Ok(None);
            }
            Event::KeyReplaced(it) => {
                let (moved, balance) = (self.decrypt(&it.balance)?, self.balance(it.owner));
                ensure!(
                    moved.zip(*balance).is_none_or(|(new, old)| new == old),
                    "the new key of {} has another balance. {MISMATCH_ADVICE}",
                    it.owner
                );
                *balance = balance.or(moved);
                return Ok(None);
            }
            Event::AuditorChanged(it) => {
                self.auditor = it.next;
                return Ok(None);
            }
            Event::LimitsChanged(_) => return Ok(None),
        };
        if let Some(from) = from {
            let known = self.balance(from).zip(units);
            ensure!(
                known.is_none_or(|(balance, units)| units <= balance),
                "{from} spends more than it has. {MISMATCH_ADVICE}"
            );
            *self.balance(from) = known.map(|(balance, units)| balance - units);
        }
        if let Some(to) = to {
            *self.balance(to) = self.balance(to).zip(units).map(|(balance, units)| balance + units);
        }
        Ok(Some(Movement { event, parties, units, tag }))
    }

    fn balance(&mut self, owner: Address) -> &mut Option<u64> {
        self.balances.entry(owner).or_insert(Some(0))
    }
}

pub(super) fn audit(args: &AuditArgs) -> anyhow::Result<()> {
    let node = ChainNode::new(&args.rpc);
    warn_if_syncing(&node);
    let (pool, money) = open_pool(&node, args.pool)?;
    let mut ledger = Ledger::open(args, &pool)?;
    let number = |units: Option<u64>| {
        units.map_or_else(|| "unknown".to_owned(), |it| money.format_number(it))
    };
    let last = args
        .block
        .map_or_else(|| node.newest().map(Some), |it| node.block(it))?
        .context("the chain does not have this block yet")?;
    let (end, mut table) = (last.number.to::<u64>(), csv::Writer::from_writer(io::stdout()));
    let total: u64 = node
        .view(pool.address, &Contract::totalCall {}, last.hash)
        .context("the node has no state of the pool at this block")?
        .to();
    let tokens: u64 = node
        .view(pool.token, &IssuedMoney::accountOfCall { owner: pool.address }, last.hash)?
        .balance
        .saturating_to();
    table.write_record(if args.payments {
        &["block", "transaction", "event", "from", "to", "amount", "date", "tag"][..]
    } else {
        &["account", "balance"]
    })?;
    let mut block = last;
    for start in (0..=end).step_by(MAX_BLOCKS.into()) {
        for log in
            node.logs(pool.address, &json!([]), start..=end.min(start + u64::from(MAX_BLOCKS) - 1))?
        {
            let moved = ledger
                .apply(log.decode()?)
                .with_context(|| format!("the transaction {}", log.transaction_hash))?;
            if let Some(Movement { event, parties, units, tag }) = moved.filter(|_| args.payments) {
                if block.number != log.block_number {
                    block =
                        node.block(log.block_number.to())?.context("the node has lost a block")?;
                }
                let [from, to] = parties.map(|it| it.map(|it| it.to_string()).unwrap_or_default());
                table.write_record([
                    log.block_number.to_string(),
                    log.transaction_hash.to_string(),
                    event.to_owned(),
                    from,
                    to,
                    number(units),
                    jiff::Timestamp::from_second(block.timestamp.saturating_to())?.to_string(),
                    if tag.is_zero() { String::new() } else { tag.to_string() },
                ])?;
            }
        }
    }
    for (account, units) in ledger.balances.iter().filter(|_| !args.payments) {
        table.write_record([account.to_string(), number(*units)])?;
    }
    table.flush()?;
    let sum: u64 = ledger.balances.values().flatten().sum();
    let unknown = ledger.balances.values().filter(|it| it.is_none()).count();
    let summary = format!(
        "after block {end}, the balances add up to {}, and the pool holds {}",
        money.format(sum),
        money.format(tokens)
    );
    if unknown > 0 && sum <= total && total <= tokens {
        warn(format_args!(
            "{summary}. The sum lacks {unknown} unknown balances, so the audit is incomplete"
        ));
        return Ok(());
    }
    ensure!(sum == total && total <= tokens, "{summary}. {MISMATCH_ADVICE}");
    note(if total < tokens {
        summary + ". The rest came by plain transfers, and belongs to nobody"
    } else {
        summary
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use alloy_primitives::aliases::U48;

    use super::*;

    #[test]
    fn an_overdraft_and_an_unreadable_amount_fail_the_audit() {
        let (owner, key) = (Address::repeat_byte(1), ViewKey::new(&[1; 64]));
        let error = |event| {
            let (keys, balances) = (vec![ViewKey::new(&[1; 64])], [(owner, Some(5))].into());
            let mut ledger =
                Ledger { keys, balances, auditor: key.public().into(), allows_unknown: true };
            ledger.apply(event).err().unwrap().to_string()
        };
        let emptied = Contract::KeyReplaced { owner, key: B256::ZERO, balance: [B256::ZERO; 8] };
        assert!(error(Event::KeyReplaced(emptied)).contains("another balance"));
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
