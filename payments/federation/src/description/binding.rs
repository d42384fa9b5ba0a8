//! Checks that a sidechain belongs to a [description](crate::Description).

use alloy_primitives::{B256, U256};
use serde::{Deserialize, Serialize};
use serde_json::json;
use warpline_chain::{ChainSpec, OperatorChange, PEG_ADDRESS, PegError, PeggedChain};
use warpline_coin::{Block, ChainNode, ChainNodeError};
use warpline_contracts::PEG;

use crate::description::{
    Description, DescriptionError, SequencerEpoch, Upgrade, id_slot, sequencers_at,
};

/// The parts of the last description that a node stores in its database, because the contract does
/// not commit to them.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    /// The hash of the bitcoin network, the initial keys and the peg's first UTXO.
    custody: B256,
    /// The hard fork from version 1 of the peg contract to version 2.
    upgrade: Option<Upgrade>,
    /// The sequencer keys.
    makers: Vec<SequencerEpoch>,
    /// Whether the operators finalize blocks by consensus, as they do from version 3 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_countersigned: bool,
}

impl Description {
    /// Checks the chain id, the genesis hash and the storage of the contract, as far as the description
    /// determines them. Returns the contract's `pegId`; `None` while the chain has the first contract.
    ///
    /// # Errors
    /// Fails if the chain has no peg or another one, or with [`DescriptionError::Unreadable`].
    pub fn check_chain(&self, chain: &dyn PeggedChain) -> Result<Option<B256>, DescriptionError> {
        use DescriptionError::OtherPeg;
        let slot = |slot| chain.slot(slot).map(B256::from).map_err(DescriptionError::Unreadable);
        if slot(PEG.slot("threshold"))?.is_zero() {
            return Err(DescriptionError::NoPeg);
        }
        let found = chain.chain_id();
        if let Some(expected) = self.chain_id().filter(|it| *it != found) {
            return Err(DescriptionError::ChainId { expected, found });
        }
        if chain.rules().is_some_and(|it| it.confidential_time() != self.confidential_time()) {
            return Err(OtherPeg(
                "another `confidentialTime` in its genesis file than `confidential_time` in the description",
            ));
        }
        // A sequencer can price a forced withdrawal out only by burning coins. A floor or a recipient would make that free.
        if chain.rules().is_some_and(|rules| !rules.base_fee_schedule().is_empty()) {
            return Err(OtherPeg(
                "`baseFeeSchedule` in its genesis file, which a sidechain must not have",
            ));
        }
        // After a change of the operator set, the contract's operators differ from the
        // description's. The check of `pegId` below still covers the initial set.
        let is_handed_over =
            !slot(OperatorChange::generation_slot())?.is_zero() && !slot(id_slot())?.is_zero();
        if !is_handed_over {
            for (key, value) in self.storage() {
                if slot(key.into())? != value {
                    return Err(OtherPeg("other operators or another threshold"));
                }
            }
        }
        if self.upgrade().is_some_and(|it| it.genesis != chain.genesis_hash()) {
            return Err(OtherPeg("another genesis block"));
        }
        match (slot(id_slot())?, self.upgrade_block()) {
            (B256::ZERO, Some(block)) if block <= chain.head() => {
                Err(DescriptionError::MissedUpgrade(block))
            }
            (B256::ZERO, _) if !self.rules_after(0).binds_contract => Ok(None),
            (B256::ZERO, _) => Err(OtherPeg("the contract of a description without `version = 2`")),
            (id, _) if self.has_id(id) => Ok(Some(id)),
            _ if !self.rules().binds_contract => {
                Err(OtherPeg("version 2, such as after `peg upgrade`"))
            }
            _ => Err(OtherPeg(
                "another network, first treasury or upgrade, or other confirmations, emergency keys \
                 or first sequencers",
            )),
        }
    }

    /// Does [`check_chain`](Self::check_chain) at the latest block of a node. From version 3 on, the connection
    /// then caps its fees and waits for final blocks, whatever the node says.
    ///
    /// # Errors
    /// The errors of [`check_chain`](Self::check_chain).
    pub fn check_node(&self, node: &ChainNode) -> Result<Option<B256>, DescriptionError> {
        if self.rules().is_countersigned {
            node.expect_certificates();
        }
        self.check_chain(
            &RpcChain::new(node).map_err(|it| DescriptionError::Unreadable(it.into()))?,
        )
    }

    /// Checks the description against a node's chain, and against the `Record` of its last start.
    /// Returns the new record as JSON, for the node to store.
    pub(crate) fn bind(&self, chain: &dyn PeggedChain) -> Result<String, PegError> {
        self.check_chain(chain)?;
        if let Some(record) = chain.record() {
            let record = serde_json::from_str(record).map_err(|error| {
                format!(
                    "the database's record of the peg is damaged, or from a newer program: {error}"
                )
            })?;
            self.check_record(&record, chain.head())?;
        }
        let (custody, makers) = (self.custody_id(), self.sequencer_epochs().to_vec());
        Ok(serde_json::to_string(&Record {
            custody,
            upgrade: self.upgrade(),
            makers,
            is_countersigned: self.rules().is_countersigned,
        })?)
    }

    fn check_record(&self, record: &Record, head: u64) -> Result<(), DescriptionError> {
        // A chain with only its genesis block has used no earlier description, so any change is
        // safe.
        if head == 0 {
            return Ok(());
        }
        if record.custody != self.custody_id() {
            let difference = "another network or first treasury, or other emergency keys";
            return Err(DescriptionError::OtherPeg(difference));
        }
        if record.upgrade.is_some() && self.upgrade().is_none() {
            return Err(DescriptionError::Stale("[upgrade]"));
        }
        if record.is_countersigned && !self.rules().is_countersigned {
            return Err(DescriptionError::Downgrade);
        }
        let (old, new) = (record.makers.as_slice(), self.sequencer_epochs());
        if new.len() < old.len() && old.starts_with(new) {
            return Err(DescriptionError::Stale("[[makers]]"));
        }
        // Additional sequencer keys leave stored blocks valid, so a node may learn them late.
        let stays_valid = |number: u64| {
            let (old, new) = (sequencers_at(old, number), sequencers_at(new, number));
            old.is_empty() == new.is_empty() && old.iter().all(|key| new.contains(key))
        };
        let starts = old.iter().chain(new).map(|it| it.from);
        let changed = starts.filter(|it| *it <= head && !stays_valid(*it)).min();
        changed.map_or(Ok(()), |number| Err(DescriptionError::ChangedMakers(number)))
    }
}

/// A chain behind JSON-RPC, at one block.
struct RpcChain<'a> {
    node: &'a ChainNode,
    chain_id: u64,
    genesis: B256,
    head: Block,
}

impl<'a> RpcChain<'a> {
    fn new(node: &'a ChainNode) -> Result<Self, ChainNodeError> {
        let block = |name| node.ask::<Block>("eth_getBlockByNumber", json!([name, false]));
        Ok(Self {
            node,
            chain_id: node.chain_id()?,
            genesis: block("0x0")?.hash,
            head: block("latest")?,
        })
    }
}

impl PeggedChain for RpcChain<'_> {
    fn chain_id(&self) -> u64 {
        self.chain_id
    }

    fn genesis_hash(&self) -> B256 {
        self.genesis
    }

    fn head(&self) -> u64 {
        self.head.number.to()
    }

    fn slot(&self, slot: U256) -> Result<U256, PegError> {
        let params = json!([PEG_ADDRESS, B256::from(slot), self.head.number]);
        Ok(self.node.ask("eth_getStorageAt", params)?)
    }

    fn record(&self) -> Option<&str> {
        None
    }

    fn rules(&self) -> Option<&ChainSpec> {
        None
    }
}
