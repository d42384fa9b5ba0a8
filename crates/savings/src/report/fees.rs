//! How a higher capacity would influence fees, in several scenarios.

use serde::Serialize;

use super::{Answer, Settings, Totals};
use crate::{BlockAnalysis, FeePoint, Market, capacity, worst_case_speedup};

/// EIP-7825: the maximum gas of a transaction.
const TRANSACTION_GAS_CAP: u64 = 1 << 24;
/// Number of simulated blocks.
const BLOCKS: usize = 120;
/// Number of cores in the scenarios that are not measured.
const CORES: usize = 8;
/// The position of the scenario for the worst block.
const WORST: usize = 1;
/// The condition for a gas target that relies on usual blocks.
const PRICED_CONFLICTS: &str = "A fee for conflicts, so that a block full of conflicts costs as much as the time it takes. \
    Without such a fee, an attacker can fill blocks with transactions that all depend on each other.";

/// The scenarios and their common assumptions.
#[derive(Clone, Debug, Serialize)]
pub struct FeeReport {
    /// The part of a block's import time that is execution, from 0 to 1.
    pub execution_share: f64,
    /// Base fee before the change, in gwei.
    pub base_fee_gwei: f64,
    /// The percentage by which demand falls when the fee rises by 1 %.
    pub elasticity: f64,
    /// Gas limit of the block that the worst case is computed for.
    pub gas_limit: u64,
    /// The scenarios, starting with the one that needs no change of the protocol.
    pub scenarios: Vec<Scenario>,
}

/// One possible increase of a chain's capacity.
#[derive(Clone, Debug, Serialize)]
pub struct Scenario {
    /// Short description.
    pub name: String,
    /// Conditions under which the increase is safe.
    pub needs: String,
    /// Speed-up of execution.
    pub speedup: f64,
    /// Factor by which the gas of a block can grow.
    pub capacity: f64,
    /// The base fee that the market settles at, in gwei.
    pub stable_fee_gwei: f64,
    /// Future price of the gas that users buy today, as a part of today's price.
    pub paid_share: f64,
    /// The base fee of each simulated block, in gwei.
    pub path_gwei: Vec<f64>,
}

impl FeeReport {
    pub(super) fn new(
        analyses: &[BlockAnalysis<'_>],
        totals: &Totals,
        settings: &Settings,
    ) -> Self {
        let newest = analyses.iter().map(|block| block.record).max_by_key(|record| record.number);
        let gas_limit = newest.map_or(30_000_000, |record| record.gas_limit);
        let share = settings.execution_share;
        let market = settings.market;
        let scenario = |name: String, needs: &str, speedup: f64| {
            Scenario::new((name, needs), speedup, capacity(speedup, share), &market)
        };
        let mut scenarios = vec![
            Scenario::of_today(&market),
            scenario(
                format!("Worst block on {CORES} cores, with access lists and a gas cap"),
                "Block access lists (EIP-7928), so that no transaction waits for another, and a limit of \
                 16.8 million gas per transaction (EIP-7825).",
                worst_case_speedup(gas_limit, TRANSACTION_GAS_CAP, CORES),
            ),
        ];
        if let Some(measured) = totals.most_threads().filter(|measured| measured.speedup > 1.0) {
            scenarios.push(scenario(
                format!("Blocks like these, measured on {} threads", measured.threads),
                PRICED_CONFLICTS,
                measured.speedup,
            ));
        }
        if let Some(simulated) = totals.on(CORES).filter(|row| row.simulated > 1.0) {
            scenarios.push(scenario(
                format!("Blocks like these, simulated on {CORES} cores"),
                "The same fee for conflicts, and an engine without overhead. This is an upper limit.",
                simulated.simulated,
            ));
        }
        Self {
            execution_share: share,
            base_fee_gwei: market.base_fee / 1e9,
            elasticity: market.elasticity,
            gas_limit,
            scenarios,
        }
    }

    /// The scenarios with the speed-up and the share of execution of `answer`. The worst block comes
    /// from `executed`, which an estimate lacks. Without it, the gas limit is 0.
    pub(super) fn of_answer(answer: &Answer, executed: Option<&Self>) -> Self {
        let market = answer.assumptions.market();
        let share = answer.whole_block.execution_share.value;
        let scenario = |name, needs, speedup: f64| {
            Scenario::new((name, needs), speedup, capacity(speedup.max(1.0), share), &market)
        };
        let worst = executed.and_then(|it| it.scenarios.get(WORST));
        let mut scenarios = vec![Scenario::of_today(&market)];
        scenarios.extend(worst.map(|it| scenario(it.name.clone(), it.needs.as_str(), it.speedup)));
        let name = format!("Blocks like these on {} cores", answer.cores);
        scenarios.push(scenario(name, PRICED_CONFLICTS, answer.speedups.speedup));
        Self {
            execution_share: share,
            base_fee_gwei: market.base_fee / 1e9,
            elasticity: market.elasticity,
            gas_limit: executed.map_or(0, |it| it.gas_limit),
            scenarios,
        }
    }
}

impl Scenario {
    fn of_today(market: &Market) -> Self {
        let needs = "No conditions. But in the worst block every transaction depends on the one before, and \
                     parallel execution gains nothing.";
        Self::new(("Any block, today's rules".to_owned(), needs), 1.0, 1.0, market)
    }

    fn new((name, needs): (String, &str), speedup: f64, capacity: f64, market: &Market) -> Self {
        let stable_fee = market.stable_fee(capacity);
        let gwei = |point: FeePoint| point.base_fee / 1e9;
        Self {
            name,
            needs: needs.to_owned(),
            speedup,
            capacity,
            stable_fee_gwei: stable_fee / 1e9,
            paid_share: stable_fee / market.base_fee,
            path_gwei: market.path(capacity, BLOCKS).into_iter().map(gwei).collect(),
        }
    }
}
