//! A Lightning node without a network.

use std::sync::atomic::{AtomicBool, Ordering};

use bitcoin::hashes::{Hash as _, sha256};
use parking_lot::Mutex;
use warpline_money::Msat;
use warpline_till::{
    Attempt, Balance, Claim, Description, InvoiceId, Later, Lightning, LightningRequest,
    LightningWish, Order, Outcome, Problem, Requested, Wallet,
};

/// Its own invoices contain their preimage. It pays all texts that start with `ln`, but `lnfail…`
/// fails, `lnhang…` has no end, and `lnsays…` no proof.
#[derive(Default)]
pub(crate) struct FakeNode {
    /// Whether the node gives no answers.
    pub(crate) hangs: AtomicBool,
    /// What it says about `lnlisted`. With an answer, it counts as a remote wallet.
    pub(crate) listed: Mutex<Option<Attempt>>,
    /// What the node has paid.
    pub(crate) paid: Mutex<Vec<(String, Msat)>>,
}

impl Lightning for FakeNode {
    fn request(&self, params: LightningWish) -> Requested {
        let amount = params.amount;
        assert!(match params.description {
            Description::Text(text) => text.starts_with("Tea & Biscuits"),
            Description::Hash(_) => true,
        });
        let hangs = self.hangs.load(Ordering::Relaxed);
        Box::pin(async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            let preimage = sha256::Hash::hash(InvoiceId::random().to_string().as_bytes());
            let payment_hash = sha256::Hash::hash(preimage.as_byte_array());
            Ok(LightningRequest { bolt11: format!("lnbcrt{preimage}"), payment_hash, amount })
        })
    }

    fn is_remote(&self) -> bool {
        self.listed.lock().is_some()
    }

    fn offer(&self) -> Option<String> {
        Some("lno1fake".to_owned())
    }
}

impl Wallet for FakeNode {
    fn balance(&self) -> Balance {
        Balance { total: Msat::from_sat(1_000_000), sendable: Msat::from_sat(900_000) }
    }

    fn resolve<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, Problem>> {
        let order = match to.starts_with("ln") {
            true => Ok(Order {
                id: sha256::Hash::hash(to.as_bytes()),
                request: to.to_owned(),
                amount: amount.unwrap_or(Msat::from_sat(1_000)),
            }),
            false if to == "uncoded" => Err(Problem::Uncoded("This node is busy.".to_owned())),
            false => Err(Problem::NoInvoice),
        };
        let hangs = self.hangs.load(Ordering::Relaxed);
        Box::pin(async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            order
        })
    }

    fn pay<'a>(&'a self, order: &'a Order, _: Msat, is_new: bool) -> Later<'a, Attempt> {
        Box::pin(async move {
            if order.request == "lnlisted" {
                return self.listed.lock().clone().unwrap();
            }
            Attempt::Claimed(match (order.request.strip_prefix("lnsays"), is_new) {
                (None, _) => return self.pay_with_proof(order),
                (Some("paid"), true) => Claim::Paid,
                (Some("failed"), true) => Claim::Failed,
                _ => Claim::Unknown,
            })
        })
    }
}

impl FakeNode {
    fn pay_with_proof(&self, order: &Order) -> Attempt {
        let mut paid = self.paid.lock();
        let payment = (order.request.clone(), order.amount);
        if order.request.starts_with("lnfail") {
            Attempt::failed(Problem::Uncoded("There is no way to this node.".to_owned()))
        } else {
            if !paid.contains(&payment) {
                paid.push(payment);
            }
            match order.request.starts_with("lnhang") {
                true => Attempt::Pending,
                false => Attempt::Ended(Outcome::Paid { fee: Msat::new(7), preimage: [1; 32] }),
            }
        }
    }
}
