//! A client of the stablecoin ("issued money"), an ERC-20 token with an allowlist: `IssuedMoney.sol`.

use std::ops::RangeInclusive;

use alloy_primitives::{Address, B256, Bytes, U64, U256};
use alloy_sol_types::{SolEvent as _, SolEventInterface, sol};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Block, ChainNode, ChainNodeError};

sol! {
    /// The events of issued money, and the most important functions.
    #[derive(Debug)]
    interface IssuedMoney {
        /// The name that the issuer has chosen.
        function name() external view returns (string);
        /// The number of decimals of a token.
        function decimals() external view returns (uint8);
        /// What the issuer knows about an account. The number is 0 if the account is not on the list.
        function accountOf(address owner) external view returns (uint96 balance, uint32 number, bool isAllowed, bool isFrozen);
        /// The number of smallest units that exist.
        function totalSupply() external view returns (uint256);
        /// Creates tokens. Only the issuer can do this.
        function issue(address to, uint256 amount) external;
        /// Lets an account receive tokens.
        function allow(address account) external;
        /// Moves tokens of the sender.
        function transfer(address to, uint256 amount) external returns (bool);
        /// An account has sent tokens to another one. Created tokens come from the zero address, and destroyed
        /// tokens go there.
        event Transfer(address indexed from, address indexed to, uint256 value);
        /// An owner lets another account spend tokens.
        event Approval(address indexed owner, address indexed spender, uint256 value);
        /// A signed transfer was used.
        event AuthorizationUsed(address indexed authorizer, bytes32 indexed nonce);
        /// An account has a number on the issuer's list.
        event Listed(address indexed account, uint32 indexed number);
        /// An account can receive tokens, or no longer.
        event Allowed(address indexed account, bool isAllowed);
        /// An account can neither send nor receive tokens, or it can again.
        event Frozen(address indexed account, bool isFrozen);
        /// Another account can become the issuer.
        event HandoverOffered(address indexed issuer, address indexed next);
        /// There is another issuer.
        event IssuerChanged(address indexed before, address indexed issuer);
    }
}

pub use IssuedMoney::IssuedMoneyEvents;

const GET_LOGS: &str = "eth_getLogs";
/// Marks a sub-address (TIP-1022). Finding a key whose address has these bytes would take 2^80 attempts.
const SUB_ADDRESS_MARKER: [u8; 10] = [0xfd; 10];

/// A sub-address: an alias that forwards payments to the account with this number on the issuer's list. `tag` distinguishes the
/// addresses of one account.
pub fn sub_address(number: u32, tag: [u8; 6]) -> Address {
    let mut address = [0; 20];
    address[..4].copy_from_slice(&number.to_be_bytes());
    address[4..14].copy_from_slice(&SUB_ADDRESS_MARKER);
    address[14..].copy_from_slice(&tag);
    address.into()
}

/// The tag of a sub-address; `None` if it is an ordinary address.
pub fn tag(address: Address) -> Option<[u8; 6]> {
    let (start, tag) = address.split_last_chunk()?;
    (start[4..] == SUB_ADDRESS_MARKER).then_some(*tag)
}

/// Tokens that an account has received or sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenTransfer {
    /// The number of the block.
    pub block: u64,
    /// The number of the event in its block.
    pub event: u64,
    /// The hash of the block.
    pub block_hash: B256,
    /// The hash of the transaction.
    pub transaction: B256,
    /// Whether the account has received the tokens.
    pub is_received: bool,
    /// The payer, or the receiver if the account has sent the tokens.
    pub other: Address,
    /// The tag of the sub-address that the payer has used.
    pub tag: Option<[u8; 6]>,
    /// The number of smallest units.
    pub units: U256,
}

/// An event that a contract has emitted.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Log {
    /// The number of the block.
    pub block_number: U64,
    /// The hash of the block.
    pub block_hash: B256,
    /// The hash of the transaction.
    pub transaction_hash: B256,
    /// The number of the event in its block.
    pub log_index: U64,
    topics: Vec<B256>,
    data: Bytes,
}

impl Log {
    /// The content of the event.
    ///
    /// # Errors
    /// Fails if the event is none of `E`.
    pub fn decode<E: SolEventInterface>(&self) -> Result<E, ChainNodeError> {
        E::decode_raw_log(&self.topics, &self.data).map_err(|_| ChainNodeError::Format(GET_LOGS))
    }

    fn transfer(&self) -> Result<IssuedMoney::Transfer, ChainNodeError> {
        match self.decode()? {
            IssuedMoneyEvents::Transfer(transfer) => Ok(transfer),
            _ => Err(ChainNodeError::Format(GET_LOGS)),
        }
    }
}

impl ChainNode {
    /// A connection whose [`logs`](Self::logs) fail unless the answering node has `block`.
    #[must_use]
    pub fn having(&self, block: &Block) -> Self {
        let mut node = self.clone();
        node.required_block = Some(block.hash);
        node
    }

    /// Finds all transfers of tokens from and to an account in these blocks, in order. A payment to a sub-address
    /// has its payer and its tag.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if it no longer has these blocks.
    pub fn token_transfers(
        &self,
        token: Address,
        account: Address,
        blocks: RangeInclusive<u64>,
    ) -> Result<Vec<TokenTransfer>, ChainNodeError> {
        let transfers = |from: Option<Address>, to: Option<Address>, blocks| {
            let [from, to] = [from, to].map(|it| it.map(|it| it.into_word()));
            self.logs(token, &json!([IssuedMoney::Transfer::SIGNATURE_HASH, from, to]), blocks)
        };
        let mut logs = transfers(Some(account), None, blocks.clone())?;
        logs.extend(transfers(None, Some(account), blocks)?);
        // All buyers of a paywall pay one sub-address, so its logs are cached by address and block.
        let (mut found, mut cache_key, mut cached_payments) =
            (Vec::with_capacity(logs.len()), None, Vec::new());
        for log in logs {
            let IssuedMoney::Transfer { from, to, value } = log.transfer()?;
            if from == to {
                continue;
            }
            let (block, event) = (log.block_number.to(), log.log_index.to::<u64>());
            let is_received = to == account;
            let tag = tag(from);
            let other = match tag {
                // The contract emits two logs in a row: from the payer to the sub-address, and from there to its owner.
                Some(_) => {
                    if cache_key != Some((from, block)) {
                        cache_key = Some((from, block));
                        cached_payments = transfers(None, Some(from), block..=block)?;
                    }
                    let previous_index = event.checked_sub(1);
                    let payment =
                        cached_payments.iter().find(|it| Some(it.log_index.to()) == previous_index);
                    payment.ok_or(ChainNodeError::Format(GET_LOGS))?.transfer()?.from
                }
                None if is_received => from,
                None => to,
            };
            let (block_hash, transaction) = (log.block_hash, log.transaction_hash);
            let units = value;
            found.push(TokenTransfer {
                block,
                event,
                block_hash,
                transaction,
                is_received,
                other,
                tag,
                units,
            });
        }
        found.sort_unstable_by_key(|it| (it.block, it.event));
        Ok(found)
    }

    /// The events of a contract in these blocks. `topics` selects some of them, as in `eth_getLogs`.
    /// A range that exceeds a limit of the node is read in halves.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if it no longer has these blocks.
    pub fn logs(
        &self,
        contract: Address,
        topics: &Value,
        blocks: RangeInclusive<u64>,
    ) -> Result<Vec<Log>, ChainNodeError> {
        let (from, to) = (U64::from(*blocks.start()), U64::from(*blocks.end()));
        let filter =
            json!({ "address": contract, "topics": topics, "fromBlock": from, "toBlock": to });
        // A node that lags can answer for a range with the logs that it has. It must refuse the hash of a block that it
        // lacks (EIP-234), and a load balancer gives both calls of a batch to one node.
        let witness = self
            .required_block
            .map(|hash| json!({ "address": contract, "topics": topics, "blockHash": hash }));
        let params = witness.into_iter().chain([filter]).map(|filter| json!([filter]));
        let answers = self.ask_all(GET_LOGS, params);
        match answers.and_then(|mut all| all.pop().ok_or(ChainNodeError::Format(GET_LOGS))) {
            Err(ChainNodeError::Refused { .. }) if from < to => {
                let (first, last) = blocks.into_inner();
                let middle = first.midpoint(last);
                let mut logs = self.logs(contract, topics, first..=middle)?;
                logs.extend(self.logs(contract, topics, middle + 1..=last)?);
                Ok(logs)
            }
            logs => logs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sub_addresses_contain_the_number_and_the_tag() {
        let address = sub_address(0x0102_0304, [9, 8, 7, 6, 5, 4]);
        assert_eq!(
            address.to_string().to_lowercase(),
            "0x01020304fdfdfdfdfdfdfdfdfdfd090807060504"
        );
        assert_eq!(tag(address), Some([9, 8, 7, 6, 5, 4]));
        assert_eq!(tag(Address::repeat_byte(0xfd)), Some([0xfd; 6]));
        assert_eq!(tag(Address::repeat_byte(0xfe)), None);
    }
}
