//! The body of `GET /status`. It is also available while a node is down or the chain is invalid: a
//! figure that the operator cannot read is `None`. Amounts are in satoshis.

use alloy_primitives::{Address, B256};
use bitcoin::{Amount, Network, XOnlyPublicKey};
use serde::Serialize;
use warpline_peg::{Anchor, Group, Treasury, Version};

use super::gossip::PeerFault;
use crate::{Cover, Explanation, Operator, PeerResult, Quote, voter::VoterStatus};

/// The most open requests that the status explains.
const LISTED_REQUESTS: usize = 20;

#[derive(Debug, Serialize)]
pub(crate) struct Status {
    operator: XOnlyPublicKey,
    account: Address,
    /// The coins from which the operator pays the gas of acceptances.
    pub(crate) coins: Option<u64>,
    network: Network,
    chain_id: Option<u64>,
    /// The hash of the network, the initial keys and the first treasury output.
    custody: B256,
    /// The id of the description, from version 2 on.
    description: Option<B256>,
    confirmations: u32,
    pub(crate) threshold: usize,
    /// The operators that hold the treasury.
    operators: Group,
    /// The number of changes of the operator set so far.
    pub(crate) handovers: u32,
    role: Role,
    /// For a former operator: the last bitcoin block at which deposits need its signature.
    needed_until: Option<u32>,
    /// The handover for which this operator has voted.
    vote: Option<VoteStatus>,
    pub(crate) bitcoin_block: u32,
    pub(crate) chain_block: Option<u64>,
    pub(crate) last_anchor: Option<Anchor>,
    /// The height of the bitcoin block with the last sweep, or with the first treasury.
    pub(crate) last_sweep: u32,
    pub(crate) treasury: Treasury,
    pub(crate) owed: Option<u64>,
    /// The treasury less `owed`. It is negative if coins lack their bitcoin.
    pub(crate) reserve: Option<i64>,
    pub(crate) cover: Option<CoverTotals>,
    pub(crate) addresses: usize,
    waiting_peg_ins: usize,
    /// The waiting peg-ins within the limits for size and age, including reported ones.
    pub(crate) sweepable_peg_ins: usize,
    pub(crate) waiting_peg_outs: Option<u64>,
    requests: Option<u64>,
    /// The oldest open requests.
    open_requests: Option<Vec<OpenRequest>>,
    /// The current fees and withdrawal limits.
    pub(crate) quote: Option<Quote>,
    pub(crate) limits: Limits,
    pub(crate) peers: Vec<PeerResult>,
    /// Why the treasury was spent outside the protocol, if it was.
    gone: Option<String>,
    /// Why the operator signs nothing now.
    pub(crate) not_signing: Option<String>,
    /// Whether the cause is the treasury or the chain, rather than a node that is away or behind.
    pub(crate) is_stopped: bool,
    /// Why payments on a chain of version 3 do not become final, or deposits are not swept.
    pub(crate) stalled: Option<String>,
    /// The version of the description.
    rules: Version,
    /// The keys that make blocks final. Both lists are empty before version 3.
    pub(crate) voters: Vec<VoterStatus>,
    pub(crate) peer_faults: Vec<PeerFault>,
    /// The number of this operator's consecutive proposer slots in which a proposal has failed.
    pub(crate) failed_turns: u64,
    /// Why the last turn has failed.
    turn_failure: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Role {
    Operator,
    /// It has never held the treasury.
    Joining,
    /// Deposits to earlier addresses still need its signature.
    Former,
    /// It has left the operator set, and no deposit needs its signature, so it can shut down.
    Retired,
}

#[derive(Debug, Serialize)]
struct VoteStatus {
    operators: Group,
    /// Why this operator's last proposal of the handover has failed.
    waits: Option<String>,
}

/// The totals of the proof of reserves, a [`Cover`].
#[derive(Debug, Serialize)]
pub(crate) struct CoverTotals {
    minted: u64,
    /// Minted coins without a deposit.
    unbacked: u64,
    /// Swept deposits whose coins are not minted yet.
    pub(crate) due: u64,
    accepted: u64,
    paid: u64,
}

#[derive(Debug, Serialize)]
struct OpenRequest {
    id: u64,
    amount: u64,
    max_fee: u64,
    #[serde(flatten)]
    waits: Explanation,
}

#[derive(Debug, Serialize)]
pub(crate) struct Limits {
    min_peg_in: u64,
    max_peg_in: u64,
    pub(crate) max_treasury: u64,
    outflow_percent: u64,
}

impl Operator {
    pub(crate) fn status(&self) -> Status {
        let verified = self.verifier.verify(self.nodes(), None);
        let mut status = self.stored_status();
        let checked = verified.and_then(|verified| {
            let cover = verified.cover;
            status.stalled = status.stalled.take().or_else(|| self.deposit_pause_reason(&verified));
            status.add_cover(&cover);
            cover.check()?;
            status.quote = Some(self.quote()?);
            let open = self.waiting_requests(LISTED_REQUESTS)?.into_iter().map(|(id, it, wait)| {
                let (amount, max_fee) = (it.amount.to_sat(), it.max_fee.to_sat());
                OpenRequest { id, amount, max_fee, waits: wait.into() }
            });
            status.open_requests = Some(open.collect());
            Ok(())
        });
        if let Err(error) = checked {
            status.is_stopped = status.gone.is_some() || error.is_lasting();
            status.not_signing = Some(error.to_string());
        }
        if status.cover.is_none() {
            self.add_unverified(&mut status);
        }
        if status.chain_block.is_some() {
            status.coins = self.chain.balance(self.account.address).ok().map(Amount::to_sat);
            status.chain_id = status.chain_id.or_else(|| self.chain.chain_id().ok());
        }
        status
    }

    /// Adds what the chain's node says, up to its first failure. The reserve stays unknown.
    fn add_unverified(&self, status: &mut Status) -> Option<()> {
        let at = self.chain.newest().ok()?;
        status.chain_block = Some(at.block);
        let (accepted, requests) = self.chain.lengths(&at).ok()?;
        status.requests = Some(requests);
        status.waiting_peg_outs = accepted.checked_sub(status.treasury.paid);
        let paid = self.bitcoin.history().paid_at(u32::MAX);
        let paid = self.chain.paid_sum(&paid, &at).ok()?;
        status.owed = self.bitcoin.history().credited().checked_sub(paid).map(Amount::to_sat);
        Some(())
    }

    /// The part that needs no node.
    fn stored_status(&self) -> Status {
        let (addresses, sweepable_peg_ins) = (self.addresses.count(), self.deposits().len());
        let (description, peers) = (self.bitcoin.description(), self.peer_results());
        let (failed_turns, turn_failure) = self.proposer.failures.lock().clone();
        let vote = self.voted_operators().map(|operators| VoteStatus {
            operators,
            waits: self.vote_store.last_error.lock().clone(),
        });
        let history = self.bitcoin.history();
        let (peg, key) = (history.peg(), self.public_key());
        let own_generation = peg.generations().find(|it| it.operators().keys().contains(&key));
        let needed_until = own_generation.and_then(|it| history.sweep_deadline_of(it.generation()));
        let role = match (own_generation, needed_until) {
            (None, _) => Role::Joining,
            (_, None) => Role::Operator,
            (_, Some(last)) if last + 1 >= history.next_height() => Role::Former,
            _ => Role::Retired,
        };
        Status {
            operator: self.public_key(),
            account: self.account.address,
            coins: None,
            network: description.network,
            chain_id: description.chain_id(),
            custody: description.custody_id(),
            description: description.rules().binds_contract.then(|| description.id()),
            confirmations: description.confirmations,
            threshold: peg.operators().threshold(),
            operators: peg.operators().clone(),
            handovers: peg.generation(),
            role,
            needed_until,
            vote,
            bitcoin_block: history.next_height().saturating_sub(1),
            chain_block: None,
            last_anchor: history.last_anchor(),
            last_sweep: history.last_sweep(),
            treasury: history.treasury(),
            owed: None,
            reserve: None,
            cover: None,
            addresses,
            waiting_peg_ins: history.waiting(0).len(),
            sweepable_peg_ins,
            waiting_peg_outs: None,
            requests: None,
            open_requests: None,
            quote: None,
            limits: Limits {
                min_peg_in: self.limits.min_peg_in.to_sat(),
                max_peg_in: self.limits.max_peg_in.to_sat(),
                max_treasury: self.limits.max_treasury.to_sat(),
                outflow_percent: self.limits.outflow_percent,
            },
            peers,
            gone: history.invalid_spend().map(str::to_owned),
            not_signing: None,
            is_stopped: false,
            stalled: self.countersigner.stalled(),
            rules: description.version(),
            voters: self.countersigner.members.lock().clone(),
            peer_faults: self.countersigner.mailbox.faults.lock().values().cloned().collect(),
            failed_turns,
            turn_failure,
        }
    }
}

impl Status {
    fn add_cover(&mut self, cover: &Cover) {
        let Cover { treasury, minted, unbacked, due, accepted, paid, owed, .. } = *cover;
        let [minted, unbacked, due, accepted, paid, owed, held] =
            [minted, unbacked, due, accepted, paid, owed, treasury.value].map(Amount::to_sat);
        // The history may have advanced. The treasury must belong to these sums.
        self.treasury = treasury;
        self.chain_block = Some(cover.block.block);
        self.owed = Some(owed);
        self.reserve = i64::try_from(i128::from(held) - i128::from(owed)).ok();
        self.cover = Some(CoverTotals { minted, unbacked, due, accepted, paid });
        self.waiting_peg_outs = cover.accepted_requests.checked_sub(treasury.paid);
        self.requests = Some(cover.requests);
    }
}
