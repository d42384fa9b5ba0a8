//! The history of an account, from any node with the namespace `eth`.
//!
//! Payments and deposits leave no logs, so the search bisects the states: if the balance and the nonce are the
//! same after two blocks, nothing has happened between them. The entries of a block always add up to the change
//! of the balance. A pruned node gives only the part for which it has states.

use alloy_primitives::{Address, B256, Bytes, I256, U64, U256};
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use warpline_coin::{ChainNode, ChainNodeError, Receipt};

/// The most transactions of one block that get an entry. The others are summed up in one.
const MAX_PER_BLOCK: usize = 100;
/// The most bytes of an input that an entry keeps. The calls of a wallet are shorter.
const MAX_INPUT_BYTES: usize = 512;
/// The unit of withdrawals (EIP-4895).
const WEI_PER_GWEI: u64 = 1_000_000_000;

/// The state of an account after a block.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct AccountState {
    block: u64,
    /// In wei.
    balance: U256,
    nonce: u64,
}

/// The cause of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// The coins that a block mints for a peg-in, in the form of an EIP-4895 withdrawal.
    Deposit,
    /// A transaction of the account.
    Sent,
    /// A transaction to the account.
    Received,
    /// The rest of the block's change, such as a refund by a contract.
    Other,
}

/// One change of a balance.
#[derive(Debug, Serialize)]
pub(crate) struct Entry {
    kind: Kind,
    pub(crate) block: u64,
    /// In Unix seconds.
    pub(crate) time: u64,
    /// In wei, without the fee.
    change: I256,
    /// In wei.
    fee: U256,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) has_failed: bool,
    /// The first indexed argument of the called contract's first log. For a peg-out, that is the request id.
    #[serde(skip)]
    pub(crate) topic: Option<B256>,
}

/// The used members of a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Transaction {
    pub(crate) hash: B256,
    pub(crate) from: Address,
    pub(crate) to: Option<Address>,
    pub(crate) nonce: U64,
    pub(crate) value: U256,
    pub(crate) input: Bytes,
}

/// The entries between two blocks, newest first.
#[derive(Debug, Serialize)]
pub(crate) struct History {
    /// Where the search has ended.
    from: AccountState,
    to: AccountState,
    pub(crate) entries: Vec<Entry>,
    /// Whether the node lacks the states before `from`.
    pub(crate) is_pruned: bool,
}

impl History {
    /// Whether the account may have sent transactions in blocks whose states the node lacks.
    pub(crate) const fn may_lack_sent(&self) -> bool {
        self.is_pruned && self.from.nonce > 0
    }
}

/// A search through the blocks of one account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Search<'n> {
    pub(crate) node: &'n ChainNode,
    pub(crate) account: Address,
    /// Whether to skip the blocks in which the account has sent nothing.
    pub(crate) sent_only: bool,
    /// The search ends after this many blocks with entries.
    pub(crate) max_blocks: usize,
    /// It also ends after an entry from before this time, in Unix seconds.
    pub(crate) since: u64,
}

#[derive(Deserialize)]
struct Block {
    timestamp: U64,
    transactions: Vec<Transaction>,
    withdrawals: Vec<alloy_eips::eip4895::Withdrawal>,
}

#[derive(Deserialize)]
struct ReceiptWithLogs {
    #[serde(flatten)]
    receipt: Receipt,
    logs: Vec<Log>,
}

#[derive(Deserialize)]
struct Log {
    address: Address,
    topics: Vec<B256>,
}

impl Search<'_> {
    /// Searches back from the block `up_to`, or from the newest one. The block `after` is left out.
    pub(crate) fn run(self, after: u64, up_to: Option<u64>) -> anyhow::Result<History> {
        let newest = self.node.ask::<U64>("eth_blockNumber", json!([]))?.to::<u64>();
        let last = up_to.map_or(newest, |it| it.min(newest));
        let to = self.state_at(last)?.context("the node no longer has the state of this block")?;
        let mut history = History { from: to, to, entries: Vec::new(), is_pruned: false };
        // The states that are known below `history.from`, the nearest one last.
        let mut lower_bounds = vec![(after.min(last), self.state_at(after.min(last))?)];
        let mut found = 0;
        while let Some(&(block, state)) = lower_bounds.last() {
            let upper = history.from;
            let is_same = |it: &AccountState| {
                it.nonce == upper.nonce && (self.sent_only || it.balance == upper.balance)
            };
            let is_old = history.entries.last().is_some_and(|it| it.time < self.since);
            match state {
                Some(state) if is_same(&state) => history.from = state,
                _ if found == self.max_blocks || is_old => break,
                _ if upper.block - block > 1 => {
                    let middle = block.midpoint(upper.block);
                    lower_bounds.push((middle, self.state_at(middle)?));
                    continue;
                }
                Some(state) => {
                    history.entries.extend(self.entries(state, upper)?.into_iter().rev());
                    (history.from, found) = (state, found + 1);
                }
                None => return Ok(History { is_pruned: true, ..history }),
            }
            lower_bounds.pop();
        }
        Ok(history)
    }

    /// `None` if the node lacks the state.
    fn state_at(self, block: u64) -> Result<Option<AccountState>, ChainNodeError> {
        let params = json!([self.account, U64::from(block)]);
        let read = || {
            let balance = self.node.ask("eth_getBalance", params.clone())?;
            let nonce = self.node.ask::<U64>("eth_getTransactionCount", params.clone())?.to();
            Ok(Some(AccountState { block, balance, nonce }))
        };
        match read() {
            Err(ChainNodeError::Refused { .. }) => Ok(None),
            read => read,
        }
    }

    /// The entries of the block between two states, oldest first.
    fn entries(self, before: AccountState, after: AccountState) -> anyhow::Result<Vec<Entry>> {
        let (Self { node, account, .. }, block) = (self, after.block);
        let Block { timestamp, mut transactions, withdrawals } =
            node.ask("eth_getBlockByNumber", json!([U64::from(block), true]))?;
        transactions.retain(|it| it.from == account || it.to == Some(account));
        // Spam from other accounts must not displace the account's own transactions.
        if transactions.len() > MAX_PER_BLOCK {
            transactions.sort_by_key(|it| it.from != account);
            transactions.truncate(MAX_PER_BLOCK);
        }
        let hashes = transactions.iter().map(|it| json!([it.hash]));
        let receipts: Vec<ReceiptWithLogs> = node.ask_all("eth_getTransactionReceipt", hashes)?;
        let new_entry = |kind, change| Entry {
            kind,
            block,
            time: timestamp.to(),
            change,
            fee: U256::ZERO,
            transaction: None,
            has_failed: false,
            topic: None,
        };
        let mut entries = Vec::new();
        for (mut transaction, ReceiptWithLogs { receipt, logs }) in
            transactions.into_iter().zip(receipts)
        {
            let (is_own, has_failed) = (transaction.from == account, !receipt.has_succeeded());
            let moves_value = !has_failed && transaction.to != Some(transaction.from);
            let value = if moves_value { I256::from_raw(transaction.value) } else { I256::ZERO };
            transaction.input.truncate(MAX_INPUT_BYTES);
            let mut entry = match is_own {
                true => Entry { fee: receipt.fee(), ..new_entry(Kind::Sent, -value) },
                // Hide zero-value transfers, which address poisoning uses.
                false if value.is_zero() => continue,
                false => new_entry(Kind::Received, value),
            };
            // Since Amsterdam, the first log is that of the coins' transfer (EIP-7708).
            let own_log = logs.iter().find(|it| Some(it.address) == transaction.to);
            entry.topic = own_log.and_then(|it| it.topics.get(1).copied());
            entries.push(Entry { transaction: Some(transaction), has_failed, ..entry });
        }
        for credit in withdrawals.iter().filter(|it| it.address == account && it.amount > 0) {
            let wei = U256::from(credit.amount) * U256::from(WEI_PER_GWEI);
            entries.push(new_entry(Kind::Deposit, I256::from_raw(wei)));
        }
        let explained: I256 = entries.iter().map(|it| it.change - I256::from_raw(it.fee)).sum();
        let rest = I256::from_raw(after.balance) - I256::from_raw(before.balance) - explained;
        entries.extend((!rest.is_zero()).then(|| new_entry(Kind::Other, rest)));
        Ok(entries)
    }
}
