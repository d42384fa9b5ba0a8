//! All that needs the owner. The overview, the API, the metrics and the mails read this list, and the health its first part.

use std::collections::BTreeSet;

use warpline_money::{Status, TransferState};

use super::{Shop, attention::USUAL_GAP_LIMIT, search::Filter};
use crate::{
    ledger::{TransferOptions, ends, record, webhooks},
    store::StoreError,
};

const DAY_S: u64 = 24 * 3_600;
/// A backup counts as old after this many days.
const OLD_BACKUP_DAYS: u64 = 7;
/// The list counts only this many of the newest invoices with open money.
const MAX_UNDECIDED: usize = 500;

/// The kinds of concerns, as the API and the metrics name them.
pub(crate) const KINDS: [&str; 4] = [OUTAGE, WARNING, MONEY, UPKEEP];
const OUTAGE: &str = "outage";
const WARNING: &str = "warning";
const MONEY: &str = "money";
const UPKEEP: &str = "upkeep";

/// Something that the owner should attend to.
#[derive(Clone, Debug)]
pub(crate) struct Concern {
    pub(crate) kind: &'static str,
    /// What stays the same while the concern lasts.
    pub(crate) id: String,
    pub(crate) text: String,
    /// The identifiers of its invoices or payouts.
    pub(crate) subjects: BTreeSet<String>,
    /// The path and the name of the page that helps.
    pub(crate) link: Option<(String, &'static str)>,
}

impl Concern {
    /// A changed figure or cause makes no new concern.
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

    /// `None` without subjects. `page` shows one of them, or all with the `query`.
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

    fn at(self, path: impl Into<String>, name: &'static str) -> Self {
        Self { link: Some((path.into(), name)), ..self }
    }

    /// Whether it keeps the shop from selling.
    pub(crate) fn is_urgent(&self) -> bool {
        self.kind == OUTAGE
    }

    /// Whether an outside service can end it within seconds.
    pub(super) fn can_pass(&self) -> bool {
        [OUTAGE, WARNING].contains(&self.kind)
    }
}

impl Shop {
    /// The most urgent concern comes first.
    pub(crate) fn concerns(&self) -> Result<Vec<Concern>, StoreError> {
        let health = self.services();
        let mut all = Vec::from_iter(health.problems.iter().map(|it| Concern::new(OUTAGE, it)));
        all.extend(health.warnings.iter().map(|it| Concern::new(WARNING, it)));
        all.extend(self.of_invoices()?.into_iter().chain(self.of_payouts()?).flatten());
        all.extend(self.of_uncertain()?);
        all.extend(self.of_webhooks()?);
        all.extend(self.of_upkeep()?.into_iter().flatten());
        Ok(all)
    }

    fn of_invoices(&self) -> Result<[Option<Concern>; 2], StoreError> {
        let undecided = self.undecided(&Filter::default(), 0, MAX_UNDECIDED)?;
        let mut unknown = Vec::new();
        for (_, id) in self.ledger().unseen_by(ends::OWNER, u64::MAX)? {
            unknown.extend(
                record::readable(self.get(id))?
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

    fn of_payouts(&self) -> Result<[Option<Concern>; 3], StoreError> {
        let (read, [mut held, mut by_hand, mut seen]) =
            (self.store().read()?, [const { Vec::new() }; 3]);
        for it in self.ledger().unfinished_transfers()? {
            match it.state {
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
            (by_hand, "for a payment from your own wallet or bank."),
            (seen, "for your confirmation. The receiver has got a matching transaction."),
        ]
        .map(|(ids, rest)| {
            Concern::about(ids, ["payout waits", "payouts wait", rest], ["payouts", ""])
        }))
    }

    fn of_uncertain(&self) -> Result<Option<Concern>, StoreError> {
        let all = self.ledger().undecided_payments()?;
        let newest = all.iter().rev().take(MAX_UNDECIDED).map(|it| it.subject.name().1);
        let text = [
            "payment is",
            "payments are",
            "uncertain. Pay nothing again until you have checked, and have recorded the outcome in the back office.",
        ];
        Ok(Concern::about(newest, text, ["", ""]).map(|it| it.at("/office/uncertain", "Decide")))
    }

    /// Paid orders stay unpaid in a web shop that refuses its notifications.
    fn of_webhooks(&self) -> Result<Vec<Concern>, StoreError> {
        let failing = webhooks::failing(&self.store().read()?)?.into_iter().map(|it| {
            Concern {
                id: it.id.clone(),
                ..Concern::new(
                    WARNING,
                    &format!("Webhooks to {} fail.", warpline_http::shown(&it.url)),
                )
            }
            .at(format!("/office/webhooks/{}", it.id), "See why")
        });
        Ok(failing.collect())
    }

    fn of_upkeep(&self) -> Result<[Option<Concern>; 3], StoreError> {
        let keys = match self.keys_of_unknown_origin()?.len() {
            0 => None,
            1 => Some("1 API key comes".to_owned()),
            count => Some(format!("{count} API keys come")),
        };
        let keys = keys.map(|it| {
            format!("{it} from an unknown release. Older software can bill in the wrong currency.")
        });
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
            keys.map(|it| Concern::new(UPKEEP, &it).at("/office/keys", "Choose")),
            gap.map(|it| Concern::new(UPKEEP, &it).at("/office/settings", "Settings")),
            backup.map(|it| {
                Concern::new(
                    UPKEEP,
                    &format!("{it} Let the server run `till backup FILE` each day."),
                )
            }),
        ])
    }
}
