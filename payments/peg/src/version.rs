//! The versions of a peg, and the rules of each.
//!
//! A peg holds money for years, so it keeps its rules until its operators run `warpline peg upgrade`. Code asks for a
//! named rule, and never compares versions. [`Version::rules`] is the only table.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The `version` in a peg's description. It has no order, because only its [`Rules`] have a meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u32", try_from = "u32")]
pub enum Version {
    /// Unsigned blocks, and the first contract.
    V1 = 1,
    /// Sequencers sign blocks, and the contract knows its peg.
    V2 = 2,
    /// The operators also make blocks final.
    V3 = 3,
}

/// The rules in which the versions of a peg differ. `docs/design/peg.md` explains each mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The contract stores the id of the description, and an acceptance covers that id and the content of its
    /// requests. Otherwise a signature also accepts other payments on another branch.
    pub binds_contract: bool,
    /// The description can name sequencers, who must then sign each block. Otherwise a node trusts the server that it
    /// follows.
    pub allows_sequencer_keys: bool,
    /// The operators verify a chain before they anchor it. So each anchored block is final, and its anchor proves the
    /// earlier credits. Otherwise only the newest anchor counts.
    pub verifies_anchors: bool,
    /// A block must include the withdrawals that users have published on Bitcoin, so that no sequencer can censor them.
    pub forces_withdrawals: bool,
    /// The treasury can move to other operators. So only Bitcoin tells an operator whether it is still a member.
    pub allows_handovers: bool,
    /// The treasury covers all coins of the genesis block. Other coins would compete with those of depositors.
    pub backs_genesis_coins: bool,
    /// A description that asks for no confirmation is refused. Otherwise it counts as asking for one.
    pub requires_confirmations: bool,

    /// The operators finalize blocks with certificates, and clients wait for these. Otherwise the sequencer can undo a
    /// payment until the next anchor or acceptance.
    pub is_countersigned: bool,
    /// Clients cap the price of gas by default, so that a node or a sequencer cannot take an account's coins as fees.
    pub caps_gas_price: bool,
    /// No deposit is swept while the chain stalls. A sweep ends the owner's refund path, and a stalled chain mints no
    /// coins in return.
    pub pauses_deposits: bool,
    /// A certificate settles a deep reorganisation of Bitcoin. Otherwise people must list the replaced blocks in the
    /// description.
    pub settles_reorgs: bool,
    /// The description can have a salt, so that pegs with the same keys share no address.
    pub allows_salt: bool,
    /// The description can activate the precompile for confidential payments. Programs that know only earlier versions
    /// cannot execute such a chain.
    pub allows_confidential_payments: bool,
    /// Sweeps and handovers are TRUC transactions (BIP 431). An unconfirmed child then has at most 1,000 vB, so the
    /// reserve can pay for its replacement, and no receiver can pin a sweep.
    pub bounds_pinning: bool,
    /// A sweep may skip the peg-outs that cannot afford their fee, so that one low fee holds up no other payment. The
    /// daily limit then applies at the acceptance.
    pub skips_peg_outs: bool,
    /// An operator signs no fee rate far below its own estimate, so that a proposer with a low estimate cannot get a
    /// sweep stuck in the mempool.
    pub follows_fee_estimate: bool,
}

/// A number that names no version of a peg.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`version` must be 1, 2 or 3, found {0}")]
pub struct UnknownVersion(u32);

impl Version {
    /// The version of each new peg.
    pub const NEWEST: Self = Self::V3;

    /// The rules of this version. Running pegs depend on each entry, so another rule needs a new version.
    pub const fn rules(self) -> Rules {
        match self {
            Self::V1 => Rules {
                binds_contract: false,
                allows_sequencer_keys: false,
                verifies_anchors: false,
                forces_withdrawals: false,
                allows_handovers: false,
                backs_genesis_coins: false,
                requires_confirmations: false,
                is_countersigned: false,
                caps_gas_price: false,
                pauses_deposits: false,
                settles_reorgs: false,
                allows_salt: false,
                allows_confidential_payments: false,
                bounds_pinning: false,
                skips_peg_outs: false,
                follows_fee_estimate: false,
            },
            Self::V2 => Rules {
                binds_contract: true,
                allows_sequencer_keys: true,
                verifies_anchors: true,
                forces_withdrawals: true,
                allows_handovers: true,
                backs_genesis_coins: true,
                requires_confirmations: true,
                ..Self::V1.rules()
            },
            Self::V3 => Rules {
                is_countersigned: true,
                caps_gas_price: true,
                pauses_deposits: true,
                settles_reorgs: true,
                allows_salt: true,
                allows_confidential_payments: true,
                bounds_pinning: true,
                skips_peg_outs: true,
                follows_fee_estimate: true,
                ..Self::V2.rules()
            },
        }
    }
}

impl From<Version> for u32 {
    fn from(version: Version) -> Self {
        version as Self
    }
}

impl TryFrom<u32> for Version {
    type Error = UnknownVersion;

    fn try_from(number: u32) -> Result<Self, UnknownVersion> {
        match number {
            1 => Ok(Self::V1),
            2 => Ok(Self::V2),
            3 => Ok(Self::V3),
            _ => Err(UnknownVersion(number)),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        u32::from(*self).fmt(formatter)
    }
}
