//! The balances and the peg contract's storage at the audited block, from a replay or from a
//! snapshot.
//!
//! A snapshot has only the hashes of addresses and slots, so the maps here are keyed by those hashes.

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

use super::replay::Replay;

pub(super) struct AuditedState {
    pub(super) block: BlockNumHash,
    /// Each balance in wei, and whether a contract has it.
    pub(super) accounts: BTreeMap<B256, (U256, bool)>,
    /// The addresses that are known in plain form. With a snapshot, these are only those of the genesis block.
    pub(super) addresses: Vec<Address>,
    /// The storage of the peg's contract.
    pub(super) slots: BTreeMap<B256, U256>,
    /// All minted deposits; `None` if a snapshot references an unknown bitcoin block.
    pub(super) credits: Option<Vec<Withdrawal>>,
    /// The minted and the burnt coins in wei; `None` for a snapshot.
    pub(super) supply: Option<(U256, U256)>,
}

impl AuditedState {
    pub(super) fn of(replay: &Replay) -> anyhow::Result<Self> {
        let (mut accounts, mut slots) = (BTreeMap::new(), BTreeMap::new());
        for (address, account, storage) in replay.state.accounts() {
            let is_contract =
                account.has_code() && !is_delegation(&replay.code(account.code_hash)?);
            accounts.insert(keccak256(address), (account.balance, is_contract));
            let storage = storage.filter(|_| *address == PEG_ADDRESS).into_iter().flatten();
            slots.extend(storage.map(|(slot, value)| (keccak256(B256::from(*slot)), *value)));
        }
        Ok(Self {
            block: replay.head(),
            accounts,
            addresses: addresses(replay),
            slots,
            credits: Some(replay.credits.clone()),
            supply: Some((replay.minted_wei, replay.burnt_wei)),
        })
    }

    /// Reads the snapshot of the audited block `anchor`, and verifies its accounts and the peg's storage against that
    /// block's hash.
    pub(super) fn read(
        path: &Path,
        anchor: BlockNumHash,
        genesis: &Replay,
        bitcoin: &Follower,
    ) -> anyhow::Result<Self> {
        let (mut accounts, mut slots) = (BTreeMap::new(), BTreeMap::new());
        let (mut eoa_code_hashes, mut is_peg) = (HashSet::from([KECCAK256_EMPTY]), false);
        let (peg, mut file) = (keccak256(PEG_ADDRESS), BufReader::new(File::open(path)?));
        let headers = warpline_node::snapshot::read_unverified(&mut file, |entry| match entry {
            StateEntry::Account(key, StoredAccount { account, storage_root }) => {
                let Account { nonce, balance, code_hash } = account;
                accounts.insert(key, TrieAccount { nonce, balance, storage_root, code_hash });
                is_peg = key == peg;
            }
            StateEntry::Code(code) => {
                eoa_code_hashes.extend(is_delegation(&code).then(|| keccak256(code)))
            }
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
        // On a sidechain, this header field has the bitcoin block up to which coins are minted for deposits.
        let mut bitcoin_blocks = headers.iter().filter_map(|it| it.parent_beacon_block_root);
        let has_all_headers = headers.len() as u64 == number;
        let up_to =
            bitcoin_blocks.find(|it| !it.is_zero()).or(has_all_headers.then_some(B256::ZERO));
        let holding = |it: TrieAccount| (it.balance, !eoa_code_hashes.contains(&it.code_hash));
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

/// An account with a delegation (EIP-7702) has code, but is still an EOA.
fn is_delegation(code: &[u8]) -> bool {
    code.starts_with(&EIP7702_DELEGATION_DESIGNATOR)
}

fn addresses(replay: &Replay) -> Vec<Address> {
    replay.state.accounts().map(|(address, ..)| *address).collect()
}
