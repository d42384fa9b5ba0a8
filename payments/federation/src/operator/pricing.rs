//! Applies the peg's fee policy to what an operator's own nodes say.

use warpline_peg::{Facts, PegOut, Policy, Sweep, Unconfirmed, Unsigned};

use crate::{Operator, OperatorError};

impl Operator {
    /// The policy for requests, which does not depend on the mempool.
    pub(crate) fn policy<'a>(&'a self, facts: &'a Facts) -> Policy<'a> {
        let mut policy = Policy::new(self.bitcoin.peg(), facts, &self.limits);
        let history = self.bitcoin.history();
        policy.blocks_since_sweep = facts.height.saturating_sub(history.last_sweep());
        policy.blocks_since_peg_out = facts.height.saturating_sub(history.last_peg_out());
        policy
    }

    /// The policy for sweeps.
    pub(crate) fn sweep_policy<'a>(
        &'a self,
        facts: &'a Facts,
    ) -> Result<Policy<'a>, OperatorError> {
        let entry = self.bitcoin.node().mempool_spender(facts.treasury.outpoint)?;
        let mut policy = self.policy(facts);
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

    /// Checks a sweep against the facts and this operator's mempool.
    pub(crate) fn judge_with(
        &self,
        sweep: &Sweep,
        facts: &Facts,
    ) -> Result<Unsigned, OperatorError> {
        Ok(self.sweep_policy(facts)?.judge(sweep)?)
    }

    /// Checks that different open requests can be accepted together.
    pub(crate) fn check_payable(
        &self,
        facts: &Facts,
        requests: &[(u64, PegOut)],
    ) -> Result<(), OperatorError> {
        let peg_outs: Vec<_> = requests.iter().map(|(_, it)| it.clone()).collect();
        match requests.iter().min_by_key(|(_, it)| it.max_fee) {
            Some((id, _)) if !self.policy(facts).accepts(&peg_outs) => {
                Err(OperatorError::Request(*id))
            }
            _ => Ok(()),
        }
    }
}
