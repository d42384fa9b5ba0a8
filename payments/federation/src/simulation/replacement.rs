//! Simulates votes for new operator sets, and records them for the oracle.

use std::collections::BTreeSet;

use alloy_primitives::Address;
use bitcoin::{OutPoint, ScriptBuf, XOnlyPublicKey, secp256k1::schnorr::Signature};
use rand::{RngExt as _, seq::IteratorRandom as _};
use warpline_peg::{Group, Handover, Peg};

use super::{
    bitcoin_network::Bitcoin,
    operators::SIGNERS,
    oracle::Violation,
    users::terms,
    world::{KEYS, USER_KEY, World, public_key},
};
use crate::{Vote, account, chain::source::ChainSource as _};

/// A proposed operator set.
pub(super) struct Election {
    group: Group,
    /// The script of their treasury.
    pub(super) script: ScriptBuf,
    /// Their accounts, sorted.
    pub(super) accounts: Vec<Address>,
    /// The indexes of the operators that have stored a vote for this set.
    pub(super) voters: BTreeSet<usize>,
}

impl World {
    /// Chooses two to four operators and a threshold. Votes for earlier sets stay until they are
    /// replaced.
    pub(super) fn elect(&mut self) {
        let count = self.rng.random_range(2..=SIGNERS);
        let keys = (0..SIGNERS).map(public_key).sample(&mut self.rng, count);
        let group = Group::new(self.rng.random_range(2..=count.min(3)), keys).unwrap();
        self.choose(group);
    }

    /// The operators of a deposit's address, if a deep reorganisation has undone their handover.
    pub(super) fn reorged_operators(&self, deposit: &OutPoint) -> Option<Group> {
        let bitcoin = &self.signers[0].operator.as_ref()?.bitcoin;
        let (output, _) = bitcoin.node().unspent(&[*deposit]).ok()?.pop()??;
        let (peg, terms) = (bitcoin.present_peg(), terms(self.oracle.deposits[deposit]));
        let holds = |it: &Peg| it.address(&terms).script_pubkey() == output.script_pubkey;
        let undone = self.oracle.stale.iter().flat_map(|it| self.oracle.elections_of(it));
        let holder = undone.map(|it| it.group.clone()).find(|it| holds(&peg.handed_to(it.clone())));
        holder.filter(|_| !peg.generations().any(holds))
    }

    /// Makes `group` the set for which the operators vote from here on.
    pub(super) fn choose(&mut self, group: Group) {
        let script = self
            .options
            .description
            .peg()
            .handed_to(group.clone())
            .treasury_address()
            .script_pubkey();
        let mut accounts: Vec<_> = group.keys().iter().map(account).collect();
        accounts.sort_unstable();
        self.oracle.elections.push(Election { group, script, accounts, voters: BTreeSet::new() });
    }

    /// Runs `warpline peg replace` at some operators. A thief with an operator's key asks for a
    /// handover too.
    pub(super) fn run_handover_votes(&mut self) -> Result<(), Violation> {
        let Some(group) = self.oracle.elections.last().map(|it| it.group.clone()) else {
            return Ok(());
        };
        self.connect_operators();
        for at in 0..SIGNERS {
            let Some(operator) = self.signers[at].operator.clone() else { continue };
            let peg = operator.bitcoin.present_peg();
            let operators = Some(group.clone()).filter(|it| it != peg.operators());
            if operator.voted_operators() == operators || self.rng.random() {
                continue;
            }
            let (custody, handovers) = (self.options.description.custody_id(), peg.generation());
            let vote = Vote { custody, handovers, operators, peers: Vec::new(), time_ms: self.now };
            match operator.vote(vote) {
                Ok(()) => _ = self.oracle.elections.last_mut().unwrap().voters.insert(at),
                Err(error) => self.report_signer(at, &error),
            }
            let Ok(anchor) = self.signers[at].rpc.newest() else { continue };
            let thief = Group::new(1, vec![public_key(USER_KEY)]).unwrap();
            let mut theft =
                Handover::new(operator.bitcoin.treasury(), thief, anchor, Bitcoin::LOW_FEE_RATE);
            theft.consents = consent(&theft, &peg, self.options.description.tag());
            if operator.sign_handover(&theft).is_ok() {
                return Err(Violation::UnwantedOperators);
            }
        }
        Ok(())
    }
}

/// The thief's signature of the handover. Operators demand one from each key that joins.
fn consent(theft: &Handover, peg: &Peg, tag: [u8; 16]) -> Vec<(XOnlyPublicKey, Signature)> {
    vec![(public_key(USER_KEY), theft.build(peg, tag).unwrap().sign(&KEYS[USER_KEY])[0])]
}
