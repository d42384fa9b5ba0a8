//! Runs the reconciler against mock wallets, second by second.

mod faults;
mod orders;

use std::collections::BTreeSet;

use bitcoin::hashes::{Hash as _, sha256::Hash};
use serde::Deserialize as _;

use super::{
    awaited::RETENTION_S,
    entries::hash_of,
    reconciling::{Change, Time},
    *,
};

const START: u64 = 1_800_000_000;
const VALID_S: u64 = 900;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Model {
    /// `transactions_service.go` at d8ef0e70: `from` applies to the last change.
    AlbyHub,
    /// `lib/nwc.ts` at dea17487: 60 requests a minute, and the list has the time of the payment.
    Coinos,
    /// `tasks.py` of nwcprovider at 14a9627: no `state`, and `settled_at` for all that is not pending.
    Lnbits,
    /// `NwcStore.ts` at 7d6be05: no `state`, always `settled_at`, and a list of ten without filters or pages.
    Minibits,
    /// `NostrWalletConnectStore.ts` at f39a8ee52: the list does not ask the node about invoices.
    Zeus,
    /// NIP-47 before it had `state`.
    Older,
    /// No real wallet: it also lists unpaid invoices with `settled_at`.
    Liar,
}

struct Invoice {
    hash: Hash,
    created_at: u64,
    paid_at: Option<u64>,
    is_refreshed: bool,
    is_cancelled: bool,
}

struct Simulation {
    model: Model,
    wallet: Vec<Invoice>,
    reconciler: Reconciler,
    now: u64,
    requests: Vec<u64>,
    booked: BTreeSet<Hash>,
    needs_review: BTreeSet<Hash>,
    /// The invoices that the reconciler has called unpaid after their expiry.
    closed: BTreeSet<Hash>,
    fault: Option<(Route, faults::Fault)>,
}

impl Simulation {
    fn new(model: Model, has_list: bool) -> Self {
        let mut reconciler = Reconciler::default();
        reconciler.lacks_list = !has_list;
        Self {
            model,
            wallet: Vec::new(),
            reconciler,
            now: START,
            requests: Vec::new(),
            booked: BTreeSet::new(),
            needs_review: BTreeSet::new(),
            closed: BTreeSet::new(),
            fault: None,
        }
    }

    fn show(&self, it: &Invoice) -> Value {
        let mut shown = json!({"type": "incoming", "payment_hash": it.hash, "created_at": it.created_at, "settled_at": it.paid_at});
        match self.model {
            Model::Older => {}
            Model::Lnbits
                if it.paid_at.is_none()
                    && !it.is_cancelled
                    && self.now < it.created_at + VALID_S => {}
            Model::Lnbits | Model::Minibits | Model::Liar => {
                shown["settled_at"] = it.created_at.into()
            }
            _ => shown["state"] = if it.paid_at.is_some() { "settled" } else { "pending" }.into(),
        }
        shown
    }

    fn call(&mut self, method: Route, params: &Value) -> Result<Value, CallError> {
        let answer = self.answer(method, params);
        match self.fault {
            Some((faulty, fault)) if faulty == method => fault.apply(answer),
            _ => answer,
        }
    }

    fn answer(&mut self, method: Route, params: &Value) -> Result<Value, CallError> {
        self.requests.push(self.now);
        assert!(
            self.requests.iter().rev().take_while(|it| **it + 60 > self.now).count() <= 52,
            "the status needs four more"
        );
        let number = |name: &str| params[name].as_u64().unwrap();
        if method == MAKE_INVOICE {
            let hash = Hash::hash(&self.requests.len().to_be_bytes());
            self.wallet.push(Invoice {
                hash,
                created_at: self.now,
                paid_at: None,
                is_refreshed: false,
                is_cancelled: false,
            });
            Ok(json!({"payment_hash": hash}))
        } else if method == methods::LOOKUP_INVOICE {
            let at = self.wallet.iter().position(|it| json!(it.hash) == params["payment_hash"]);
            let at = at.ok_or(CallError::Refused {
                code: "INTERNAL".to_owned(),
                message: String::new(),
            })?;
            self.wallet[at].is_refreshed = self.wallet[at].paid_at.is_some();
            Ok(self.show(&self.wallet[at]))
        } else {
            let listed = self.wallet.iter().rev().filter(|it| match self.model {
                Model::AlbyHub | Model::Coinos => it.paid_at >= Some(number("from")),
                Model::Lnbits | Model::Older => {
                    it.paid_at.is_some() && it.created_at > number("from")
                }
                Model::Minibits => it.paid_at.is_some(),
                Model::Zeus => it.is_refreshed && it.created_at >= number("from"),
                Model::Liar => true,
            });
            let page = (0..).zip(listed).filter(|it| {
                if self.model == Model::Minibits {
                    it.0 < 10
                } else {
                    (number("offset")..number("offset") + number("limit")).contains(&it.0)
                }
            });
            Ok(json!({"transactions": Vec::from_iter(page.map(|it| self.show(it.1)))}))
        }
    }

    fn sell(&mut self) -> Hash {
        let (hash, end) =
            (hash_of(&self.call(MAKE_INVOICE, &Value::Null).unwrap()).unwrap(), self.now + VALID_S);
        // The stored format of release 0.2.0.
        let stored = json!({"amount": Msat::new(5_000), "made_at": self.now, "wanted_until": end, "valid_for_s": VALID_S, "expires_at": end});
        self.reconciler.invoices.insert(hash, PendingInvoice::deserialize(stored).unwrap());
        hash
    }

    fn pay(&mut self, hash: Hash) {
        self.wallet.iter_mut().find(|it| it.hash == hash).unwrap().paid_at = Some(self.now);
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += 1;
            let time = Time { unix: self.now, monotonic: self.now - START };
            let Some((query, method, params)) = self.reconciler.next(time) else { continue };
            let answer = self.call(method, &params).map(|it| (it, self.now));
            for (hash, change) in self.reconciler.answer(query, &answer, time) {
                if matches!(change, Change::Paid(_)) {
                    assert!(
                        self.wallet.iter().any(|it| it.hash == hash && it.paid_at.is_some()),
                        "{:?}: unpaid, but booked",
                        self.model
                    );
                    self.booked.insert(hash);
                }
                match change {
                    Change::NeedsReview => self.needs_review.insert(hash),
                    Change::Paid(_) | Change::Unpaid => self.needs_review.remove(&hash),
                    Change::Closed => self.closed.insert(hash),
                    Change::Pruned => false,
                };
                self.reconciler.apply(hash, &change);
            }
        }
    }

    fn restart_after(&mut self, seconds: u64) {
        let invoices = serde_json::from_value(json!(self.reconciler.invoices)).unwrap();
        self.reconciler.lacks_list =
            std::mem::replace(&mut self.reconciler, Reconciler::new(invoices)).lacks_list;
        self.now += seconds;
    }
}

const REAL_WALLETS: [Model; 5] =
    [Model::AlbyHub, Model::Coinos, Model::Lnbits, Model::Minibits, Model::Zeus];

#[test]
fn twenty_checkouts_settle_if_paid_and_expire_if_not() {
    for model in REAL_WALLETS {
        let mut simulation = Simulation::new(model, true);
        let all = [(); 20].map(|()| simulation.sell());
        simulation.run(70);
        all[..12].iter().for_each(|it| simulation.pay(*it));
        simulation.run(if model == Model::Zeus { 90 } else { 20 });
        assert_eq!(
            (simulation.booked.len(), simulation.reconciler.reconciled_until()),
            (if model == Model::Minibits { 10 } else { 12 }, START + VALID_S),
            "{model:?}"
        );
        assert_eq!(simulation.reconciler.has_failed_probe(), model == Model::Minibits);
        simulation.run(VALID_S + 30);
        assert_eq!(
            (simulation.reconciler.reconciled_until(), simulation.needs_review.len()),
            (u64::MAX, if model == Model::Minibits { 10 } else { 0 }),
            "{model:?}"
        );
    }
}

#[test]
fn late_money_is_booked_and_old_invoices_go() {
    for model in REAL_WALLETS {
        let mut simulation = Simulation::new(model, true);
        let [late, later, _] = [(); 3].map(|()| simulation.sell());
        simulation.run(VALID_S + 200);
        simulation.pay(late);
        simulation.run(200);
        assert_eq!(simulation.booked.len(), 1, "{model:?}");
        simulation.pay(later);
        simulation.restart_after(RETENTION_S - 2_000);
        simulation.run(100_000);
        assert_eq!(
            (simulation.booked.len(), simulation.reconciler.invoices.len()),
            (2, 0),
            "{model:?}"
        );
    }
}

#[test]
fn a_payment_during_a_stop_is_booked_or_in_doubt() {
    for (model, has_list) in REAL_WALLETS
        .into_iter()
        .chain([Model::Older, Model::Liar])
        .flat_map(|it| [(it, true), (it, false)])
    {
        let (mut simulation, mut paid) = (Simulation::new(model, has_list), Vec::new());
        for index in 0..60 {
            let sale = simulation.sell();
            paid.extend((index % 4 != 0).then_some(sale));
            simulation.run(4);
        }
        paid.iter().for_each(|it| simulation.pay(*it));
        simulation.restart_after(2 * RETENTION_S);
        simulation.run(600);
        let has_proof = ![Model::Liar, Model::Minibits].contains(&model)
            && (has_list || model != Model::Lnbits);
        let is_known = |hash: &Hash| {
            simulation.booked.contains(hash) || !has_proof && simulation.needs_review.contains(hash)
        };
        assert!(
            paid.iter().all(is_known) && simulation.reconciler.reconciled_until() == u64::MAX,
            "{model:?} {has_list}"
        );
    }
}

#[test]
fn a_cancelled_invoice_is_not_paid_and_a_lost_one_holds_up_no_other() {
    for (has_list, booked, needs_review) in [(true, 1, 0), (false, 0, 3)] {
        let mut simulation = Simulation::new(Model::Lnbits, has_list);
        let [paid, ..] = [(); 3].map(|()| simulation.sell());
        simulation.wallet.pop();
        simulation.wallet[1].is_cancelled = true;
        simulation.pay(paid);
        simulation.run(VALID_S + 100);
        assert_eq!(
            (
                simulation.booked.len(),
                simulation.reconciler.reconciled_until(),
                simulation.needs_review.len()
            ),
            (booked, u64::MAX, needs_review)
        );
    }
}
