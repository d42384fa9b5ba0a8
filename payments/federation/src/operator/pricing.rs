//! Applies the peg's fee policy to what an operator's own nodes say.

use warpline_peg::{PegOut, Policy, Unconfirmed};

use crate::{Operator, error::OperatorFailure, operator::Situation};

impl Operator {
    /// The policy for requests, which does not depend on the mempool.
    pub(crate) fn policy<'a>(&'a self, Situation { peg, facts, .. }: &'a Situation) -> Policy<'a> {
        let mut policy = Policy::new(peg, facts, &self.limits);
        let history = self.bitcoin.history();
        policy.blocks_since_sweep = facts.height.saturating_sub(history.last_sweep());
        policy.blocks_since_peg_out = facts.height.saturating_sub(history.last_peg_out());
        policy
    }

    /// The policy for sweeps.
    pub(crate) fn sweep_policy<'a>(
        &'a self,
        situation: &'a Situation,
    ) -> Result<Policy<'a>, OperatorFailure> {
        let facts = &situation.facts;
        let entry = self.bitcoin.node().mempool_spender(facts.treasury.outpoint)?;
        let mut policy = self.policy(situation);
        policy.unconfirmed = entry.map(|it| Unconfirmed {
            blocks: facts.height.saturating_sub(it.height),
            fee: it.fee,
            weight: it.transaction.weight(),
            descendant_fee: it.descendant_fee,
            descendant_weight: it.descendant_weight,
            incremental_fee_rate: it.incremental_fee_rate,
        });
        Ok(policy)
    }

    /// Checks that different open requests can be accepted together.
    pub(crate) fn check_payable(
        &self,
        facts: &Situation,
        requests: &[(u64, PegOut)],
    ) -> Result<(), OperatorFailure> {
        let peg_outs: Vec<_> = requests.iter().map(|(_, it)| it.clone()).collect();
        match requests.iter().min_by_key(|(_, it)| it.max_fee) {
            Some((id, _)) if !self.policy(facts).accepts(&peg_outs) => {
                Err(OperatorFailure::Request(*id))
            }
            _ => Ok(()),
        }
    }
}
