//! Applies the peg's fee [policy](warpline_peg::Policy) to what an operator's own nodes say.

use warpline_peg::{PegOut, Policy, Unconfirmed};

use crate::{Operator, error::OperatorError, operator::PolicyInputs};

impl Operator {
    /// The policy for the acceptance of withdrawal requests, which does not depend on the mempool.
    pub(crate) fn policy<'a>(
        &'a self,
        PolicyInputs { peg, facts, .. }: &'a PolicyInputs,
    ) -> Policy<'a> {
        let mut policy = Policy::new(peg, facts, &self.limits);
        let history = self.bitcoin.history();
        policy.blocks_since_sweep = facts.height.saturating_sub(history.last_sweep());
        policy.blocks_since_peg_out = facts.height.saturating_sub(history.last_peg_out());
        policy
    }

    /// The policy for sweeps, which includes the unconfirmed sweep that a new one must replace.
    pub(crate) fn sweep_policy<'a>(
        &'a self,
        inputs: &'a PolicyInputs,
    ) -> Result<Policy<'a>, OperatorError> {
        let facts = &inputs.facts;
        let entry = self.bitcoin.node().mempool_spender(facts.treasury.outpoint)?;
        let mut policy = self.policy(inputs);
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

    /// Checks that distinct open requests can be accepted together.
    pub(crate) fn check_payable(
        &self,
        inputs: &PolicyInputs,
        requests: &[(u64, PegOut)],
    ) -> Result<(), OperatorError> {
        let peg_outs: Vec<_> = requests.iter().map(|(_, it)| it.clone()).collect();
        match requests.iter().min_by_key(|(_, it)| it.max_fee) {
            Some((id, _)) if !self.policy(inputs).accepts(&peg_outs) => {
                Err(OperatorError::Request(*id))
            }
            _ => Ok(()),
        }
    }
}
