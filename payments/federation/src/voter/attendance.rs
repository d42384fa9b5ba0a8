//! Who votes, and who breaks the rules. Only signatures count as votes, because the sender of an answer can be anybody.

use std::{collections::BTreeMap, time::Duration};

use bitcoin::XOnlyPublicKey;
use serde::Serialize;

/// A key is silent after this time without a message, or without a vote while others decide.
const SILENCE: Duration = Duration::from_secs(30);
/// A distant operator may sign only its own proposals, so it gets this many turns.
const TURNS: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct Attendance {
    /// The monotonic time of the voter's last call.
    pub(super) now: Duration,
    keys: BTreeMap<XOnlyPublicKey, Seen>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    /// The height and the time of the last vote for a block.
    vote: Option<(u64, Duration)>,
    /// The decisions since that vote.
    missed: u64,
    /// The number of heights with a double vote, and the last one.
    double_votes: (u64, u64),
    refused_at: Option<Duration>,
}

/// One key in the status. The counts start with the process.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Member {
    pub(crate) key: XOnlyPublicKey,
    last_vote_height: Option<u64>,
    pub(crate) last_vote_age_s: Option<u64>,
    pub(crate) is_silent: bool,
    pub(crate) double_votes: u64,
    pub(crate) has_refused_certificates: bool,
}

impl Attendance {
    pub(super) fn note_vote(&mut self, key: XOnlyPublicKey, height: u64) {
        let seen = self.keys.entry(key).or_default();
        (seen.vote, seen.missed) = (Some((height, self.now)), 0);
    }

    pub(super) fn note_decision(&mut self, keys: &[XOnlyPublicKey]) {
        keys.iter().for_each(|it| self.keys.entry(*it).or_default().missed += 1);
    }

    pub(super) fn note_double_vote(&mut self, key: XOnlyPublicKey, height: u64) {
        let (count, last) = &mut self.keys.entry(key).or_default().double_votes;
        if std::mem::replace(last, height) != height {
            *count += 1;
            tracing::error!(%key, height, "a key has voted twice: it runs in two processes, has a restored disk, or is stolen");
        }
    }

    pub(super) fn note_refusal(&mut self, key: XOnlyPublicKey, error: &impl std::fmt::Display) {
        if self
            .keys
            .entry(key)
            .or_default()
            .refused_at
            .replace(self.now)
            .is_none_or(|it| it + SILENCE < self.now)
        {
            tracing::error!(%key, %error, "a peer has a wrong certificate");
        }
    }

    /// `heard_at` is the time of the key's last message, and `count` the number of operators.
    pub(super) fn member(
        &self,
        key: XOnlyPublicKey,
        heard_at: Option<Duration>,
        count: usize,
    ) -> Member {
        let Seen { vote, missed, double_votes, refused_at } =
            self.keys.get(&key).copied().unwrap_or_default();
        let (voted_at, is_old) = (vote.map(|(_, at)| at), |at: Option<Duration>| {
            at.unwrap_or_default() + SILENCE < self.now
        });
        Member {
            key,
            last_vote_height: vote.map(|(height, _)| height),
            last_vote_age_s: voted_at.map(|it| self.now.saturating_sub(it).as_secs()),
            is_silent: is_old(voted_at) && (is_old(heard_at) || missed > TURNS * count as u64),
            double_votes: double_votes.0,
            has_refused_certificates: refused_at.is_some() && !is_old(refused_at),
        }
    }
}
