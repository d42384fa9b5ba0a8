//! Builds and validates the [description](crate::Description) of a peg: custody, sequencer keys,
//! and the contract's version. *Maker* in a public name or in the file means sequencer.
//!
//! *Custody* is the keys that hold the bitcoin.

mod binding;
mod caps;
mod file;
mod genesis;
mod risks;
mod sequencers;
#[cfg(test)]
pub(crate) mod tests;

use std::{collections::BTreeSet, ops::Deref, sync::LazyLock};

use alloy_primitives::{B256, B512, U256, keccak256};
use alloy_sol_types::SolValue as _;
use bitcoin::{
    BlockHash, XOnlyPublicKey,
    consensus::serialize,
    secp256k1::{All, Message, Secp256k1, schnorr::Signature},
};
use serde::{Deserialize, Serialize};
use warpline_chain::{ContractUpgrade, PEG_ADDRESS, PegError};
use warpline_contracts::PEG;
use warpline_peg::{Group, Peg, Rules, Version};

pub use self::risks::Risk;
use crate::config::{FirstTreasury, PegConfig};

/// The largest integer of TOML.
const MAX_TOML_INTEGER: u64 = u64::MAX >> 1;

pub(crate) static SECP: LazyLock<Secp256k1<All>> = LazyLock::new(Secp256k1::new);

/// The contents of `peg.toml`. All nodes and operators of a chain need the same description.
///
/// Its version selects the [`rules`](Self::rules). A running peg changes them only by a
/// [hard fork](Self::with_upgrade) to version 2, and then by a [move](Self::with_version_3) to version 3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    config: PegConfig,
    version: Version,
    /// Gives a peg that has started with version 3 its own addresses.
    salt: Option<B256>,
    confidential_time: Option<u64>,
    chain_id: Option<u64>,
    upgrade: Option<Upgrade>,
    /// In ascending order of their first blocks.
    sequencers: Vec<SequencerEpoch>,
    replacements: Vec<Replacement>,
    caps: Option<caps::Caps>,
    accepted_risks: BTreeSet<Risk>,
}

/// The hard fork of a chain that started with version 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Upgrade {
    pub(crate) block: u64,
    pub(crate) genesis: B256,
}

/// The keys that may sign the blocks from a number on, until the next epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SequencerEpoch {
    pub(crate) from: u64,
    pub(crate) keys: Vec<XOnlyPublicKey>,
}

pub(crate) fn sequencers_at(epochs: &[SequencerEpoch], number: u64) -> &[XOnlyPublicKey] {
    epochs.iter().rfind(|it| it.from <= number).map_or(&[], |it| &it.keys)
}

/// An entry `[[replaced]]`: maps a reorged bitcoin block that the chain references to a height on
/// the new branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The block that no longer exists.
    pub block: BlockHash,
    /// The height in the new blocks up to which the chain had given the credits.
    pub height: u32,
    /// The number of all credits until then, if the new block at `height` also has later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credits: Option<u64>,
}

/// A description is invalid, or does not fit a chain, a block or a key.
#[derive(Debug, thiserror::Error)]
pub enum DescriptionError {
    /// A key of the file has an impossible value.
    #[error("`{key}` {rule}")]
    Invalid {
        /// The key.
        key: &'static str,
        /// The broken rule.
        rule: &'static str,
    },
    /// The chain cannot be read. A later attempt may succeed.
    #[error(transparent)]
    Unreadable(PegError),
    /// The chain lacks the contract.
    #[error("the chain has no peg contract at {PEG_ADDRESS}: use a node of the peg's chain")]
    NoPeg,
    /// The chain has another id.
    #[error(
        "the description is for the chain id {expected}, but the chain has {found}: check --rpc, or \
         the --chain and --datadir of the node"
    )]
    ChainId {
        /// The id in the description.
        expected: u64,
        /// The id of the chain.
        found: u64,
    },
    /// The chain belongs to another description. The text names the difference.
    #[error(
        "the description of the peg does not belong to this chain, which has {0}: check the node, and \
         get the current peg.toml from an operator"
    )]
    OtherPeg(&'static str),
    /// The chain has passed this block without its upgrade.
    #[error(
        "the chain has passed block {0} without the upgrade in the description. If the other nodes have \
         upgraded, move this node's data directory aside and start with an empty one. Otherwise run \
         `warpline peg upgrade` again for a later block. For that command, a node can run without --mine, \
         --follow and the --peg options"
    )]
    MissedUpgrade(u64),
    /// The node has used a description with this section before.
    #[error(
        "the description of the peg is out of date: it lacks a section {0} that this node has used. Get \
         the current peg.toml from an operator"
    )]
    Stale(&'static str),
    /// The node has used version 3 before.
    #[error(
        "the description of the peg is out of date: this node has used version 3. Get the current peg.toml from an operator"
    )]
    Downgrade,
    /// The description changes the sequencers of this stored block.
    #[error(
        "the description names other sequencers for block {0}, which this node has already. If the \
         other nodes use this peg.toml, move the data directory aside and start with an empty one. \
         Otherwise run `warpline peg makers` on their peg.toml, with a later --block"
    )]
    ChangedMakers(u64),
    /// The description does not name this key.
    #[error(
        "the description of the peg names no sequencer with the key {0}: use another key, or add it \
         with `warpline peg makers`"
    )]
    NoMaker(XOnlyPublicKey),
    /// This node cannot sign the block with this number.
    #[error(
        "this node has no key of a sequencer for block {0}: add --peg.maker-key with a key that \
         peg.toml names for this block"
    )]
    NoKey(u64),
    /// The block with this number has a wrong signature.
    #[error(
        "block {0} has no signature of a sequencer in the description of the peg: if the sequencers have \
         changed, get the current peg.toml"
    )]
    Signature(u64),
}

fn require(holds: bool, key: &'static str, rule: &'static str) -> Result<(), DescriptionError> {
    if holds { Ok(()) } else { Err(DescriptionError::Invalid { key, rule }) }
}

impl Deref for Description {
    type Target = PegConfig;

    fn deref(&self) -> &PegConfig {
        &self.config
    }
}

impl Description {
    /// The description of a chain that starts with `version`. A new chain takes [`Version::NEWEST`].
    pub const fn new(config: PegConfig, version: Version) -> Self {
        Self {
            config,
            version,
            salt: None,
            confidential_time: None,
            chain_id: None,
            upgrade: None,
            sequencers: Vec::new(),
            replacements: Vec::new(),
            caps: None,
            accepted_risks: BTreeSet::new(),
        }
    }

    /// Moves a running peg to version 3. It keeps its addresses, and needs no hard fork.
    ///
    /// # Errors
    /// Fails for a description of version 1.
    pub fn with_version_3(self) -> Result<Self, DescriptionError> {
        require(
            self.rules().binds_contract,
            "version",
            "must be 2 first: run `warpline peg upgrade`",
        )?;
        Ok(Self { version: Version::V3, ..self })
    }

    /// Gives a new peg its own addresses. With a random `salt`, it shares none with another peg.
    ///
    /// # Errors
    /// Fails below version 3, and after the first treasury, whose address must stay.
    pub fn with_salt(self, salt: B256) -> Result<Self, DescriptionError> {
        require(self.rules().allows_salt, "salt", "needs `version = 3`")?;
        require(self.treasury.is_none(), "salt", "is only for a peg without a treasury")?;
        Ok(Self { salt: Some(salt), ..self })
    }

    /// Gives the chain the precompile for confidential payments from `time` on, in Unix seconds.
    ///
    /// # Errors
    /// Fails below version 3.
    pub fn with_confidential_time(self, time: u64) -> Result<Self, DescriptionError> {
        require(
            self.rules().allows_confidential_payments,
            "confidential_time",
            "needs `version = 3`",
        )?;
        require(time <= MAX_TOML_INTEGER, "confidential_time", "must be below 2^63")?;
        Ok(Self { confidential_time: Some(time), ..self })
    }

    /// When the precompile for confidential payments starts, in Unix seconds.
    pub const fn confidential_time(&self) -> Option<u64> {
        self.confidential_time
    }

    /// The rules of the description's version. During a planned hard fork, see [`rules_after`](Self::rules_after).
    pub const fn rules(&self) -> Rules {
        self.version.rules()
    }

    /// The rules of the chain after the block with this number. Until its hard fork, they are those of version 1.
    pub fn rules_after(&self, number: u64) -> Rules {
        match self.upgrade {
            Some(upgrade) if number < upgrade.block => Version::V1.rules(),
            _ => self.rules(),
        }
    }

    /// The first block whose anchor is final, and proves that the operators have verified the chain. `None` if no
    /// anchor does (`docs/design/peg.md#signers-verify-the-chain`).
    pub fn verified_anchors_from(&self) -> Option<u64> {
        self.rules().verifies_anchors.then(|| self.upgrade_block().unwrap_or(0))
    }

    /// The scripts and transactions of the first operators.
    pub fn peg(&self) -> Peg {
        let peg =
            Peg::new(self.operators.clone(), self.emergency.clone(), self.network, self.rules());
        match self.salt {
            Some(salt) => peg.with_salt(salt.into()),
            None => peg,
        }
    }

    /// Restricts the description to the chain with this id (EIP-155).
    #[must_use]
    pub fn with_chain_id(self, chain_id: u64) -> Self {
        Self { chain_id: Some(chain_id), ..self }
    }

    /// Sets the first treasury.
    #[must_use]
    pub const fn with_treasury(mut self, first: FirstTreasury) -> Self {
        self.config.treasury = Some(first);
        self
    }

    /// Adds or corrects entries `[[replaced]]`. The others stay, because another branch may name their blocks.
    #[must_use]
    pub fn with_replaced(mut self, entries: &[Replacement]) -> Self {
        self.replacements.retain(|old| entries.iter().all(|it| it.block != old.block));
        self.replacements.extend(entries);
        self
    }

    /// Names the keys that sign all blocks from the number `from` on. The first block of a new chain is 1.
    ///
    /// # Errors
    /// Fails if there is no key, too many or one twice, or if the chain has version 1 at that block.
    pub fn with_makers(
        mut self,
        from: u64,
        mut keys: Vec<XOnlyPublicKey>,
    ) -> Result<Self, DescriptionError> {
        require(
            self.rules().allows_sequencer_keys,
            "makers",
            "needs version 2: run `warpline peg upgrade`",
        )?;
        let is_possible = (self.first_signed_block()..=MAX_TOML_INTEGER).contains(&from);
        require(
            is_possible,
            "makers",
            "must start at a block from 1 on, and not before the upgrade",
        )?;
        require((1..=Group::MAX_KEYS).contains(&keys.len()), "makers", "needs 1 to 32 keys")?;
        keys.sort_unstable();
        require(keys.is_sorted_by(|a, b| a < b), "makers", "has a key twice")?;
        self.sequencers.retain(|it| it.from < from);
        self.sequencers.push(SequencerEpoch { from, keys });
        Ok(self)
    }

    /// Moves the chain with this genesis hash to version 2 at the end of `block`. This replaces a planned
    /// upgrade and removes its sequencers.
    ///
    /// # Errors
    /// Fails for block 0, without a first treasury, and if the chain has started with version 2.
    pub fn with_upgrade(self, block: u64, genesis: B256) -> Result<Self, DescriptionError> {
        require(!self.rules_after(0).binds_contract, "upgrade", "is only for chains of version 1")?;
        require(self.treasury.is_some(), "upgrade", "needs a treasury: run `warpline peg start`")?;
        require(
            (1..=MAX_TOML_INTEGER).contains(&block),
            "upgrade",
            "needs a block from 1 to 2^63 - 1",
        )?;
        let upgrade = Some(Upgrade { block, genesis });
        Ok(Self { version: Version::V2, upgrade, sequencers: Vec::new(), ..self })
    }

    /// The version, for messages and files. Decisions depend on its [`rules`](Self::rules).
    pub const fn version(&self) -> Version {
        self.version
    }

    /// The id of the chain, if the description names it.
    pub const fn chain_id(&self) -> Option<u64> {
        self.chain_id
    }

    /// The block at whose end a chain of version 1 gets the second contract.
    pub fn upgrade_block(&self) -> Option<u64> {
        self.upgrade.map(|it| it.block)
    }

    /// All entries `[[replaced]]`.
    pub fn replacements(&self) -> &[Replacement] {
        &self.replacements
    }

    pub(crate) const fn upgrade(&self) -> Option<Upgrade> {
        self.upgrade
    }

    pub(crate) fn sequencer_epochs(&self) -> &[SequencerEpoch] {
        &self.sequencers
    }

    /// The first block that can have a signature.
    fn first_signed_block(&self) -> u64 {
        self.upgrade_block().unwrap_or(1)
    }

    /// A hash of the network, the keys that hold the bitcoin, and the first treasury. An upgrade keeps it.
    pub fn custody_id(&self) -> B256 {
        self.custody_id_with(self.treasury)
    }

    /// The first 16 bytes of the [custody id](Self::custody_id). A transaction that moves the
    /// treasury to new operators contains them, so it cannot serve as a proof for another peg.
    pub(crate) fn tag(&self) -> [u8; 16] {
        let id = self.custody_id();
        std::array::from_fn(|at| id[at])
    }

    fn custody_id_with(&self, first: Option<FirstTreasury>) -> B256 {
        let group = |it: &Group| (U256::from(it.threshold()), sorted_key_words(it.keys()));
        // The id omits the first treasury's block height, because a reorg can change it.
        let first = first.map(|it| serialize(&(it.output, it.value))).unwrap_or_default();
        let network = B256::new(self.network.chain_hash().to_bytes());
        let (operators, emergency) = (group(&self.operators), group(&self.emergency));
        let id = keccak256(
            ("warpline custody", network, operators, emergency, keccak256(first)).abi_encode(),
        );
        self.salt.map_or(id, |salt| keccak256([id, salt].concat()))
    }

    /// A hash of all that never changes: [custody](Self::custody_id), confirmations, the upgrade and the
    /// first sequencers. The second contract stores it as `pegId`.
    pub fn id(&self) -> B256 {
        self.id_with(self.treasury)
    }

    fn id_with(&self, first: Option<FirstTreasury>) -> B256 {
        let upgrade = self.upgrade.map(|it| (it.block, it.genesis)).unwrap_or_default();
        let (custody, sequencers) = (
            self.custody_id_with(first),
            sorted_key_words(self.makers_at(self.first_signed_block())),
        );
        keccak256(("warpline peg", custody, self.confirmations, upgrade, sequencers).abi_encode())
    }

    /// Whether a contract with this `pegId` belongs to the description. A genesis file that is older than the
    /// first treasury has the id without it.
    pub fn has_id(&self, id: B256) -> bool {
        id == self.id() || id == self.id_with(None)
    }

    /// What the upgrade changes in the state of the chain.
    pub fn contract_upgrade(&self) -> Option<ContractUpgrade> {
        Some(ContractUpgrade {
            block: self.upgrade?.block,
            code: PEG.deployed_bytecode.clone(),
            storage: vec![(id_slot(), self.id().into())],
        })
    }

    /// Whether blocks need a signature from some number on.
    pub const fn has_makers(&self) -> bool {
        !self.sequencers.is_empty()
    }

    /// The keys that may sign the block with this number. The list is empty if it needs no signature.
    pub fn makers_at(&self, number: u64) -> &[XOnlyPublicKey] {
        sequencers_at(&self.sequencers, number)
    }

    /// Checks the signature (BIP 340) of the block with this number and digest.
    ///
    /// # Errors
    /// Fails if no sequencer for this number has signed the digest.
    pub fn verify_block(
        &self,
        number: u64,
        digest: B256,
        signature: &B512,
    ) -> Result<(), DescriptionError> {
        let message = Message::from_digest(digest.0);
        let is_signed = Signature::from_slice(signature.as_slice()).is_ok_and(|signature| {
            let mut sequencers = self.makers_at(number).iter();
            sequencers.any(|key| SECP.verify_schnorr(&signature, &message, key).is_ok())
        });
        if is_signed { Ok(()) } else { Err(DescriptionError::Signature(number)) }
    }
}

pub(crate) fn id_slot() -> U256 {
    PEG.slot("pegId")
}

/// Keys as ABI words, sorted by their bytes. The ids must not depend on a library's `Ord`.
pub(crate) fn sorted_key_words(keys: &[XOnlyPublicKey]) -> Vec<B256> {
    let mut words: Vec<_> = keys.iter().map(|key| B256::new(key.serialize())).collect();
    words.sort_unstable();
    words
}
