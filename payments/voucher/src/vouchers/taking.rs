//! Processes the payment of an HTTP request: a voucher, a deposit, or a request for a refund.
//!
//! A *voucher* is a payer's signature over the total that it owes in a payment channel (x402). A `Hold` is an
//! authorised payment whose final amount the paywall sets after the request. The *sponsor* is the seller's account that
//! pays the gas for payers.

use alloy_primitives::{B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolValue as _};
use axum::http::HeaderMap;
use tokio::task::spawn_blocking;
use warpline_contracts::{CHANNELS_ADDRESS, COLLECTOR_ADDRESS, SAT_ADDRESS};
use warpline_till::{
    AttachedPayments, Authorisation, Bill, Cost, Held, Hold, Later, Taken, Unpaid,
    sponsor::{Declined, Purpose},
    store::StoreError,
};

use super::{Inner, Vouchers};
use crate::{
    ChainError,
    abi::{
        ChannelConfig,
        Channels::{claimCall, depositCall, multicallCall, refundCall},
    },
    channel::{Channel, RejectedVoucher},
    claims, exact,
    message::{
        Deposit, Envelope, PAYMENT, Payload, PayloadKind, Payment, PaymentError, SignedVoucher,
    },
    offers::{Prices, SellerTerms},
};

enum Outcome {
    Charged(Box<Charged>),
    Refunded(HeaderMap),
}

/// A voucher that is on the disk.
struct Charged {
    vouchers: Vouchers,
    id: B256,
    channel: Channel,
    amount: u128,
    deposit: Option<(B256, u128)>,
}

impl Charged {
    fn receipt(&self) -> HeaderMap {
        self.vouchers.inner.offer.confirm(&self.channel, self.id, self.deposit, Some(self.amount))
    }

    /// Reduces the charge to `used`. The future resolves when that is durable.
    fn reduce_charge(&mut self, used: u128) -> Option<Later<'static, Result<(), StoreError>>> {
        let mut channels = (used < self.amount).then(|| self.vouchers.inner.channels.lock())?;
        let channel = channels.get_mut(&self.id)?;
        self.amount -= channel.uncharge(self.amount - used);
        self.channel.clone_from(channel);
        Some(self.vouchers.save(self.id, channel))
    }

    fn hold(mut self, prices: Prices) -> Hold {
        Hold::new(Some(self.channel.config.token), self.amount, async move |used| {
            if let Some(saved) = self.reduce_charge(used) {
                saved.await.map_err(|it| prices.refuse(it.into(), None))?;
            }
            Ok(self.receipt())
        })
    }
}

impl AttachedPayments for Vouchers {
    fn ask(&self, cost: &Cost) -> HeaderMap {
        self.bitcoin_prices(cost).payment_required(None, None)
    }

    fn take<'a>(&'a self, headers: &mut HeaderMap, cost: &'a Cost) -> Later<'a, Option<Taken>> {
        let payment = Payment::take(headers);
        Box::pin(async move {
            Some(match self.process(payment?, &self.bitcoin_prices(cost)).await {
                Ok(Outcome::Charged(mut it)) => Taken::Paid {
                    receipt: it.receipt(),
                    undo: Box::new(move || drop(it.reduce_charge(0))),
                },
                Ok(Outcome::Refunded(receipt)) => Taken::Done(receipt),
                Err(unpaid) => Taken::Refused(unpaid.headers),
            })
        })
    }

    fn takes_bitcoin(&self) -> bool {
        self.inner.offer.receiver.is_some()
    }

    fn offer(&self, bill: &Bill) -> Option<HeaderMap> {
        Some(Prices::new(self.inner.offer, bill))
            .filter(|it| !it.costs.is_empty())
            .map(|it| it.payment_required(None, None))
    }

    fn identify(&self, headers: &HeaderMap) -> Option<Authorisation> {
        let header = headers.get(PAYMENT)?.to_str().ok()?;
        Some(match Payment::read(header.as_bytes()).ok()? {
            Payment::Voucher(_) => Authorisation::Voucher,
            Payment::Exact(it) => Authorisation::Transfer {
                id: self.inner.sponsor.id_of(&exact::transfer(*it)?),
                header: header.to_owned(),
            },
        })
    }

    fn collect<'a>(
        &'a self,
        header: &'a str,
        bill: &'a Bill,
    ) -> Later<'a, Result<HeaderMap, Unpaid>> {
        Box::pin(async move {
            let prices = Prices::new(self.inner.offer, bill);
            let hold = async {
                let Payment::Exact(payment) = Payment::read(header.as_bytes())? else {
                    return Err(PaymentError::Payload);
                };
                exact::reserve(
                    &self.inner.sponsor,
                    &prices,
                    exact::transfer(*payment).ok_or(PaymentError::Terms)?,
                )
                .await
            };
            hold.await.map_err(|it| prices.refuse(it, None))?.charge().await
        })
    }

    fn refuse_used(&self, bill: &Bill) -> Unpaid {
        Prices::new(self.inner.offer, bill).refuse(PaymentError::Transfer(Declined::Used), None)
    }

    fn hold<'a>(&'a self, headers: &'a mut HeaderMap, bill: &'a Bill) -> Later<'a, Option<Held>> {
        Box::pin(async move {
            let (payment, prices) = (Payment::take(headers)?, Prices::new(self.inner.offer, bill));
            if let Ok(Payment::Exact(payment)) = payment {
                let held = exact::hold(&self.inner.sponsor, &prices, *payment).await;
                return Some(
                    held.map_or_else(|it| Held::Refused(prices.refuse(it, None)), Held::Paid),
                );
            }
            Some(match self.process(payment, &prices).await {
                Ok(Outcome::Charged(it)) => Held::Paid(it.hold(prices)),
                Ok(Outcome::Refunded(receipt)) => Held::Done(receipt),
                Err(unpaid) => Held::Refused(unpaid),
            })
        })
    }
}

impl From<RejectedVoucher> for PaymentError {
    fn from(rejection: RejectedVoucher) -> Self {
        match rejection {
            RejectedVoucher::WrongTotal => Self::WrongTotal,
            RejectedVoucher::NotCovered => Self::NotCovered,
        }
    }
}

impl From<StoreError> for PaymentError {
    fn from(error: StoreError) -> Self {
        tracing::error!(%error, "cannot keep a voucher");
        Self::Unavailable
    }
}

impl From<ChainError> for PaymentError {
    fn from(error: ChainError) -> Self {
        tracing::error!(%error, "cannot read a payment channel");
        Self::Unavailable
    }
}

impl Vouchers {
    fn bitcoin_prices(&self, cost: &Cost) -> Prices {
        let bill = Bill {
            url: cost.url.clone(),
            bitcoin: Some(cost.clone()),
            issued: Vec::new(),
            first: None,
        };
        Prices::new(SellerTerms { has_exact: false, ..self.inner.offer }, &bill)
    }

    async fn process(
        &self,
        payment: Result<Payment, PaymentError>,
        prices: &Prices,
    ) -> Result<Outcome, Unpaid> {
        let Ok(Payment::Voucher(payment)) = payment else {
            return Err(prices.refuse(PaymentError::Payload, None));
        };
        let id = payment.payload.voucher.channel_id;
        self.take_payment(*payment, prices).await.map_err(|problem| {
            // Only `WrongTotal` discloses the channel's state. It follows the signature check, so
            // only the payer can cause it.
            let channel = self
                .inner
                .channels
                .lock()
                .get(&id)
                .filter(|_| problem == PaymentError::WrongTotal)
                .cloned();
            prices.refuse(problem, channel.as_ref().map(|channel| (channel, id)))
        })
    }

    async fn take_payment(
        &self,
        Envelope { accepted, payload }: Envelope<Payload>,
        prices: &Prices,
    ) -> Result<Outcome, PaymentError> {
        let Payload { channel_config: config, voucher, kind } = payload;
        let SellerTerms { chain_id, .. } = self.inner.offer;
        let cost = prices
            .of_channel(&config)
            .filter(|_| config.id(chain_id) == voucher.channel_id)
            .ok_or(PaymentError::Config)?;
        if !voucher.is_signed_by(config.payerAuthorizer, chain_id) {
            return Err(PaymentError::Signature);
        }
        let deposit = match kind {
            PayloadKind::Refund { amount } => return self.refund(config, voucher, amount).await,
            _ if accepted.amount < cost.least => return Err(PaymentError::Price),
            PayloadKind::Voucher => None,
            PayloadKind::Deposit { deposit } => Some(deposit),
        };
        if config.token != SAT_ADDRESS {
            let (chain, config) = (self.inner.chain.clone(), config.clone());
            let checked = spawn_blocking(move || chain.check_parties(&config))
                .await
                .expect("it does not panic");
            checked.map_err(|it| PaymentError::Blocked(it.into()))?;
        }
        match deposit {
            Some(deposit) => self.deposit(config, voucher, &deposit, accepted.amount).await,
            None => self.charge(config, voucher, accepted.amount, None).await,
        }
    }

    async fn send_sponsored(&self, call: impl SolCall) -> Result<B256, Declined> {
        let purpose = Purpose { document: "vouchers".to_owned(), income: None };
        self.inner.sponsor.send(CHANNELS_ADDRESS, call.abi_encode().into(), purpose).await
    }

    /// Accepts a voucher with a valid signature. This queries the chain only if the channel is
    /// unknown, stale or exhausted.
    async fn charge(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        amount: u128,
        deposit: Option<(B256, u128)>,
    ) -> Result<Outcome, PaymentError> {
        let SignedVoucher { channel_id: id, max_claimable_amount: total, signature } = voucher;
        let Inner { offer, clock, channels, .. } = &*self.inner;
        let charge = || {
            let now = clock.now();
            let mut channels = channels.lock();
            let channel = channels.get_mut(&id).ok_or(RejectedVoucher::NotCovered)?;
            // With a stale state, an unseen withdrawal could complete before the voucher is
            // claimed.
            if now.checked_sub(channel.seen_at).is_none_or(|age| age >= offer.delay_s / 2) {
                return Err(RejectedVoucher::NotCovered);
            }
            channel.charge(total, signature.clone(), amount, now)?;
            Ok((channel.clone(), self.save(id, channel)))
        };
        let charged = match charge() {
            Err(RejectedVoucher::NotCovered) => {
                self.refresh_channel(&config, id).await?;
                charge()
            }
            charged => charged,
        };
        let (channel, saved) = charged?;
        // The voucher must be durable before the request is served. It is the seller's only claim
        // to the money.
        saved.await?;
        Ok(Outcome::Charged(Box::new(Charged {
            vouchers: self.clone(),
            id,
            channel,
            amount,
            deposit,
        })))
    }

    /// Fetches the on-chain state of a channel, which may be new. Channels without a deposit are
    /// not cached, because anonymous clients can invent any number of them.
    async fn refresh_channel(&self, config: &ChannelConfig, id: B256) -> Result<(), PaymentError> {
        let state = self.fetch_states(vec![id]).await?.into_iter().next().unwrap_or_default();
        let now = self.inner.clock.now();
        let mut channels = self.inner.channels.lock();
        match channels.get_mut(&id) {
            Some(channel) => self.update(id, channel, state),
            None if state.balance > 0 => {
                channels.insert(id, Channel::new(config.clone(), state, now));
            }
            None => {}
        }
        Ok(())
    }

    /// Sends the payer's deposit to the chain, and takes the voucher.
    async fn deposit(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        deposit: &Deposit,
        amount: u128,
    ) -> Result<Outcome, PaymentError> {
        let id = voucher.channel_id;
        self.refresh_channel(&config, id).await?;
        // The paywall pays no fee for a deposit whose voucher it will refuse.
        let (charged, covered) = self
            .inner
            .channels
            .lock()
            .get(&id)
            .map_or((0, 0), |channel| (channel.charged, channel.covered()));
        let total = voucher.max_claimable_amount;
        if Some(total) != charged.checked_add(amount) {
            return Err(PaymentError::WrongTotal);
        }
        if total > covered.saturating_add(deposit.amount) {
            return Err(PaymentError::NotCovered);
        }
        let authorization = &deposit.authorization.erc3009_authorization;
        let times = [authorization.valid_after, authorization.valid_before].map(U256::from);
        let data = (times[0], times[1], authorization.salt, authorization.signature.clone());
        let call = depositCall {
            config: config.clone(),
            amount: deposit.amount,
            collector: COLLECTOR_ADDRESS,
            collectorData: data.abi_encode_params().into(),
        };
        let deposit = match self.send_sponsored(call).await {
            Ok(transaction) => Some((transaction, deposit.amount)),
            // A client that follows a redirect brings its deposit a second time.
            Err(Declined::Used) if total <= covered => None,
            Err(cause) => return Err(PaymentError::Deposit(cause)),
        };
        self.refresh_channel(&config, id).await?;
        self.charge(config, voucher, amount, deposit).await
    }

    /// Returns unused tokens to the payer at once, after claiming what the payer owes.
    async fn refund(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        wanted: Option<u128>,
    ) -> Result<Outcome, PaymentError> {
        let id = voucher.channel_id;
        self.refresh_channel(&config, id).await?;
        let (amount, claim) = {
            let mut channels = self.inner.channels.lock();
            let channel = channels.get_mut(&id).ok_or(PaymentError::Empty)?;
            if voucher.max_claimable_amount != channel.charged {
                return Err(PaymentError::WrongTotal);
            }
            let unused = channel.unused();
            let amount = wanted.map_or(unused, |wanted| wanted.min(unused));
            if amount == 0 {
                return Err(PaymentError::Empty);
            }
            // New vouchers cannot use these tokens.
            channel.pending_refund += amount;
            (amount, (channel.unclaimed() > 0).then(|| claims::voucher_claim(channel)))
        };
        let claim = claim.map(|row| claimCall { voucherClaims: vec![row] }.abi_encode());
        let refund = refundCall { config: config.clone(), amount }.abi_encode();
        let data = claim.into_iter().chain([refund]).map(Bytes::from).collect();
        let sent = self.send_sponsored(multicallCall { data }).await;
        let refreshed = self.refresh_channel(&config, id).await;
        let mut channels = self.inner.channels.lock();
        let channel = channels.get_mut(&id).ok_or(PaymentError::Empty)?;
        // Keep the amount reserved while the refund can still confirm.
        if sent != Err(Declined::Pending) {
            channel.pending_refund -= amount;
        }
        let transaction = sent.map_err(PaymentError::Refund)?;
        refreshed?;
        drop(self.save(id, channel));
        let refund = Some((transaction, amount));
        Ok(Outcome::Refunded(self.inner.offer.confirm(channel, id, refund, None)))
    }
}
