//! Decides what to ask the wallet next, and which of its answers prove a payment. It has no clock and no connection.
//!
//! Wallets deviate from NIP-47, so neither method suffices alone:
//!
//! - `lookup_invoice` without a `state` proves nothing. LNbits gives each failed invoice a `settled_at`, and Minibits
//!   each invoice. Their `list_transactions` has only paid invoices, which an unpaid test invoice confirms.
//! - A list can lack a payment that a lookup finds. So an invoice also gets a lookup before it expires.

use std::collections::{BTreeMap, BTreeSet};

use bitcoin::hashes::sha256::Hash;
use ldk_node::lightning_invoice::Bolt11Invoice;
use serde::Deserialize as _;
use serde_json::{Value, json};
use warpline_money::Msat;

use super::{
    awaited::{Awaited, GRACE_S, KEPT_S},
    relay::CallError,
};

/// The seconds between two questions. Coinos allows 60 requests a minute, and new invoices need their share.
const PAUSE_S: u64 = 2;
/// The pause after `RATE_LIMITED`, and before a failed list or test is repeated, in seconds.
const BACKOFF_S: u64 = 30;
/// For each sweep: how long after their end it covers invoices, and the time until it starts again, in seconds.
const SWEEPS: [(u64, u64); 3] = [(0, 2), (3_600, 60), (u64::MAX, 3_600)];
/// The lifetime of a test invoice in seconds.
const TEST_S: u64 = 600;
/// The entries of a page. NIP-44 limits an answer to 64 KiB.
const PAGE: usize = 20;
/// A wallet that ignores `limit` still gives this many entries, if it has them.
const SHORTEST_PAGE: usize = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Time {
    /// Unix seconds by the shop's clock.
    pub(super) unix: u64,
    /// Seconds of a clock that never jumps.
    pub(super) steady: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Question {
    /// The next page of the sweep with this index.
    Page(usize),
    MakeTest(Msat),
    LookUpTest(Hash),
    LookUp(Hash),
}

/// What the shop must store. It then calls [`Reconciler::apply`].
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// With the wallet's description of the payment.
    Paid(Value),
    /// The invoice may be paid, and only the owner can tell.
    Doubted,
    /// The invoice is unpaid so far.
    Cleared,
    /// The invoice is unpaid after its end.
    Closed,
    Forgotten,
}

#[derive(Default)]
pub(super) struct Reconciler {
    pub(super) invoices: BTreeMap<Hash, Awaited>,
    /// Whether the connection lacks `list_transactions`.
    pub(super) lacks_list: bool,
    list_fails: bool,
    sweeps: [Sweep; SWEEPS.len()],
    test: Test,
    quiet_until: u64,
    was_page: bool,
}

/// One pass through the pages of the list.
#[derive(Default)]
struct Sweep {
    due: u64,
    /// The start by the shop's clock, and the parameter `from` by the wallet's; `None` before the first page.
    window: Option<[u64; 2]>,
    offset: usize,
    seen: BTreeSet<String>,
    /// The entries without a `state`, while the test has not confirmed the list.
    claims: Vec<(Hash, Change)>,
    includes_test: bool,
}

/// An invoice that no payer sees. The shop makes it when it first needs to believe an answer without a `state`.
#[derive(Default)]
struct Test {
    amount: Option<Msat>,
    due: u64,
    hash: Option<Hash>,
    made_at: u64,
    list_is_true: Option<bool>,
    lookup_is_true: Option<bool>,
    /// Whether the wallet has refused a step of the test. Invoices no longer wait for it then.
    has_stalled: bool,
}

#[derive(PartialEq, Eq)]
pub(super) enum Says {
    Paid,
    Unpaid,
    /// The answer has `settled_at` but no `state`, or a word for success that NIP-47 lacks.
    Perhaps,
}

pub(super) fn says(entry: &Value) -> Says {
    match entry["state"].as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("settled") => Says::Paid,
        Some("paid" | "complete" | "completed" | "success" | "succeeded") => Says::Perhaps,
        None if entry["settled_at"].as_u64() > Some(0) => Says::Perhaps,
        _ => Says::Unpaid,
    }
}

/// Coinos can list its own id in place of the hash.
pub(super) fn hash_of(entry: &Value) -> Option<Hash> {
    let of_invoice =
        || Some(*entry["invoice"].as_str()?.parse::<Bolt11Invoice>().ok()?.payment_hash());
    Hash::deserialize(&entry["payment_hash"]).ok().or_else(of_invoice)
}

/// The parameters of `make_invoice` for an invoice that nobody pays.
pub(super) fn test_invoice(amount: Msat) -> Value {
    json!({"amount": amount.get(), "expiry": TEST_S, "description": "A test by the shop. Do not pay."})
}

impl Reconciler {
    pub(super) fn new(invoices: BTreeMap<Hash, Awaited>) -> Self {
        Self { invoices, ..Self::default() }
    }

    /// The question that is due, with its method and parameters.
    pub(super) fn next(&mut self, time: Time) -> Option<(Question, &'static str, Value)> {
        if time.steady < self.quiet_until {
            return None;
        }
        let test = match (self.test.hash, self.test.lookup_is_true) {
            _ if time.steady < self.test.due => None,
            (None, _) => self.test.amount.map(Question::MakeTest),
            // LNbits would call an expired test invoice paid.
            (_, None) if time.steady > self.test.made_at + TEST_S / 2 => {
                self.test.amount.map(Question::MakeTest)
            }
            (Some(hash), None) => Some(Question::LookUpTest(hash)),
            (Some(_), Some(_)) => None,
        };
        let sweeps =
            (0..SWEEPS.len()).filter(|at| !self.lacks_list && self.sweeps[*at].due <= time.steady);
        let page = sweeps
            .filter(|at| self.oldest(*at, time).is_some())
            .min_by_key(|at| self.sweeps[*at].due)
            .map(Question::Page);
        let due = self.invoices.iter().filter(|it| it.1.watch.due <= time.steady);
        let lookup = due
            .min_by_key(|(_, it)| (it.urgency(time.unix), it.watch.due))
            .map(|it| Question::LookUp(*it.0));
        let question = test.or(if self.was_page { lookup.or(page) } else { page.or(lookup) })?;
        (self.quiet_until, self.was_page) =
            (time.steady + PAUSE_S, matches!(question, Question::Page(_)));
        let (method, params) = match question {
            Question::Page(at) => {
                let (from, sweep) = (self.oldest(at, time)?, &mut self.sweeps[at]);
                sweep.includes_test |= sweep.window.is_none() && self.test.hash.is_some();
                let from = sweep.window.get_or_insert([time.unix, from])[1];
                (
                    "list_transactions",
                    json!({"type": "incoming", "unpaid": false, "from": from, "limit": PAGE, "offset": sweep.offset}),
                )
            }
            Question::MakeTest(amount) => ("make_invoice", test_invoice(amount)),
            Question::LookUp(hash) | Question::LookUpTest(hash) => {
                ("lookup_invoice", json!({"payment_hash": hash}))
            }
        };
        Some((question, method, params))
    }

    /// The wallet's time before the oldest invoice of a sweep.
    fn oldest(&self, sweep: usize, time: Time) -> Option<u64> {
        let covered = self.invoices.values().filter(|it| {
            it.is_open() || time.unix < it.wanted_until.saturating_add(SWEEPS[sweep].0)
        });
        covered.map(Awaited::listed_from).min()
    }

    /// Takes the answer to a question of `time`, with the wallet's Unix time.
    pub(super) fn answer(
        &mut self,
        question: Question,
        answer: &Result<(Value, u64), CallError>,
        time: Time,
    ) -> Vec<(Hash, Change)> {
        let is_test = matches!(question, Question::MakeTest(_) | Question::LookUpTest(_));
        self.test.has_stalled |= is_test && matches!(answer, Err(CallError::Refused { .. }));
        if answer.as_ref().is_err_and(|it| it.is(&["RATE_LIMITED"])) {
            // A wallet may limit only new invoices. The test waits longer, so that other questions get their turn.
            (self.quiet_until, self.test.due) =
                (time.steady + BACKOFF_S, time.steady + 2 * BACKOFF_S);
            return Vec::new();
        }
        let result = answer.as_ref().ok().map(|it| &it.0);
        let has_failed = match question {
            Question::Page(at) => return self.take_page(at, result, time),
            Question::LookUp(hash) => {
                return self
                    .take_lookup(hash, answer, time)
                    .into_iter()
                    .flatten()
                    .map(|it| (hash, it))
                    .collect();
            }
            Question::MakeTest(_) => {
                (self.test.hash, self.test.made_at) = (result.and_then(hash_of), time.steady);
                self.test.has_stalled |= result.is_some() && self.test.hash.is_none();
                self.test.hash.is_none()
            }
            Question::LookUpTest(_) => {
                self.test.lookup_is_true = result.map(|it| says(it) == Says::Unpaid);
                result.is_none()
            }
        };
        self.test.due = time.steady + if has_failed { BACKOFF_S } else { 0 };
        Vec::new()
    }

    fn take_page(&mut self, at: usize, result: Option<&Value>, time: Time) -> Vec<(Hash, Change)> {
        let mut sweep = std::mem::take(&mut self.sweeps[at]);
        let page = result.and_then(|it| it["transactions"].as_array()).zip(sweep.window);
        self.list_fails = page.is_none();
        let Some((entries, [started, from])) = page else {
            self.sweeps[at].due = time.steady + SWEEPS[at].1.clamp(BACKOFF_S, 20 * BACKOFF_S);
            return Vec::new();
        };
        let (known, mut paid) = (sweep.seen.len(), Vec::new());
        sweep.seen.extend(entries.iter().map(|it| it["payment_hash"].to_string()));
        let incoming =
            entries.iter().filter(|it| it["type"] != "outgoing" && says(it) != Says::Unpaid);
        for (hash, entry) in incoming.filter_map(|it| Some((hash_of(it)?, it))) {
            if self.test.hash == Some(hash) {
                self.test.list_is_true = Some(false);
            }
            let Some(invoice) = self.invoices.get(&hash) else { continue };
            if says(entry) == Says::Paid || self.test.list_is_true == Some(true) {
                paid.push((hash, Change::Paid(entry.clone())));
            } else {
                self.test.amount = Some(invoice.amount);
                sweep.claims.push((hash, Change::Paid(entry.clone())));
            }
        }
        // Minibits ignores `offset`, and repeats its first page.
        if entries.len() >= SHORTEST_PAGE && sweep.seen.len() > known {
            self.sweeps[at] =
                Sweep { due: time.steady, offset: sweep.offset + entries.len(), ..sweep };
            return paid;
        }
        if sweep.includes_test
            && !sweep.claims.is_empty()
            && *self.test.list_is_true.get_or_insert(true)
        {
            paid.append(&mut sweep.claims);
        }
        let awaits_test = !sweep.claims.is_empty() && self.test.list_is_true.is_none();
        self.sweeps[at].due = time.steady + if awaits_test { PAUSE_S } else { SWEEPS[at].1 };
        let is_absent = |hash: &Hash| !sweep.claims.iter().chain(&paid).any(|it| it.0 == *hash);
        for (_, invoice) in self
            .invoices
            .iter_mut()
            .filter(|(hash, it)| it.listed_from() >= from && is_absent(hash))
        {
            invoice.watch.unlisted_at = started;
        }
        paid
    }

    fn take_lookup(
        &mut self,
        hash: Hash,
        answer: &Result<(Value, u64), CallError>,
        time: Time,
    ) -> Option<Vec<Change>> {
        let never_lists = self.lacks_list || self.test.list_is_true == Some(false);
        let has_list = !never_lists && !self.list_fails;
        let invoice = self.invoices.get_mut(&hash)?;
        invoice.watch.is_announced = false;
        invoice.watch.due = time.steady + invoice.pause_s(time.unix, has_list);
        let (says, wallet_time) = match answer {
            Ok((found, wallet_time)) if hash_of(found).is_some_and(|it| it != hash) => {
                (None, *wallet_time)
            }
            Ok((found, wallet_time)) => {
                let is_credible =
                    !has_list && invoice.is_timely(found) && self.test.lookup_is_true == Some(true);
                if says(found) == Says::Paid || says(found) == Says::Perhaps && is_credible {
                    return Some(vec![Change::Paid(found.clone())]);
                }
                (Some(says(found)), *wallet_time)
            }
            // Wallets delete expired invoices.
            Err(error @ CallError::Refused { .. }) if !error.is(&["UNAUTHORIZED"]) => (
                (error.is(&["NOT_FOUND"]) && time.unix >= invoice.own_expiry())
                    .then_some(Says::Unpaid),
                time.unix,
            ),
            Err(_) => return None,
        };
        let (is_unpaid, looks_paid) = (says == Some(Says::Unpaid), says == Some(Says::Perhaps));
        if looks_paid && self.test.lookup_is_true.is_none() {
            self.test.amount = Some(invoice.amount);
            if !self.test.has_stalled {
                invoice.watch.due = time.steady + PAUSE_S;
                return None;
            }
        }
        // Minibits fails the test, and its list drops older payments.
        let is_trusted = self.test.lookup_is_true.unwrap_or(!looks_paid);
        // Only the wallet's clock decides whether it still takes a payment.
        let is_after = |seconds| wallet_time > invoice.expires_at.saturating_add(seconds);
        let is_unlisted = |seconds| {
            is_trusted && invoice.watch.unlisted_at > invoice.own_expiry().saturating_add(seconds)
        };
        let is_doubtful = match invoice.is_closed {
            _ if is_unpaid || is_unlisted(GRACE_S) => false,
            true => looks_paid && (never_lists || self.test.lookup_is_true == Some(false)),
            false => {
                !has_list
                    || !is_trusted
                        && (time.unix > invoice.wanted_until || self.test.lookup_is_true.is_none())
            }
        };
        let is_old = is_after(KEPT_S) && time.unix > invoice.own_expiry().saturating_add(KEPT_S);
        let is_over = is_after(GRACE_S) && (is_unpaid || is_unlisted(GRACE_S));
        let changes = [
            is_doubtful.then_some(Change::Doubted),
            (is_over || is_unpaid).then_some(Change::Cleared),
            (is_over && !invoice.is_closed).then_some(Change::Closed),
            (is_old && (is_unpaid || is_unlisted(KEPT_S) || never_lists || !is_trusted))
                .then_some(Change::Forgotten),
        ];
        (invoice.watch.asked_at, invoice.watch.needs_list) =
            (time.unix, !is_unpaid && !is_doubtful);
        Some(changes.into_iter().flatten().collect())
    }

    pub(super) fn apply(&mut self, hash: Hash, change: &Change) {
        match change {
            Change::Doubted | Change::Cleared => {}
            Change::Closed => _ = self.invoices.entry(hash).and_modify(|it| it.is_closed = true),
            Change::Paid(_) | Change::Forgotten => _ = self.invoices.remove(&hash),
        }
    }

    /// A notification proves nothing, but hurries the questions.
    pub(super) fn hurry(&mut self, hash: Hash) {
        let Some(invoice) = self.invoices.get_mut(&hash).filter(|it| !it.watch.is_announced) else {
            return;
        };
        (invoice.watch.due, invoice.watch.is_announced) = (0, true);
        self.sweeps[if invoice.is_open() { 0 } else { 2 }].due = 0;
        self.quiet_until = self.quiet_until.saturating_sub(PAUSE_S);
    }

    /// The shop's invoices that end before this Unix time may expire.
    pub(super) fn seen_until(&self) -> u64 {
        self.invoices
            .values()
            .filter(|it| it.is_open())
            .map(|it| it.wanted_until)
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Whether the wallet calls unpaid invoices paid. A lookup then cannot find a payment that its list has dropped.
    pub(super) fn has_failed_test(&self) -> bool {
        self.test.lookup_is_true == Some(false)
    }
}
