//! Blocks of the chain with their states. The peg's contract runs in revm, and gas is free.
//!
//! A block is executed once, by its sequencer. All nodes share the result.
//!
//! Credits are encoded as EIP-4895 withdrawals.

use std::{collections::BTreeMap, convert::Infallible, fmt, iter, sync::Arc};

use alloy_consensus::{Header, proofs::calculate_withdrawals_root};
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{Address, B256, Bytes, Log, TxKind, U256, keccak256, logs_bloom};
use alloy_sol_types::{SolEvent as _, sol};
use parking_lot::Mutex;
use revm::{
    Context, Database, ExecuteEvm as _, MainBuilder as _, MainContext as _,
    context::{TxEnv, result::ResultAndState},
    state::{AccountInfo, Bytecode},
};
use serde_json::{Value, from_value};
use warpline_chain::{ContractUpgrade, Credits, OperatorChange, PEG_ADDRESS, split_signature};

pub(super) const CHAIN_ID: u64 = 7_001;

sol! {
    event Requested(uint256 indexed id, address indexed sender, uint64 amount, uint64 maxFee, bytes script);
    event Cancelled(uint256 indexed id);
    event Accepted(uint256 indexed id, uint256 position);
}

/// A transaction. A branch includes it at most once, but in any order with the sender's others.
#[derive(Clone, Debug, Default)]
pub(super) struct Transaction {
    pub(super) id: usize,
    pub(super) from: Address,
    pub(super) to: Address,
    pub(super) value: U256,
    pub(super) input: Bytes,
    /// Only forced withdrawals have a nonce, and increment the sender's.
    pub(super) nonce: Option<u64>,
    /// For an acceptance: the requests as its proposer saw them.
    pub(super) approves: Vec<Request>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Open,
    Cancelled,
    Accepted,
}

/// A withdrawal, according to the contract's logs. Its script is unique, and identifies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) sender: Address,
    pub(super) amount_sat: u64,
    pub(super) max_fee_sat: u64,
    pub(super) script: Bytes,
    pub(super) status: Status,
    /// The parent of the block with the request.
    parent_hash: B256,
}

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) balances: BTreeMap<Address, U256>,
    pub(super) nonces: BTreeMap<Address, u64>,
    pub(super) storage: BTreeMap<U256, U256>,
    /// Each operator set that a block has installed in the contract, oldest first.
    pub(super) operators: Vec<Vec<Address>>,
    pub(super) code: Bytecode,
    pub(super) requests: Vec<Request>,
    /// All credits since the genesis block.
    pub(super) credits: Vec<Withdrawal>,
    /// The ids of the transactions on this branch.
    pub(super) included: Vec<usize>,
}

/// The state before a transaction, and the hash of the previous block.
struct PreState<'a>(&'a State, B256);

impl Database for PreState<'_> {
    type Error = Infallible;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, Infallible> {
        let account = AccountInfo::from_balance(self.0.balance(address));
        let is_contract = address == PEG_ADDRESS;
        Ok(Some(if is_contract { account.with_code(self.0.code.clone()) } else { account }))
    }

    fn code_by_hash(&mut self, _: B256) -> Result<Bytecode, Infallible> {
        Ok(self.0.code.clone())
    }

    fn storage(&mut self, _: Address, slot: U256) -> Result<U256, Infallible> {
        Ok(self.0.storage.get(&slot).copied().unwrap_or_default())
    }

    fn block_hash(&mut self, _: u64) -> Result<B256, Infallible> {
        Ok(self.1)
    }
}

impl State {
    pub(super) fn balance(&self, account: Address) -> U256 {
        self.balances.get(&account).copied().unwrap_or_default()
    }

    /// The nonce and the balance of each account.
    pub(super) fn accounts(&self, accounts: &[Address]) -> Vec<(u64, U256)> {
        accounts
            .iter()
            .map(|it| (self.nonces.get(it).copied().unwrap_or(0), self.balance(*it)))
            .collect()
    }

    fn run(&self, header: &Header, transaction: &Transaction) -> ResultAndState {
        let context = Context::mainnet()
            .with_db(PreState(self, header.parent_hash))
            .modify_cfg_chained(|it| it.chain_id = CHAIN_ID)
            .modify_block_chained(|it| {
                it.number = U256::from(header.number);
                it.timestamp = U256::from(header.timestamp);
            });
        let transaction = TxEnv {
            caller: transaction.from,
            kind: TxKind::Call(transaction.to),
            value: transaction.value,
            data: transaction.input.clone(),
            chain_id: Some(CHAIN_ID),
            ..TxEnv::default()
        };
        context.build_mainnet().transact(transaction).unwrap()
    }

    fn execute(&mut self, header: &Header, transaction: &Transaction) -> Receipt {
        let ResultAndState { result, state } = self.run(header, transaction);
        self.included.push(transaction.id);
        self.nonces.extend(transaction.nonce.map(|it| (transaction.from, it + 1)));
        self.balances.extend(state.iter().map(|(address, it)| (*address, it.info.balance)));
        let slots = state.get(&PEG_ADDRESS).into_iter().flat_map(|it| it.changed_storage_slots());
        self.storage.extend(slots.map(|(slot, it)| (*slot, it.present_value)));
        let mut accepted = Vec::new();
        for log in result.logs() {
            let id: usize = U256::from_be_bytes(log.topics()[1].0).to();
            match log.topics()[0] {
                Cancelled::SIGNATURE_HASH => self.requests[id].status = Status::Cancelled,
                Accepted::SIGNATURE_HASH => {
                    accepted.push(self.requests[id].clone());
                    self.requests[id].status = Status::Accepted;
                }
                _ => {
                    let event = Requested::decode_log_data(log).unwrap();
                    self.requests.push(Request {
                        sender: event.sender,
                        amount_sat: event.amount,
                        max_fee_sat: event.maxFee,
                        script: event.script,
                        status: Status::Open,
                        parent_hash: header.parent_hash,
                    });
                }
            }
        }
        Receipt { transaction: transaction.clone(), logs: result.into_logs(), accepted }
    }
}

pub(super) struct Receipt {
    pub(super) transaction: Transaction,
    pub(super) logs: Vec<Log>,
    /// The requests that the transaction has accepted, as they were before.
    pub(super) accepted: Vec<Request>,
}

/// The output of a call, or the data of its revert.
type Output = Result<Bytes, Bytes>;

/// A block, and through its parent a whole branch.
pub(super) struct Block {
    pub(super) header: Header,
    pub(super) hash: B256,
    pub(super) withdrawals: Vec<Withdrawal>,
    pub(super) receipts: Vec<Receipt>,
    pub(super) parent: Option<Arc<Block>>,
    pub(super) state: Arc<State>,
    /// Whether the contract changes at the end of this block.
    pub(super) upgrades: bool,
    /// The results of calls. Blocks with the same contract state share them.
    calls: Arc<Mutex<BTreeMap<Bytes, Output>>>,
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "block {} ({:#})", self.header.number, self.hash)
    }
}

impl Block {
    /// The first block, from a genesis file.
    pub(super) fn genesis(file: &Value) -> Arc<Self> {
        let accounts = file["alloc"].as_object().unwrap();
        let contract = &accounts[&PEG_ADDRESS.to_string()];
        let balance = |(address, it): (&String, &Value)| {
            (address.parse().unwrap(), from_value(it["balance"].clone()).unwrap())
        };
        let state = State {
            balances: accounts.iter().map(balance).collect(),
            storage: from_value(contract["storage"].clone()).unwrap(),
            code: Bytecode::new_raw(from_value(contract["code"].clone()).unwrap()),
            ..State::default()
        };
        let header = Header {
            base_fee_per_gas: Some(0),
            blob_gas_used: Some(0),
            excess_blob_gas: Some(0),
            parent_beacon_block_root: Some(B256::ZERO),
            ..Header::default()
        };
        let (hash, withdrawals, receipts, parent, upgrades, calls) = Default::default();
        let state = Arc::new(state);
        Self { header, hash, withdrawals, receipts, parent, state, upgrades, calls }.seal()
    }

    /// Executes the next block, without transactions that it cannot include. [`Self::seal`] completes it.
    pub(super) fn child(
        self: &Arc<Self>,
        timestamp: u64,
        transactions: &[Transaction],
        credits: Credits,
        upgrade: Option<&ContractUpgrade>,
    ) -> Self {
        let mut header = Header {
            parent_hash: self.hash,
            number: self.number() + 1,
            timestamp,
            parent_beacon_block_root: Some(credits.up_to),
            ..self.header.clone()
        };
        let (mut state, mut receipts) = (Arc::clone(&self.state), Vec::new());
        for it in transactions {
            let (nonce, balance) = state.accounts(&[it.from])[0];
            let is_next =
                it.nonce.map_or_else(|| !state.included.contains(&it.id), |it| it == nonce);
            if is_next && balance >= it.value {
                receipts.push(Arc::make_mut(&mut state).execute(&header, it));
            }
        }
        for credit in credits.withdrawals.iter().filter(|it| it.amount > 0) {
            let state = Arc::make_mut(&mut state);
            *state.balances.entry(credit.address).or_default() += credit.amount_wei();
            state.credits.push(*credit);
        }
        let upgrade = upgrade.filter(|it| it.block == header.number);
        if let Some(upgrade) = upgrade {
            let state = Arc::make_mut(&mut state);
            state.code = Bytecode::new_raw(upgrade.code.clone());
            state.storage.extend(upgrade.storage.iter().copied());
            header.state_root = state.code.hash_slow();
        }
        let change = OperatorChange::of(&credits.withdrawals);
        if let Some(change) = &change {
            let state = Arc::make_mut(&mut state);
            state.storage.extend(change.storage());
            state.operators.push(change.withdrawals(0).map(|it| it.address).collect());
        }
        let ids = receipts.iter().flat_map(|it| it.transaction.id.to_be_bytes());
        header.transactions_root = keccak256(ids.collect::<Vec<_>>());
        header.gas_used = receipts.len() as u64;
        header.logs_bloom = logs_bloom(receipts.iter().flat_map(|it| &it.logs));
        let is_same =
            upgrade.is_none() && change.is_none() && receipts.iter().all(|it| it.logs.is_empty());
        Self {
            header,
            hash: B256::ZERO,
            withdrawals: credits.withdrawals,
            receipts,
            parent: Some(Arc::clone(self)),
            state,
            upgrades: upgrade.is_some(),
            calls: if is_same { Arc::clone(&self.calls) } else { Arc::default() },
        }
    }

    /// Computes the withdrawals root and the block hash.
    pub(super) fn seal(mut self) -> Arc<Self> {
        self.header.withdrawals_root = Some(calculate_withdrawals_root(&self.withdrawals));
        self.hash = self.header.hash_slow();
        Arc::new(self)
    }

    pub(super) const fn number(&self) -> u64 {
        self.header.number
    }

    pub(super) fn credits(&self) -> Credits {
        let withdrawals = split_signature(&self.withdrawals).0.to_vec();
        Credits { withdrawals, up_to: self.header.parent_beacon_block_root.unwrap() }
    }

    pub(super) fn has_acceptance(&self) -> bool {
        self.receipts.iter().any(|it| !it.accepted.is_empty())
    }

    /// This block and all before it, newest first.
    pub(super) fn branch(self: &Arc<Self>) -> impl Iterator<Item = &Arc<Self>> {
        iter::successors(Some(self), |it| it.parent.as_ref())
    }

    pub(super) fn at(self: &Arc<Self>, number: u64) -> Option<&Arc<Self>> {
        let mut block = self;
        while block.header.number > number {
            block = block.parent.as_ref()?;
        }
        (block.header.number == number).then_some(block)
    }

    pub(super) fn contains(self: &Arc<Self>, block: &Self) -> bool {
        self.at(block.number()).is_some_and(|it| it.hash == block.hash)
    }

    /// The blocks of this branch that `other` lacks, oldest first.
    pub(super) fn blocks_not_in(self: &Arc<Self>, other: &Arc<Self>) -> Vec<Arc<Self>> {
        let mut new: Vec<_> = self.branch().take_while(|it| !other.contains(it)).cloned().collect();
        new.reverse();
        new
    }

    /// Calls the contract after this block.
    pub(super) fn call(&self, input: Bytes) -> Output {
        let run = |input: &Bytes| {
            let call = Transaction { to: PEG_ADDRESS, input: input.clone(), ..Default::default() };
            let result = self.state.run(&self.header, &call).result;
            let output = result.output().cloned().unwrap_or_default();
            if result.is_success() { Ok(output) } else { Err(output) }
        };
        self.calls.lock().entry(input).or_insert_with_key(run).clone()
    }
}
