//! Executes a chain from its genesis block, and counts the coins that it mints and burns.
//!
//! Each [credit](warpline_peg::Credit) appears in its block as an EIP-4895 withdrawal. The replay ends at the audited
//! block, whose hash the operators have published on Bitcoin or finalized.
//!
//! The state stays in memory with plain addresses. Its root is computed only at both ends: the hash of the
//! last block covers all blocks before it, and its state root covers all accounts.

use std::{collections::VecDeque, error::Error, sync::Arc};

use alloy_eips::{BlockNumHash, eip4895::Withdrawal};
use alloy_primitives::{Address, B256, Bytes, U256};
use warpline_chain::{ChainSpec, ContractUpgrade, Genesis, OperatorChange, PEG_ADDRESS};
use warpline_engine::{Engine, EngineConfig, Ethereum};
use warpline_primitives::{Account, MemoryState, MissingState, RecoveredBlock, StateSource};
use warpline_trie::StateTrie;

pub(super) const WEI_PER_SAT: U256 = U256::from_limbs([10_000_000_000, 0, 0, 0]);
/// The number of blocks that `BLOCKHASH` can read.
const RECENT_HASHES: usize = 256;

/// Why the blocks of a node do not lead to the anchored state.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidChain {
    #[error("no balances: the node lacks the anchored block {number} ({hash}). Try another node")]
    LacksAnchor { number: u64, hash: B256 },
    #[error("no balances: the node's block {0} does not follow its parent. Try another node")]
    Disconnected(u64),
    #[error("no balances: the node's block {0} is invalid: {1}")]
    Block(u64, Box<dyn Error + Send + Sync>),
    #[error(
        "no balances: the blocks give the state root {found}, and the anchored block has {expected}. \
         If the chain has other forks than `warpline peg genesis` gives it, pass --chain"
    )]
    StateRoot { expected: B256, found: B256 },
}

/// A chain after its last executed block.
pub(super) struct Replay {
    engine: Engine,
    rules: Arc<ChainSpec>,
    upgrade: Option<ContractUpgrade>,
    head: BlockNumHash,
    /// The state root in the header of `head`.
    state_root: B256,
    /// The hashes of the newest blocks, `head` first.
    hashes: VecDeque<B256>,
    pub(super) state: MemoryState,
    pub(super) credits: Vec<Withdrawal>,
    /// The coins of the genesis block and all credits.
    pub(super) minted_wei: U256,
    /// Base fees and blob fees.
    pub(super) burnt_wei: U256,
}

impl Replay {
    /// Starts at the block `first`. `None` if `genesis` has other accounts.
    pub(super) fn new(
        genesis: &Genesis,
        first: &RecoveredBlock,
        upgrade: Option<ContractUpgrade>,
    ) -> anyhow::Result<Option<Self>> {
        let (rules, state) = (Arc::clone(genesis.chain().rules_at_genesis()), genesis.state());
        if root_of(&state) != first.header.state_root {
            return Ok(None);
        }
        Ok(Some(Self {
            engine: Engine::new(Ethereum::new(Arc::clone(&rules)), EngineConfig::default())?,
            rules,
            upgrade,
            head: BlockNumHash::new(0, first.hash),
            state_root: first.header.state_root,
            hashes: [first.hash].into(),
            credits: Vec::new(),
            minted_wei: total_wei(&state),
            burnt_wei: U256::ZERO,
            state,
        }))
    }

    pub(super) const fn head(&self) -> BlockNumHash {
        self.head
    }

    /// The minted coins, rounded up.
    pub(super) fn minted_sat(&self) -> u64 {
        self.minted_wei.div_ceil(WEI_PER_SAT).saturating_to()
    }

    /// Executes the next block.
    pub(super) fn execute(&mut self, block: &RecoveredBlock) -> Result<(), InvalidChain> {
        let (header, number) = (&block.header, self.head.number + 1);
        if (header.number, header.parent_hash) != (number, self.head.hash) {
            return Err(InvalidChain::Disconnected(number));
        }
        let invalid = |error| InvalidChain::Block(number, error);
        self.rules.validate_body(block, None).map_err(|error| invalid(error.into()))?;
        let output = self.engine.execute(block, self).map_err(|error| invalid(error.into()))?;
        self.state.apply(&output.state);
        if let Some(upgrade) = self.upgrade.take_if(|it| it.block == number) {
            self.replace_contract(upgrade).map_err(|error| invalid(error.into()))?;
        }
        if let Some(operators) = block.withdrawals.as_ref().and_then(|it| OperatorChange::of(it)) {
            operators
                .storage()
                .for_each(|(slot, value)| self.state.insert_storage(PEG_ADDRESS, slot, value));
        }
        // Withdrawals of zero encode a new operator set or the sequencer's signature, and mint
        // nothing.
        for credit in block.withdrawals.iter().flatten().filter(|it| it.amount > 0) {
            self.minted_wei = self.minted_wei.saturating_add(credit.amount_wei());
            self.credits.push(*credit);
        }
        let base_fee = U256::from(header.base_fee_per_gas.unwrap_or_default());
        // From Amsterdam on, the header's `gas_used` differs from the gas that senders pay for.
        let paid_gas = output.receipts.last().map_or(0, |it| it.cumulative_gas_used());
        self.burnt_wei += base_fee * U256::from(paid_gas);
        let blob_fee =
            self.rules.blob_params_at(header.timestamp).and_then(|it| header.blob_fee(it));
        let blob_gas = U256::from(header.blob_gas_used.unwrap_or_default());
        self.burnt_wei += U256::from(blob_fee.unwrap_or_default()) * blob_gas;
        (self.head, self.state_root) = (BlockNumHash::new(number, block.hash), header.state_root);
        self.hashes.push_front(block.hash);
        self.hashes.truncate(RECENT_HASHES);
        Ok(())
    }

    fn replace_contract(&mut self, upgrade: ContractUpgrade) -> Result<(), MissingState> {
        let account = self.state.account(PEG_ADDRESS)?.unwrap_or_default();
        let code_hash = self.state.insert_code(upgrade.code);
        self.state.insert_account(PEG_ADDRESS, Account { code_hash, ..account });
        for (slot, value) in upgrade.storage {
            self.state.insert_storage(PEG_ADDRESS, slot, value);
        }
        Ok(())
    }

    /// Proves that the state has exactly the accounts of the last block.
    pub(super) fn check_state_root(&self) -> Result<(), InvalidChain> {
        let (expected, found) = (self.state_root, root_of(&self.state));
        if expected == found { Ok(()) } else { Err(InvalidChain::StateRoot { expected, found }) }
    }
}

/// Serves block hashes from the bounded `hashes`, because [`MemoryState`] would keep those of all blocks.
impl StateSource for Replay {
    type Error = MissingState;

    fn account(&self, address: Address) -> Result<Option<Account>, MissingState> {
        self.state.account(address)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, MissingState> {
        self.state.storage(address, slot)
    }

    fn has_storage(&self, address: Address) -> Result<bool, MissingState> {
        self.state.has_storage(address)
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, MissingState> {
        self.state.code(code_hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, MissingState> {
        let age = self.head.number.checked_sub(number).and_then(|age| usize::try_from(age).ok());
        age.and_then(|age| self.hashes.get(age).copied()).ok_or(MissingState::BlockHash(number))
    }
}

/// The sum of all balances.
fn total_wei(state: &MemoryState) -> U256 {
    state.accounts().map(|(_, account, _)| account.balance).fold(U256::ZERO, U256::saturating_add)
}

fn root_of(state: &MemoryState) -> B256 {
    let accounts = state.accounts().map(|(address, account, slots)| {
        (*address, *account, slots.into_iter().flatten().map(|(slot, value)| (*slot, *value)))
    });
    StateTrie::from_accounts(accounts).root()
}
