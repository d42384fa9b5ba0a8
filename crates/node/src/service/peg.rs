//! Watches the peg of a running node: makes anchors final, and tells the node's health and metrics
//! what keeps the chain from advancing.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    mem::{Discriminant, discriminant},
    time::Duration,
};

use futures_util::future::{join_all, select_all};
use tokio::time::{sleep, timeout};

use crate::{
    Builder, Chain, ChainReader, Concern, Sequencer, Stopped,
    chain::metrics,
    follow::{
        Connection,
        certificates::{share, until_countersigned},
    },
    peg::Refusal,
};

/// The time between two looks at the peg.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);
/// A node stays ready if its bitcoin node returns within this time.
const RECONNECT: Duration = Duration::from_secs(10);

/// Watches the peg until the node stops, and shares its certificates with `others`. `mines` says whether the node must
/// be able to make blocks.
pub(super) async fn watch(
    sequencer: &Sequencer,
    reader: &ChainReader,
    others: Vec<Connection>,
    mines: bool,
) -> Result<Infallible, Stopped> {
    let share = async {
        if reader.view().certified().is_some() {
            join_all(others.into_iter().map(|other| share(reader, other))).await;
        } else if !others.is_empty() {
            select_all(
                others.into_iter().map(|other| Box::pin(until_countersigned(reader, other))),
            )
            .await;
            if let Err(error) = sequencer.run(|it| it.tend_chain(Chain::note_newer_rules)).await? {
                tracing::error!(%error, "cannot lower the final block");
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        stopped = report(sequencer, reader, mines) => stopped,
        never = share => never,
    }
}

async fn report(
    sequencer: &Sequencer,
    reader: &ChainReader,
    mines: bool,
) -> Result<Infallible, Stopped> {
    let (health, certified) = (reader.health(), reader.view().certified().cloned());
    let mut kinds: BTreeMap<Concern, Discriminant<Refusal>> = BTreeMap::new();
    loop {
        let look = move |chain: &mut Chain| {
            let position = check_position(chain);
            [(Concern::CatchUp, position), (Concern::Peg, check_means(chain, mines))]
        };
        for (concern, checked) in sequencer.run(move |it| it.tend_chain(look)).await? {
            let Err(reason) = checked else {
                kinds.remove(&concern);
                health.clear(concern);
                continue;
            };
            // A certificate often arrives just before its block.
            if certified.is_some() && matches!(reason, Refusal::LacksAnchor(_)) {
                health.raise_after(concern, RECONNECT, reason);
                continue;
            }
            // The health logs only the first reason of a concern.
            let kind = discriminant(&reason);
            if kinds.insert(concern, kind).is_none_or(|before| before != kind) {
                tracing::warn!(%reason, "not ready");
            }
            if let Refusal::LacksAnchor(anchor) = &reason {
                health.note_block(anchor.number);
            }
            match reason {
                Refusal::Disconnected(_) => health.raise_after(concern, RECONNECT, reason),
                _ => health.raise(concern, reason),
            }
        }
        match &certified {
            Some(certified) => drop(timeout(INTERVAL, certified.arrival.notified()).await),
            None => sleep(INTERVAL).await,
        }
    }
}

/// Waits until the node has read all bitcoin blocks once.
pub(super) async fn wait_for_bitcoin(sequencer: &Sequencer) -> Result<(), Stopped> {
    let reads = |it: &mut Builder| it.chain().peg().is_some_and(|it| it.check_source().is_err());
    while sequencer.run(reads).await? {
        sleep(INTERVAL).await;
    }
    Ok(())
}

/// Checks that the chain is on the anchored branch, and returns to this branch if the node has left it.
fn check_position(chain: &mut Chain) -> Result<(), Refusal> {
    if let Some(Err(Refusal::LacksAnchor(anchor))) = chain.peg().map(|it| it.check_chain(chain))
        && let Err(error) = chain.return_to(anchor.hash)
    {
        return Err(match error.peg_refusal() {
            Some(Refusal::Final(_)) => Refusal::LostBranch(anchor),
            _ => Refusal::CannotReturn(anchor, error.into()),
        });
    }
    chain.note_anchor()?;
    chain.peg().map_or(Ok(()), |guard| guard.check_make(chain))
}

/// Checks that the node can sign its blocks, and that deposits and published requests arrive. Also records the metrics.
fn check_means(chain: &Chain, mines: bool) -> Result<(), Refusal> {
    let (Some(guard), head) = (chain.peg(), chain.head()) else { return Ok(()) };
    metrics::peg(guard, guard.check_chain(chain).is_ok());
    if chain.has_older_rules() {
        return Err(Refusal::OlderRules);
    }
    if mines {
        guard.check_key(head.header.number + 1)?;
        if let (_, Some(refusal)) = guard.next_credits(chain, &head.header, head.hash)? {
            return Err(refusal);
        }
    }
    guard.check_connection()?;
    chain.check_overdue()
}
