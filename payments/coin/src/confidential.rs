//! A client of a confidential [`Pool`].

use std::ops::RangeInclusive;

use alloy_primitives::{Address, B256, B512, U256};
use alloy_sol_types::{Eip712Domain, SolCall, SolEvent as _, SolStruct as _, eip712_domain, sol};
use serde_json::json;
pub use warpline_confidential::{Holding, MAX_UNITS, Party, ViewKey};
use warpline_primitives::Key;

use self::Contract::ContractEvents as Event;
use crate::{
    ChainNode, ChainNodeError,
    issued::{IssuedMoney, TokenTransfer},
};

sol! {
    interface Contract {
        function token() external view returns (address);
        function auditor() external view returns (bytes32);
        function total() external view returns (uint48);
        function cap() external view returns (uint48);
        function dailyLimit() external view returns (uint48);
        function holdingOf(address owner) external view returns (bytes32[11]);
        function register(bytes32[3] keyAndProof) external;
        function deposit(uint48 amount) external;
        // `tag` can name an invoice. `copy` is the remaining balance, which the sender encrypts for its own use.
        function pay(address to, bytes32 tag, bytes32[2] copy, bytes proof) external;
        // Adds the pending balance, where incoming payments arrive, to the available one.
        function collect() external;
        function withdraw(uint48 amount, bytes32[2] copy, bytes proof) external;
        function setLimits(uint48 cap, uint48 dailyLimit) external;
        event Registered(address indexed owner, bytes32 key);
        event Deposited(address indexed owner, uint48 amount);
        event Withdrawn(address indexed owner, uint48 amount);
        event Paid(address indexed from, address indexed to, bytes32 indexed tag, bytes32[8] amount);
        event LimitsChanged(uint48 cap, uint48 dailyLimit);

        // Version 1 of the contract lacks the items below. In `statusOf`, `seed` is the value that the owner signs to
        // derive the view key, and `nonce` is that of the next signed call. During a key rotation, the account takes no
        // payment before the Unix time `closedUntil`.
        function version() external view returns (uint8);
        function statusOf(address owner) external view returns (bytes32 seed, uint64 nonce, uint64 closedUntil);
        function earlierKeysOf(address owner) external view returns (bytes32[]);
        function setAuditor(bytes32[3] keyAndProof) external;
        function beginKeyChange() external;
        // `wrappedKey` is the old secret, encrypted for the new key.
        function replaceKey(bytes32[3] keyAndProof, bytes32 seed, bytes32 wrappedKey, bytes proof) external;
        function execute(address owner, bytes data, uint64 deadline, bytes signature) external;
        event AuditorChanged(bytes32 previous, bytes32 next);
        event KeyReplaced(address indexed owner, bytes32 key, bytes32[8] balance);
    }

    // A function of the token: whether accounts outside its allowlist can receive it.
    function isOpen() external view returns (bool);

    // The EIP-712 message whose signature is the secret of an account's first view key.
    struct Unlock {
        string warning;
    }

    // The same for the view key after a rotation.
    struct UnlockWithSeed {
        string warning;
        bytes32 seed;
    }

    // The EIP-712 message for `execute`. `action` and `to` repeat the function's name and the receiver, so that a
    // wallet can show them.
    struct Call {
        address owner;
        string action;
        address to;
        bytes data;
        uint64 nonce;
        uint64 deadline;
    }
}

/// Each view key is derived from a signature of this text. A changed text would give other keys, which cannot decrypt
/// the existing balances.
pub const WARNING: &str =
    "This signature lets the page read your private balance and payments. It moves no money.";

pub fn bytes_of(words: &[B256]) -> Vec<u8> {
    words.iter().flat_map(|it| it.0).collect()
}

/// The argument of `register`: the public view key and its proof.
pub fn registration(key: &ViewKey) -> [B256; 3] {
    let bytes = key.registration();
    [0, 32, 64].map(|at| B256::from_slice(&bytes[at..at + 32]))
}

/// The domain of all signatures for a pool (EIP-712).
pub const fn domain(chain_id: u64, pool: Address) -> Eip712Domain {
    eip712_domain! { name: "Confidential money", version: "1", chain_id: chain_id, verifying_contract: pool, }
}

/// Signs a call that any account can send until `deadline`, in Unix seconds.
pub fn sign_call<C: SolCall>(
    key: &Key,
    domain: &Eip712Domain,
    call: &C,
    nonce: u64,
    deadline: u64,
) -> Contract::executeCall {
    let (owner, data) = (key.address, call.abi_encode());
    let action = C::SIGNATURE.split('(').next().unwrap_or_default().to_owned();
    let to = Contract::payCall::abi_decode(&data).map_or(owner, |it| it.to);
    let message = Call { owner, action, to, data: data.into(), nonce, deadline };
    let signature = key.sign_hash(message.eip712_signing_hash(domain)).as_bytes().into();
    Contract::executeCall { owner, data: message.data, deadline, signature }
}

/// Reads the content of a key file.
pub fn parse_view_key(text: &str) -> Result<ViewKey, &'static str> {
    parse_secret(text).map(|it| ViewKey::new(&it.0))
}

/// Reads the secret in a key file.
pub fn parse_secret(text: &str) -> Result<B512, &'static str> {
    text.trim().parse().map_err(
        |_| "expected the 128 hexadecimal digits that `warpline confidential view-key` or `auditor-key` writes",
    )
}

/// A deployed `ConfidentialMoney.sol`, which holds a stablecoin in encrypted balances, with its immutable parameters.
///
/// A [`ViewKey`] decrypts the amounts of one account. Each payment is also encrypted for the key of the pool's
/// *auditor*, who can therefore decrypt all payments.
#[derive(Clone, Debug)]
pub struct Pool {
    pub node: ChainNode,
    pub address: Address,
    pub token: Address,
    pub decimals: u8,
    pub version: u8,
}

impl Pool {
    pub fn open(node: &ChainNode, address: Address) -> Result<Self, ChainNodeError> {
        node.require(address)?;
        let at = node.newest()?.hash;
        let token = node.view(address, &Contract::tokenCall {}, at)?;
        // Many other contracts have `token` too, so a call of `auditor` confirms that this one is a pool.
        node.view(address, &Contract::auditorCall {}, at)?;
        let version = match node.view(address, &Contract::versionCall {}, at) {
            // Version 1 lacks the function. Any other error, such as for pruned state, says nothing about the pool.
            Err(ChainNodeError::Refused { message, .. }) if message.contains("revert") => 1,
            version => version?,
        };
        Ok(Self {
            node: node.clone(),
            address,
            token,
            version,
            decimals: node.view(token, &IssuedMoney::decimalsCall {}, at)?,
        })
    }

    /// The secret of an account's view key. The wallet page gets the same one from a browser wallet.
    pub fn secret_of(&self, key: &Key, seed: B256) -> Result<B512, ChainNodeError> {
        let (domain, warning) = (domain(self.node.chain_id()?, self.address), WARNING.to_owned());
        let hash = match seed {
            B256::ZERO => Unlock { warning }.eip712_signing_hash(&domain),
            _ => UnlockWithSeed { warning, seed }.eip712_signing_hash(&domain),
        };
        Ok(B512::from_slice(&key.sign_hash(hash).as_bytes()[..64]))
    }

    pub fn status(
        &self,
        owner: Address,
        at: B256,
    ) -> Result<Contract::statusOfReturn, ChainNodeError> {
        match self.version {
            1 => Ok(Contract::statusOfReturn { seed: B256::ZERO, nonce: 0, closedUntil: 0 }),
            _ => self.node.view(self.address, &Contract::statusOfCall { owner }, at),
        }
    }

    /// Adds the keys that `key` has replaced, which read the owner's older payments.
    pub fn with_earlier_keys(
        &self,
        key: &ViewKey,
        owner: Address,
        at: B256,
    ) -> Result<ViewKey, ChainNodeError> {
        let words = match self.version {
            1 => Vec::new(),
            _ => self.node.view(self.address, &Contract::earlierKeysOfCall { owner }, at)?,
        };
        Ok(key.with_earlier(&bytes_of(&words)))
    }

    pub fn holding(&self, owner: Address, at: B256) -> Result<Holding, ChainNodeError> {
        let words = self.node.view(self.address, &Contract::holdingOfCall { owner }, at)?;
        Holding::read(&bytes_of(&words)).ok_or(ChainNodeError::Format("eth_call"))
    }

    /// The events that name `account`, in order.
    pub fn events_of(
        &self,
        account: Address,
        blocks: RangeInclusive<u64>,
    ) -> Result<Vec<(crate::issued::Log, Event)>, ChainNodeError> {
        let mut logs =
            self.node.logs(self.address, &json!([null, account.into_word()]), blocks.clone())?;
        logs.extend(self.node.logs(
            self.address,
            &json!([Contract::Paid::SIGNATURE_HASH, null, account.into_word()]),
            blocks,
        )?);
        logs.sort_by_key(|it| (it.block_number, it.log_index));
        logs.into_iter().map(|log| log.decode().map(|event| (log, event))).collect()
    }

    /// Does [`ChainNode::token_transfers`] with the account's view key. In deposits and withdrawals, the other party is the pool.
    pub fn transfers(
        &self,
        key: &ViewKey,
        account: Address,
        blocks: RangeInclusive<u64>,
    ) -> Result<Vec<TokenTransfer>, ChainNodeError> {
        let mut found = Vec::new();
        for (log, event) in self.events_of(account, blocks)? {
            let (is_received, other, tag, units) = match event {
                Event::Deposited(it) => (true, self.address, None, Some(it.amount.to())),
                Event::Withdrawn(it) => (false, self.address, None, Some(it.amount.to())),
                Event::Paid(it) if it.to != account => {
                    let tag = it.tag.last_chunk().copied().filter(|_| !it.tag.is_zero());
                    (false, it.to, tag, key.amount(&bytes_of(&it.amount), Party::Sender))
                }
                Event::Paid(it) if it.from != account => {
                    let tag = it
                        .tag
                        .strip_prefix(&[0; 26])
                        .and_then(|it| it.try_into().ok())
                        .filter(|it| *it != [0; 6]);
                    (true, it.from, tag, key.amount(&bytes_of(&it.amount), Party::Receiver))
                }
                _ => continue,
            };
            let units = U256::from(units.ok_or(ChainNodeError::Format("eth_getLogs"))?);
            let (block, event) = (log.block_number.to(), log.log_index.to());
            found.push(TokenTransfer {
                block,
                event,
                block_hash: log.block_hash,
                transaction: log.transaction_hash,
                is_received,
                other,
                tag,
                units,
            });
        }
        Ok(found)
    }
}
