//! Payments with [stablecoins](IssuedMoney): tokens of a contract like `IssuedMoney.sol`.
//!
//! The money goes to the merchant's own account, so the shop needs no key and sends no transaction. Each invoice has a
//! [sub-address](crate::IssuedOffer::address). It contains the account's number and a tag, which is derived from the
//! invoice's identifier.
//!
//! The shop reads a [confidential pool](crate::options::Method::Confidential) with a view key.
//!
//! The shop records everything that moves on the account, also what has nothing to do with invoices. So its books
//! must have the same balance as the chain, and [`follow`] compares the two.

pub(crate) mod books;
mod follow;
mod polls;
mod queries;
pub(crate) mod refunds;

use std::{sync::Arc, time::Duration};

use alloy_primitives::{Address, B256};
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use rust_decimal::{Decimal, RoundingStrategy};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use warpline_coin::{confidential::ViewKey, issued::sub_address};
use warpline_money::{Currency, FinePrice, IssuedAmount, Msat, Price, Unit};

pub(crate) use self::{
    follow::{follow, register_watcher},
    polls::LastPolls,
};
use crate::{
    InvoiceId, IssuedOffer, Rates, Record,
    ledger::{
        Ledger,
        journal::TokenAccount,
        offers::{Confidential, units},
        record,
    },
    options::Method,
    store::{self, StoreError},
};

/// How long a new invoice in another currency waits for a rate.
const RATE_TIMEOUT: Duration = Duration::from_secs(1);

/// The tag of the sub-address for a paywall's sales, which have no invoice.
const PAYWALL_TAG: [u8; 6] = [0; 6];

pub(crate) type ViewKeys = Vec<(IssuedMoney, Arc<ViewKey>)>;

/// What a request costs in stablecoins. Amounts are in the token's smallest unit.
#[derive(Clone, Debug)]
pub struct IssuedCost {
    pub chain_id: u64,
    pub token: Address,
    pub name: String,
    pub receiver: Address,
    pub price: u128,
    /// The smallest accepted amount: the lowest `price` that the paywall has lately asked.
    pub least: u128,
}

/// The contract and the merchant's account.
type Key = ([u8; 20], [u8; 20]);

const ACCOUNTS_NAME: &str = "issued money";
const ACCOUNTS: TableDefinition<'_, Key, &[u8]> = TableDefinition::new(ACCOUNTS_NAME);
pub(crate) const MOVEMENTS_NAME: &str = "movements of issued money";
/// The account, the block number and the log index.
type MovementKey = (Key, u64, u64);
pub(crate) const MOVEMENTS: TableDefinition<'_, MovementKey, &[u8]> =
    TableDefinition::new(MOVEMENTS_NAME);
/// The account, the payer and the normalised amount.
type Refund = (Key, [u8; 20], [u8; 16]);
/// Maps an expected refund to the invoice for which the merchant last requested it.
const REFUNDS: TableDefinition<'_, Refund, u128> = TableDefinition::new("refunds of issued money");
/// How many transfers with the payer and the amount of a [`Refund`] can be refunds of an invoice. An
/// invoice that only [`REFUNDS`] names has one. A count needs no repair after a reorg.
const REQUESTED: TableDefinition<'_, (Refund, u128), u64> =
    TableDefinition::new("requested refunds of issued money");

/// A stablecoin that a shop accepts: ERC-20 tokens of an issuer that have the value of a currency. Commands and code
/// call it issued money.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssuedMoney {
    /// The address of the contract.
    pub token: Address,
    /// The chain ID (EIP-155).
    pub chain_id: u64,
    /// The currency of which a token has the value 1.
    pub currency: Currency,
    /// The merchant's own account, to which the money goes. The shop does not need its key.
    pub receiver: Address,
}

impl IssuedMoney {
    pub(crate) const fn account(&self) -> TokenAccount {
        (self.token, self.receiver)
    }

    pub(crate) fn key(&self) -> Key {
        (self.token.into_array(), self.receiver.into_array())
    }

    fn refund(&self, payer: Address, amount: Decimal) -> Refund {
        (self.key(), payer.into_array(), amount.normalize().serialize())
    }
}

/// What the shop knows about the merchant's account.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Account {
    name: String,
    decimals: u8,
    /// The account's number in the issuer's allowlist.
    number: u32,
    /// The last block whose movements are recorded, with its hash.
    read: (u64, B256),
    /// The sum of all recorded movements.
    #[serde(with = "rust_decimal::serde::str")]
    balance: Decimal,
}

/// A token transfer to or from the merchant's account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Movement {
    /// The time of its block in Unix seconds.
    pub(crate) at: u64,
    /// What the account has received, or a negative amount.
    #[serde(with = "rust_decimal::serde::str")]
    pub(crate) amount: Decimal,
    /// The payer or the receiver.
    pub(crate) other: Address,
    /// The hash of the transaction. It is zero for the balance at the first poll.
    pub(crate) transaction: B256,
    /// The invoice that was paid, or whose refund the merchant has asked for.
    pub(crate) invoice: Option<InvoiceId>,
    /// Whether it has paid for requests to the paywall.
    is_sale: bool,
    /// Whether this is an outgoing transfer with a tag, as for a batch or another shop's invoice in
    /// a confidential pool. The books never match it to a refund.
    is_expense: bool,
    /// The hash of the block.
    block: B256,
}

impl Movement {
    /// Whether this is the balance at the first poll.
    pub(crate) fn is_opening_balance(&self) -> bool {
        self.transaction.is_zero()
    }
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(ACCOUNTS)?;
    transaction.open_table(MOVEMENTS)?;
    transaction.open_table(REFUNDS)?;
    transaction.open_table(REQUESTED)?;
    Ok(())
}

/// The tag of an invoice in its sub-addresses: the first 6 bytes of its identifier.
fn tag(invoice: InvoiceId) -> [u8; 6] {
    let mut tag = [0; 6];
    tag.copy_from_slice(&invoice.0.to_be_bytes()[..6]);
    tag
}

/// The invoice with this tag.
fn by_tag(
    invoices: &impl ReadableTable<u128, &'static [u8]>,
    tag: [u8; 6],
) -> Result<Option<InvoiceId>, StoreError> {
    let [mut first, mut last] = [[0; 16], [u8::MAX; 16]];
    first[..6].copy_from_slice(&tag);
    last[..6].copy_from_slice(&tag);
    let ids = u128::from_be_bytes(first)..=u128::from_be_bytes(last);
    let first = invoices.range(ids)?.next().transpose()?;
    Ok(first.map(|(id, _)| InvoiceId(id.value())))
}

fn get(
    accounts: &impl ReadableTable<Key, &'static [u8]>,
    money: &IssuedMoney,
) -> Result<Option<Account>, StoreError> {
    store::get(accounts, ACCOUNTS_NAME, money.key())
}

/// The amount of an invoice that only a stablecoin can pay. The smallest unit of the currency
/// counts as a satoshi.
pub(crate) fn nominal_amount(price: Price) -> Option<Msat> {
    let units = price.amount().mantissa().checked_mul(1_000)?;
    u64::try_from(units).ok().map(Msat::new)
}

/// What payments with stablecoins need from a shop.
pub(crate) struct Issued<'a> {
    pub(crate) ledger: &'a Ledger,
    pub(crate) rates: &'a Rates,
    /// The money that the shop takes.
    pub(crate) accepted: &'a [IssuedMoney],
    pub(crate) polls: &'a LastPolls,
    pub(crate) view_keys: &'a ViewKeys,
}

impl Issued<'_> {
    fn view_key(&self, money: &IssuedMoney) -> Option<&Arc<ViewKey>> {
        self.view_keys.iter().find(|(it, _)| it == money).map(|(_, key)| key)
    }

    pub(crate) fn method(&self, money: &IssuedMoney) -> Method {
        self.view_key(money)
            .map_or(Method::Issued(money.currency), |_| Method::Confidential(money.currency))
    }

    /// The smallest units in one whole token, if the shop takes `token` as a stablecoin in `currency`.
    pub(crate) fn units_of_one(
        &self,
        token: Address,
        currency: Currency,
    ) -> Result<Option<Decimal>, StoreError> {
        let is_meant = |money: &&IssuedMoney| money.token == token && money.currency == currency;
        let Some(money) = self.accepted.iter().find(is_meant) else { return Ok(None) };
        let account = get(&self.ledger.store.read()?.open_table(ACCOUNTS)?, money)?;
        let units = account.and_then(|account| 10_i128.checked_pow(account.decimals.into()));
        Ok(units.and_then(|units| Decimal::try_from_i128_with_scale(units, 0).ok()))
    }

    /// A paywall's price in each public token, rounded up to its unit. `bitcoin` is the same price, if there is a rate.
    pub(crate) async fn costs(
        &self,
        price: FinePrice,
        bitcoin: Option<Msat>,
    ) -> Result<Vec<IssuedCost>, StoreError> {
        let mut costs = Vec::new();
        for money in self
            .accepted
            .iter()
            .filter(|it| self.polls.is_healthy(it) && self.view_key(it).is_none())
        {
            let account = get(&self.ledger.store.read()?.open_table(ACCOUNTS)?, money)?;
            let Some(Account { name, decimals, number, .. }) = account else { continue };
            let Some(amount) = self.price(price, bitcoin, money.currency).await else { continue };
            let price: u128 = units(amount, decimals).saturating_to();
            costs.push(IssuedCost {
                chain_id: money.chain_id,
                token: money.token,
                name,
                receiver: sub_address(number, PAYWALL_TAG),
                price,
                least: price,
            });
        }
        Ok(costs)
    }

    /// The name and the decimals of each token in the currency of `price` whose unit is too large for it.
    pub(crate) fn tokens_with_too_few_decimals(
        &self,
        price: FinePrice,
    ) -> Result<Vec<(String, u8)>, StoreError> {
        let accounts = self.ledger.store.read()?.open_table(ACCOUNTS)?;
        let mut found = Vec::new();
        for money in self.accepted.iter().filter(|it| price.unit == Unit::Currency(it.currency)) {
            found.extend(
                get(&accounts, money)?
                    .filter(|it| price.amount.normalize().scale() > it.decimals.into())
                    .map(|it| (it.name, it.decimals)),
            );
        }
        Ok(found)
    }

    /// The stablecoin offers for a new invoice.
    pub(crate) async fn offers(&self, record: &Record) -> Result<Vec<IssuedOffer>, StoreError> {
        let mut offers = Vec::new();
        // A remittance is forwarded in bitcoin, so its invoice takes no stablecoins.
        let issued = self.accepted.iter().filter(|_| record.remittance.is_none());
        // Offer only tokens whose last poll has succeeded. If the node had another chain, the
        // sub-address could belong to another merchant.
        let issued = issued.filter(|money| self.polls.is_healthy(money));
        for money in issued {
            let account = get(&self.ledger.store.read()?.open_table(ACCOUNTS)?, money)?;
            // The shop has not reached the chain yet, or the issuer has not allowed the account.
            let Some(Account { name, decimals, number, .. }) = account else { continue };
            let bitcoin = record.has_bitcoin_price().then_some(record.invoice.terms.amount);
            let Some(amount) = self.price(record.price.into(), bitcoin, money.currency).await
            else {
                continue;
            };
            let amount = amount.round_dp_with_strategy(
                Unit::Currency(money.currency).decimals(),
                RoundingStrategy::ToPositiveInfinity,
            );
            let confidential = self.view_key(money).map(|_| Confidential {
                tag: B256::left_padding_from(&tag(record.id)),
                payments: Vec::new(),
            });
            offers.push(IssuedOffer {
                name,
                token: money.token,
                chain_id: money.chain_id,
                address: if confidential.is_some() {
                    money.receiver
                } else {
                    sub_address(number, tag(record.id))
                },
                confidential,
                price: IssuedAmount { amount, currency: money.currency },
                decimals,
            });
        }
        let is_used =
            by_tag(&self.ledger.store.read()?.open_table(record::INVOICES)?, tag(record.id))?;
        if is_used.is_some() {
            offers.clear();
        }
        Ok(offers)
    }

    /// An unrounded price in stablecoins; `None` if there is no rate.
    async fn price(
        &self,
        price: FinePrice,
        bitcoin: Option<Msat>,
        currency: Currency,
    ) -> Option<Decimal> {
        if price.unit == Unit::Currency(currency) {
            return Some(price.amount);
        }
        let bitcoin = bitcoin?;
        // A separate task, so that the next invoice finds the rate if this one does not wait for it.
        let (rates, now) = (self.rates.clone(), self.ledger.now().time);
        let rate = tokio::spawn(async move { rates.get(currency, now).await });
        let rate = timeout(RATE_TIMEOUT, rate).await.ok()?.ok()?.ok()?.rate;
        bitcoin.in_bitcoin().checked_mul(rate.per_bitcoin)
    }
}
