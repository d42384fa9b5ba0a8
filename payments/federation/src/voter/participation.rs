//! Tracks each validator's liveness and equivocations. Only signatures count as votes, because a
//! gossip response is not authenticated.

use std::{collections::BTreeMap, time::Duration};

use bitcoin::XOnlyPublicKey;
use serde::Serialize;

/// A key is silent after this time without a message, or without a vote while others decide.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// A validator counts as silent after this many full proposer rotations without its vote. The unit
/// is a rotation, because a high-latency validator may vote in time only when it is the proposer.
const MAX_MISSED_ROTATIONS: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct Participation {
    /// The monotonic time of the voter's last call.
    pub(super) now: Duration,
    keys: BTreeMap<XOnlyPublicKey, KeyStats>,
}

#[derive(Clone, Copy, Debug, Default)]
struct KeyStats {
    /// The height and the time of the last vote for a block.
    vote: Option<(u64, Duration)>,
    /// The decisions since that vote.
    missed: u64,
    /// The number of heights with a double vote, and the last one.
    double_votes: (u64, u64),
    /// When this key last sent an invalid certificate.
    refused_at: Option<Duration>,
}

/// One key in the status. The counts start with the process.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct VoterStatus {
    pub(crate) key: XOnlyPublicKey,
    last_vote_height: Option<u64>,
    pub(crate) last_vote_age_s: Option<u64>,
    pub(crate) is_silent: bool,
    pub(crate) double_votes: u64,
    pub(crate) has_refused_certificates: bool,
}

impl Participation {
    pub(super) fn note_vote(&mut self, key: XOnlyPublicKey, height: u64) {
        let stats = self.keys.entry(key).or_default();
        (stats.vote, stats.missed) = (Some((height, self.now)), 0);
    }

    pub(super) fn note_decision(&mut self, keys: &[XOnlyPublicKey]) {
        keys.iter().for_each(|it| self.keys.entry(*it).or_default().missed += 1);
    }

    pub(super) fn note_double_vote(&mut self, key: XOnlyPublicKey, height: u64) {
        let (count, last) = &mut self.keys.entry(key).or_default().double_votes;
        if *last != height {
            *last = height;
            *count += 1;
            tracing::error!(%key, height, "a key has voted twice: it runs in two processes, has a restored disk, or is stolen");
        }
    }

    pub(super) fn note_refusal(&mut self, key: XOnlyPublicKey, error: &impl std::fmt::Display) {
        let previous = self.keys.entry(key).or_default().refused_at.replace(self.now);
        if previous.is_none_or(|it| it + SILENCE_TIMEOUT < self.now) {
            tracing::error!(%key, %error, "a peer has a wrong certificate");
        }
    }

    /// `heard_at` is the time of the key's last message, and `count` the number of operators.
    pub(super) fn member(
        &self,
        key: XOnlyPublicKey,
        heard_at: Option<Duration>,
        count: usize,
    ) -> VoterStatus {
        let KeyStats { vote, missed, double_votes, refused_at } =
            self.keys.get(&key).copied().unwrap_or_default();
        let voted_at = vote.map(|(_, at)| at);
        let is_old = |at: Option<Duration>| at.unwrap_or_default() + SILENCE_TIMEOUT < self.now;
        VoterStatus {
            key,
            last_vote_height: vote.map(|(height, _)| height),
            last_vote_age_s: voted_at.map(|it| self.now.saturating_sub(it).as_secs()),
            is_silent: is_old(voted_at)
                && (is_old(heard_at) || missed > MAX_MISSED_ROTATIONS * count as u64),
            double_votes: double_votes.0,
            has_refused_certificates: refused_at.is_some() && !is_old(refused_at),
        }
    }
}
