//! Explains which variables and source lines make transactions wait for each other.
//!
//! A [`Recording`] collects blocks, and executes them again as one. [`Causes`] describes the conflicts.

mod causes;
mod prestate;
mod recording;

use std::{collections::BTreeMap, time::Duration};

use alloy_primitives::Address;
use warpline_engine::TransactionTrace;
use warpline_savings::{BalanceRule, Dependencies, Place};

pub use causes::Causes;
pub use recording::{Executed, Recording, RecordingError};

/// The gas of each transaction as its time, which is the same on every machine.
pub fn gas_times<'t>(traces: impl IntoIterator<Item = &'t TransactionTrace>) -> Vec<Duration> {
    traces.into_iter().map(|it| Duration::from_nanos(it.gas_used)).collect()
}

/// The dependencies of `calls` that would remain if each had its own user. A sender's account causes none, and neither
/// does a place for which each sender waits only behind itself.
pub fn between_users(calls: &[&Executed]) -> Dependencies {
    let traces: Vec<_> = calls.iter().map(|it| it.trace.clone()).collect();
    // No contract reads the balance of this address, so fees cause no conflict.
    let all = Dependencies::new(&traces, Address::repeat_byte(0xfe), BalanceRule::CreditsCommute);
    let mut is_shared = BTreeMap::<_, bool>::new();
    for (tx, need) in all.iter() {
        *is_shared.entry(need.place).or_default() |= calls[tx].sender != calls[need.on].sender;
    }
    for call in calls {
        is_shared.extend(
            [Place::Account(call.sender), Place::Balance(call.sender)].map(|it| (it, false)),
        );
    }
    all.without(|_, need| !is_shared[&need.place])
}
