//! Computes the state before a block from the answers of the `prestateTracer`.
//!
//! The tracer returns the accounts and slots that each transaction accessed, with their values
//! before the transaction. The first value in block order is the value before the block, with three
//! exceptions:
//!
//! - Tracers omit empty accounts. If the block creates an account, the account first appears in the
//!   trace of a later transaction, as if it had existed before. Some tracers also omit the
//!   beneficiary until a transaction reads it. So every account that does not appear in the first
//!   trace is read from the parent state.
//! - Tracers do not show changes outside of transactions: fees, rewards, withdrawals and system
//!   calls. System calls change their contracts before the first transaction.
//! - Some tracers omit the code to which a delegation (EIP-7702) refers.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use alloy_consensus::Header;
use alloy_eips::{eip2935::HISTORY_STORAGE_ADDRESS, eip4788::BEACON_ROOTS_ADDRESS};
use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use serde::Deserialize;
use warpline_chain::{ChainSpec, EthereumHardforks, OpSchedule, RequestContract};
use warpline_primitives::Account;

use super::{BlockHead, FetchError, JsonRpc, RemoteNode, block::Fetched, parent::ParentReader};
use crate::{Capture, CapturedAccount, CapturedState, json::Quantity};

/// The accounts that a transaction accessed, with their values before the transaction.
type TxTrace = BTreeMap<Address, TracedAccount>;

/// Missing fields are zero.
#[derive(Default, Deserialize)]
pub(super) struct TracedAccount {
    balance: Option<U256>,
    nonce: Option<Quantity>,
    code: Option<Bytes>,
    #[serde(default)]
    storage: BTreeMap<U256, U256>,
}

/// The accounts that a transaction changed. `pre` leaves out new accounts, and slots that were zero.
#[derive(Default, Deserialize)]
pub(super) struct TxDiff {
    pre: TxTrace,
    post: TxTrace,
}

/// The slots of a request queue (EIP-7002, EIP-7251, EIP-8282): excess, count, head and tail. The entries
/// start at `QUEUE_OFFSET`.
const QUEUE_HEAD: usize = 2;
const QUEUE_TAIL: usize = 3;
const QUEUE_OFFSET: u64 = 4;

/// The length of the ring buffers of EIP-4788 and EIP-2935. The contract of EIP-4788 has two: the
/// first for timestamps, the second for beacon roots.
const RING: u64 = 8191;

/// The first bytes of a delegation designator, before the address (EIP-7702).
const DELEGATION: [u8; 3] = [0xef, 0x01, 0x00];

impl<R: JsonRpc> RemoteNode<R> {
    /// Makes a capture from a block and its traces.
    pub(super) fn with_traces(
        &self,
        head: &BlockHead,
        block: Fetched,
        traces: Vec<TxTrace>,
    ) -> Result<Capture, FetchError> {
        let (number, rules) = (head.header.number, self.rules_for(head));
        if rules.is_dao_block(number) {
            return Err(FetchError::DaoBlock { number });
        }
        let mut state = Merged::of(traces, Vec::new());
        let parent = ParentReader { node: self, number: number - 1 };
        state.correct_late_accounts(&parent)?;
        let system = system_contracts(&head.header, &rules);
        let untraced = [head.header.beneficiary].into_iter().chain(block.credited);
        let untraced: BTreeSet<_> =
            untraced.chain(system.iter().map(|(address, _)| *address)).collect();
        state.look_up(&parent, untraced)?;
        state.look_up(&parent, state.delegates())?;
        for (address, slots) in system {
            state.look_up_slots(&parent, address, &slots)?;
        }
        for it in request_queues(&head.header, &rules) {
            state.look_up_queue(
                &parent,
                it.address,
                it.slots_per_request,
                it.requests_per_block,
            )?;
        }
        let executes_code = !state.codes.is_empty() || block.has_creations;
        let block_hashes = if executes_code {
            self.block_hashes(head)?
        } else {
            [(number - 1, head.header.parent_hash)].into()
        };
        Ok(Capture {
            chain: rules,
            block: block.rlp,
            ommer_hashes: Vec::new(),
            parent_header: Some(self.parent_header(head)?.header),
            codes: state.codes.values().cloned().collect(),
            state: CapturedState::Snapshot(state.into_accounts()),
            block_hashes,
            access_list: None,
        })
    }
}

/// Gives `capture` the state that the traces show without a node. `diffs` may be empty.
///
/// An untraced request contract gets an empty queue, and the header's requests hash tests that. Other untraced
/// accounts stay empty, which changes no receipt.
pub(super) fn add_state(
    capture: &mut Capture,
    header: &Header,
    reads: Vec<TxTrace>,
    diffs: Vec<TxDiff>,
) {
    let mut state = Merged::of(reads, diffs);
    for contract in request_queues(header, &capture.chain) {
        let code = Some(contract.code.clone());
        state.add(0, contract.address, TracedAccount { code, ..TracedAccount::default() });
    }
    capture.codes = state.codes.values().cloned().collect();
    capture.state = CapturedState::Snapshot(state.into_accounts());
}

/// The contracts of the system calls of a block, with the slots that these calls overwrite (EIP-4788,
/// EIP-2935, EIP-7002, EIP-7251 and EIP-8282). The slots of the request queues are not included.
///
/// On an OP Stack rollup, the list also has the fee vaults and the slots with the prices on L1.
pub fn system_contracts(header: &Header, rules: &ChainSpec) -> Vec<(Address, Vec<U256>)> {
    let mut contracts = Vec::new();
    if rules.is_cancun_active_at_timestamp(header.timestamp) {
        let at = header.timestamp % RING;
        let slots = [at, at + RING].map(U256::from).to_vec();
        contracts.push((BEACON_ROOTS_ADDRESS, slots));
    }
    if rules.is_prague_active_at_timestamp(header.timestamp) {
        let slots = vec![U256::from((header.number - 1) % RING)];
        contracts.push((HISTORY_STORAGE_ADDRESS, slots));
    }
    contracts.extend(request_queues(header, rules).map(|contract| (contract.address, Vec::new())));
    if rules.op_stack().is_some() {
        contracts.push((OpSchedule::L1_BLOCK, OpSchedule::PRICE_SLOTS.map(U256::from).to_vec()));
        let accounts = [
            OpSchedule::BASE_FEE_VAULT,
            OpSchedule::L1_FEE_VAULT,
            OpSchedule::OPERATOR_FEE_VAULT,
            OpSchedule::CREATE2_DEPLOYER,
        ];
        contracts.extend(accounts.map(|address| (address, Vec::new())));
    }
    contracts
}

/// The contracts whose requests the end of the block collects. A rollup has none.
fn request_queues(
    header: &Header,
    rules: &ChainSpec,
) -> impl Iterator<Item = &'static RequestContract> {
    RequestContract::called_at(rules, header.timestamp).filter(|_| rules.op_stack().is_none())
}

/// The state before the block, merged from all traces.
#[derive(Default)]
struct Merged {
    accounts: BTreeMap<Address, MergedAccount>,
    codes: BTreeMap<B256, Bytes>,
}

struct MergedAccount {
    /// Index of the first transaction whose trace contains the account.
    first_tx: usize,
    account: Account,
    storage: BTreeMap<U256, U256>,
}

impl Merged {
    fn of(reads: Vec<TxTrace>, diffs: Vec<TxDiff>) -> Self {
        let mut state = Self::default();
        let mut diffs = diffs.into_iter();
        for (index, read) in reads.into_iter().enumerate() {
            let TxDiff { pre, post } = diffs.next().unwrap_or_default();
            // What first appears as a result was empty before.
            let new = post.into_iter().map(|(address, after)| {
                let storage = after.storage.into_keys().map(|slot| (slot, U256::ZERO)).collect();
                (address, TracedAccount { storage, ..TracedAccount::default() })
            });
            for (address, account) in read.into_iter().chain(pre).chain(new) {
                state.add(index, address, account);
            }
        }
        state
    }

    /// Adds the account and slots that no earlier trace contains.
    fn add(&mut self, tx: usize, address: Address, traced: TracedAccount) {
        let merged = match self.accounts.entry(address) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let account = Account {
                    balance: traced.balance.unwrap_or_default(),
                    nonce: traced.nonce.map_or(0, |nonce| nonce.0),
                    code_hash: insert_code(&mut self.codes, traced.code.unwrap_or_default()),
                };
                entry.insert(MergedAccount { first_tx: tx, account, storage: BTreeMap::new() })
            }
        };
        for (slot, value) in traced.storage {
            merged.storage.entry(slot).or_insert(value);
        }
    }

    /// Reads the accounts that are missing in the first trace from the parent state. Removes those
    /// that the block itself created.
    fn correct_late_accounts<R: JsonRpc>(
        &mut self,
        parent: &ParentReader<'_, R>,
    ) -> Result<(), FetchError> {
        let late = self.accounts.iter().filter(|(_, merged)| merged.first_tx > 0);
        let late: Vec<_> = late.map(|(address, _)| *address).collect();
        let accounts = parent.accounts(&late)?;
        let (mut with_code, mut absent) = (Vec::new(), Vec::new());
        for (address, (balance, nonce)) in late.into_iter().zip(accounts) {
            let Some(merged) = self.accounts.get_mut(&address) else { continue };
            merged.account = Account { balance, nonce, ..merged.account };
            match (merged.account.has_code(), balance.is_zero() && nonce == 0) {
                (_, false) => {}
                (false, true) => absent.push(address),
                // Before Spurious Dragon contracts had nonce 0. Only the code in the parent state
                // shows whether the contract existed.
                (true, true) => with_code.push(address),
            }
        }
        let codes = parent.codes(&with_code)?;
        let codeless = with_code.into_iter().zip(codes).filter(|(_, code)| code.is_empty());
        absent.extend(codeless.map(|(address, _)| address));
        for address in absent {
            self.accounts.remove(&address);
        }
        Ok(())
    }

    /// Reads the accounts that no trace contains from the parent state.
    fn look_up<R: JsonRpc>(
        &mut self,
        parent: &ParentReader<'_, R>,
        addresses: BTreeSet<Address>,
    ) -> Result<(), FetchError> {
        let missing: Vec<_> =
            addresses.into_iter().filter(|address| !self.accounts.contains_key(address)).collect();
        let accounts = parent.accounts(&missing)?;
        let codes = parent.codes(&missing)?;
        for ((address, (balance, nonce)), code) in missing.into_iter().zip(accounts).zip(codes) {
            let account = Account { balance, nonce, code_hash: insert_code(&mut self.codes, code) };
            let merged = MergedAccount { first_tx: 0, account, storage: BTreeMap::new() };
            self.accounts.insert(address, merged);
        }
        Ok(())
    }

    /// The accounts to which delegations refer.
    fn delegates(&self) -> BTreeSet<Address> {
        let target = |code: &Bytes| {
            let target = code.strip_prefix(&DELEGATION)?;
            Address::try_from(target).ok()
        };
        self.codes.values().filter_map(target).collect()
    }

    /// Reads slots from the parent state. Replaces values from traces, which may be too new.
    fn look_up_slots<R: JsonRpc>(
        &mut self,
        parent: &ParentReader<'_, R>,
        address: Address,
        slots: &[U256],
    ) -> Result<Vec<U256>, FetchError> {
        let values = parent.slots(address, slots)?;
        if let Some(merged) = self.accounts.get_mut(&address) {
            merged.storage.extend(slots.iter().copied().zip(values.iter().copied()));
        }
        Ok(values)
    }

    /// Reads the entries of a request queue that the end of the block may remove. Each entry has
    /// `words` slots, and the block removes at most `most` entries.
    fn look_up_queue<R: JsonRpc>(
        &mut self,
        parent: &ParentReader<'_, R>,
        address: Address,
        words: u64,
        most: u64,
    ) -> Result<(), FetchError> {
        let fixed: Vec<_> = (0..QUEUE_OFFSET).map(U256::from).collect();
        let values = self.look_up_slots(parent, address, &fixed)?;
        let (head, tail) = (values[QUEUE_HEAD], values[QUEUE_TAIL]);
        let waiting: u64 = tail.saturating_sub(head).min(U256::from(most)).saturating_to();
        let first = head.wrapping_mul(U256::from(words)).wrapping_add(U256::from(QUEUE_OFFSET));
        let slots: Vec<_> =
            (0..waiting * words).map(|slot| first.wrapping_add(U256::from(slot))).collect();
        self.look_up_slots(parent, address, &slots)?;
        Ok(())
    }

    /// The accounts that exist in the parent state.
    ///
    /// Empty accounts are omitted. Since Spurious Dragon they do not exist, and for older blocks
    /// tracers do not distinguish them from accounts that do not exist.
    fn into_accounts(self) -> BTreeMap<Address, CapturedAccount> {
        let existing = self.accounts.into_iter().filter(|(_, merged)| !merged.account.is_empty());
        let captured = |(address, merged): (Address, MergedAccount)| {
            let MergedAccount { account, storage, .. } = merged;
            (address, CapturedAccount { account, storage })
        };
        existing.map(captured).collect()
    }
}

/// Adds a code and returns its hash.
fn insert_code(codes: &mut BTreeMap<B256, Bytes>, code: Bytes) -> B256 {
    if code.is_empty() {
        return Account::default().code_hash;
    }
    let hash = keccak256(&code);
    codes.insert(hash, code);
    hash
}
