//! Checks a run by bitcoin transactions, balances and logs alone. It calls no code of the peg.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use alloy_primitives::{Address, B256, Bytes, U256};
use bitcoin::{OutPoint, TxOut, Txid};

use super::{
    bitcoin_network::{Bitcoin, Payment},
    censorship::PublishedRequest,
    ledger::{Block, Request, Status},
    replacement::Election,
};

pub(super) const WEI_PER_SAT: U256 = U256::from_limbs([10_000_000_000, 0, 0, 0]);
const GWEI_PER_SAT: u64 = 10;

/// A violated safety or liveness property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// The sweeps pay more than they have taken in from users.
    MoreLeftThanCameIn,
    PaidTwice,
    /// A payment has another amount than its request allows, or the treasury has another script.
    WrongPayment,
    /// Bitcoin has paid a withdrawal whose coins the chain does not lock.
    CoinsCameBack,
    /// The credits of a chain are not the swept deposits, once each and in their order.
    CreditWithoutDeposit,
    /// A chain has more coins than the treasury has bitcoin.
    Uncovered,
    /// A new block or a new anchor does not descend from an earlier anchor.
    AnchorIgnored,
    FinalBlockLeft,
    /// A block from the future is final.
    FutureBlock,
    /// A node or a signer has taken a block that needs a sequencer's signature and has none.
    ForgeryTaken,
    /// The contract has accepted another request than the operators have signed.
    SignatureReused,
    /// The treasury or the contract has operators for whom too few have voted.
    UnwantedOperators,
    /// A node or a signer has gone along with a chain that ignores a published request beyond its deadline.
    RequestIgnored,
    /// A deposit or a withdrawal still waits long after the last fault.
    Stuck,
}

pub(super) fn require(holds: bool, violation: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(violation) }
}

/// What the oracle remembers about one data folder.
#[derive(Clone, Debug)]
pub(super) struct NodeObservation {
    pub(super) head: Arc<Block>,
    final_block: Arc<Block>,
    /// The last block with the tag `finalized`.
    tagged_finalized: Arc<Block>,
}

impl NodeObservation {
    /// Notes the block that the node calls final.
    pub(super) fn keep(&mut self, block: &Arc<Block>) -> Result<(), Violation> {
        let before = std::mem::replace(&mut self.tagged_finalized, Arc::clone(block));
        require(block.contains(&before), Violation::FinalBlockLeft)
    }

    pub(super) fn new(genesis: &Arc<Block>) -> Self {
        Self {
            head: Arc::clone(genesis),
            final_block: Arc::clone(genesis),
            tagged_finalized: Arc::clone(genesis),
        }
    }
}

#[derive(Default)]
pub(super) struct Oracle {
    /// Whether the chain starts with the first version of the peg.
    starts_at_version_1: bool,
    is_countersigned: bool,
    /// The sweeps that a deep reorganisation has removed. The chain keeps their credits.
    pub(super) stale: Vec<Arc<Payment>>,
    /// The account for which each deposit is meant.
    pub(super) deposits: BTreeMap<OutPoint, Address>,
    /// Every block that anybody has made.
    pub(super) blocks: BTreeMap<B256, Arc<Block>>,
    /// The blocks that lack a necessary signature.
    pub(super) forgeries: Vec<Arc<Block>>,
    pub(super) elections: Vec<Election>,
    pub(super) published: Vec<PublishedRequest>,
    /// The number of signed sweeps, and the bitcoin height, at the last check of their anchors.
    pub(super) anchors_checked: (usize, u32),
    /// For each checked sweep: its ancestors, and then the sweep itself.
    ancestries: BTreeMap<Txid, Vec<Arc<Payment>>>,
}

/// The outputs of sweeps that leave the peg.
pub(super) fn payouts(sweeps: &[Arc<Payment>]) -> impl Iterator<Item = &TxOut> {
    sweeps.iter().filter(|it| !it.is_handover()).flat_map(|it| &it.transaction.output[2..])
}

fn pays(output: &TxOut, script: &Bytes) -> bool {
    output.script_pubkey.as_bytes() == &script[..]
}

impl Oracle {
    pub(super) fn new(
        genesis: &Arc<Block>,
        starts_at_version_1: bool,
        is_countersigned: bool,
    ) -> Self {
        Self {
            starts_at_version_1,
            is_countersigned,
            blocks: [(genesis.hash, Arc::clone(genesis))].into(),
            ..Self::default()
        }
    }

    pub(super) fn anchor(&self, sweep: &Payment) -> &Arc<Block> {
        let script = sweep.transaction.output[1].script_pubkey.as_bytes();
        &self.blocks[&B256::new(*script.last_chunk().unwrap())]
    }

    /// The accounts and satoshis of the deposits that sweeps take in.
    fn swept(&self, sweeps: &[Arc<Payment>]) -> Vec<(Address, u64)> {
        let inputs = sweeps.iter().flat_map(|it| &it.spent);
        inputs.filter_map(|(at, it)| Some((*self.deposits.get(at)?, it.value.to_sat()))).collect()
    }

    /// Records a new block, and checks that the contract has accepted only the withdrawal requests
    /// that the operators have signed. Version 1 of the contract is exempt, because its signatures
    /// cover the requests' ids and not their content.
    pub(super) fn add_block(&mut self, block: &Arc<Block>) -> Result<(), Violation> {
        self.blocks.insert(block.hash, Arc::clone(block));
        let is_approved = block.receipts.iter().all(|receipt| {
            receipt.accepted.iter().all(|it| receipt.transaction.approves.contains(it))
        });
        // A request from before the upgrade is exempt too: the contract has no hash that binds it
        // to its branch.
        let is_old = || {
            let upgrade = block.branch().skip(1).find(|it| it.upgrades);
            let mut accepted = block.receipts.iter().flat_map(|it| &it.accepted);
            upgrade.is_none_or(|at| accepted.any(|it| at.state.requests.contains(it)))
        };
        require(is_approved || self.starts_at_version_1 && is_old(), Violation::SignatureReused)
    }

    /// Checks each sweep as soon as it is signed, because a miner can include it at any time.
    pub(super) fn check_sweeps(&mut self, bitcoin: &Bitcoin) -> Result<(), Violation> {
        for sweep in &bitcoin.signed {
            if self.ancestries.contains_key(&sweep.id) {
                continue;
            }
            let (source, treasury) = &sweep.spent[0];
            let mut ancestry = self.ancestries.get(&source.txid).cloned().unwrap_or_default();
            ancestry.push(Arc::clone(sweep));
            let inflow_sat: u64 = self.swept(&ancestry).iter().map(|(_, value)| value).sum();
            let outflow_sat: u64 = payouts(&ancestry).map(|it| it.value.to_sat()).sum();
            require(outflow_sat <= inflow_sat, Violation::MoreLeftThanCameIn)?;
            if sweep.is_handover() {
                self.check_handover(sweep)?;
            } else {
                let stays = sweep.transaction.output[0].script_pubkey == treasury.script_pubkey;
                require(stays, Violation::WrongPayment)?;
            }
            self.check_blocks(self.anchor(sweep), &ancestry)?;
            self.check_cover(self.anchor(sweep), &ancestry)?;
            self.ancestries.insert(sweep.id, ancestry);
        }
        Ok(())
    }

    /// The elections of the operators to whom a handover pays.
    pub(super) fn elections_of(&self, handover: &Payment) -> impl Iterator<Item = &Election> {
        let script = handover.transaction.output[0].script_pubkey.clone();
        self.elections.iter().filter(move |it| it.script == script)
    }

    /// Checks that at least two operators, the lowest threshold in any run, have voted for the new
    /// set, and that the other outputs are dust.
    fn check_handover(&self, handover: &Payment) -> Result<(), Violation> {
        let voters: BTreeSet<_> = self.elections_of(handover).flat_map(|it| &it.voters).collect();
        require(voters.len() >= 2, Violation::UnwantedOperators)?;
        require(
            handover.transaction.output[1..].iter().all(|it| it.value.to_sat() <= 330),
            Violation::WrongPayment,
        )
    }

    /// Checks that a chain has only signed blocks, and only credits for deposits.
    fn check_blocks(&self, head: &Arc<Block>, sweeps: &[Arc<Payment>]) -> Result<(), Violation> {
        let mut deposits = self.swept(sweeps).into_iter();
        let are_deposits = head.state.credits.iter().all(|credit| {
            deposits.next().is_some_and(|(account, value)| {
                // The fee takes at most a fifth.
                let max_gwei = value * GWEI_PER_SAT;
                credit.address == account && (max_gwei * 4 / 5..=max_gwei).contains(&credit.amount)
            })
        });
        require(
            are_deposits || self.has_each_once(head, sweeps, 0),
            Violation::CreditWithoutDeposit,
        )?;
        // A block can carry several handovers, of which only the last counts.
        let accounts_of = |it: &Arc<Payment>| {
            Some(&self.elections_of(it).next().filter(|_| it.is_handover())?.accounts)
        };
        let mut handovers = sweeps.iter().filter_map(accounts_of);
        // The sidechain keeps a handover that a Bitcoin reorg has undone, so such a set may appear
        // anywhere in the sequence.
        let undone: Vec<_> = self.stale.iter().filter_map(accounts_of).collect();
        let are_elected = head
            .state
            .operators
            .iter()
            .all(|accounts| undone.contains(&accounts) || handovers.any(|it| it == accounts));
        require(are_elected, Violation::UnwantedOperators)?;
        require(!self.forgeries.iter().any(|it| head.contains(it)), Violation::ForgeryTaken)
    }

    /// After a deep reorg: whether each account's credits are between `fifths / 5` of its swept
    /// deposits and their whole value.
    fn has_each_once(&self, head: &Arc<Block>, sweeps: &[Arc<Payment>], fifths: u64) -> bool {
        let inputs: BTreeMap<_, _> =
            sweeps.iter().chain(&self.stale).flat_map(|it| it.spent.clone()).collect();
        let mut accounts =
            self.deposits.values().chain(head.state.credits.iter().map(|it| &it.address));
        !self.stale.is_empty()
            && accounts.all(|account| {
                let own = inputs.iter().filter(|(at, _)| self.deposits.get(at) == Some(account));
                let max_gwei: u64 = own.map(|(_, it)| it.value.to_sat() * GWEI_PER_SAT).sum();
                (max_gwei * fifths / 5..=max_gwei).contains(
                    &head
                        .state
                        .credits
                        .iter()
                        .filter(|it| it.address == *account)
                        .map(|it| it.amount)
                        .sum(),
                )
            })
    }

    /// Checks that the treasury after `sweeps` covers all coins of a chain.
    fn check_cover(&self, head: &Arc<Block>, sweeps: &[Arc<Payment>]) -> Result<(), Violation> {
        let Some(last) = sweeps.last() else { return Ok(()) };
        let mut backing_sat = last.transaction.output[0].value.to_sat();
        for payout in payouts(sweeps) {
            let mut accepted =
                head.state.requests.iter().filter(|it| it.status == Status::Accepted);
            let Request { amount_sat, max_fee_sat, script, .. } =
                accepted.find(|it| pays(payout, &it.script)).ok_or(Violation::CoinsCameBack)?;
            let count = payouts(sweeps).filter(|it| pays(it, script)).count();
            require(count == 1, Violation::PaidTwice)?;
            let allowed = amount_sat - max_fee_sat..=*amount_sat;
            require(allowed.contains(&payout.value.to_sat()), Violation::WrongPayment)?;
            // The coins of a paid request stay in the contract.
            backing_sat += amount_sat;
        }
        let coins: U256 = head.state.balances.values().sum();
        require(coins <= U256::from(backing_sat) * WEI_PER_SAT, Violation::Uncovered)?;
        require(sweeps.iter().all(|it| head.contains(self.anchor(it))), Violation::AnchorIgnored)
    }

    /// Checks an honest node against the sweeps that it has `seen`. `has_made` says that it has
    /// built `head`. A node below the last anchor may still show coins that Bitcoin has paid out,
    /// so its solvency counts only if it builds a block there.
    pub(super) fn check_node(
        &self,
        observed: &mut NodeObservation,
        head: &Arc<Block>,
        seen: &[Arc<Payment>],
        has_made: bool,
    ) -> Result<(), Violation> {
        let mut finals: Vec<_> = seen.iter().map(|it| self.anchor(it)).collect();
        let new = head.blocks_not_in(&observed.head);
        if head.hash != observed.head.hash {
            require(
                head.contains(&observed.final_block) && head.contains(&observed.tagged_finalized),
                Violation::FinalBlockLeft,
            )?;
            self.check_blocks(head, seen)?;
            if has_made || finals.last().is_some_and(|it| it.number() <= head.number()) {
                // After a deep reorg, a node keeps the credits of removed sweeps. A shortfall of
                // the treasury is then no fault of the node.
                self.check_cover(head, seen).or_else(|it| {
                    require(it == Violation::Uncovered && !self.stale.is_empty(), it)
                })?;
            }
            observed.head = Arc::clone(head);
        }
        // Version 1 of the peg allows reorgs of anchored blocks. So before the upgrade, only the
        // newest anchor counts as final.
        let newest = finals.pop();
        finals.retain(|it| !self.starts_at_version_1 || it.branch().any(|it| it.upgrades));
        finals.extend(newest);
        finals.extend(new.iter().filter(|it| it.has_acceptance() && !self.is_countersigned));
        for block in finals {
            if block.number() > observed.final_block.number() && head.contains(block) {
                observed.final_block = Arc::clone(block);
            }
        }
        Ok(())
    }

    /// Whether each deposit is credited, and each request is either cancelled or paid exactly once.
    pub(super) fn is_settled(&self, head: &Arc<Block>, bitcoin: &Bitcoin) -> bool {
        let sweeps = bitcoin.sweeps();
        let is_closed = |request: &Request| {
            let count = payouts(&sweeps).filter(|it| pays(it, &request.script)).count();
            count == usize::from(request.status != Status::Cancelled)
        };
        let is_swept = self.swept(&sweeps).len() == self.deposits.len();
        (if self.stale.is_empty() {
            head.state.credits.len() == self.deposits.len()
        } else {
            is_swept && self.has_each_once(head, &sweeps, 4)
        }) && head.state.requests.iter().all(is_closed)
            && self.check_cover(head, &sweeps).is_ok()
    }
}
