//! Access lists with a single error. The part that runs into the error finds it, or the join does.

use std::collections::BTreeMap;

use alloy_eip7928::{
    AccountChanges, BalanceChange, BlockAccessIndex, NonceChange, SlotChanges, StorageChange,
};
use alloy_primitives::{Address, U256};
use warpline_engine::{ExecutionError, PartError, ranges_by_gas};
use warpline_workloads::Random;

use super::{Sample, samples};

/// A kind of error. The functions return the step that it is about, or `None` if it is about no
/// particular step. They return `Err` if the list has no place for such an error.
type Falsify = fn(&mut Vec<AccountChanges>, &mut Random, u64) -> Result<Option<u64>, NoPlace>;

struct NoPlace;

const KINDS: [(&str, Falsify); 10] = [
    ("another balance", |list, random, _| {
        let account = any(list, random, |it| !it.balance_changes.is_empty())?;
        let change = pick(&mut account.balance_changes, random);
        change.post_balance ^= U256::ONE << random.index(90);
        Ok(Some(change.block_access_index.get()))
    }),
    ("another nonce", |list, random, _| {
        let account = any(list, random, |it| !it.nonce_changes.is_empty())?;
        let change = pick(&mut account.nonce_changes, random);
        change.new_nonce ^= 1 << random.index(20);
        Ok(Some(change.block_access_index.get()))
    }),
    ("another slot value", |list, random, _| {
        let account = any(list, random, |it| !it.storage_changes.is_empty())?;
        let change = pick(&mut pick(&mut account.storage_changes, random).changes, random);
        change.new_value ^= U256::ONE << random.index(256);
        Ok(Some(change.block_access_index.get()))
    }),
    ("a balance too few", |list, random, _| {
        let account = any(list, random, |it| !it.balance_changes.is_empty())?;
        let at = random.index(account.balance_changes.len());
        Ok(Some(account.balance_changes.remove(at).block_access_index.get()))
    }),
    ("a slot change too few", |list, random, _| {
        let account =
            any(list, random, |it| it.storage_changes.iter().any(|it| it.changes.len() > 1))?;
        let slot =
            account.storage_changes.iter_mut().find(|it| it.changes.len() > 1).ok_or(NoPlace)?;
        let at = random.index(slot.changes.len());
        Ok(Some(slot.changes.remove(at).block_access_index.get()))
    }),
    ("a balance too many", |list, random, steps| {
        let step = random.below(steps);
        let index = BlockAccessIndex::new(step);
        let account = any(list, random, |it| {
            it.balance_changes.iter().all(|change| change.block_access_index != index)
        })?;
        let at = account.balance_changes.partition_point(|it| it.block_access_index < index);
        account.balance_changes.insert(at, BalanceChange::new(index, U256::from(random.next())));
        Ok(Some(step))
    }),
    ("a read listed as a change", |list, random, steps| {
        let step = random.below(steps);
        let account = any(list, random, |it| !it.storage_reads.is_empty())?;
        let at = random.index(account.storage_reads.len());
        let slot = account.storage_reads.remove(at);
        let change = StorageChange::new(BlockAccessIndex::new(step), U256::from(random.next()));
        let at = account.storage_changes.partition_point(|it| it.slot < slot);
        account.storage_changes.insert(at, SlotChanges::new(slot, vec![change]));
        Ok(Some(step))
    }),
    ("an account too many", |list, random, steps| {
        let address = Address::left_padding_from(&random.next().to_be_bytes());
        let mut account = AccountChanges::new(address);
        let step = random.below(2 * steps);
        if step < steps {
            account.nonce_changes.push(NonceChange::new(BlockAccessIndex::new(step), 1));
        }
        let at = list.partition_point(|it| it.address < address);
        list.insert(at, account);
        Ok(Some(step).filter(|step| *step < steps))
    }),
    ("a read too many", |list, random, _| {
        let account = any(list, random, |_| true)?;
        let slot = U256::from(random.next()) << 190;
        let at = account.storage_reads.partition_point(|it| *it < slot);
        account.storage_reads.insert(at, slot);
        Ok(None)
    }),
    ("a read too few", |list, random, _| {
        let account = any(list, random, |it| !it.storage_reads.is_empty())?;
        let at = random.index(account.storage_reads.len());
        account.storage_reads.remove(at);
        Ok(None)
    }),
];

/// A random account that fits.
fn any<'l>(
    list: &'l mut [AccountChanges],
    random: &mut Random,
    fits: impl Fn(&AccountChanges) -> bool,
) -> Result<&'l mut AccountChanges, NoPlace> {
    let mut fitting: Vec<_> = list.iter_mut().filter(|it| fits(it)).collect();
    if fitting.is_empty() {
        Err(NoPlace)
    } else {
        Ok(fitting.swap_remove(random.index(fitting.len())))
    }
}

fn pick<'l, T>(list: &'l mut [T], random: &mut Random) -> &'l mut T {
    &mut list[random.index(list.len())]
}

/// `WARPLINE_FALSIFIED=10000` tests that many lists.
#[test]
#[ignore = "needs shared data"]
fn every_falsified_list_is_rejected() {
    let number = std::env::var("WARPLINE_FALSIFIED").map_or(200, |it| it.parse().unwrap());
    let samples: Vec<_> = samples("blocks/mainnet/witness").collect();
    let mut found: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    let mut seed = 0;
    while found.values().sum::<usize>() < number {
        seed += 1;
        let mut random = Random::new(seed);
        let sample = &samples[random.index(samples.len())];
        let (kind, falsify) = KINDS[random.index(KINDS.len())];
        let steps = sample.output.receipts.len() as u64 + 2;
        let mut list = sample.list.clone();
        let Ok(step) = falsify(&mut list, &mut random, steps) else { continue };
        let context = format!("seed {seed}, {}, {kind}, step {step:?}", sample.input.origin);
        let finder = finder(sample, &list, step, &context);
        *found.entry((kind, finder)).or_default() += 1;
    }
    for ((kind, finder), count) in &found {
        println!("{count:>6} lists with {kind}: found by {finder}");
    }
}

/// Returns the process that finds the error in `list`. If the error is about a `step`, this must be
/// the one that runs the step.
fn finder(
    sample: &Sample,
    list: &[AccountChanges],
    step: Option<u64>,
    context: &str,
) -> &'static str {
    let ranges = ranges_by_gas(&sample.output.gas_of_each(), 8);
    let is_found = |error: &PartError<_>| {
        matches!(error, PartError::Execution(ExecutionError::InvalidBlock(_)))
    };
    let transactions = sample.output.receipts.len();
    let transaction = step.map(|step| usize::try_from(step).unwrap().saturating_sub(1));
    if let Some(at) = transaction.filter(|at| *at < transactions) {
        let range = ranges.into_iter().find(|range| range.contains(&at)).unwrap();
        let error = sample.part(range, list, &sample.input.parent).expect_err(context);
        assert!(is_found(&error), "{context}: {error}");
        return "the part with the step";
    }
    let mut parts = Vec::new();
    for range in ranges {
        match sample.part(range, list, &sample.input.parent) {
            Ok(part) => parts.push(part),
            Err(error) => {
                assert!(is_found(&error), "{context}: {error}");
                return "a part that accesses the entry";
            }
        }
    }
    let error = sample.join(parts, list).expect_err(context);
    assert!(is_found(&error), "{context}: {error}");
    "the join"
}
