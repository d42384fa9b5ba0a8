//! The scripts for which a follower searches the bitcoin blocks.

use std::collections::{HashMap, HashSet};

use bitcoin::{Script, ScriptBuf};
use warpline_peg::{Peg, Terms};

use crate::history::History;

/// Each deposit address, in the form of each generation of operators whose addresses work.
#[derive(Debug, Default)]
pub(super) struct Watched {
    pegs: Vec<Peg>,
    terms: HashMap<ScriptBuf, Terms>,
}

impl Watched {
    pub(super) fn get(&self, script: &Script) -> Option<Terms> {
        self.terms.get(script).copied()
    }

    pub(super) fn add(&mut self, terms: &Terms) {
        self.terms.extend(self.pegs.iter().map(|it| (it.address(terms).script_pubkey(), *terms)));
    }

    pub(super) fn remove(&mut self, terms: &Terms) {
        self.pegs.iter().for_each(|it| _ = self.terms.remove(&it.address(terms).script_pubkey()));
    }

    /// The generations that `history` needs; `None` if they are the watched ones.
    pub(super) fn wanted(&self, history: &History) -> Option<Vec<Peg>> {
        let is_current =
            history.open_pegs().map(Peg::operators).eq(self.pegs.iter().map(Peg::operators));
        (!is_current).then(|| history.open_pegs().cloned().collect())
    }

    /// Computes all scripts again.
    pub(super) fn set_pegs(&mut self, pegs: Vec<Peg>) {
        let all: HashSet<_> = std::mem::take(&mut self.terms).into_values().collect();
        self.pegs = pegs;
        all.iter().chain([&Terms::treasury()]).for_each(|terms| self.add(terms));
    }
}
