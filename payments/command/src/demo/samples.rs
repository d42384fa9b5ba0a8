//! The sales of the last weeks in the demonstration. The customer really pays each of them, while the
//! shop's clock is set back, so the books agree with the Lightning node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use serde_json::{Map, Value, json};
use tokio::time::sleep;
use warpline_lightning::LocalNetwork;
use warpline_money::RefundWish;
use warpline_till::{
    Cashier, Clock, InvoiceId, KeyInfo, NewInvoice, Permission, RefundOptions, Shop,
};

const DAY_S: u64 = 24 * 3_600;
const SHOP_AGE_DAYS: u64 = 40;
const GOODS: [(&str, &str); 7] = [
    ("Darjeeling, 250 g", "14.90"),
    ("Shortbread tin", "9.50"),
    ("Tasting set", "32.00"),
    ("Earl Grey, 100 g", "6.80"),
    ("Cast-iron teapot", "48.00"),
    ("Sencha, 100 g", "11.20"),
    ("Gift box", "24.50"),
];

/// A clock that can be some seconds behind.
#[derive(Clone)]
pub(super) struct BackdatedClock(Arc<AtomicU64>);

impl BackdatedClock {
    /// Starts on the shop's first day.
    pub(super) fn new() -> Self {
        Self(Arc::new(AtomicU64::new(SHOP_AGE_DAYS * DAY_S)))
    }

    pub(super) fn clock(&self) -> Clock {
        let (behind, system) = (Arc::clone(&self.0), Clock::system());
        Clock::new(move || system.now() - behind.load(Ordering::Relaxed))
    }

    fn set(&self, behind_s: u64) {
        self.0.store(behind_s, Ordering::Relaxed);
    }
}

/// Makes the sales, one late payment and one refund. The clock is right afterwards.
pub(super) async fn make(
    shop: &Shop,
    cashier: &Cashier,
    network: &LocalNetwork,
    backdated: &BackdatedClock,
) -> anyhow::Result<()> {
    let mut orders = 1_001..;
    let mut invoice = async |(title, price): (&str, &str)| {
        let members = [("orderId", json!(orders.next())), ("itemDesc", json!(title))];
        let metadata = members.into_iter().map(|(name, value)| (name.to_owned(), value));
        let new = NewInvoice::new(format!("{price} EUR").parse()?);
        let id = shop
            .create(NewInvoice { metadata: metadata.collect::<Map<_, Value>>(), ..new })
            .await?
            .id;
        let record = shop.get_with_lightning(id).await?.context("an invoice is missing")?;
        let request = record.requests.into_iter().next_back();
        anyhow::Ok((id, request.context("the Lightning node makes no invoice")?.bolt11))
    };
    let pay = async |(id, bolt11): (InvoiceId, String)| {
        network.pay(&bolt11).await?;
        while shop.get(id)?.is_some_and(|record| record.invoice.payments.is_empty()) {
            sleep(Duration::from_millis(2)).await;
        }
        anyhow::Ok(id)
    };
    // A large first payment makes the LSP open a channel with enough liquidity for all others.
    pay(invoice(("Tea for a wedding", "2800.00")).await?).await?;
    let mut goods = GOODS.into_iter().cycle();
    for day in (0..30).rev() {
        // Weekends are busier.
        let sales = [2, 1, 1, 2, 1, 3, 2][usize::try_from(day % 7)?];
        for (sale, goods) in (0..sales).rev().zip(&mut goods) {
            backdated.set(day * DAY_S + sale * 2_300 + 4_000);
            let id = pay(invoice(goods).await?).await?;
            if (day, sale) == (2, 0) {
                let by = KeyInfo::new("demo", &Permission::ALL);
                cashier.refund(id, RefundWish::AsPaid, RefundOptions::default(), &by, None).await?;
            }
        }
    }
    backdated.set(3_000);
    let late = invoice(GOODS[2]).await?;
    backdated.set(600);
    pay(late).await?;
    backdated.set(0);
    Ok(())
}
