//! What a node must know about the peg of its chain, besides the credits.

use std::fmt;

use alloy_consensus::Header;
use alloy_eips::BlockNumHash;
use alloy_primitives::{Address, B256, B512, Bytes, U256, address};

use crate::forced::Forced;

/// The address of the peg's contract. A chain has a peg if its genesis block has code there.
pub const PEG_ADDRESS: Address = address!("0000000000000000000000000000000000504547");

/// The description of a peg, and what Bitcoin says about its chain. No method waits for the network.
///
/// No method has a default. An empty answer turns a consensus rule off, so each implementation must choose it.
pub trait PegRules: fmt::Debug + Send + Sync {
    /// Checks that the description belongs to `chain`. Returns the record that the database keeps
    /// for the next check.
    ///
    /// # Errors
    /// Fails if the chain has another peg, or if the description changes a rule for existing blocks.
    fn bind(&self, chain: &dyn PeggedChain) -> Result<String, PegError>;

    /// Whether all bitcoin blocks were read at least once since the start. Until then, the anchors may
    /// be those of an old disk.
    fn has_caught_up(&self) -> bool;

    /// Checks that new credits can arrive.
    ///
    /// # Errors
    /// Fails while the bitcoin node is unreachable or behind.
    fn check_connection(&self) -> Result<(), PegError>;

    /// The timestamp of the newest bitcoin block in seconds, if it is known.
    fn bitcoin_time(&self) -> Option<u64>;

    /// The hash that Bitcoin anchors for the block with this number, if any.
    fn anchor_at(&self, number: u64) -> Option<B256>;

    /// The block that the newest sweep anchors; `None` before the first sweep.
    fn last_anchor(&self) -> Option<BlockNumHash>;

    /// Whether the operators make blocks final by certificates (`docs/design/finality.md#the-protocol`).
    fn is_countersigned(&self) -> bool;

    /// The height and the block of the operators' last known decision. The first one has the height 1.
    fn decided(&self) -> Option<(u64, BlockNumHash)>;

    /// The list of certificates that leads from the decision at height `after` to the last one.
    fn certificates(&self, after: u64) -> serde_json::Value;

    /// Verifies and adds the [certificates](Self::certificates) from another node or from the disk.
    ///
    /// # Errors
    /// Fails at the first new certificate that no quorum has signed. The earlier certificates stay.
    fn add_certificates(&self, certificates: &serde_json::Value) -> Result<(), PegError>;

    /// Whether a sequencer must sign the block with this number.
    fn needs_signature(&self, number: u64) -> bool;

    /// Signs the digest of a new block.
    ///
    /// # Errors
    /// Fails if this node has no key of a sequencer for this number.
    fn sign(&self, number: u64, digest: B256) -> Result<B512, PegError>;

    /// Checks the signature of a block.
    ///
    /// # Errors
    /// Fails if no sequencer for this number has signed the digest.
    fn verify(&self, number: u64, digest: B256, signature: &B512) -> Result<(), PegError>;

    /// The hard fork of a chain that started with the first version of the contract, if it has one.
    fn upgrade(&self) -> Option<&ContractUpgrade>;

    /// The published requests whose deadline the child of `parent` passes if it names the bitcoin block `up_to`.
    /// As for a [`CreditSource`](crate::CreditSource), `parent` names the last bitcoin block of its branch.
    fn due_requests(&self, parent: &Header, up_to: B256) -> Vec<Forced>;

    /// Some published requests whose deadline `parent` has not passed. If there are many, each block gets others.
    fn open_requests(&self, parent: &Header) -> Vec<Forced>;

    /// The published requests whose deadline Bitcoin has passed some blocks ago, although `parent` has not.
    fn overdue_requests(&self, parent: &Header) -> Vec<Forced>;
}

/// A stored chain, as [`PegRules::bind`] sees it.
pub trait PeggedChain {
    /// The chain id (EIP-155).
    fn chain_id(&self) -> u64;

    /// The hash of the genesis block.
    fn genesis_hash(&self) -> B256;

    /// The number of the newest block.
    fn head(&self) -> u64;

    /// A storage slot of the peg's contract after the newest block.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    fn slot(&self, slot: U256) -> Result<U256, PegError>;

    /// What the last call of [`PegRules::bind`] has returned; `None` before the first.
    fn record(&self) -> Option<&str>;

    /// The chain's rules. They are `None` only for a chain behind JSON-RPC, whose own node has compared them.
    fn rules(&self) -> Option<&crate::ChainSpec>;
}

/// New code for the peg's contract. Its balance and its other storage slots stay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContractUpgrade {
    /// The number of the block at whose end the contract changes.
    pub block: u64,
    /// The deployed bytecode.
    pub code: Bytes,
    /// Storage slots, with their new values.
    pub storage: Vec<(U256, U256)>,
}

/// An error of the peg's implementation. Its message names the cause and what to do.
pub type PegError = Box<dyn std::error::Error + Send + Sync>;
