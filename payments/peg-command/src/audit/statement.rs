//! What the [treasury](warpline_peg::Treasury) owes each address at the audited block.

use std::collections::BTreeMap;

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{Address, B256, U256, keccak256};
use bitcoin::{Network, OutPoint};
use serde::{Serialize, Serializer};
use warpline_chain::PEG_ADDRESS;
use warpline_peg::Credit;

use super::{
    replay::WEI_PER_SAT,
    requests::{Contract, Request},
    state::AuditedState,
};

/// The member `balances` of the report. `docs/engine/json.md` describes the fields.
#[derive(Debug, Serialize)]
pub(super) struct Statement {
    pub(super) block: u64,
    hash: B256,
    pub(super) owed_sat: u64,
    pub(super) accounts: Vec<Creditor>,
    pub(super) open_withdrawals: Vec<Request>,
    pub(super) unpaid_withdrawals: Vec<Request>,
    pub(super) uncredited_deposits: Vec<Deposit>,
    pub(super) unbacked_credits: Vec<Unbacked>,
    pub(super) supply: Option<Supply>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Creditor {
    pub(super) address: Option<Address>,
    pub(super) address_hash: B256,
    pub(super) is_contract: bool,
    #[serde(serialize_with = "decimal")]
    balance_wei: U256,
    pub(super) balance_sat: u64,
    pub(super) deposits_sat: u64,
    pub(super) withdrawals_sat: u64,
    pub(super) owed_sat: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct Deposit {
    pub(super) output: OutPoint,
    pub(super) address: Address,
    pub(super) amount_sat: u64,
}

/// Minted coins without a matching deposit.
#[derive(Debug, Serialize)]
pub(super) struct Unbacked {
    pub(super) address: Address,
    pub(super) amount_sat: u64,
}

/// `minted_wei` is the sum of the other fields.
#[derive(Debug, Serialize)]
pub(super) struct Supply {
    #[serde(serialize_with = "decimal")]
    pub(super) minted_wei: U256,
    #[serde(serialize_with = "decimal")]
    pub(super) burnt_wei: U256,
    #[serde(serialize_with = "decimal")]
    pub(super) accounts_wei: U256,
    #[serde(serialize_with = "decimal")]
    pub(super) withdrawals_wei: U256,
    /// The remainder, which `SELFDESTRUCT` has destroyed.
    #[serde(serialize_with = "decimal")]
    pub(super) destroyed_wei: U256,
}

impl Statement {
    /// `paid` is the number of paid peg-outs, `deferred` has the queue positions that sweeps have
    /// skipped, and `swept` has all swept deposits.
    pub(super) fn new(
        state: &AuditedState,
        (paid, deferred): (u64, &[u64]),
        swept: &[Credit],
        network: Network,
    ) -> anyhow::Result<Self> {
        let contract = Contract { slots: &state.slots, network };
        let (open, accepted) = (contract.open()?, contract.accepted()?);
        // The contract keeps the coins of a request also after its payment.
        let withdrawals_wei = open.iter().chain(&accepted).map(|it| wei(it.amount_sat)).sum();
        let senders: Vec<_> = open.iter().chain(&accepted).map(|it| it.sender).collect();
        let end = paid + deferred.len() as u64;
        let unpaid = (0..).zip(accepted).filter(|(at, _)| *at >= end || deferred.contains(at));
        let unpaid: Vec<_> = unpaid.map(|(_, it)| it).collect();
        let (deposits, unbacked_credits) =
            state.credits.as_ref().map(|it| unmatched(it, swept)).unwrap_or_default();

        let (mut accounts, peg) = (BTreeMap::new(), keccak256(PEG_ADDRESS));
        for (&hash, &(balance, is_contract)) in &state.accounts {
            let balance_wei =
                subtract(balance, if hash == peg { withdrawals_wei } else { U256::ZERO })?;
            accounts.insert(hash, Creditor { is_contract, balance_wei, ..Creditor::default() });
        }
        let recipients = swept.iter().map(|it| Address::new(it.recipient));
        for address in state.addresses.iter().copied().chain(senders).chain(recipients) {
            accounts.entry(keccak256(address)).or_default().address = Some(address);
        }
        for request in open.iter().chain(&unpaid) {
            let total = &mut accounts.entry(keccak256(request.sender)).or_default().withdrawals_sat;
            *total = total.saturating_add(request.amount_sat);
        }
        for deposit in &deposits {
            let total = &mut accounts.entry(keccak256(deposit.address)).or_default().deposits_sat;
            *total = total.saturating_add(deposit.amount_sat);
        }
        for (hash, it) in &mut accounts {
            (it.address_hash, it.balance_sat) =
                (*hash, (it.balance_wei / WEI_PER_SAT).saturating_to());
            it.owed_sat = sum([it.balance_sat, it.deposits_sat, it.withdrawals_sat]);
        }
        accounts.retain(|_, it| it.owed_sat > 0 || !it.balance_wei.is_zero());

        let mut accounts: Vec<_> = accounts.into_values().collect();
        accounts.sort_by_key(|it| (it.address.is_none(), it.address));

        let accounts_wei =
            accounts.iter().map(|it| it.balance_wei).fold(U256::ZERO, U256::saturating_add);
        let supply = state.supply.map(|(minted_wei, burnt_wei)| {
            let destroyed_wei = [burnt_wei, accounts_wei, withdrawals_wei]
                .into_iter()
                .try_fold(minted_wei, subtract)?;
            anyhow::Ok(Supply {
                minted_wei,
                burnt_wei,
                accounts_wei,
                withdrawals_wei,
                destroyed_wei,
            })
        });
        Ok(Self {
            block: state.block.number,
            hash: state.block.hash,
            owed_sat: sum(accounts.iter().map(|it| it.owed_sat)),
            accounts,
            open_withdrawals: open,
            unpaid_withdrawals: unpaid,
            uncredited_deposits: deposits,
            unbacked_credits,
            supply: supply.transpose()?,
        })
    }
}

/// Returns the swept deposits without a credit, and the credits without a deposit.
///
/// Recipients and amounts are compared instead of indexes, because a faulty chain can repeat or skip those.
fn unmatched(minted: &[Withdrawal], swept: &[Credit]) -> (Vec<Deposit>, Vec<Unbacked>) {
    let mut credits = BTreeMap::<(Address, U256), usize>::new();
    for credit in minted {
        *credits.entry((credit.address, credit.amount_wei())).or_default() += 1;
    }
    let mut deposits = Vec::new();
    for credit in swept {
        let (address, amount_sat) = (Address::new(credit.recipient), credit.amount.to_sat());
        match credits.get_mut(&(address, wei(amount_sat))) {
            Some(count @ 1..) => *count -= 1,
            _ if amount_sat == 0 => {}
            _ => deposits.push(Deposit { output: credit.source, address, amount_sat }),
        }
    }
    let unbacked = credits.into_iter().flat_map(|((address, amount), count)| {
        let amount_sat = amount.div_ceil(WEI_PER_SAT).saturating_to();
        (0..count).map(move |_| Unbacked { address, amount_sat })
    });
    // After a deep reorganisation, a credit and its deposit can differ by a fee. The account is owed only the rest.
    let mut unbacked: Vec<_> = unbacked.collect();
    for credit in &mut unbacked {
        for deposit in deposits.iter_mut().filter(|it| it.address == credit.address) {
            let settled = credit.amount_sat.min(deposit.amount_sat);
            credit.amount_sat -= settled;
            deposit.amount_sat -= settled;
        }
    }
    unbacked.retain(|it| it.amount_sat > 0);
    deposits.retain(|it| it.amount_sat > 0);
    (deposits, unbacked)
}

fn wei(sat: u64) -> U256 {
    U256::from(sat) * WEI_PER_SAT
}

/// A saturated sum exceeds all bitcoin, so it fails the audit.
fn sum(amounts: impl IntoIterator<Item = u64>) -> u64 {
    amounts.into_iter().fold(0, u64::saturating_add)
}

fn subtract(whole: U256, part: U256) -> anyhow::Result<U256> {
    anyhow::ensure!(part <= whole, "the coins do not add up: {part} wei are a part of {whole} wei");
    Ok(whole - part)
}

/// Writes a decimal string, because many JSON parsers round numbers of this size.
fn decimal<S: Serializer>(wei: &U256, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(wei)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use warpline_chain::Genesis;
    use warpline_primitives::RecoveredBlock;
    use warpline_storage::{Database, DatabaseOptions};

    use super::*;
    use crate::audit::replay::Replay;

    /// Executes a chain with one credit, and with an accepted, an open and a cancelled request.
    fn replay(forge: fn(&mut Vec<RecoveredBlock>)) -> anyhow::Result<Replay> {
        let sample = warpline_testkit::sample("420feae/peg");
        let genesis = Genesis::from_json(&fs::read(sample.path().join("genesis.json"))?)?;
        let database = Database::open(&sample.path().join("node"), DatabaseOptions::default())?;
        let view = database.view()?;
        let mut blocks = (0..).map_while(|number| view.block(number).unwrap()).collect();
        forge(&mut blocks);
        let mut replay = Replay::new(&genesis, &blocks[0], None)?.unwrap();
        blocks[1..].iter().try_for_each(|block| replay.execute(block))?;
        replay.check_state_root()?;
        Ok(replay)
    }

    #[test]
    fn an_accepted_withdrawal_is_owed_until_a_sweep_pays_it() {
        let state = AuditedState::of(&replay(|_| {}).unwrap()).unwrap();
        let [unpaid, paid] =
            [0, 1].map(|paid| Statement::new(&state, (paid, &[]), &[], Network::Regtest).unwrap());
        let amounts = |requests: &[Request]| requests.iter().map(|it| it.amount_sat).collect();
        let lists = [&unpaid.unpaid_withdrawals, &paid.unpaid_withdrawals, &paid.open_withdrawals];
        let lists: [Vec<u64>; 3] = lists.map(|list| amounts(list));
        assert_eq!(lists, [vec![50_000], vec![], vec![60_000]]);
        assert_eq!(unpaid.owed_sat - paid.owed_sat, 50_000);
        assert_eq!(paid.unbacked_credits.len(), 1, "the test names no deposit");
    }

    #[test]
    fn forged_blocks_give_no_balances() {
        let error = |forge| replay(forge).err().unwrap().to_string();
        assert!(error(|blocks| _ = blocks.remove(1)).contains("does not follow"));
        let without = error(|blocks| blocks.iter_mut().for_each(|it| it.transactions.clear()));
        assert!(without.contains("is invalid"), "{without}");
        let root = error(|blocks| blocks.last_mut().unwrap().header.state_root = B256::ZERO);
        assert!(root.contains("state root"), "{root}");
    }
}
