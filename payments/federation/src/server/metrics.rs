//! An operator's status in the text format of Prometheus.

use crate::{
    operator::{gossip::FaultKind, status::Status},
    voter::VoterStatus,
};

/// All metrics are gauges. A figure that the operator cannot read is left out, because zero would be false.
pub(crate) fn render(status: &Status) -> String {
    let count = |count: usize| Some(count as u64);
    let (quote, cover) = (status.quote.as_ref(), status.cover.as_ref());
    let reachable = status.peers.iter().filter(|it| it.is_reachable == Some(true)).count();
    let sweep_age = status.bitcoin_block.saturating_sub(status.last_sweep);
    [
        gauge("is_signing", "1 if all checks pass", Some(status.not_signing.is_none())),
        gauge("is_stopped", "1 if the treasury or the chain is wrong", Some(status.is_stopped)),
        gauge("is_stalled", "1 if blocks do not become final", Some(status.stalled.is_some())),
        gauge("failed_turns", "Consecutive turns that have failed", Some(status.failed_turns)),
        gauge("bitcoin_block", "The newest bitcoin block read", Some(status.bitcoin_block)),
        gauge("chain_block", "The newest block of the chain", status.chain_block),
        gauge("anchor_block", "The last anchored block", status.last_anchor.map(|it| it.block)),
        gauge("sweep_age_blocks", "Bitcoin blocks since the last sweep", Some(sweep_age)),
        gauge("treasury_sat", "The treasury", Some(status.treasury.value.to_sat())),
        gauge("max_treasury_sat", "The largest treasury", Some(status.limits.max_treasury)),
        gauge("owed_sat", "What the treasury must cover", status.owed),
        gauge("reserve_sat", "The treasury less what it must cover", status.reserve),
        gauge("due_sat", "Swept deposits without a credit yet", cover.map(|it| it.due)),
        gauge("coins_sat", "The operator's coins for gas", status.coins),
        gauge(
            "available_sat",
            "The rest of the daily limit",
            quote.map(|it| it.available_today_sat),
        ),
        gauge("withdrawal_fee_sat", "A sufficient fee", quote.map(|it| it.withdrawal_fee_sat)),
        gauge("open_requests", "Requests not yet accepted", quote.map(|it| it.open_requests)),
        gauge("waiting_withdrawals", "Accepted requests not yet paid", status.waiting_peg_outs),
        gauge("waiting_deposits", "Deposits not yet swept", count(status.sweepable_peg_ins)),
        gauge("addresses", "Watched deposit addresses", count(status.addresses)),
        gauge("threshold", "The number of operators that must sign", count(status.threshold)),
        gauge("handovers", "Replacements of the operators so far", Some(status.handovers)),
        gauge("peers", "Configured peers", count(status.peers.len())),
        gauge("reachable_peers", "Peers that answered the last question", count(reachable)),
        if status.voters.is_empty() { String::new() } else { voter_metrics(status) },
    ]
    .concat()
}

fn voter_metrics(status: &Status) -> String {
    let voters =
        |count: fn(&VoterStatus) -> u64| Some(status.voters.iter().map(count).sum::<u64>());
    let peers = |kind| Some(status.peer_faults.iter().filter(|it| it.kind == kind).count() as u64);
    let name = "warpline_operator_last_vote_age_seconds";
    let ages = status
        .voters
        .iter()
        .filter_map(|it| Some(format!("{name}{{key=\"{}\"}} {}\n", it.key, it.last_vote_age_s?)));
    [
        gauge("silent_voters", "Keys that do not answer or vote", voters(|it| it.is_silent.into())),
        gauge("double_votes", "Double votes since the start", voters(|it| it.double_votes)),
        gauge(
            "refused_voters",
            "Keys whose certificates are refused",
            voters(|it| it.has_refused_certificates.into()),
        ),
        gauge(
            "peers_with_own_key",
            "Peers that have this operator's key",
            peers(FaultKind::OwnKey),
        ),
        gauge("peers_on_other_rules", "Peers with an older peg.toml", peers(FaultKind::OtherRules)),
        format!("# HELP {name} The time since a key's last vote.\n# TYPE {name} gauge\n"),
        ages.collect(),
    ]
    .concat()
}

fn gauge(name: &str, help: &str, value: Option<impl Into<i128>>) -> String {
    let Some(value) = value.map(Into::into) else { return String::new() };
    let name = format!("warpline_operator_{name}");
    format!("# HELP {name} {help}.\n# TYPE {name} gauge\n{name} {value}\n")
}
