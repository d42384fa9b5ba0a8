//! The part of the anchored state that says whom the treasury owes, from executed blocks or from a snapshot.
//!
//! A snapshot has only the hashes of addresses and slots, so these are the keys.

use std::{
    collections::{BTreeMap, HashSet},
    fs::File,
    io::BufReader,
    path::Path,
};

use alloy_consensus::{
    TrieAccount,
    proofs::{state_root, storage_root},
};
use alloy_eips::{
    BlockNumHash, eip4895::Withdrawal, eip7702::constants::EIP7702_DELEGATION_DESIGNATOR,
};
use alloy_primitives::{Address, B256, KECCAK256_EMPTY, U256, keccak256};
use anyhow::{Context as _, ensure};
use warpline_chain::PEG_ADDRESS;
use warpline_federation::Follower;
use warpline_primitives::{Account, StateSource as _};
use warpline_storage::{StateEntry, StoredAccount};

use super::ledger::Ledger;

pub(super) struct Books {
    pub(super) block: BlockNumHash,
    /// Each balance in wei, and whether a contract has it.
    pub(super) accounts: BTreeMap<B256, (U256, bool)>,
    /// The known addresses.
    pub(super) addresses: Vec<Address>,
    /// The storage of the peg's contract.
    pub(super) slots: BTreeMap<B256, U256>,
    /// `None` if a snapshot names an unknown bitcoin block.
    pub(super) credits: Option<Vec<Withdrawal>>,
    /// The minted and the burnt coins in wei. Only all blocks show them.
    pub(super) supply: Option<(U256, U256)>,
}

impl Books {
    pub(super) fn of(ledger: &Ledger) -> anyhow::Result<Self> {
        let (mut accounts, mut slots) = (BTreeMap::new(), BTreeMap::new());
        for (address, account, storage) in ledger.state.accounts() {
            let is_contract = account.has_code() && !has_key(&ledger.code(account.code_hash)?);
            accounts.insert(keccak256(address), (account.balance, is_contract));
            let storage = storage.filter(|_| *address == PEG_ADDRESS).into_iter().flatten();
            slots.extend(storage.map(|(slot, value)| (keccak256(B256::from(*slot)), *value)));
        }
        Ok(Self {
            block: ledger.head(),
            accounts,
            addresses: addresses(ledger),
            slots,
            credits: Some(ledger.credits.clone()),
            supply: Some((ledger.minted_wei, ledger.burnt_wei)),
        })
    }

    /// Reads the snapshot of the block `anchor`, and verifies all that it keeps against that block's hash.
    pub(super) fn read(
        path: &Path,
        anchor: BlockNumHash,
        genesis: &Ledger,
        bitcoin: &Follower,
    ) -> anyhow::Result<Self> {
        let (mut accounts, mut slots) = (BTreeMap::new(), BTreeMap::new());
        let (mut with_key, mut is_peg) = (HashSet::from([KECCAK256_EMPTY]), false);
        let (peg, mut file) = (keccak256(PEG_ADDRESS), BufReader::new(File::open(path)?));
        let headers = warpline_node::snapshot::read_unverified(&mut file, |entry| match entry {
            StateEntry::Account(key, StoredAccount { account, storage_root }) => {
                let Account { nonce, balance, code_hash } = account;
                accounts.insert(key, TrieAccount { nonce, balance, storage_root, code_hash });
                is_peg = key == peg;
            }
            StateEntry::Code(code) => with_key.extend(has_key(&code).then(|| keccak256(code))),
            StateEntry::Slot(key, value) => slots.extend(is_peg.then_some((key, value))),
        })?;
        let (head, number) = (headers.first().context("the snapshot has no block")?, anchor.number);
        ensure!(
            head.hash_slow() == anchor.hash,
            "its block {} is not the one that the audit lists: run `warpline db snapshot --block {number}` on a node of this chain",
            head.number
        );
        let is_intact = headers.windows(2).all(|it| it[0].parent_hash == it[1].hash_slow())
            && state_root(accounts.clone()) == head.state_root
            && accounts.get(&peg).is_some_and(|it| it.storage_root == storage_root(slots.clone()));
        ensure!(is_intact, "the snapshot does not match its block: get it again");
        let mut named = headers.iter().filter_map(|it| it.parent_beacon_block_root);
        let is_whole = headers.len() as u64 == number;
        let up_to = named.find(|it| !it.is_zero()).or(is_whole.then_some(B256::ZERO));
        let holding = |it: TrieAccount| (it.balance, !with_key.contains(&it.code_hash));
        Ok(Self {
            block: anchor,
            accounts: accounts.into_iter().map(|(key, it)| (key, holding(it))).collect(),
            addresses: addresses(genesis),
            slots,
            credits: up_to.and_then(|it| bitcoin.credits_up_to(it)),
            supply: None,
        })
    }
}

/// An account with a delegation (EIP-7702) still has a key.
fn has_key(code: &[u8]) -> bool {
    code.starts_with(&EIP7702_DELEGATION_DESIGNATOR)
}

fn addresses(ledger: &Ledger) -> Vec<Address> {
    ledger.state.accounts().map(|(address, ..)| *address).collect()
}
