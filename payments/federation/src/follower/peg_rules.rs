//! Implements the traits through which a sidechain node gets [credits](warpline_peg::Credit),
//! [anchors](warpline_peg::Anchor) and [forced withdrawals](crate::ForcedRequest) from Bitcoin.
//!
//! A header's `parent_beacon_block_root` holds `up_to`: the bitcoin block up to which deposits are
//! credited.

use alloy_consensus::Header;
use alloy_eips::BlockNumHash;
use alloy_primitives::{B256, B512};
use bitcoin::secp256k1::Message;
use serde::Deserialize as _;
use serde_json::{Value, json};
use warpline_chain::{
    ContractUpgrade, CreditError, CreditSource, Credits, Forced, PegError, PegRules, PeggedChain,
};

use crate::{
    description::{DescriptionError, SECP},
    follower::Follower,
    history::History,
};

impl CreditSource for Follower {
    fn next(&self, parent: &Header) -> Credits {
        let up_to = parent.parent_beacon_block_root.unwrap_or_default();
        let credits = self.history_unless_corrupt().and_then(|it| it.credits_after(up_to));
        credits.unwrap_or(Credits { withdrawals: Vec::new(), up_to })
    }

    fn check(&self, parent: &Header, credits: &Credits) -> Result<(), CreditError> {
        let unknown = CreditError::Unknown { up_to: credits.up_to };
        self.history_unless_corrupt().ok_or(unknown)?.check(parent, credits)
    }

    fn peg_rules(&self) -> &dyn PegRules {
        self
    }
}

impl PegRules for Follower {
    fn bind(&self, chain: &dyn PeggedChain) -> Result<String, PegError> {
        let record = self.description().bind(chain)?;
        self.chain_id.get_or_init(|| chain.chain_id());
        Ok(record)
    }

    fn has_caught_up(&self) -> bool {
        self.progress().has_caught_up
    }

    fn check_connection(&self) -> Result<(), PegError> {
        let progress = self.progress();
        match &progress.failure {
            Some(failure) => Err(failure.as_str().into()),
            None if progress.has_caught_up => Ok(()),
            None => Err("the node is still reading the bitcoin blocks".into()),
        }
    }

    fn bitcoin_time(&self) -> Option<u64> {
        self.progress().time
    }

    fn anchor_at(&self, number: u64) -> Option<B256> {
        self.history_unless_corrupt()?.anchor_at(number)
    }

    fn last_anchor(&self) -> Option<BlockNumHash> {
        let anchor = self.history_unless_corrupt()?.last_anchor()?;
        Some(BlockNumHash::new(anchor.block, anchor.hash.into()))
    }

    fn is_countersigned(&self) -> bool {
        self.description().rules().is_countersigned
    }

    fn decided(&self) -> Option<(u64, BlockNumHash)> {
        let known = self.certificates.read();
        known.finalized().map(|it| (known.height(), BlockNumHash::new(it.block, it.hash.into())))
    }

    fn certificates(&self, after: u64) -> Value {
        json!(self.certificates.read().after(after))
    }

    fn add_certificates(&self, certificates: &Value) -> Result<(), PegError> {
        Ok(self.certify(&Vec::deserialize(certificates)?)?)
    }

    fn needs_signature(&self, number: u64) -> bool {
        !self.description().makers_at(number).is_empty()
    }

    fn sign(&self, number: u64, digest: B256) -> Result<B512, PegError> {
        let sequencers = self.description().makers_at(number);
        let key =
            self.sequencer_keys.iter().find(|it| sequencers.contains(&it.x_only_public_key().0));
        let key = key.ok_or(DescriptionError::NoKey(number))?;
        // Without randomness, a block that is signed twice keeps its hash.
        Ok(SECP.sign_schnorr_no_aux_rand(&Message::from_digest(digest.0), key).serialize().into())
    }

    fn verify(&self, number: u64, digest: B256, signature: &B512) -> Result<(), PegError> {
        Ok(self.description().verify_block(number, digest, signature)?)
    }

    fn upgrade(&self) -> Option<&ContractUpgrade> {
        self.upgrade.as_ref()
    }

    fn due_requests(&self, parent: &Header, up_to: B256) -> Vec<Forced> {
        self.forced_requests(parent, |history, before, id| history.due_requests(before, up_to, id))
    }

    fn open_requests(&self, parent: &Header) -> Vec<Forced> {
        self.forced_requests(parent, |history, before, id| {
            history.open_requests(before, parent.number, id)
        })
    }

    fn overdue_requests(&self, parent: &Header) -> Vec<Forced> {
        self.forced_requests(parent, History::overdue_requests)
    }
}

impl Follower {
    /// Calls `find` with the history, the parent's bitcoin block and the chain id. Empty while
    /// the rules force no withdrawals.
    fn forced_requests(
        &self,
        parent: &Header,
        find: impl FnOnce(&History, B256, u64) -> Vec<Forced>,
    ) -> Vec<Forced> {
        let before = parent.parent_beacon_block_root.unwrap_or_default();
        let chain_id = self
            .chain_id
            .get()
            .filter(|_| self.description().rules_after(parent.number).forces_withdrawals);
        let found = self
            .history_unless_corrupt()
            .zip(chain_id)
            .map(|(history, id)| find(&history, before, *id));
        found.unwrap_or_default()
    }
}
