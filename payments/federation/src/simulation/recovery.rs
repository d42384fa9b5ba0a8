//! The manual repairs after the faults end: the procedures of `docs/sidechain/repair-version-2.md`,
//! each after its symptom. Only [`Procedure::ImportLastCopy`] is impossible in practice.
//!
//! A *folder* is a data directory.

use std::sync::Arc;

use warpline_node::peg::{Blocks as _, Refusal};

use super::{
    bitcoin_network::Bitcoin,
    ledger::Block,
    node::{Branch, Disk},
    operators::SIGNERS,
    oracle::Violation,
    users::{USERS, terms},
    world::{MACHINES, World},
};
use crate::{ChainFault, Notice, verifier::record::Record};

/// The steps between two manual repairs. The programs get this time to recover by themselves.
const REPAIR_INTERVAL_STEPS: u32 = 5;
/// The steps within which everything must be paid.
const DEADLINE_STEPS: u32 = 80;

/// A manual repair.
#[derive(Clone, Copy, Debug)]
enum Procedure {
    /// `warpline peg replaced` adds the reorged bitcoin blocks to the description, and all programs
    /// restart.
    ListReplacedBlocks,
    /// A node has blocks that contradict the right description, and starts with an empty folder.
    EmptyAfterWrongDescription,
    /// A node has finalized a block that conflicts with an anchor, and starts with an empty folder.
    EmptyAfterLostBranch,
    /// Two branches have acceptances after the last anchor. The nodes on one of them start with empty folders.
    EmptyAfterSplit,
    /// The sequencer starts again, and so catches up.
    RestartSequencer,
    /// No node has the anchored block in its chain, but a kept folder or file has it.
    ImportKeptBlocks,
    /// Only a destroyed disk or the hostile sequencer had the anchored block. A real peg then needs its
    /// emergency keys. The run goes on as if that copy had turned up.
    ImportLastCopy,
    /// A signer has seen an acceptance that the chain lacks, and restarts without its file of seen acceptances.
    EmptySignerRecord,
    /// An operator has lost a deposit address before its peers learnt it: `warpline peg address --paid`.
    ReportDeposit,
    /// A user has paid an address of a handover that Bitcoin has undone: `warpline peg replace`.
    RepeatHandover,
}

/// The state that lasts from one repair to the next.
#[derive(Default)]
struct RepairState {
    /// The heads in folders that were moved aside.
    kept: Vec<Arc<Block>>,
    has_restarted_sequencer: bool,
}

impl World {
    /// Ends all faults and waits for all payments. Then all users withdraw all coins.
    pub(super) fn recover(&mut self) -> Result<(), Violation> {
        self.event_log.note(format_args!("the faults end"));
        self.end_hostility();
        (0..MACHINES).for_each(|at| self.repair(at));
        self.is_lossy = false;
        self.bitcoin.lock().fee_rate = Bitcoin::LOW_FEE_RATE;
        self.bitcoin.lock().withholds = false;
        let mut repairs = RepairState::default();
        for step in 1..=DEADLINE_STEPS {
            // Wallets send their transactions again, because a mempool or a branch may have lost them.
            self.pending = 0;
            self.run_handover_votes()?;
            self.step()?;
            let head = Arc::clone(&self.nodes[self.sequencer].disk.head);
            let agree = self.nodes.iter().all(|it| it.is_running && it.disk.head.hash == head.hash);
            let sent = self.transactions.len();
            if agree && (self.pending > 0 || sent == 0) {
                USERS.into_iter().for_each(|it| self.withdraw(it, head.state.balance(it)));
                let is_settled = self.oracle.is_settled(&head, &self.bitcoin.lock());
                if is_settled && self.transactions.len() == sent && self.all_operators_sign() {
                    return Ok(());
                }
            }
            if step % REPAIR_INTERVAL_STEPS == 0 {
                self.nodes.iter_mut().for_each(|it| it.read_bitcoin());
                if self.setup.version.rules().is_countersigned {
                    self.repair_finality();
                } else {
                    self.list_replaced_blocks();
                    self.repair_nodes(&mut repairs);
                }
                if agree {
                    self.repair_operators();
                }
            }
        }
        let bitcoin = self.bitcoin.lock();
        for deposit in self.oracle.deposits.keys().filter(|it| bitcoin.is_unspent(it)) {
            let known = self
                .signers
                .each_ref()
                .map(|it| Some(it.operator.as_ref()?.deposits().contains_key(deposit)));
            self.event_log.note(format_args!("{deposit} is not swept, and known to {known:?}"));
        }
        Err(Violation::Stuck)
    }

    fn all_operators_sign(&self) -> bool {
        let mut operators = self.signers.iter().map(|it| it.operator.as_ref().unwrap());
        operators.all(|it| it.cover().is_ok_and(|it| it.check().is_ok()))
    }

    fn count_procedure(&mut self, at: usize, procedure: Procedure) {
        self.event_log.count("procedure", at, &procedure);
    }

    pub(super) fn list_replaced_blocks(&mut self) {
        for at in 0..MACHINES {
            self.list_replaced_of(at, &Arc::clone(&self.nodes[at].disk.head));
        }
    }

    /// Lists the reorged bitcoin blocks that the sidechain up to `head` refers to, as node `at` finds them.
    fn list_replaced_of(&mut self, at: usize, head: &Arc<Block>) {
        self.nodes[at].read_bitcoin();
        let Some(follower) = self.nodes[at].follower.clone() else { return };
        match follower.replacements_after(0, head.number(), |it| Ok(head.at(it).unwrap().credits()))
        {
            Ok(found) => {
                let description = self.options.description.clone().with_replaced(&found);
                if !found.iter().all(|it| self.options.description.replacements().contains(it)) {
                    self.count_procedure(at, Procedure::ListReplacedBlocks);
                    self.event_log.note(format_args!("  {found:?}"));
                    self.options.description = description;
                    self.restart_all();
                }
            }
            Err(error) => self.event_log.count("replaced", at, &error),
        }
    }

    fn repair_nodes(&mut self, repairs: &mut RepairState) {
        for at in 0..MACHINES {
            let procedure = match (&self.machines[at].refusal, self.nodes[at].check_chain()) {
                (Some(Refusal::Description(_)), _) => Procedure::EmptyAfterWrongDescription,
                (_, Err(Refusal::LostBranch(_)))
                | (Some(Refusal::Final(_)), Err(Refusal::LacksAnchor(_))) => {
                    Procedure::EmptyAfterLostBranch
                }
                (Some(Refusal::LacksAnchor(_)), Err(_)) => return self.import_anchored(repairs),
                (Some(Refusal::Final(_)), _)
                    if self.nodes[self.sequencer].check_chain().is_ok() =>
                {
                    if !std::mem::replace(&mut repairs.has_restarted_sequencer, true) {
                        self.count_procedure(self.sequencer, Procedure::RestartSequencer);
                        return self.restart(self.sequencer);
                    }
                    return self.end_split(repairs);
                }
                _ => continue,
            };
            self.start_empty(at, procedure, repairs);
        }
    }

    /// Keeps the anchored branch that most operators use.
    fn end_split(&mut self, repairs: &mut RepairState) {
        let fits = |at: usize, kept: usize| {
            let (last, chain) =
                (self.nodes[at].guard.record().final_block(), Branch(&self.nodes[kept].disk.head));
            last.is_none_or(|it| chain.contains(it).unwrap())
        };
        let votes = |kept| (0..SIGNERS).filter(|it| fits(self.node_of(*it), kept)).count();
        let anchored = (0..MACHINES).filter(|it| self.nodes[*it].check_chain().is_ok());
        let kept = anchored.max_by_key(|it| (votes(*it), *it == self.sequencer)).unwrap();
        let others: Vec<_> = (0..MACHINES).filter(|it| !fits(*it, kept)).collect();
        others.into_iter().for_each(|at| self.start_empty(at, Procedure::EmptyAfterSplit, repairs));
        repairs.has_restarted_sequencer = false;
    }

    fn start_empty(&mut self, at: usize, procedure: Procedure, repairs: &mut RepairState) {
        self.count_procedure(at, procedure);
        self.nodes[at].stop();
        let old = std::mem::replace(&mut self.nodes[at].disk, Disk::new(&self.genesis));
        repairs.kept.extend(old.abandoned_heads.into_iter().chain([old.head]));
        self.restart(at);
    }

    /// Gives the sequencer the blocks up to the last anchor, which it has not got from its peers.
    fn import_anchored(&mut self, repairs: &mut RepairState) {
        let at = self.sequencer;
        let anchor = Arc::clone(self.oracle.anchor(self.bitcoin.lock().sweeps().last().unwrap()));
        if self.nodes.iter().any(|it| it.disk.head.contains(&anchor)) {
            return;
        }
        let disks = self.nodes.iter().flat_map(|it| [&it.disk, &it.backup]);
        let heads = disks.flat_map(|it| it.abandoned_heads.iter().chain([&it.head]));
        let is_kept = heads.chain(&repairs.kept).any(|it| it.contains(&anchor));
        self.count_procedure(
            at,
            if is_kept { Procedure::ImportKeptBlocks } else { Procedure::ImportLastCopy },
        );
        if !is_kept && !self.setup.trusts_sequencer {
            self.event_log.add("procedure ImportLastCopy although operators have own nodes", 1);
        }
        self.list_replaced_of(at, &anchor);
        self.nodes[at].read_bitcoin();
        let imported = self.nodes[at].import(&anchor);
        self.event_log.note(format_args!("  the import gives {imported:?}"));
        if matches!(imported, Err(Refusal::Final(_))) {
            self.start_empty(at, Procedure::EmptyAfterLostBranch, repairs);
        }
    }

    fn repair_operators(&mut self) {
        for at in 0..SIGNERS {
            let error = self.signers[at].operator.as_ref().unwrap().cover().err();
            if error.is_some_and(|it| matches!(it.fault(), Some(ChainFault::LeftFinalBlock(_)))) {
                self.count_procedure(at, Procedure::EmptySignerRecord);
                self.signers[at].stop();
                self.signers[at].folder.record = Record::default();
                self.signers[at].start(&self.options.description);
            }
        }
        if let Some(group) = self.oracle.deposits.keys().find_map(|it| self.reorged_operators(it)) {
            self.count_procedure(0, Procedure::RepeatHandover);
            return self.choose(group);
        }
        let operators = self.signers.each_ref().map(|it| it.operator.clone().unwrap());
        let lost_deposits =
            self.signers.iter().flat_map(|it| &it.registered_deposits[..it.lost_deposits]);
        for output in lost_deposits.copied().collect::<Vec<_>>() {
            let terms = terms(self.oracle.deposits[&output]);
            let is_known = operators.iter().any(|it| it.deposits().contains_key(&output));
            if !is_known && self.bitcoin.lock().is_unspent(&output) {
                self.count_procedure(0, Procedure::ReportDeposit);
                operators[0].notice(&Notice { terms, paid: Some(output) }).unwrap();
            }
        }
    }
}
