//! What a request to the paywall (`Gate`) costs in bitcoin and in each stablecoin (`issued`), and
//! what its invoice costs.

use std::{
    future::poll_fn,
    task::Poll,
    time::{Duration, Instant},
};

use alloy_primitives::Address;
use axum::http::Uri;
use parking_lot::Mutex;
use rust_decimal::{
    Decimal,
    RoundingStrategy::ToPositiveInfinity,
    prelude::{FromPrimitive as _, ToPrimitive as _},
};
use warpline_money::{Currency, FinePrice, Msat, Price, Rate, Unit};

use super::{Gate, report::Ceiling};
use crate::{Bill, Cost, CreateError, Hold, Shop, sponsor::Sponsor, store::StoreError};

/// How long the gate honours an offered amount after the exchange rate has moved, in seconds.
const OFFER_VALID_S: u64 = 600;
/// The query parameter that moves one token's offers to the front of a 402 response. A client that
/// requests a refund uses the first offer, so this lets it choose the token.
const ASSET: &str = "till-asset";
/// How long a request waits for a rate, if a stablecoin can pay without one.
const RATE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a bill serves vouchers.
const RECENT: Duration = Duration::from_secs(1);

/// The newest bill for each of the gate's prices.
#[derive(Default)]
pub(super) struct RecentBills {
    newest: Mutex<Vec<(FinePrice, Instant, Bill)>>,
    offers: Mutex<Offers>,
}

/// The amounts that the gate has lately asked. A buyer may pay any of them, and nothing less.
#[derive(Default)]
struct Offers(Vec<Offer>);

struct Offer {
    price: FinePrice,
    /// `None` is bitcoin.
    token: Option<Address>,
    amount: u128,
    /// Unix seconds.
    made_at: u64,
}

impl Offers {
    /// Adds an offer, and returns the lowest valid amount for its price and token.
    fn add(&mut self, new: Offer) -> u128 {
        let is_sibling = |old: &Offer| old.price == new.price && old.token == new.token;
        // An older offer that is not lower can never be the lowest again.
        self.0.retain(|old| {
            let is_valid = old.made_at.abs_diff(new.made_at) <= OFFER_VALID_S;
            is_valid && !(is_sibling(old) && old.amount >= new.amount)
        });
        let lowest = self.0.iter().find(|old| is_sibling(old)).unwrap_or(&new).amount;
        self.0.push(new);
        lowest
    }
}

/// Converts a price. A sub-cent price is rounded up to millisatoshis, not to satoshis.
async fn in_bitcoin(shop: Shop, price: FinePrice) -> Option<Msat> {
    match (price.whole(), price.unit) {
        (None, Unit::Currency(currency)) => {
            at_rate(price, shop.market_rate(currency).await.ok()?.rate)
        }
        (whole, _) => shop.in_bitcoin(whole?).await.ok().map(|(amount, _)| amount),
    }
}

fn at_rate(price: FinePrice, rate: Rate) -> Option<Msat> {
    let bitcoin = price.amount.checked_div(rate.per_bitcoin)?;
    let msat = bitcoin.checked_mul(Decimal::from(100_000_000_000_u64))?.ceil().to_u64()?;
    Some(Msat::new(msat.max(1)))
}

/// Waits for a conversion for at most [`RATE_TIMEOUT`]. The conversion outlives the timeout, so a
/// rate lookup that fails later still shows in the shop's health status.
async fn soon(convert: impl Future<Output = Option<Msat>> + Send + 'static) -> Option<Msat> {
    let mut convert = Box::pin(convert);
    // The rate is almost always cached, and then needs no task.
    match poll_fn(|context| Poll::Ready(convert.as_mut().poll(context))).await {
        Poll::Ready(amount) => amount,
        Poll::Pending => {
            tokio::time::timeout(RATE_TIMEOUT, tokio::spawn(convert)).await.ok()?.ok()?
        }
    }
}

impl Gate {
    pub(super) fn price(&self, path: &str) -> FinePrice {
        let found = self.config.paths.find(path).ok().flatten();
        found.and_then(|(tariff, _)| tariff.price()).unwrap_or(self.config.price)
    }

    /// Dollars convert by the decimals of a stablecoin in dollars, as in x402. Any other payment has the rate at
    /// which it has paid a price in dollars.
    pub(super) fn ceiling(&self, hold: &Hold, path: &str) -> Result<Ceiling, StoreError> {
        let units = hold.ceiling;
        let of_token =
            hold.token.map(|token| self.shop.issued().units_of_one(token, Currency::USD));
        let of_price = || {
            let price = Some(self.price(path))
                .filter(|price| price.unit == Unit::Currency(Currency::USD))?;
            Decimal::from_u128(units)?.checked_div(price.amount)
        };
        Ok(Ceiling { units, units_per_dollar: of_token.transpose()?.flatten().or_else(of_price) })
    }

    /// The prices for a payment in the request's headers. If an exchange rate is unavailable, only
    /// the prices that depend on it are left out.
    pub(super) async fn bill(&self, uri: &Uri) -> Result<Bill, StoreError> {
        let price = self.price(uri.path());
        let takes_bitcoin = self.attached.as_ref().is_some_and(|it| it.takes_bitcoin());
        // Whether the shop takes a stablecoin in the price's own currency, which needs no exchange
        // rate.
        let is_own =
            self.shop.config().issued.iter().any(|it| price.unit == Unit::Currency(it.currency));
        let convert = in_bitcoin(self.shop.clone(), price);
        let needs_rate = takes_bitcoin || self.attached.as_ref().is_some_and(|it| it.needs_value());
        let bitcoin = match (is_own, needs_rate) {
            (false, _) => convert.await,
            (true, true) => soon(convert).await,
            (true, false) => None,
        };
        let value = bitcoin.or_else(|| match price.unit {
            Unit::Currency(currency) => at_rate(price, self.shop.last_rate(currency)?),
            _ => None,
        });
        let mut issued = match self.shop.sponsor().is_some_and(Sponsor::has_budget) {
            true => self.shop.issued().costs(price, bitcoin).await?,
            false => Vec::new(),
        };
        let made_at = self.shop.now().time;
        let offer =
            |token, amount| self.bills.offers.lock().add(Offer { price, token, amount, made_at });
        for cost in &mut issued {
            cost.least = offer(Some(cost.token), cost.price);
        }
        let bitcoin = bitcoin.filter(|_| takes_bitcoin).map(|amount| Cost {
            price: amount,
            least: u64::try_from(offer(None, amount.get().into())).map_or(amount, Msat::new),
        });
        let bill = Bill { url: String::new(), bitcoin, value, issued, first: None };
        let mut recent = self.bills.newest.lock();
        recent.retain(|(it, ..)| *it != price);
        recent.push((price, Instant::now(), bill.clone()));
        Ok(self.address(bill, uri))
    }

    /// The last [`bill`](Self::bill) for the same price, if it is recent. It saves each voucher the
    /// rate and a query for each token. No offer is newer, because each comes from a new bill.
    pub(super) fn recent_bill(&self, uri: &Uri) -> Option<Bill> {
        let (price, recent) = (self.price(uri.path()), self.bills.newest.lock());
        let (.., bill) = recent.iter().find(|(it, at, _)| *it == price && at.elapsed() < RECENT)?;
        Some(self.address(bill.clone(), uri))
    }

    /// Adds the parts of a bill that depend on the request.
    fn address(&self, bill: Bill, uri: &Uri) -> Bill {
        let url = format!("{}{}", self.config.public_url, uri.path());
        let first = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
            .find(|(name, _)| name == ASSET);
        Bill { url, first: first.and_then(|(_, it)| it.parse().ok()), ..bill }
    }

    /// An invoice cannot have a sub-cent price. So such a price is rounded to satoshis with
    /// Lightning, and otherwise up to a cent.
    pub(super) async fn invoice_price(&self, path: &str) -> Result<Price, CreateError> {
        let price @ FinePrice { amount, unit } = self.price(path);
        match (price.whole(), unit) {
            (Some(price), _) => Some(price),
            (None, Unit::Currency(currency)) if self.shop.has_lightning() => {
                self.shop.market_rate(currency).await?.rate.to_bitcoin(amount).map(Price::from)
            }
            (None, _) => {
                Price::new(amount.round_dp_with_strategy(unit.decimals(), ToPositiveInfinity), unit)
                    .ok()
            }
        }
        .ok_or(CreateError::TooLarge)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buyer_may_pay_only_what_the_gate_has_lately_asked() {
        let mut offers = Offers::default();
        let token = Some(Address::repeat_byte(1));
        for (price, token, amount, made_at, lowest) in [
            ("1 EUR", None, 2_000, 0, 2_000),
            ("1 EUR", None, 2_030, 60, 2_000),
            ("1 EUR", token, 9_000, 60, 9_000),
            ("2 EUR", None, 4_060, 60, 4_060),
            ("1 EUR", None, 2_050, OFFER_VALID_S + 1, 2_030),
            ("1 EUR", None, 1_990, OFFER_VALID_S + 2, 1_990),
            ("1 EUR", None, 2_100, 3 * OFFER_VALID_S, 2_100),
        ] {
            let price = FinePrice::read(price).unwrap();
            assert_eq!(offers.add(Offer { price, token, amount, made_at }), lowest, "{made_at}");
        }
    }
}
