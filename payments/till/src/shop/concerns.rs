//! Lists the current [concerns](Concern). The dashboard, the API, the metrics and the e-mails all
//! read this list.

use std::collections::BTreeSet;

use warpline_money::{Status, TransferState};

use super::{Shop, attention::USUAL_GAP_LIMIT, quarantine::PAYS_NOTHING, search::Filter};
use crate::{
    Problem, Unconfirmed, UnconfirmedKey,
    ledger::{
        TransferOptions, expiries, record,
        uncertain::Evidence,
        webhooks::backlog::{Backlog, MAX_ORDERS, backlogs},
    },
    store::StoreError,
};

const DAY_S: u64 = 24 * 3_600;
/// The age in seconds at which an entry without a value raises a concern.
const UNVALUED_S: u64 = 600;
/// A backup counts as old after this many days.
const OLD_BACKUP_DAYS: u64 = 7;
/// The cap on the invoices or payments in one concern that waits for the owner's decision.
const MAX_UNDECIDED: usize = 500;

/// The kinds of concerns, as the API and the metrics name them.
pub(crate) const KINDS: [&str; 4] = [OUTAGE, WARNING, MONEY, UPKEEP];
const OUTAGE: &str = "outage";
const WARNING: &str = "warning";
const MONEY: &str = "money";
const UPKEEP: &str = "upkeep";

/// An alert for the shop's owner, such as an outage or a held payout.
#[derive(Clone, Debug)]
pub(crate) struct Concern {
    pub(crate) kind: &'static str,
    /// The deduplication key, which is stable while the concern lasts.
    pub(crate) id: String,
    pub(crate) text: String,
    /// The identifiers of its invoices or payouts.
    pub(crate) subjects: BTreeSet<String>,
    /// The path and the name of the page that helps.
    pub(crate) link: Option<(String, &'static str)>,
}

impl Concern {
    /// The identifier omits digits and the cause after `: `, so that a changed detail raises no new
    /// alert.
    fn new(kind: &'static str, text: &str) -> Self {
        let id = text
            .split(": ")
            .next()
            .unwrap_or(text)
            .replace(|it: char| it.is_ascii_digit() || it == '.', "");
        Self {
            kind,
            id,
            text: format!("{}.", text.trim_end_matches('.')),
            subjects: BTreeSet::new(),
            link: None,
        }
    }

    /// A concern about invoices or payouts; `None` without `subjects`. The text is their count,
    /// `one` or `many`, and `rest`. The link leads to the only subject on `page`, or to the list
    /// with `query`.
    fn about(
        subjects: impl IntoIterator<Item = impl ToString>,
        [one, many, rest]: [&str; 3],
        [page, query]: [&str; 2],
    ) -> Option<Self> {
        let subjects: BTreeSet<_> = subjects.into_iter().map(|it| it.to_string()).collect();
        let (start, path) = match (subjects.first()?, subjects.len()) {
            (id, 1) => (format!("1 {one}"), format!("/office/{page}/{id}")),
            (_, count) => (format!("{count} {many}"), format!("/office/{page}{query}")),
        };
        Some(Self {
            kind: MONEY,
            id: rest.to_owned(),
            text: format!("{start} {rest}"),
            subjects,
            link: Some((path, if page == "payouts" { "Review" } else { "Decide" })),
        })
    }

    fn with_link(self, path: impl Into<String>, name: &'static str) -> Self {
        Self { link: Some((path.into(), name)), ..self }
    }

    /// Whether it keeps the shop from selling.
    pub(crate) fn is_urgent(&self) -> bool {
        self.kind == OUTAGE
    }

    /// Whether it depends on an external service, and so can clear within seconds.
    pub(super) fn can_be_transient(&self) -> bool {
        [OUTAGE, WARNING].contains(&self.kind)
    }
}

impl Shop {
    /// The most urgent concern comes first.
    pub(crate) fn concerns(&self) -> Result<Vec<Concern>, StoreError> {
        let health = self.service_health();
        let mut all = Vec::from_iter(health.problems.iter().map(|it| Concern::new(OUTAGE, it)));
        all.extend(quarantine_concerns(self.unconfirmed()?));
        all.extend(health.warnings.iter().map(|it| Concern::new(WARNING, it)));
        all.extend(self.invoice_concerns()?.into_iter().chain(self.payout_concerns()?).flatten());
        all.extend(self.uncertain_concerns()?.into_iter().flatten());
        all.extend(self.webhook_concerns()?);
        all.extend(self.repeated_refusals()?.into_iter().map(|(key, it)| {
            let text = format!(
                "The API has refused {} requests of the key `{key}`. The last reason: {}",
                it.count, it.reason
            );
            Concern { id: format!("refusals of {key}"), ..Concern::new(WARNING, &text) }
                .with_link("/office/keys", "Keys")
        }));
        all.extend(self.journal_concerns()?.into_iter().flatten());
        all.extend(self.unconfirmed_words()?.map(|text| Concern::new(UPKEEP, text)));
        all.extend(self.upkeep_concerns()?.into_iter().flatten());
        Ok(all)
    }

    fn invoice_concerns(&self) -> Result<[Option<Concern>; 2], StoreError> {
        let undecided = self.undecided(&Filter::default(), 0, MAX_UNDECIDED)?;
        let mut unknown = Vec::new();
        for (_, id) in self.ledger().awaiting_poll_by(expiries::OWNER, u64::MAX)? {
            unknown.extend(
                record::skip_damaged(self.get(id))?
                    .filter(|it| self.summary(it).status == Status::New)
                    .map(|_| id),
            );
        }
        let open =
            "paid late, short or too much, or marked invalid. Accept the money, or refund it.";
        let restored = "open in the backup, and may have been paid by Lightning. Look in your web shop, and mark each as settled or invalid.";
        Ok([
            Concern::about(
                undecided.iter().map(|it| it.id),
                ["invoice was", "invoices were", open],
                ["invoices", "?status=undecided"],
            ),
            Concern::about(
                unknown,
                ["invoice was", "invoices were", restored],
                ["invoices", "?status=new"],
            ),
        ])
    }

    fn journal_concerns(&self) -> Result<[Option<Concern>; 2], StoreError> {
        let journal = self.journal()?;
        let now = self.now().time;
        let oldest = journal.unvalued((0, 0))?.next().transpose()?;
        let lacks_rate = oldest.is_some_and(|it| now.abs_diff(it.key.0) > UNVALUED_S);
        let no_rate = "Entries of the books wait for their value. Check the sources of rates";
        let ahead = "The books have days after today. Correct the clock, or reopen the books";
        Ok([
            lacks_rate.then(|| Concern::new(WARNING, no_rate)),
            journal
                .is_ahead_of(now)?
                .then(|| Concern::new(WARNING, ahead).with_link("/office/books", "Books")),
        ])
    }

    fn payout_concerns(&self) -> Result<[Option<Concern>; 4], StoreError> {
        let mut unfunded = Vec::new();
        let read = self.store().read()?;
        let (mut held, mut by_hand, mut seen) = (Vec::new(), Vec::new(), Vec::new());
        for it in self.ledger().unfinished_transfers()? {
            match it.state {
                TransferState::Open { .. }
                    if self.ledger().problem(&it)? == Some(Problem::NoFunds) =>
                {
                    unfunded.push(it.id)
                }
                TransferState::Held { .. } => held.push(it.id),
                TransferState::ByHand { .. }
                    if TransferOptions::read(&read, it.id)?.seen_in.is_some() =>
                {
                    seen.push(it.id)
                }
                TransferState::ByHand { .. } => by_hand.push(it.id),
                _ => {}
            }
        }
        Ok([
            (held, "for your decision."),
            (unfunded, "for money that Lightning could not send. Add funds, or ask the customer for a bitcoin address."),
            (by_hand, "for a payment from your own wallet or bank."),
            (seen, "for your confirmation. The receiver has got a matching transaction."),
        ]
        .map(|(ids, rest)| {
            Concern::about(ids, ["payout waits", "payouts wait", rest], ["payouts", ""])
        }))
    }

    /// The payments whose outcome the shop cannot prove.
    fn uncertain_concerns(&self) -> Result<[Option<Concern>; 2], StoreError> {
        const DOUBLED: [&str; 3] =
            ["payout", "payouts", "may be paid twice, because an earlier attempt has arrived."];
        const OTHERS: [&str; 3] = [
            "payment is",
            "payments are",
            "uncertain. Pay nothing again until you have checked, and have recorded the outcome in the back office.",
        ];
        let all = self.ledger().undecided_payments()?;
        let (doubled, others): (Vec<_>, _) =
            all.iter().partition(|it| it.evidence == Evidence::Doubled);
        Ok([(doubled, DOUBLED), (others, OTHERS)].map(|(payments, text)| {
            let newest = payments.iter().rev().take(MAX_UNDECIDED).map(|it| it.subject.name().1);
            Concern::about(newest, text, ["", ""])
                .map(|it| it.with_link("/office/uncertain", "Decide"))
        }))
    }

    /// One concern for each webhook with overdue events, because its web shop has not learnt of payments.
    fn webhook_concerns(&self) -> Result<Vec<Concern>, StoreError> {
        let concern = |Backlog { webhook, paid_orders, is_stopped }| {
            let server = warpline_http::shown(&webhook.url);
            let state = if webhook.is_removed {
                format!("The webhook to {server} is removed.")
            } else if !webhook.is_enabled {
                format!("The webhook to {server} is off, and its events wait.")
            } else if is_stopped {
                format!("Events for {server} were not delivered. Send them, or dismiss them.")
            } else {
                format!("Webhooks to {server} fail.")
            };
            let orders = match paid_orders.len() {
                0 => String::new(),
                1 => " 1 paid order has not reached it.".to_owned(),
                MAX_ORDERS => format!(" At least {MAX_ORDERS} paid orders have not reached it."),
                count => format!(" {count} paid orders have not reached it."),
            };
            Concern {
                id: webhook.id.clone(),
                subjects: paid_orders.iter().map(ToString::to_string).collect(),
                ..Concern::new(WARNING, &(state + &orders))
            }
            .with_link(format!("/office/webhooks/{}", webhook.id), "See why")
        };
        Ok(backlogs(&self.store().read()?, self.now().time)?.into_iter().map(concern).collect())
    }

    fn upkeep_concerns(&self) -> Result<[Option<Concern>; 2], StoreError> {
        let (gap, limit) =
            (self.longest_gap()?, self.preferences().gap_limit.unwrap_or(USUAL_GAP_LIMIT));
        let gap = (gap >= limit).then(|| format!(
            "{gap} addresses in a row got no payment. A wallet with a gap limit of {limit} does not show the \
             payments after them. Raise the gap limit in your wallet, and then in the settings."
        ));
        let backup =
            match self.last_backup()?.map(|at| self.now().time.saturating_sub(at) / DAY_S) {
                Some(days) => (days >= OLD_BACKUP_DAYS)
                    .then(|| format!("The last backup is {days} days old.")),
                None => Some("The shop has no backup.".to_owned()),
            };
        Ok([
            gap.map(|it| Concern::new(UPKEEP, &it).with_link("/office/settings", "Settings")),
            backup.map(|it| {
                Concern::new(
                    UPKEEP,
                    &format!("{it} Let the server run `till backup FILE` each day."),
                )
            }),
        ])
    }
}

/// One concern for each key that waits for the owner, one for the users, and one for the payments.
fn quarantine_concerns(unconfirmed: Unconfirmed) -> Vec<Concern> {
    let of_key = |UnconfirmedKey { id, label, doubts, .. }| {
        let is_disabled = doubts.iter().any(|doubt| doubt.disables_key());
        let state = if is_disabled { "is disabled" } else { "cannot pay" };
        let text = format!(
            "The API key `{label}` {state} until you confirm it. On the server, `till confirm` says how"
        );
        Concern { id: format!("confirmation of {id}"), ..Concern::new(WARNING, &text) }
            .with_link("/office/keys", "Keys")
    };
    let mut all: Vec<_> = unconfirmed.keys.into_iter().map(of_key).collect();
    if !unconfirmed.users.is_empty() {
        let text = "Users from the backup cannot log in. On the server, `till confirm` lists them";
        all.push(Concern::new(WARNING, text));
    }
    if unconfirmed.has_payments {
        all.push(Concern::new(MONEY, &format!("Payments wait: {PAYS_NOTHING}")));
    }
    all
}
