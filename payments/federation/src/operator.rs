//! The state of an [operator](crate::Operator), and its checks before a signature. It validates
//! each proposed [sweep](warpline_peg::Sweep) and [acceptance](crate::Acceptance) against its own
//! bitcoin node and sidechain node.

pub(crate) mod accounts;
mod candidates;
pub(crate) mod countersigning;
pub(crate) mod deposits;
mod direct_payments;
pub(crate) mod gossip;
pub(crate) mod lateness;
mod outcomes;
mod pricing;
pub(crate) mod replacement;
pub(crate) mod requests;
pub(crate) mod sharing;
pub(crate) mod status;
pub(crate) mod waits;

use std::{
    collections::{BTreeSet, HashMap},
    io,
    path::Path,
    sync::Arc,
};

use alloy_primitives::{B256, Bytes, U256};
use bitcoin::{
    key::{Keypair, Parity, XOnlyPublicKey},
    secp256k1::schnorr::Signature,
};
use warpline_peg::{Anchor, Coin, Facts, Limits, MAX_ACCEPTED, Peg, PegIn, Sweep, Unsigned};
use warpline_primitives::Key;

use crate::{
    addresses::AddressBook,
    chain::{
        ChainNode,
        contract::{
            Request, State, digest_v1, digest_v2, digestInputsCall, peg_out, requestsFromCall,
        },
        source::ChainSource,
    },
    cover::{Cover, WriteOff, sum},
    error::OperatorError,
    fault::ChainFault,
    follower::Follower,
    operator::{countersigning::Countersigner, replacement::VoteStore, requests::ProposerState},
    peers::Acceptance,
    verifier::{Verified, Verifier, record::RecordStore, walk::Nodes},
};

/// The confirmation target for fee estimates.
const CONFIRMATION_TARGET_BLOCKS: u32 = 6;
/// The number of bitcoin blocks over which the outflow is limited.
const OUTFLOW_BLOCKS: u32 = 144;
/// A chain counts as stalled if its finalized block lags Bitcoin by more confirmed
/// blocks than this.
const MAX_LAG_BLOCKS: u32 = 6;

/// One signer of the multisig that holds the [treasury](warpline_peg::Treasury), with its key and
/// its own two nodes.
#[derive(Debug)]
pub struct Operator {
    pub(crate) key: Keypair,
    /// The same key as an account on the chain.
    pub(crate) account: Key,
    pub(crate) bitcoin: Arc<Follower>,
    pub(crate) chain: Arc<dyn ChainSource>,
    pub(crate) limits: Limits,
    pub(crate) addresses: Arc<AddressBook>,
    pub(crate) proposer: ProposerState,
    pub(crate) vote_store: VoteStore,
    /// The voter in the consensus that finalizes blocks.
    pub(crate) countersigner: Countersigner,
    verifier: Verifier,
}

/// The inputs of the signing policy at one verified block.
pub(crate) struct PolicyInputs {
    pub(crate) peg: Peg,
    pub(crate) facts: Facts,
    /// Why `facts` omits the deposits, if it does.
    deposits_paused: Option<String>,
}

impl Operator {
    /// An operator with the given limits. It watches the addresses of `addresses`.
    ///
    /// Without [`with_record`](Self::with_record), it verifies the chain again after each start.
    pub fn new(
        key: Keypair,
        bitcoin: Arc<Follower>,
        chain: ChainNode,
        addresses: AddressBook,
        limits: Limits,
    ) -> Self {
        Self::with_chain_source(key, bitcoin, Arc::new(chain), addresses, limits)
    }

    /// Like [`new`](Self::new), with any kind of node.
    pub(crate) fn with_chain_source(
        key: Keypair,
        bitcoin: Arc<Follower>,
        chain: Arc<dyn ChainSource>,
        addresses: AddressBook,
        limits: Limits,
    ) -> Self {
        let account = account_key(&key);
        let addresses = Arc::new(addresses);
        bitcoin.watch(&addresses);
        let (proposer, vote_store, verifier) = Default::default();
        let countersigner = Countersigner::new(key, bitcoin.description());
        Self {
            key,
            account,
            bitcoin,
            chain,
            limits,
            addresses,
            proposer,
            vote_store,
            countersigner,
            verifier,
        }
    }

    /// Stores checkpoints of the verified chain, and the blocks that the chain must keep, in the
    /// file at `path`. The file is created on demand. In version 3 of a peg, files with the
    /// extensions `ballots` and `stall` can be beside it.
    ///
    /// # Errors
    /// Fails if the file is unreadable or damaged, has a newer format, or belongs to another peg.
    pub fn with_record(mut self, path: &Path) -> io::Result<Self> {
        self.verifier.resume(RecordStore::open(path, self.bitcoin.description().custody_id())?);
        self.open_ballots(&path.with_extension("ballots"))?;
        Ok(self)
    }

    /// Lets the reserve back coins that the chain has credited without a deposit.
    #[must_use]
    pub const fn with_write_off(mut self, write_off: WriteOff) -> Self {
        self.verifier.write_off = Some(write_off);
        self
    }

    /// What the record's file would contain.
    #[cfg(test)]
    pub(crate) fn saved(&self) -> crate::verifier::record::Record {
        self.verifier.saved()
    }

    #[cfg(test)]
    pub(crate) fn with_saved(mut self, record: crate::verifier::record::Record) -> Self {
        self.verifier.resume(RecordStore::in_memory(record));
        self
    }

    /// The operator's key.
    pub fn public_key(&self) -> XOnlyPublicKey {
        self.key.x_only_public_key().0
    }

    fn nodes(&self) -> Nodes<'_> {
        Nodes { bitcoin: &self.bitcoin, chain: &*self.chain }
    }

    /// The block for a new proposal.
    pub(crate) fn newest(&self) -> Result<Anchor, OperatorError> {
        self.verifier.newest(self.nodes())
    }

    /// Verifies the chain, and compares its coins with the treasury.
    pub(crate) fn cover(&self) -> Result<Cover, OperatorError> {
        Ok(self.verifier.verify(self.nodes(), None)?.cover)
    }

    /// Verifies all new blocks, unless `is_stopped` returns true first. Fails if the chain allows no signature.
    pub(crate) fn follow_chain(&self, is_stopped: impl Fn() -> bool) -> Result<(), OperatorError> {
        loop {
            let cover = self.cover();
            match cover.as_ref().err().and_then(OperatorError::fault) {
                Some(ChainFault::Verifying { verified, head }) if !is_stopped() => {
                    tracing::info!(verified, head, "verifying the chain");
                }
                _ => return Ok(cover?.check()?),
            }
        }
    }

    /// Signs a sweep if it keeps all rules.
    ///
    /// # Errors
    /// Fails with the first broken rule, or if a node does not answer.
    pub fn sign(&self, sweep: &Sweep) -> Result<Vec<Signature>, OperatorError> {
        Ok(self.approve_sweep(sweep)?.sign(&self.key))
    }

    /// Validates a sweep against this operator's nodes, and durably pins its anchor block. The
    /// caller may then sign.
    pub(crate) fn approve_sweep(&self, sweep: &Sweep) -> Result<Unsigned, OperatorError> {
        let verified = self.verifier.verify(self.nodes(), Some(&sweep.anchor))?;
        // `Cover::check` is left out on purpose: the policy checks solvency after the sweep. A
        // check before the sweep would reject the very deposit that makes an insolvent treasury
        // whole.
        let unsigned =
            self.sweep_policy(&self.policy_inputs_at(&verified, &sweep.peg_ins)?)?.judge(sweep)?;
        self.verifier.commit(self.nodes(), &verified)?;
        Ok(unsigned)
    }

    /// Reads the policy's inputs at the block `anchor`, with the UTXOs of `peg_ins`.
    pub(crate) fn policy_inputs(
        &self,
        anchor: &Anchor,
        peg_ins: &[PegIn],
    ) -> Result<PolicyInputs, OperatorError> {
        self.policy_inputs_at(&self.verifier.verify(self.nodes(), Some(anchor))?, peg_ins)
    }

    fn policy_inputs_at(
        &self,
        verified: &Verified,
        peg_ins: &[PegIn],
    ) -> Result<PolicyInputs, OperatorError> {
        let Verified { cover, height, invalid_spend, peg, paid, .. } = verified;
        if let Some(reason) = invalid_spend {
            return Err(OperatorError::Gone(reason.clone()));
        }
        cover.check_coins()?;
        let (node, deposits_paused) = (self.bitcoin.node(), self.deposit_pause_reason(verified));
        let coins: Vec<_> = peg_ins.iter().map(|it| it.outpoint).collect();
        let coins = peg_ins.iter().zip(node.unspent(&coins)?).filter_map(|(it, found)| {
            let (output, confirmations) = found?;
            let height = (height + 1).saturating_sub(confirmations);
            let coin = Coin { output, height };
            let may_be_other_treasury = peg.is_treasury(&coin.output.script_pubkey)
                && self.may_be_treasury(it.outpoint, &coin);
            (!may_be_other_treasury && (deposits_paused.is_none() || it.is_refill()))
                .then_some((it.outpoint, coin))
        });
        let (lowest_fee_rate, usual_fee_rate) = node.fee_rates(CONFIRMATION_TARGET_BLOCKS)?;
        let queue = self.chain.unpaid(paid, &cover.block)?;
        let peg_outs: Vec<_> = queue.iter().map(|(_, it)| it.clone()).collect();
        if sum(peg_outs.iter().map(|it| it.amount).chain([cover.paid]))? > cover.accepted {
            return Err(ChainFault::Inconsistent.into());
        }
        let earlier = self.bitcoin.history().paid_at(height.saturating_sub(OUTFLOW_BLOCKS));
        let paid_earlier = self.chain.paid_sum(&earlier, &cover.block)?;
        let coins: HashMap<_, _> = coins.collect();
        // The policy adds each swept deposit to what the chain owes. A deposit whose coins were
        // minted before a Bitcoin reorg is in `cover.owed` already, so subtract it here.
        let precredited = self
            .bitcoin
            .history()
            .already_credited(peg_ins.iter().filter(|it| coins.contains_key(&it.outpoint)));
        let facts = Facts {
            height: *height,
            treasury: cover.treasury,
            coins,
            blocks: vec![cover.block],
            peg_outs,
            owed: cover.owed.checked_sub(precredited).unwrap_or_default(),
            paid_recently: cover.paid.checked_sub(paid_earlier).ok_or(ChainFault::Inconsistent)?,
            lowest_fee_rate,
            usual_fee_rate,
        };
        let oldest =
            self.bitcoin.history().sweepable_generations().last().map_or(0, Peg::generation);
        Ok(PolicyInputs {
            peg: peg.with_former_peg_ins(oldest, peg_ins, &facts.coins).with_queue(queue),
            facts,
            deposits_paused,
        })
    }

    /// Why deposits are not swept, if the chain has stalled.
    fn deposit_pause_reason(&self, Verified { lag, .. }: &Verified) -> Option<String> {
        (self.bitcoin.description().rules().pauses_deposits && *lag > MAX_LAG_BLOCKS).then(|| {
            format!("the chain's final block is {lag} bitcoin blocks behind, so no deposit is swept until the sequencer and a quorum of operators work")
        })
    }

    /// Signs the acceptance of requests if a sweep could pay them now.
    ///
    /// # Errors
    /// Fails if a request is not open or cannot be paid, if the list is empty or repeats a request, if the chain
    /// has a [fault](ChainFault), or if a node does not answer.
    pub fn accept(&self, acceptance: &Acceptance) -> Result<Bytes, OperatorError> {
        Ok(self.sign_acceptance(acceptance)?.1)
    }

    /// Like [`accept`](Self::accept). Returns the digest and its signature.
    pub(crate) fn sign_acceptance(
        &self,
        acceptance: &Acceptance,
    ) -> Result<(B256, Bytes), OperatorError> {
        let Acceptance { position, ids } = acceptance;
        if ids.is_empty() || BTreeSet::from_iter(ids).len() < ids.len() {
            return Err(ChainFault::RequestList.into());
        }
        if let Some(surplus) = ids.get(MAX_ACCEPTED) {
            return Err(OperatorError::Request(*surplus));
        }
        let verified = self.verifier.verify(self.nodes(), None)?;
        let inputs = self.policy_inputs_at(&verified, &[])?;
        let Cover { block: at, accepted_requests: expected, accepted, .. } = verified.cover;
        if expected != *position {
            return Err(OperatorError::Position { expected, found: *position });
        }
        let requests = ids.iter().map(|id| Ok((*id, self.open_request(*id, &at)?)));
        let requests = requests.collect::<Result<Vec<_>, OperatorError>>()?;
        let peg_outs: Vec<_> = requests.iter().map(|(id, it)| (*id, peg_out(it))).collect();
        let accepted = sum(peg_outs.iter().map(|(_, it)| it.amount).chain([accepted]))?;
        Cover { accepted, ..verified.cover }.check()?;
        self.check_payable(&inputs, &peg_outs)?;
        let chain_id = verified.identity.chain_id;
        let digest = match verified.identity.peg_id {
            None => digest_v1(chain_id, *position, ids),
            Some(peg_id) => {
                let digest_inputs = self.chain.view(&digestInputsCall { ids: ids.clone() }, &at)?;
                // The digest extends a hash chain, whose start the node supplies, by one link for
                // each entry of `found`. With too few entries, the node could supply a start that
                // already contains other requests, and so get a signature for those.
                if digest_inputs.found.len() != ids.len()
                    || digest_inputs.total != verified.cover.accepted.to_sat()
                {
                    return Err(ChainFault::Inconsistent.into());
                }
                digest_v2(chain_id, peg_id, *position, &requests, &digest_inputs)
            }
        };
        // Pin the block on disk before signing. Otherwise, a restarted operator could sign a
        // conflicting acceptance on another branch (`docs/design/peg.md#signers-verify-the-chain`).
        self.verifier.commit(self.nodes(), &verified)?;
        Ok((digest, Bytes::from(self.account.sign_hash(digest).as_bytes())))
    }

    fn open_request(&self, id: u64, at: &Anchor) -> Result<Request, OperatorError> {
        let call = requestsFromCall { id: U256::from(id), count: U256::ONE };
        let found = self.chain.view(&call, at)?.pop();
        found.filter(|it| it.state == State::Open).ok_or(OperatorError::Request(id))
    }
}

/// The key of the account on the chain that belongs to a bitcoin key.
///
/// # Panics
/// Never: every valid key belongs to an account.
pub fn account_key(key: &Keypair) -> Key {
    // An x-only key stands for the point with an even y (BIP 340).
    let secret = match key.x_only_public_key().1 {
        Parity::Even => key.secret_key(),
        Parity::Odd => key.secret_key().negate(),
    };
    Key::new(B256::new(secret.secret_bytes()))
}
