//! Payouts to bank accounts. A licensed partner makes them, because the shop has no money in banks.
//!
//! ```text
//!  remittance ──▶ order for the partner's bank (pain.001) ──▶ its statement (camt.053) ──▶ paid or returned
//! ```
//!
//! An order is a `pain.001` file with a batch of payouts, and each payout is in one order. The bank repeats the
//! payout's identifier in its statements, so the shop can match their entries to payouts.

mod statement;

use jiff::{Timestamp, tz::TimeZone};
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use warpline_bank::{
    AccountError, BankAccount, BankTransfer, BankTransfers, Defect, FileError, Sighting,
    TransferError, WriteError, latin,
};
use warpline_money::{Currency, Price, TransferState, Unit};

use super::Remittances;
use crate::{
    Transfer, TransferId,
    ledger::{Cause, transfers},
    store::{self, StoreError},
};

const NAME: &str = "bank payouts";
pub(super) const PAYOUTS: TableDefinition<'_, u128, &[u8]> = TableDefinition::new(NAME);

/// A licensed partner that pays to bank accounts, and is responsible for these payments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partner {
    /// The name that customers see.
    pub name: String,
    /// The currency that receivers get.
    pub currency: Currency,
    /// What the partner takes from each payout, in this currency.
    pub fee: Decimal,
    /// The account from which the partner pays.
    pub account: BankAccount,
    /// The largest payout, in this currency.
    pub max: Option<Price>,
}

/// A payout to a bank account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BankPayout {
    /// The receiver's name.
    pub name: String,
    /// The IBAN or another number of the account.
    pub account: String,
    /// The BIC of the receiver's bank.
    pub bic: Option<String>,
    /// What the receiver gets, in a currency.
    pub amount: Price,
    /// The partner's name.
    pub partner: String,
}

impl BankPayout {
    /// The receiver's details for AML screening and the audit log.
    pub(super) fn receiver(&self) -> Map<String, Value> {
        let receiver = [
            ("name", json!(self.name)),
            ("account", json!(self.account)),
            ("bic", json!(self.bic)),
            ("amount", json!(self.amount.to_string())),
            ("partner", json!(self.partner)),
        ];
        receiver.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The receiver, with the name as the bank gets it.
    pub(super) fn to(&self) -> String {
        format!("{}, {}", latin(&self.name), self.account)
    }

    /// The payout as the partner's bank gets it.
    pub(super) fn transfer(&self, id: String) -> BankTransfer {
        let Self { name, account, bic, amount, .. } = self.clone();
        BankTransfer { id, name, account, amount: amount.amount(), bic, text: None }
    }
}

/// The stored state of a bank payout.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PayoutRecord {
    payout: BankPayout,
    /// The time of the order that contains it, in Unix seconds.
    order: Option<u64>,
    /// What the receiver still has to get. It is negative if the bank has paid too much.
    open: Decimal,
    /// The bank statement entries that match this payout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sightings: Vec<Sighting>,
    /// A status report has refused it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_refused: bool,
    /// The bank's reason for a return.
    reason: Option<String>,
}

impl PayoutRecord {
    /// What the receiver has got.
    fn paid(&self) -> Decimal {
        let whole = self.payout.amount.amount();
        whole - self.open.clamp(Decimal::ZERO, whole)
    }

    /// Marks the transfer as sent with the amount paid so far. The rest is refunded to the
    /// customer.
    fn pay(
        &self,
        transaction: &WriteTransaction,
        id: TransferId,
        now: u64,
        cause: Cause,
    ) -> Result<Option<Transfer>, StoreError> {
        let part = self.paid() / self.payout.amount.amount();
        transfers::pay_part(transaction, id, now, part, self.payout.to(), cause)
    }
}

/// What the statements show about a payout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum PayoutState {
    /// The receiver has the money.
    Paid,
    /// The receiver has a part of the money.
    PartlyPaid,
    /// The money has come back, so the customer gets it.
    Returned,
    /// A part of the money has come back, so the customer gets it.
    PartlyReturned,
    /// The money has come back, but no statement contains the payment yet.
    PaymentMissing,
    /// The bank has paid more than the order says.
    PaidTooMuch,
    /// The bank has paid, but the customer has the money back, too.
    PaidTwice,
    /// The bank has paid, but to another account than the receiver's.
    PaidToOtherAccount,
    /// The bank has the payout, but has not booked it yet. With a reason, the Verification of Payee
    /// has failed, and the partner can still authorise the payout.
    Pending,
    /// The bank has refused the payout. The partner can still pay it, so only the merchant cancels it.
    Refused,
    /// The bank has refused the payout as a repetition, so it can have paid the first order.
    RefusedAsDuplicate,
    /// A booking can contain the payout or its return, but the files do not prove it.
    Unclear,
}

/// The status of a payout after a bank file was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PayoutUpdate {
    pub(crate) id: TransferId,
    pub(crate) payout: BankPayout,
    pub(crate) state: PayoutState,
    /// What the receiver still has to get. It is negative if the bank has paid too much.
    pub(crate) open: Decimal,
    /// The bank's reason for a refusal, a return or an unverified payee, the booking that is unclear, or the other account.
    pub(crate) reason: Option<String>,
}

/// Why a file for a bank, or from a bank, cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BankError {
    /// No partner pays in this currency, or several partners pay in others.
    #[error("name the currency of one of your partners in [remittance], with `--currency`")]
    NoPartner,
    /// No payouts wait for an order.
    #[error("no payouts wait for an order. `till transfers` shows the earlier orders")]
    Nothing,
    /// There is no order with this identifier.
    #[error("there is no order {0}. `till transfers` shows the earlier ones")]
    NoOrder(String),
    /// The statement belongs to another account.
    #[error(
        "this is a statement of the account {0}, which is not the `account` of a partner in [remittance]"
    )]
    OtherAccount(String),
    /// The bank has booked all payouts of an order as one sum, but they have another sum.
    #[error(
        "the bank has booked {order} as one sum of {amount}, but the payouts of this order have another sum. Ask the \
         bank for a statement that shows each payment"
    )]
    Sum {
        /// The identifier of the order.
        order: String,
        /// The sum.
        amount: Decimal,
    },
    /// A status report refuses something that the shop has not ordered.
    #[error(
        "the bank has refused `{id}` ({reason}), but the shop has no order or payout with this name"
    )]
    OtherRefusal {
        /// The identifier of the order or the payment.
        id: String,
        /// The bank's reason.
        reason: String,
    },
    /// An order cannot be written again, because a statement shows that the bank has executed it.
    #[error(
        "a statement shows that the bank has this order: ask your partner about the open payouts"
    )]
    Executed,
    /// A stored payout has a name that no order can carry.
    #[error(
        "the name `{name}` has no safe spelling in Latin letters. Cancel its payout with `till transfers --cancel {id}`, \
         which refunds the customer, and write the order again"
    )]
    Spelling {
        /// The identifier of the payout.
        id: String,
        /// The receiver's name.
        name: String,
    },
    /// A payout has a mistake.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The order was not written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The time is outside of the calendar.
    #[error(transparent)]
    Time(#[from] jiff::Error),
    /// The bank's file is unreadable.
    #[error(transparent)]
    Read(#[from] FileError),
    /// The balances of a statement disagree with its entries. A refund cannot be undone, so the shop
    /// trusts none of them.
    #[error(transparent)]
    Defect(#[from] Defect),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Adds the payout of a new transfer.
pub(super) fn add(
    transaction: &WriteTransaction,
    id: TransferId,
    payout: &BankPayout,
) -> Result<(), StoreError> {
    let open = payout.amount.amount();
    let stored = PayoutRecord {
        payout: payout.clone(),
        order: None,
        open,
        sightings: Vec::new(),
        is_refused: false,
        reason: None,
    };
    store::put(&mut transaction.open_table(PAYOUTS)?, NAME, id.0, &stored)
}

/// All payouts.
fn payouts(transaction: &WriteTransaction) -> Result<Vec<(TransferId, PayoutRecord)>, StoreError> {
    let mut found = Vec::new();
    for entry in transaction.open_table(PAYOUTS)?.iter()? {
        let (id, stored) = entry?;
        found.push((TransferId(id.value()), store::decode(stored.value(), NAME)?));
    }
    Ok(found)
}

/// Whether the partner has to pay a payout.
fn is_waiting(transaction: &WriteTransaction, id: TransferId) -> Result<bool, StoreError> {
    let transfer = transfers::get_in(transaction, id)?;
    Ok(transfer.is_some_and(|it| matches!(it.state, TransferState::ByHand { .. })))
}

/// The identifier of an order in its file.
fn order_id(order: u64) -> String {
    format!("transfers-{order}")
}

/// Why a bank payout cannot be cancelled; `None` if it can, or for other transfers. With
/// `is_refused`, the merchant confirms that the bank will not pay.
pub(crate) fn rejection(
    transaction: &WriteTransaction,
    id: TransferId,
    is_refused: bool,
) -> Result<Option<&'static str>, StoreError> {
    let stored = store::get::<_, PayoutRecord>(&transaction.open_table(PAYOUTS)?, NAME, id.0)?;
    let Some(stored) = stored.filter(|stored| stored.order.is_some()) else { return Ok(None) };
    Ok(match is_waiting(transaction, id)? {
        true if !is_refused && !stored.paid().is_zero() => Some(
            "the receiver has a part of the money. If your partner cannot pay the rest, add `--bank-refused`, or \
             `bankRefused` in the API. The customer then gets the rest back",
        ),
        true if !is_refused => Some(
            "the bank has an order for this payout, and could still pay. Let your partner stop it, and then add `--bank-refused`, or `bankRefused` in the API",
        ),
        _ => None,
    })
}

/// Ends a payout if the receiver has a part of the money, and the partner cannot pay the rest. The customer gets the
/// rest back. Returns `None` if there is no such part.
pub(crate) fn end_with_part(
    transaction: &WriteTransaction,
    id: TransferId,
    now: u64,
    cause: &Cause,
) -> Result<Option<Transfer>, StoreError> {
    let stored = store::get::<_, PayoutRecord>(&transaction.open_table(PAYOUTS)?, NAME, id.0)?;
    match stored.filter(|stored| !stored.paid().is_zero()) {
        Some(stored) => stored.pay(transaction, id, now, cause.clone()),
        None => Ok(None),
    }
}

impl Remittances<'_> {
    fn payout_record(&self, id: TransferId) -> Result<Option<PayoutRecord>, StoreError> {
        store::get(&self.ledger.store.read()?.open_table(PAYOUTS)?, NAME, id.0)
    }

    /// What the receiver of a payout has got; `None` if a transfer goes to no bank.
    pub(crate) fn paid_out(&self, id: TransferId) -> Result<Option<Decimal>, StoreError> {
        Ok(self.payout_record(id)?.map(|stored| stored.paid()))
    }

    /// The identifier of the order for the bank that contains a payout.
    pub(crate) fn bank_order(&self, id: TransferId) -> Result<Option<String>, StoreError> {
        Ok(self.payout_record(id)?.and_then(|stored| stored.order).map(order_id))
    }

    /// Writes an order for the partner's bank (`pain.001`) with all payouts that are in none yet. A
    /// single partner needs no `currency`. `again` is the identifier of an order that the bank never got.
    /// It is written again, without the payouts that were cancelled since.
    ///
    /// # Errors
    /// Fails if there is no partner or no payout, or if the database fails.
    pub(crate) async fn order_payouts(
        &self,
        currency: Option<Currency>,
        again: Option<String>,
    ) -> Result<Vec<u8>, BankError> {
        let partners = self.partners();
        let partner = match (currency, partners) {
            (None, [partner]) => partner.clone(),
            (wanted, _) => {
                let partner = partners.iter().find(|it| Some(it.currency) == wanted);
                partner.ok_or(BankError::NoPartner)?.clone()
            }
        };
        let now = self.ledger.now().time;
        let order = move |transaction: &WriteTransaction| {
            let mut chosen = payouts(transaction)?;
            let newest = chosen.iter().filter_map(|(_, stored)| stored.order).max();
            chosen.retain(|(_, stored)| {
                stored.payout.amount.unit() == Unit::Currency(partner.currency)
            });
            let mut orders = chosen.iter().filter_map(|(_, stored)| stored.order);
            let wanted = match &again {
                Some(id) => match orders.find(|order| order_id(*order) == *id) {
                    Some(order) => Some(order),
                    None => return Ok(Err(BankError::NoOrder(id.clone()))),
                },
                None => None,
            };
            // The timestamp identifies the order, and must be unique across all partners: banks
            // refuse a repeated identifier, and a status report has no currency to tell two orders
            // apart.
            let order = wanted.unwrap_or_else(|| newest.map_or(now, |it| now.max(it + 1)));
            chosen.retain(|(_, stored)| stored.order == wanted);
            if chosen.iter().any(|(_, stored)| !stored.sightings.is_empty()) {
                return Ok(Err(BankError::Executed));
            }
            let (mut waiting, mut left_out) = (Vec::new(), Vec::new());
            for (id, stored) in chosen {
                let list = if is_waiting(transaction, id)? { &mut waiting } else { &mut left_out };
                list.push((id, stored));
            }
            if waiting.is_empty() {
                return Ok(Err(BankError::Nothing));
            }
            let file = match write(&partner, &waiting, order) {
                Ok(file) => file,
                Err(error) => return Ok(Err(error)),
            };
            let mut payouts = transaction.open_table(PAYOUTS)?;
            for (id, stored) in waiting {
                store::put(
                    &mut payouts,
                    NAME,
                    id.0,
                    &PayoutRecord { order: Some(order), ..stored },
                )?;
            }
            for (id, stored) in left_out {
                store::put(&mut payouts, NAME, id.0, &PayoutRecord { order: None, ..stored })?;
            }
            Ok(Ok(file))
        };
        self.ledger.store.write(order).await?
    }
}

fn write(
    partner: &Partner,
    chosen: &[(TransferId, PayoutRecord)],
    at: u64,
) -> Result<Vec<u8>, BankError> {
    let list = chosen.iter().map(|(id, stored)| stored.payout.transfer(id.to_string()));
    let list = BankTransfers::new(list, partner.currency).map_err(|error| match error {
        TransferError::Account { id, problem: AccountError::Spelling(name) } => {
            BankError::Spelling { id, name }
        }
        error => error.into(),
    })?;
    for missing in list.missing_addresses(&partner.account) {
        tracing::warn!(partner = partner.name, "the bank can refuse the order: {missing}");
    }
    let id = order_id(at);
    let at = Timestamp::from_second(i64::try_from(at).unwrap_or(i64::MAX))?;
    let mut file = Vec::new();
    list.write(&id, &partner.account, at, at.to_zoned_datetime(TimeZone::UTC).date(), &mut file)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_payout_without_a_latin_name_says_how_to_cancel_it() {
        let account = BankAccount::new("Bank", "NL91ABNA0417164300", None).unwrap();
        let name = "Bank".to_owned();
        let partner = Partner { name, currency: Currency::EUR, fee: 0.into(), account, max: None };
        let amount: Price = "5 EUR".parse().unwrap();
        let payout = json!({ "name": "山田", "account": "DE89370400440532013000", "amount": amount, "partner": "Bank" });
        let stored = json!({ "payout": payout, "open": Decimal::from(5) });
        let id = TransferId(7);
        let error = write(&partner, &[(id, serde_json::from_value(stored).unwrap())], 0);
        assert!(error.unwrap_err().to_string().contains(&format!("transfers --cancel {id}")));
    }
}
