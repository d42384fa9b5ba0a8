//! Everything before the measurement: contracts, funded accounts, and a larger state.
//!
//! The node estimates all gas limits, because a fork can change the prices.

use std::{
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, U64, U256};
use anyhow::ensure;
use indicatif::ProgressBar;
use rayon::prelude::*;
use serde_json::json;
use warpline_workloads::{Call, Funder, Key, LoadKind, Payload, Terms};

use super::{
    args::{LoadArgs, Workload},
    peer::{LoadError, Peer},
};

/// Maximum time until a block contains the prepared transactions.
const PATIENCE: Duration = Duration::from_secs(120);
/// Time between two requests for a receipt.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum gas of a transaction (EIP-7825).
const MAX_GAS: u64 = 1 << 24;
/// Maximum number of prepared transactions in a block. Pools limit what one account may have.
const MAX_TOGETHER: u64 = 128;
/// The number of accounts from which the gas for each one is estimated.
const SAMPLE: u64 = 16;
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
    pub(super) gas: TransferGas,
    /// The percentage of transactions to a new account.
    pub(super) new_holders: u8,
}

/// The gas limits of the measured transactions.
#[derive(Clone, Copy)]
pub(super) struct TransferGas {
    pub(super) to_holder: u64,
    pub(super) to_new_holder: u64,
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
    let (base_fee, limit) =
        (peer.head()?.base_fee_per_gas.to::<u128>(), args.max_fee.map(u128::from));
    let max_fee_with = |gas| {
        let affordable = affordable_fee(share, args, gas);
        let is_enough = affordable >= limit.unwrap_or(2 * base_fee + GWEI);
        let unfunded = LoadError::Unfunded { address, balance, accounts: args.accounts };
        is_enough.then_some(limit.unwrap_or(affordable)).ok_or(unfunded)
    };
    // The estimates need the contracts. This check comes before any money is spent.
    let max_fee = max_fee_with(kind.gas_limit())?;
    ensure!(max_fee >= base_fee, "--max-fee {max_fee} is below the base fee of {base_fee} wei");

    let site = Site { peer, chain_id, payer: address, limit };
    progress.set_message("deploying the contracts");
    let [token, faucet, supply] = funder.deployment();
    site.send(&mut funder, [token, faucet])?;
    site.send(&mut funder, [supply])?;
    site.serve(
        &mut funder,
        (args.state / 2).into(),
        |funder, some| funder.population(some.start, some.end - some.start),
        |done| progress.set_message(format!("adding state: {} of {}", 2 * done, args.state)),
    )?;
    let keys: Vec<_> =
        (0..args.accounts).into_par_iter().map(|it| funder.account(it.into())).collect();
    let addresses = |some: Range<u64>| {
        some.filter_map(|it| Some(keys.get(usize::try_from(it).ok()?)?.address)).collect()
    };
    site.serve(
        &mut funder,
        args.accounts.into(),
        |funder, some| funder.funding(U256::from(share), addresses(some)),
        |done| progress.set_message(format!("funding accounts: {done} of {}", args.accounts)),
    )?;
    let gas = site.transfer_gas(kind, keys[0].address, keys[1].address)?;
    let most = if args.new_holders > 0 { gas.to_new_holder } else { gas.to_holder };
    let terms = Terms { chain_id, max_fee: max_fee_with(most)? };
    Ok(Ground { funder, keys, kind, terms, gas, new_holders: args.new_holders })
}

/// The highest fee at which an account with `share` wei can pay for all its outstanding
/// transactions. Nodes check this before they accept a transaction.
fn affordable_fee(share: u128, args: &LoadArgs, gas_limit: u64) -> u128 {
    let gas = u128::from(gas_limit);
    // The accounts of a connection take turns, so their numbers differ by a few batches.
    let outstanding = u128::from(2 * args.outstanding / args.accounts + 4);
    (share / (gas * outstanding)).min(MAX_COST / gas)
}

/// An estimate, with room for calls whose addresses have fewer zero bytes.
const fn with_margin(gas: u64) -> u64 {
    gas.saturating_add(gas / 16)
}

/// The node during the preparation.
struct Site<'a> {
    peer: &'a Peer,
    chain_id: u64,
    /// The account of `--key`.
    payer: Address,
    /// The value of `--max-fee`.
    limit: Option<u128>,
}

/// How much the faucet can do at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Portions {
    /// Accounts in a transaction.
    accounts: u64,
    /// Transactions in a block.
    together: u64,
}

impl Portions {
    /// Fills blocks up to half of their gas limit. In fuller blocks, the base fee would rise until
    /// the money is gone.
    fn of(gas_limit: u64, gas_per_account: u64) -> Self {
        let gas = (gas_limit / 2).min(MAX_GAS);
        // One account's worth of gas is for everything else in the transaction.
        let accounts = (gas / gas_per_account.max(1)).saturating_sub(1).max(1);
        let together = (gas_limit / 2 / gas.max(1)).clamp(1, MAX_TOGETHER);
        Self { accounts, together }
    }
}

impl Site<'_> {
    /// The current price of gas, and the gas limit of a block.
    fn conditions(&self) -> Result<(Terms, u64), LoadError> {
        let head = self.peer.head()?;
        let max_fee = self.limit.unwrap_or(4 * head.base_fee_per_gas.to::<u128>() + 2 * GWEI);
        Ok((Terms { chain_id: self.chain_id, max_fee }, head.gas_limit.to()))
    }

    /// Sends calls that do not depend on each other, and waits until all have succeeded.
    fn send(
        &self,
        funder: &mut Funder,
        calls: impl IntoIterator<Item = Call>,
    ) -> Result<(), LoadError> {
        let (terms, most) = self.conditions()?;
        let signed = calls.into_iter().map(|call| {
            let gas_limit = with_margin(self.peer.estimate(self.payer, &call)?).min(most);
            Ok(funder.sign(terms, Call { gas_limit, ..call }))
        });
        self.settle(&signed.collect::<Result<Vec<_>, LoadError>>()?)
    }

    /// Lets the faucet serve `count` new accounts. `call` serves a range of them.
    fn serve(
        &self,
        funder: &mut Funder,
        count: u64,
        call: impl Fn(&Funder, Range<u64>) -> Call,
        show_done: impl Fn(u64),
    ) -> Result<(), LoadError> {
        let mut done = 0;
        while done < count {
            show_done(done);
            // Each block gets new estimates, because a fork can start meanwhile.
            let (terms, most) = self.conditions()?;
            let estimate = |some| self.peer.estimate(self.payer, &call(funder, done..done + some));
            let sample = Portions::of(most, estimate(1)?).accounts.min(SAMPLE).min(count - done);
            // Each account of the sample bears a share of the gas for everything else.
            let each = with_margin(estimate(sample)?.div_ceil(sample));
            let portions = Portions::of(most, each);
            let mut payloads = Vec::new();
            while (payloads.len() as u64) < portions.together && done < count {
                let some = portions.accounts.min(count - done);
                let gas_limit = each.saturating_mul(some + 1).min(most);
                payloads.push(
                    funder.sign(terms, Call { gas_limit, ..call(funder, done..done + some) }),
                );
                done += some;
            }
            self.settle(&payloads)?;
        }
        Ok(())
    }

    /// Estimates the transfers of a funded account. `holder` is another one.
    fn transfer_gas(
        &self,
        kind: LoadKind,
        from: Address,
        holder: Address,
    ) -> Result<TransferGas, LoadError> {
        // Some nodes fill blocks by gas limits, so the usual limit stays wherever it suffices.
        let limit = |to| {
            let gas = self.peer.estimate(from, &kind.call(to))?;
            let is_plain = kind == LoadKind::Ether && gas <= kind.gas_limit();
            Ok::<_, LoadError>(kind.gas_limit().max(if is_plain { gas } else { with_margin(gas) }))
        };
        Ok(TransferGas { to_holder: limit(holder)?, to_new_holder: limit(from.create(0))? })
    }

    /// Sends transactions and waits until all have succeeded. Also waits while the node's pool has no room.
    fn settle(&self, payloads: &[Payload]) -> Result<(), LoadError> {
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
                thread::sleep(POLL_INTERVAL);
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
            thread::sleep(POLL_INTERVAL);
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
            assert_eq!(Portions::of(gas_limit, 70_000), portions, "{gas_limit}");
        }
        assert_eq!(Portions::of(30_000_000, 350_000), Portions { accounts: 41, together: 1 });
    }
}
