//! Everything before the measurement: contracts, funded accounts, and a larger state.

use std::{
    thread,
    time::{Duration, Instant},
};

use alloy_primitives::{U64, U256};
use anyhow::ensure;
use indicatif::ProgressBar;
use rayon::prelude::*;
use serde_json::json;
use warpline_workloads::{Funder, GAS_PER_ACCOUNT, Key, LoadKind, Payload, Terms};

use super::{
    args::{LoadArgs, Workload},
    peer::{LoadError, Peer},
};

/// Maximum time until a block contains the prepared transactions.
const PATIENCE: Duration = Duration::from_secs(120);
/// Time between two requests for a receipt.
const LOOK: Duration = Duration::from_millis(5);
/// Maximum gas of a transaction (EIP-7825).
const MAX_GAS: u64 = 1 << 24;
/// Maximum number of prepared transactions in a block. Pools limit what one account may have.
const MAX_TOGETHER: u64 = 128;
/// Nodes refuse transactions whose fee may exceed one ether.
const MAX_COST: u128 = 1_000_000_000_000_000_000;
/// Maximum wei for each account, so that the calculations fit 128 bits.
const MAX_SHARE: u128 = 100 * MAX_COST;
const GWEI: u128 = 1_000_000_000;

/// The prepared chain.
pub(super) struct Ground {
    pub(super) funder: Funder,
    pub(super) keys: Vec<Key>,
    pub(super) kind: LoadKind,
    pub(super) terms: Terms,
    /// The percentage of transactions to a new account.
    pub(super) new_holders: u8,
}

/// Deploys the contracts, funds the accounts, and adds the state of `--state`.
pub(super) fn prepare(
    peer: &Peer,
    args: &LoadArgs,
    progress: &ProgressBar,
) -> anyhow::Result<Ground> {
    let found = peer.ask::<U64>("eth_chainId", json!([]))?.to();
    let chain_id = args.chain_id.unwrap_or(found);
    ensure!(chain_id == found, LoadError::WrongChain { expected: chain_id, found });
    let address = args.key.address;
    let balance: U256 = peer.ask("eth_getBalance", json!([address, "latest"]))?;
    let nonce = peer.ask::<U64>("eth_getTransactionCount", json!([address, "latest"]))?.to();

    // Half of the balance stays for the fees of the preparation.
    let share = balance / U256::from(2 * u64::from(args.accounts));
    let share = share.min(U256::from(MAX_SHARE)).to::<u128>();
    let mut funder = Funder::new(args.key, nonce);
    let kind = match args.workload {
        Workload::Erc20 => LoadKind::Tokens(funder.token()),
        Workload::Transfers => LoadKind::Ether,
    };
    let (affordable, limit) = (affordable_fee(share, args, kind), args.max_fee.map(u128::from));
    let base_fee = peer.head()?.base_fee_per_gas.to::<u128>();
    let max_fee = limit.unwrap_or(affordable);
    let is_enough = affordable >= limit.unwrap_or(2 * base_fee + GWEI);
    ensure!(is_enough, LoadError::Unfunded { address, balance, accounts: args.accounts });
    ensure!(max_fee >= base_fee, "--max-fee {max_fee} is below the base fee of {base_fee} wei");

    let mut site = Site { peer, chain_id, limit };
    progress.set_message("deploying the contracts");
    let (terms, _) = site.conditions()?;
    site.settle(&funder.deploy(terms))?;
    site.populate(&mut funder, args.state / 2, progress)?;
    let keys: Vec<_> =
        (0..args.accounts).into_par_iter().map(|it| funder.account(it.into())).collect();
    site.fund(&mut funder, &keys, U256::from(share), progress)?;
    Ok(Ground {
        funder,
        keys,
        kind,
        terms: Terms { chain_id, max_fee },
        new_holders: args.new_holders,
    })
}

/// The highest fee at which an account with `share` wei can pay for all its outstanding
/// transactions. Nodes check this before they accept a transaction.
fn affordable_fee(share: u128, args: &LoadArgs, kind: LoadKind) -> u128 {
    let gas = u128::from(kind.gas_limit());
    // The accounts of a connection take turns, so their numbers differ by a few batches.
    let outstanding = u128::from(2 * args.outstanding / args.accounts + 4);
    (share / (gas * outstanding)).min(MAX_COST / gas)
}

/// The node during the preparation.
struct Site<'a> {
    peer: &'a Peer,
    chain_id: u64,
    /// The value of `--max-fee`.
    limit: Option<u128>,
}

/// How much the faucet can do at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Portions {
    /// Accounts in a transaction.
    accounts: usize,
    /// Transactions in a block.
    together: usize,
}

impl Portions {
    /// Fills blocks up to half of their gas limit. In fuller blocks, the base fee would rise until
    /// the money is gone.
    fn of(gas_limit: u64) -> Self {
        let gas = (gas_limit / 2).min(MAX_GAS);
        // One account's worth of gas is for everything else in the transaction.
        let accounts = (gas / GAS_PER_ACCOUNT).saturating_sub(1).max(1);
        let together = (gas_limit / 2 / gas.max(1)).clamp(1, MAX_TOGETHER);
        let count = |count| usize::try_from(count).unwrap_or(usize::MAX);
        Self { accounts: count(accounts), together: count(together) }
    }
}

impl Site<'_> {
    /// The current price of gas, and the portions for the faucet.
    fn conditions(&self) -> Result<(Terms, Portions), LoadError> {
        let head = self.peer.head()?;
        let max_fee = self.limit.unwrap_or(4 * head.base_fee_per_gas.to::<u128>() + 2 * GWEI);
        Ok((Terms { chain_id: self.chain_id, max_fee }, Portions::of(head.gas_limit.to())))
    }

    fn fund(
        &mut self,
        funder: &mut Funder,
        keys: &[Key],
        share: U256,
        progress: &ProgressBar,
    ) -> Result<(), LoadError> {
        let mut done = 0;
        while done < keys.len() {
            progress.set_message(format!("funding accounts: {done} of {}", keys.len()));
            let (terms, portions) = self.conditions()?;
            let rest = keys[done..].chunks(portions.accounts).take(portions.together);
            let payloads: Vec<_> = rest
                .map(|keys| {
                    done += keys.len();
                    funder.fund(terms, share, keys.iter().map(|key| key.address).collect())
                })
                .collect();
            self.settle(&payloads)?;
        }
        Ok(())
    }

    fn populate(
        &mut self,
        funder: &mut Funder,
        count: u32,
        progress: &ProgressBar,
    ) -> Result<(), LoadError> {
        let (mut done, count) = (0, u64::from(count));
        while done < count {
            progress.set_message(format!("adding state: {} of {}", 2 * done, 2 * count));
            let (terms, portions) = self.conditions()?;
            let mut payloads = Vec::with_capacity(portions.together);
            while payloads.len() < portions.together && done < count {
                let some = (portions.accounts as u64).min(count - done);
                payloads.push(funder.populate(terms, done, some));
                done += some;
            }
            self.settle(&payloads)?;
        }
        Ok(())
    }

    /// Sends transactions and waits until all have succeeded. Also waits while the node's pool has no room.
    fn settle(&mut self, payloads: &[Payload]) -> Result<(), LoadError> {
        let mut settled = 0;
        for (index, payload) in payloads.iter().enumerate() {
            let begun = Instant::now();
            while let Some(refusal) = self.peer.submit(&[payload])?.pop() {
                let message = refusal.message.to_ascii_lowercase();
                let is_full = ["is full", "account limit"].iter().any(|it| message.contains(it));
                if settled == index && (!is_full || begun.elapsed() > PATIENCE) {
                    return Err(LoadError::Refused(refusal.message));
                }
                // A node can show a receipt a moment before its pool has room again.
                self.await_receipts(&payloads[settled..index])?;
                settled = index;
                thread::sleep(LOOK);
            }
        }
        self.await_receipts(&payloads[settled..])
    }

    fn await_receipts(&self, payloads: &[Payload]) -> Result<(), LoadError> {
        let begun = Instant::now();
        let hashes = payloads.iter().map(|payload| payload.hash);
        // The nonces are consecutive, so the last transaction is the last one in a block.
        while let Some(hash) = hashes.clone().next_back()
            && self.peer.receipt(hash)?.is_none()
        {
            if begun.elapsed() > PATIENCE {
                return Err(LoadError::NoReceipt { hash, seconds: PATIENCE.as_secs() });
            }
            thread::sleep(LOOK);
        }
        self.peer.check(hashes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faucet_fills_half_a_block() {
        let table = [
            // The usual limit: one transaction in a block.
            (30_000_000, Portions { accounts: 213, together: 1 }),
            // Transactions have a limit, too.
            (4_000_000_000, Portions { accounts: 238, together: 119 }),
            (u64::MAX, Portions { accounts: 238, together: 128 }),
            (100_000, Portions { accounts: 1, together: 1 }),
        ];
        for (gas_limit, portions) in table {
            assert_eq!(Portions::of(gas_limit), portions, "{gas_limit}");
        }
    }
}
