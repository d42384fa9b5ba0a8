//! Processes the payment of an HTTP request: a [voucher](crate::abi::Voucher), a deposit, or a request for a refund.

use std::{num::NonZeroU8, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolValue as _};
use axum::http::HeaderMap;
use warpline_contracts::{CHANNELS_ADDRESS, COLLECTOR_ADDRESS, SAT_ADDRESS};
use warpline_till::{
    AttachedPayments, Authorisation, Bill, Clock, Held, Hold, Later, Meter, Unpaid,
    sponsor::{Declined, Purpose},
    store::StoreError,
};

use super::{Inner, Vouchers};
use crate::{
    Chain, ChainError,
    abi::{
        ChannelConfig,
        Channels::{claimCall, depositCall, multicallCall, refundCall},
        Separator,
    },
    channel::{Channel, RejectedVoucher},
    claims, exact,
    margin::{Expense, Margin},
    message::{
        Deposit, Envelope, PAYMENT, Payload, PayloadKind, Payment, PaymentError, SignedVoucher,
    },
    offers::{ChannelState, Extra, Prices},
    parties::Parties,
    signers::Signers,
};

/// What the seller checks a payment against, apart from its channel.
pub(super) struct Checks {
    domain: Separator,
    pub(super) margin: Arc<Margin>,
    parties: Parties,
    signers: Signers,
}

impl Checks {
    pub(super) async fn new(
        chain: &Chain,
        clock: &Clock,
        max_gas_percent: NonZeroU8,
    ) -> Result<Self, ChainError> {
        Ok(Self {
            domain: Separator::new(chain.id()),
            margin: Margin::new(chain.node().clone(), clock.clone(), max_gas_percent).await?,
            parties: Parties::default(),
            signers: Signers::default(),
        })
    }
}

enum Outcome {
    Accepted(Box<Accepted>),
    Refunded(HeaderMap),
}

/// A voucher that holds `ceiling` in its channel, until this value is dropped.
struct Accepted {
    vouchers: Vouchers,
    payer: Address,
    token: Address,
    /// The channel as the payer sees it before this request.
    before: ChannelState,
    deposit: Option<(B256, u128)>,
    ceiling: u128,
    charged: u128,
    /// Whether the voucher is above all earlier ones of its channel.
    is_new: bool,
}

impl Meter for Accepted {
    fn is_new(&self) -> bool {
        self.is_new
    }

    fn receipt(&self, used: u128) -> HeaderMap {
        // Clients ignore a receipt, and its deposit, unless the total is their own plus the charge.
        let state = ChannelState { total: self.before.total + used, ..self.before };
        let extra = Extra { channel_state: Some(state), charged_amount: Some(used.to_string()) };
        self.vouchers.inner.offer.receipt(self.payer, self.deposit, extra)
    }

    fn charge(&mut self, used: u128) -> Later<'static, Result<(), Unpaid>> {
        assert!(used <= self.ceiling, "a charge of {used} exceeds its hold of {}", self.ceiling);
        let Inner { channels, clock, .. } = &*self.vouchers.inner;
        let (id, now) = (self.before.id, clock.now());
        let mut channels = channels.lock();
        let Some(channel) = channels.get_mut(&id).filter(|_| used != self.charged) else {
            return Box::pin(async { Ok(()) });
        };
        if used > self.charged {
            channel.charge(used - self.charged, now);
            self.charged = used;
        } else {
            self.charged -= channel.uncharge(self.charged - used);
        }
        let saved = self.vouchers.save(id, channel);
        Box::pin(async {
            saved.await.map_err(|error| Unpaid {
                headers: HeaderMap::new(),
                text: PaymentError::from(error).text(),
                can_repeat: true,
            })
        })
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        if self.charged < self.ceiling
            && let Some(channel) = self.vouchers.inner.channels.lock().get_mut(&self.before.id)
        {
            channel.release(self.ceiling - self.charged);
        }
    }
}

impl AttachedPayments for Vouchers {
    fn takes_bitcoin(&self) -> bool {
        self.inner.offer.receiver.is_some()
    }

    fn needs_value(&self) -> bool {
        true
    }

    fn warning(&self) -> Option<String> {
        self.inner.checks.margin.warning()
    }

    fn offer(&self, bill: &Bill) -> Option<HeaderMap> {
        let (prices, margin) = (self.prices(bill), &self.inner.checks.margin);
        margin.refresh_soon();
        prices.note_rates();
        if !prices.costs.is_empty() && !prices.has_offer() {
            margin.note_unsold();
        }
        prices.has_offer().then(|| prices.payment_required(None, None))
    }

    fn identify(&self, headers: &HeaderMap) -> Option<Authorisation> {
        let header = headers.get(PAYMENT)?.to_str().ok()?;
        Some(match Payment::read_exact(header.as_bytes()).ok()? {
            None => Authorisation::Voucher,
            Some(it) => Authorisation::Transfer {
                id: self.inner.sponsor.id_of(&exact::transfer(it)?),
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
            let prices = self.prices(bill);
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
        self.prices(bill).refuse(PaymentError::Transfer(Declined::Used), None)
    }

    fn hold<'a>(&'a self, headers: &'a mut HeaderMap, bill: &'a Bill) -> Later<'a, Option<Held>> {
        Box::pin(async move {
            let (payment, prices) = (Payment::take(headers)?, self.prices(bill));
            self.prepare(&payment).await;
            if let Ok(Payment::Exact(payment)) = payment {
                let held = Box::pin(exact::hold(&self.inner.sponsor, &prices, *payment)).await;
                return Some(
                    held.map_or_else(|it| Held::Refused(prices.refuse(it, None)), Held::Paid),
                );
            }
            Some(match self.process(payment, &prices).await {
                Ok(Outcome::Accepted(it)) => Held::Paid(Hold::metered(it.token, it.ceiling, *it)),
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
    /// Reads the gas price if `payment` needs a transaction.
    async fn prepare(&self, payment: &Result<Payment, PaymentError>) {
        if payment.as_ref().is_ok_and(Payment::needs_gas)
            && let Err(error) = self.inner.checks.margin.refresh().await
        {
            tracing::warn!(%error, "cannot read the gas price, so the last one counts");
        }
    }

    fn prices(&self, bill: &Bill) -> Prices {
        Prices::new(self.inner.offer, &self.inner.checks.margin, bill)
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
        self.take_payment(payment, prices).await.map_err(|problem| {
            // Only `WrongTotal` discloses the channel's state. It follows the signature check, so
            // only the payer can cause it.
            let mut channels = self.inner.channels.lock();
            let channel = channels.get_mut(&id).filter(|_| problem == PaymentError::WrongTotal);
            let channel = channel.map(|channel| {
                channel.quote();
                channel.clone()
            });
            drop(channels);
            prices.refuse(problem, channel.as_ref().map(|channel| (channel, id)))
        })
    }

    async fn take_payment(
        &self,
        payment: Box<Envelope<Payload>>,
        prices: &Prices,
    ) -> Result<Outcome, PaymentError> {
        let Envelope { accepted, payload } = *payment;
        let Payload { channel_config: config, voucher, kind } = payload;
        let Inner { chain, clock, checks: Checks { domain, parties, signers, .. }, .. } =
            &*self.inner;
        let cost = prices
            .of_channel(&config)
            .filter(|_| self.has_id(&config, voucher.channel_id))
            .ok_or(PaymentError::Config)?;
        if !voucher.is_signed_by(config.payerAuthorizer, *domain, signers).await {
            return Err(PaymentError::Signature);
        }
        let deposit = match kind {
            PayloadKind::Refund { amount } => {
                return Box::pin(self.refund(config, voucher, amount, prices)).await;
            }
            _ if accepted.amount < cost.least => return Err(PaymentError::Price),
            PayloadKind::Voucher => None,
            PayloadKind::Deposit { deposit } => Some(deposit),
        };
        if config.token != SAT_ADDRESS {
            let checked = parties.check(chain, &config, clock.steady()).await;
            checked.map_err(|it| PaymentError::Blocked(it.into()))?;
        }
        match deposit {
            Some(deposit) => {
                Box::pin(self.deposit(config, voucher, &deposit, accepted.amount, prices)).await
            }
            None => self.accept(config, voucher, accepted.amount, None).await,
        }
    }

    /// Whether `id` is the hash of `config` on this chain.
    fn has_id(&self, config: &ChannelConfig, id: B256) -> bool {
        let check = || self.inner.checks.domain.signing_hash(config) == id;
        let mut channels = self.inner.channels.lock();
        let Some(channel) = channels.get_mut(&id).filter(|it| it.config == *config) else {
            drop(channels);
            return check();
        };
        channel.is_id_checked = channel.is_id_checked || check();
        channel.is_id_checked
    }

    async fn send_sponsored(&self, call: impl SolCall) -> Result<B256, Declined> {
        let purpose = Purpose { document: "vouchers".to_owned(), income: None };
        self.inner.sponsor.send(CHANNELS_ADDRESS, call.abi_encode().into(), purpose).await
    }

    /// Accepts a voucher with a valid signature. This queries the chain only if the channel is
    /// unknown, stale or exhausted.
    async fn accept(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        amount: u128,
        deposit: Option<(B256, u128)>,
    ) -> Result<Outcome, PaymentError> {
        let SignedVoucher { channel_id: id, max_claimable_amount: total, signature } = voucher;
        let Inner { offer, clock, channels, .. } = &*self.inner;
        let hold = || {
            let now = clock.now();
            let mut channels = channels.lock();
            let channel = channels.get_mut(&id).ok_or(RejectedVoucher::NotCovered)?;
            // With a stale state, an unseen withdrawal could complete before the voucher is
            // claimed.
            if now.checked_sub(channel.seen_at).is_none_or(|age| age >= offer.delay_s / 2) {
                return Err(RejectedVoucher::NotCovered);
            }
            let is_new = total > channel.signed;
            channel.hold(total, signature.clone(), amount).map(|()| (channel.on_chain, is_new))
        };
        let (on_chain, is_new) = match hold() {
            Err(RejectedVoucher::NotCovered) => {
                Box::pin(self.refresh_channel(&config, id)).await?;
                hold()
            }
            held => held,
        }?;
        Ok(Outcome::Accepted(Box::new(Accepted {
            vouchers: self.clone(),
            payer: config.payer,
            token: config.token,
            before: ChannelState { id, on_chain, total: total - amount },
            deposit,
            ceiling: amount,
            charged: 0,
            is_new,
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
        prices: &Prices,
    ) -> Result<Outcome, PaymentError> {
        let id = voucher.channel_id;
        self.refresh_channel(&config, id).await?;
        // The paywall pays no fee for a deposit whose voucher it will refuse.
        let total = voucher.max_claimable_amount;
        let (is_next, covered) = (self.inner.channels.lock().get(&id))
            .map_or((total == amount, 0), |it| (it.is_next(total, amount), it.covered()));
        if !is_next {
            return Err(PaymentError::WrongTotal);
        }
        if total > covered.saturating_add(deposit.amount) {
            return Err(PaymentError::NotCovered);
        }
        let least = prices.of_channel(&config).and_then(|it| prices.least_deposit(it));
        let Some(least) = least else {
            self.inner.checks.margin.note_unsold();
            return Err(PaymentError::NoRate);
        };
        if deposit.amount < least {
            return Err(PaymentError::SmallDeposit(least));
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
            Ok(transaction) => {
                prices.note_gas(&[Expense::Deposit], config.token, deposit.amount);
                Some((transaction, deposit.amount))
            }
            // A client that follows a redirect brings its deposit a second time.
            Err(Declined::Used) if total <= covered => None,
            Err(cause) => return Err(PaymentError::Deposit(cause)),
        };
        self.refresh_channel(&config, id).await?;
        self.accept(config, voucher, amount, deposit).await
    }

    /// Returns unused tokens to the payer at once, after claiming what the payer owes.
    async fn refund(
        &self,
        config: ChannelConfig,
        voucher: SignedVoucher,
        wanted: Option<u128>,
        prices: &Prices,
    ) -> Result<Outcome, PaymentError> {
        let id = voucher.channel_id;
        self.refresh_channel(&config, id).await?;
        let least_part = prices.of_channel(&config).and_then(|cost| prices.least_refund(cost));
        let (amount, claim) = {
            let mut channels = self.inner.channels.lock();
            let channel = channels.get_mut(&id).ok_or(PaymentError::Empty)?;
            if !channel.is_next(voucher.max_claimable_amount, 0) {
                return Err(PaymentError::WrongTotal);
            }
            let unused = channel.unused();
            let amount = wanted.map_or(unused, |wanted| wanted.min(unused));
            if amount == 0 {
                return Err(PaymentError::Empty);
            }
            // A payer could otherwise take a deposit back unit by unit, each time at the seller's
            // cost. The whole rest is always possible, because the payer may have no coins for gas.
            if amount < unused && least_part.is_none_or(|least| amount < least) {
                return Err(PaymentError::SmallRefund);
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
        prices.note_gas(&[Expense::Deposit, Expense::Refund], config.token, channel.charged);
        refreshed?;
        drop(self.save(id, channel));
        let state = ChannelState { id, on_chain: channel.on_chain, total: channel.total() };
        let extra = Extra { channel_state: Some(state), charged_amount: None };
        let refund = Some((transaction, amount));
        Ok(Outcome::Refunded(self.inner.offer.receipt(config.payer, refund, extra)))
    }
}
