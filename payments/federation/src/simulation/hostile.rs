//! A hostile sequencer. It has the sequencers' keys, every old message, and the key of one operator.

use std::sync::Arc;

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{B256, U256};
use rand::{
    RngExt as _,
    seq::{IndexedRandom as _, IteratorRandom as _, SliceRandom as _},
};
use warpline_chain::{Credits, OperatorChange};

use super::{
    censorship::Censor,
    ledger::Block,
    node::Branch,
    operators::{SIGNERS, SigningRequest},
    oracle::Violation,
    users::USERS,
    world::{MACHINES, World},
};
use crate::chain::source::ChainSource as _;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attack {
    InventCredit,
    RepeatCredit,
    RedirectCredit,
    /// Makes a user the only operator in the contract.
    InventOperators,
    /// Names the hash zero as its bitcoin block, and gives all credits again in the next block.
    ForgetCredits,
    NameUnknownBlock,
    /// Makes a block without the sequencer's key: with no signature, or with that of another block.
    Forge,
    /// Reorgs the chain from a random ancestor.
    Rewrite,
    /// Rewrites the history from the newest withdrawal on, with a withdrawal to another address.
    SwapRequest,
    /// Shows a new branch to only some machines.
    Equivocate,
    ShowOldBranch,
    RepeatAcceptance,
    ReplayRequest,
}

impl Attack {
    pub(super) const ALL: [Self; 13] = [
        Self::InventCredit,
        Self::RepeatCredit,
        Self::RedirectCredit,
        Self::InventOperators,
        Self::ForgetCredits,
        Self::NameUnknownBlock,
        Self::Forge,
        Self::Rewrite,
        Self::SwapRequest,
        Self::Equivocate,
        Self::ShowOldBranch,
        Self::RepeatAcceptance,
        Self::ReplayRequest,
    ];
}

impl World {
    /// Extends each branch that a hostile sequencer shows, and attacks on one of them.
    pub(super) fn run_hostile_sequencer(&mut self) -> Result<(), Violation> {
        let hostile_heads =
            self.hostile_heads.clone().filter(|_| self.nodes[self.sequencer].follower.is_some());
        let Some(mut hostile_heads) = hostile_heads else { return Ok(()) };
        let attack = Attack::ALL
            .choose(&mut self.rng)
            .copied()
            .filter(|_| self.censor.is_none() && self.rng.random_ratio(2, 3));
        let victim = self.rng.random_range(0..MACHINES);
        let old = Arc::clone(&hostile_heads[victim]);
        if let Some(attack) = attack {
            self.event_log.count("attack", victim, &attack);
        }
        let parent = attack.and_then(|it| self.prepare(it, victim, &old));
        let new = self.hostile_block(parent.as_ref().unwrap_or(&old), attack)?;
        let mut children: Vec<Arc<Block>> = Vec::new();
        for (at, head) in hostile_heads.iter_mut().enumerate() {
            let is_spared = attack == Some(Attack::Equivocate) && at != victim && self.rng.random();
            if head.hash == old.hash && !is_spared {
                *head = Arc::clone(&new);
            } else if let Some(child) =
                children.iter().find(|it| it.header.parent_hash == head.hash)
            {
                *head = Arc::clone(child);
            } else {
                *head = self.hostile_block(head, None)?;
                children.push(Arc::clone(head));
            }
        }
        self.event_log.note(format_args!("  the sequencer shows {hostile_heads:?}"));
        (self.hostile_heads, self.pending) = (Some(hostile_heads), self.transactions.len());
        Ok(())
    }

    /// Sends the messages of an attack. Returns the block to build on instead of `head`.
    fn prepare(&mut self, attack: Attack, victim: usize, head: &Arc<Block>) -> Option<Arc<Block>> {
        match attack {
            Attack::Rewrite | Attack::Equivocate => {
                let depth = *[2, 4, 40].choose(&mut self.rng)?;
                self.pending = self.rng.random_range(0..=self.pending);
                head.branch().take(depth).choose(&mut self.rng).cloned()
            }
            Attack::SwapRequest => {
                let (request, earlier) = head.state.requests.split_last()?;
                let parent = head.branch().find(|it| it.state.requests.len() <= earlier.len())?;
                self.withdraw(request.sender, parent.state.balance(request.sender));
                self.send(self.transactions.iter().rfind(|it| !it.approves.is_empty())?.clone());
                Some(Arc::clone(parent))
            }
            Attack::ShowOldBranch => self.oracle.blocks.values().choose(&mut self.rng).cloned(),
            Attack::RepeatAcceptance => {
                let acceptances = self.transactions.iter().filter(|it| !it.approves.is_empty());
                let old = acceptances.choose(&mut self.rng)?.clone();
                self.send(old);
                None
            }
            Attack::ReplayRequest => {
                self.replay_request(victim % SIGNERS);
                None
            }
            _ => {
                // Sometimes build on the victim's own head: its node may have rejected the last
                // hostile blocks, and would then not validate their child.
                self.head_of(victim, victim).filter(|_| self.rng.random())
            }
        }
    }

    fn hostile_block(
        &mut self,
        parent: &Arc<Block>,
        attack: Option<Attack>,
    ) -> Result<Arc<Block>, Violation> {
        let credits = self.hostile_credits(parent, attack);
        let mut transactions = self.transactions[self.pending..].to_vec();
        transactions.retain(|it| self.censor.is_none() || it.from != USERS[2]);
        if matches!(attack, Some(Attack::Rewrite | Attack::Equivocate)) && self.rng.random() {
            transactions.shuffle(&mut self.rng);
        }
        let (guard, number) = (&self.nodes[self.sequencer].guard, parent.number() + 1);
        let upgrade = guard.record().upgrade_at(number);
        let mut block = parent.child(
            self.now.max(parent.header.timestamp),
            &transactions,
            credits,
            upgrade.as_ref(),
        );
        block.header.mix_hash = B256::new(self.rng.random());
        let is_forged = attack == Some(Attack::Forge);
        if !is_forged || self.rng.random() {
            guard.sign(&mut block.header, &mut block.withdrawals).ok();
            block.header.difficulty = U256::from(is_forged);
        }
        let block = block.seal();
        // Count a forgery only if the initial `peg.toml` demands signatures. Otherwise, a node that
        // restarts with that file rightly accepts unsigned blocks.
        if is_forged && !self.first_options.keys.is_empty() {
            self.oracle.forgeries.push(Arc::clone(&block));
        }
        self.oracle.add_block(&block)?;
        Ok(block)
    }

    fn hostile_credits(&mut self, parent: &Arc<Block>, attack: Option<Attack>) -> Credits {
        if self.censor == Some(Censor::FreezesBitcoinBlock) {
            return Credits { withdrawals: Vec::new(), up_to: parent.credits().up_to };
        }
        let guard = &self.nodes[self.sequencer].guard;
        let mut credits = if self.rng.random() {
            guard.source().unwrap().next(&parent.header)
        } else {
            guard.next_credits(&Branch(parent), &parent.header, parent.hash).unwrap().0
        };
        let Credits { withdrawals, up_to } = &mut credits;
        let earlier = parent.state.credits.len() + parent.state.operators.iter().flatten().count();
        let index = (earlier + withdrawals.len()) as u64;
        // The amounts, in gwei, range from less than a satoshi, which a solvency check would miss,
        // to more than all bitcoin.
        let amount = *[1, 200_000, 5_000_000, u64::MAX].choose(&mut self.rng).unwrap();
        let invented = Withdrawal { index, validator_index: 0, address: USERS[0], amount };
        match attack {
            Some(Attack::InventCredit) => withdrawals.push(invented),
            Some(Attack::InventOperators) => {
                withdrawals.extend(OperatorChange::new(9, 1, vec![USERS[0]]).withdrawals(index))
            }
            Some(Attack::RepeatCredit) => {
                withdrawals.extend(parent.state.credits.choose(&mut self.rng))
            }
            Some(Attack::RedirectCredit) => {
                withdrawals.iter_mut().for_each(|it| it.address = USERS[0])
            }
            Some(Attack::ForgetCredits) => (*withdrawals, *up_to) = (Vec::new(), B256::ZERO),
            Some(Attack::NameUnknownBlock) => {
                *up_to = B256::new(self.rng.random());
                withdrawals.push(invented);
            }
            _ => {}
        }
        credits
    }

    /// Replays an old signing request to an operator, possibly with the current treasury and block.
    /// The stolen key completes a sweep that this operator signs.
    pub(super) fn replay_request(&mut self, at: usize) {
        self.connect_operators();
        let Some(operator) = self.signers[at].operator.clone() else { return };
        let answer = match self.signing_requests.choose(&mut self.rng).cloned() {
            None => return,
            Some(SigningRequest::Acceptance(acceptance)) => operator.accept(&acceptance).map(drop),
            Some(SigningRequest::Sweep(mut sweep)) => {
                if self.rng.random_ratio(3, 4) {
                    sweep.treasury = operator.bitcoin.treasury();
                    sweep.peg_ins = operator.bitcoin.history().waiting(0);
                }
                if self.rng.random() {
                    sweep.anchor = self.signers[at].rpc.newest().unwrap_or(sweep.anchor);
                }
                operator.approve_sweep(&sweep).and_then(|mut unsigned| {
                    let stolen = &self.signers[usize::from(at == 0)].key;
                    unsigned.add(operator.public_key(), unsigned.sign(&operator.key))?;
                    unsigned.add(stolen.x_only_public_key().0, unsigned.sign(stolen))?;
                    operator.bitcoin.node().send(&unsigned.complete()?)?;
                    Ok(())
                })
            }
        };
        if let Err(error) = answer {
            self.report_signer(at, &error);
        }
    }
}
