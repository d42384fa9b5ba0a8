//! The [generations](Generation) of the API. A key keeps its behaviour in later releases.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The version of the API to which a key is pinned. `docs/design/shop.md#generations` explains how
/// to add one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub(crate) enum Generation {
    First = 1,
    Second = 2,
    Third = 3,
    Fourth = 4,
}

impl Generation {
    /// The oldest comes first.
    pub(crate) const ALL: [Self; 4] = [Self::First, Self::Second, Self::Third, Self::Fourth];
    pub(crate) const NEWEST: Self = Self::ALL[Self::ALL.len() - 1];
    /// For a key of unknown origin: the behaviour of the last release that stored no generations.
    pub(crate) const ASSUMED: Self = Self::Second;

    /// Explains the generation to a merchant.
    pub(crate) const fn meaning(self) -> &'static str {
        match self {
            Self::First => "1: release 420feae, BTC by default",
            Self::Second => "2: release 44ca2118, the shop's currency by default",
            Self::Third => "3: release 0.2, payouts wait for an approval by default",
            Self::Fourth => "4: release 0.4, totals are rounded",
        }
    }
}

/// A number is not a generation.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("expected an API generation from 1 to {}", Generation::NEWEST)]
pub(crate) struct UnknownGeneration;

impl From<Generation> for u8 {
    fn from(generation: Generation) -> Self {
        generation as Self
    }
}

impl TryFrom<u8> for Generation {
    type Error = UnknownGeneration;

    fn try_from(number: u8) -> Result<Self, UnknownGeneration> {
        Self::ALL.into_iter().find(|it| u8::from(*it) == number).ok_or(UnknownGeneration)
    }
}

impl FromStr for Generation {
    type Err = UnknownGeneration;

    fn from_str(text: &str) -> Result<Self, UnknownGeneration> {
        text.parse::<u8>().map_err(|_| UnknownGeneration)?.try_into()
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        u8::from(*self).fmt(f)
    }
}
