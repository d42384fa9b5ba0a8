//! The bookings in statements, reports and notifications of banks.

use std::collections::{BTreeMap, BTreeSet};

use jiff::civil::Date;
use rust_decimal::Decimal;
use warpline_money::Currency;

use crate::{
    error::{Defect, ReadError},
    format::{self, Amount, Balance, Details, Direction, Entry, Page, provided},
    tally::Source,
    text::{short, validate_amount},
};

/// A movement on a bank account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Movement {
    /// The amount. It is negative if money has left the account.
    pub amount: Decimal,
    /// The day of the booking.
    pub booked_on: Option<Date>,
    /// What identifies the entry at the bank. Without a reference, it is a number that distinguishes equal
    /// movements of a day. So a daily and a monthly statement agree.
    pub reference: String,
    /// The identifier that the payer has given to the payment.
    pub payment: Option<String>,
    /// The identifier of an order, if the bank has booked all its payments as this sum.
    pub order: Option<String>,
    /// The code of the reason if the payment has come back, for example `AC04` for a closed account.
    pub reason: Option<String>,
    /// The texts of the payment and of the bank.
    pub text: String,
}

/// A statement of a bank account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BankStatement {
    /// The identifier of the statement.
    pub id: String,
    /// The IBAN or another number of the account.
    pub account: String,
    /// The currency of the account.
    pub currency: Currency,
    /// The booked movements. Their sum is the change of the balance.
    pub movements: Vec<Movement>,
}

/// An amount without a sign, in any currency.
pub(crate) type Money = (Decimal, Currency);

/// A debit or credit in a bank's file: a [`Movement`], with all details that can identify its payments.
///
/// An entry (`Ntry`) is split into bookings: one for each itemised payment, and one for the remainder.
#[derive(Clone, Debug)]
pub(crate) struct Booking {
    pub(crate) movement: Movement,
    /// The balance does not contain the movement yet.
    pub(crate) is_pending: bool,
    /// The reference comes from the bank, so other files have the same one.
    pub(crate) has_reference: bool,
    /// The amount in the order.
    pub(crate) instructed: Option<Money>,
    /// The number of the receiver's account.
    pub(crate) receiver: Option<String>,
    /// The ids and creditor accounts of the payments that remain aggregated in this movement.
    pub(crate) receivers: Vec<(Option<String>, String)>,
    /// The identifiers of the order, as [`Entry::orders`] gives them.
    pub(crate) orders: Vec<String>,
    /// The movement contains several payments.
    pub(crate) is_batch: bool,
    /// The payments in the movement whose amounts in the currency of the account are unknown.
    pub(crate) without_amount: Vec<(String, Option<Money>)>,
    /// The ids of the payments that were split off from the same entry.
    pub(crate) siblings: Vec<String>,
}

impl From<Movement> for Booking {
    fn from(movement: Movement) -> Self {
        Self {
            is_pending: false,
            has_reference: false,
            instructed: None,
            receiver: None,
            receivers: Vec::new(),
            orders: movement.order.iter().cloned().collect(),
            is_batch: false,
            without_amount: Vec::new(),
            siblings: Vec::new(),
            movement,
        }
    }
}

/// The bookings of one account in one currency.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) id: String,
    pub(crate) account: String,
    pub(crate) currency: Currency,
    pub(crate) source: Source,
    /// When the bank has made the file, as in the file.
    pub(crate) created_at: String,
    pub(crate) bookings: Vec<Booking>,
    pub(crate) defect: Option<Defect>,
}

/// Reads the statements of a message. Pending entries are included.
pub(crate) fn reports(message: &format::Message, source: Source) -> Result<Vec<Report>, ReadError> {
    let mut reports = Vec::new();
    for statement in &message.statements {
        let id = short(&statement.id);
        let currencies = by_currency(statement);
        let named = statement.acct.ccy.as_deref().and_then(|it| Currency::from_code(it.trim()));
        let booked =
            currencies.values().filter(|entries| entries.iter().any(|it| it.is_booked())).count();
        // A report or a notification can contain just a part of the entries between its balances.
        let is_complete = source == Source::Statement && booked <= 1;
        for (code, entries) in currencies {
            let unknown = || ReadError::Currency { statement: id.clone(), code: short(code) };
            let currency = Currency::from_code(code).ok_or_else(unknown)?;
            let amounts = AmountReader { statement: &id, currency };
            let first = entries.iter().find(|it| it.is_booked()).map(|it| &it.amt);
            let is_main = first.is_some() || (booked == 0 && named.is_none_or(|it| it == currency));
            let foreign =
                first.zip(named.filter(|it| *it != currency)).map(|(amount, currency)| {
                    Defect::Currency {
                        statement: id.clone(),
                        amount: amount_text(amount),
                        currency,
                    }
                });
            let mut bookings = Vec::new();
            for entry in entries {
                bookings.extend(amounts.split(entry)?);
            }
            make_references_unique(&mut bookings);
            let page = statement.stmt_pgntn.as_ref().or(message.header.msg_pgntn.as_ref());
            let is_page = page.is_some_and(Page::is_one_of_several);
            let balanced = amounts.check_balances(&statement.bal, &bookings, is_page);
            reports.push(Report {
                id: id.clone(),
                account: short(statement.acct.number()),
                currency,
                source,
                created_at: short(&message.header.cre_dt_tm),
                bookings,
                defect: foreign.or(balanced.err().filter(|_| is_complete && is_main)),
            });
        }
    }
    Ok(reports)
}

/// The entries of a statement by their currency. An account that names no currency can have several.
fn by_currency(statement: &format::Statement) -> BTreeMap<&str, Vec<&Entry>> {
    let named = statement.acct.ccy.as_deref().map(str::trim);
    let mut currencies = BTreeMap::<_, Vec<_>>::new();
    for entry in &statement.ntry {
        currencies.entry(entry.amt.currency.as_str()).or_default().push(entry);
    }
    let first = statement.bal.first().map(|balance| balance.amt.currency.as_str());
    if let Some(code) = named.or(first.filter(|_| currencies.is_empty())) {
        currencies.entry(code).or_default();
    }
    currencies
}

/// Gives different references to equal movements. Otherwise a payment that the bank has made twice would
/// count once.
fn make_references_unique(bookings: &mut [Booking]) {
    let mut equal = BTreeMap::new();
    for Booking { movement, .. } in bookings.iter_mut().filter(|it| !it.is_pending) {
        let Movement { amount, booked_on, payment, reference, .. } = movement;
        let key = (*amount, *booked_on, payment.clone(), reference.clone());
        let count = equal.entry(key).or_insert(0_usize);
        *count += 1;
        if reference.is_empty() {
            *reference = count.to_string();
        } else if *count > 1 {
            *reference = format!("{reference} {count}");
        }
    }
}

fn amount_text(amount: &Amount) -> String {
    short(&format!("{} {}", amount.value, amount.currency))
}

fn parse_money(amount: &Amount) -> Option<Money> {
    let currency = Currency::from_code(&amount.currency)?;
    let value = Decimal::from_str_exact(amount.value.trim()).ok()?;
    Some((validate_amount(value, currency).ok()?, currency))
}

/// Reads the amounts of a statement.
struct AmountReader<'s> {
    statement: &'s str,
    currency: Currency,
}

impl AmountReader<'_> {
    fn signed(&self, amount: &Amount, direction: Direction) -> Option<Decimal> {
        let (value, _) = parse_money(amount).filter(|(_, currency)| *currency == self.currency)?;
        Some(if direction == Direction::Debit { -value } else { value })
    }

    fn read(&self, amount: &Amount, direction: Direction) -> Result<Decimal, ReadError> {
        self.signed(amount, direction).ok_or_else(|| ReadError::Amount {
            statement: self.statement.to_owned(),
            amount: amount_text(amount),
            currency: self.currency,
        })
    }

    fn check_balances(
        &self,
        balances: &[Balance],
        bookings: &[Booking],
        is_page: bool,
    ) -> Result<(), Defect> {
        let first = |code| balances.iter().find(|it| it.is(&[code]));
        let opening = first("OPBD").or_else(|| first("PRCD"));
        let (Some(opening), Some(closing)) =
            (opening, balances.iter().rfind(|it| it.is(&["CLBD"])))
        else {
            return Ok(());
        };
        let statement = self.statement.to_owned();
        let read = |Balance { amt, cdt_dbt_ind, .. }: &Balance| {
            self.signed(amt, *cdt_dbt_ind).ok_or_else(|| Defect::Currency {
                statement: statement.clone(),
                amount: amount_text(amt),
                currency: self.currency,
            })
        };
        // One page of a longer statement can repeat the balances of the whole statement, to which its own entries do
        // not add up.
        let has_page_balances = !is_page || opening.is_intermediate() || closing.is_intermediate();
        let booked = bookings.iter().filter(|it| !it.is_pending).map(|it| it.movement.amount);
        let (found, closing) = (read(opening)? + booked.sum::<Decimal>(), read(closing)?);
        match has_page_balances && found != closing {
            true => Err(Defect::Sum { statement, found, closing }),
            false => Ok(()),
        }
    }

    /// The part of an entry that belongs to one of its payments; `None` if the file does not say it. `is_single` says
    /// that the entry has only this payment, and `is_mixed` that the payment's own debit or credit indicator applies.
    fn part(
        &self,
        entry: &Entry,
        details: &Details,
        is_single: bool,
        is_mixed: bool,
    ) -> Result<Option<Decimal>, ReadError> {
        let code = self.currency.code();
        let instructed = details.instructed().filter(|it| it.currency == code);
        let direction = details.cdt_dbt_ind.filter(|_| is_mixed).unwrap_or(entry.cdt_dbt_ind);
        let read = |amount| self.read(amount, direction);
        if !is_single {
            return details.amount(code).or(instructed).map(read).transpose();
        }
        let total = self.read(&entry.amt, entry.cdt_dbt_ind)?;
        let is_whole = instructed.and_then(|it| self.signed(it, entry.cdt_dbt_ind)) == Some(total);
        // A plausible difference between a payment and its entry is a bank charge. Otherwise, use
        // the entry's amount.
        let is_plausible = |part: &Decimal| match entry.cdt_dbt_ind {
            Direction::Debit => (total..Decimal::ZERO).contains(part),
            Direction::Credit => *part > Decimal::ZERO && !is_whole,
        };
        let part = details.amount(code).map(read).transpose()?;
        Ok(Some(part.filter(is_plausible).unwrap_or(total)))
    }

    /// The payments of an entry. If they do not add up to its amount, the rest is a movement of
    /// its own, for example the fee of the bank.
    fn split(&self, entry: &Entry) -> Result<Vec<Booking>, ReadError> {
        let total = self.read(&entry.amt, entry.cdt_dbt_ind)?;
        let whole = entry_as_booking(entry, total);
        let mut seen = BTreeSet::new();
        let orders: Vec<_> = entry.orders().filter(|it| seen.insert(*it)).map(short).collect();
        let (mut bookings, mut without_amount, mut rest) = (Vec::new(), Vec::new(), total);
        // The details of a reversal can all have the direction of the original payments. So if all of them contradict
        // the entry, the entry's direction applies.
        let is_mixed =
            entry.details().any(|it| it.cdt_dbt_ind.is_none_or(|it| it == entry.cdt_dbt_ind));
        // Payments without an id stay in the remainder if the entry names an order. The reconciliation matches them by
        // their sum.
        for details in entry.details().filter(|it| it.payment().is_some() || orders.is_empty()) {
            let instructed = details.instructed().or(details.foreign(self.currency.code()));
            let instructed = instructed.and_then(parse_money);
            let payment = details.payment().map(short);
            let Some(amount) = self.part(entry, details, !whole.is_batch, is_mixed)? else {
                without_amount.extend(payment.map(|payment| (payment, instructed)));
                continue;
            };
            rest -= amount;
            let texts = details.text().chain(provided(Some(&whole.movement.text)));
            let movement = Movement {
                amount,
                booked_on: whole.movement.booked_on,
                reference: short(details.reference().unwrap_or(&whole.movement.reference)),
                payment,
                order: None,
                reason: details.reason().map(short),
                text: texts.collect::<Vec<_>>().join(" "),
            };
            bookings.push(Booking {
                is_pending: whole.is_pending,
                has_reference: provided(Some(&movement.reference)).is_some(),
                instructed: instructed.or(whole.instructed.filter(|_| !whole.is_batch)),
                receiver: details.receiver().map(short),
                // One order has up to two ids, `MsgId` and `PmtInfId`. With more, this payment's
                // order is unknown.
                orders: if orders.len() <= 2 { orders.clone() } else { Vec::new() },
                ..movement.into()
            });
        }
        if !rest.is_zero() {
            let is_whole = bookings.is_empty();
            let order = orders.first().filter(|_| is_whole).cloned();
            let siblings = bookings.iter().filter_map(|it| it.movement.payment.clone()).collect();
            let texts = without_amount
                .iter()
                .map(|(id, _)| id.as_str())
                .chain(provided(Some(&whole.movement.text)));
            let text = texts.collect::<Vec<_>>().join(" ");
            let single: BTreeSet<_> = bookings.iter().map(|it| &it.movement.payment).collect();
            let receiver = |it: &Details| Some((it.payment().map(short), short(it.receiver()?)));
            let receivers = entry.details().filter_map(receiver);
            let receivers = receivers.filter(|(id, _)| !single.contains(id)).collect();
            bookings.push(Booking {
                receivers,
                movement: Movement { amount: rest, order, text, ..whole.movement },
                instructed: whole.instructed.filter(|_| is_whole),
                receiver: whole.receiver.filter(|_| is_whole),
                orders,
                without_amount,
                siblings,
                ..whole
            });
        }
        Ok(bookings)
    }
}

/// An entry as one movement.
fn entry_as_booking(entry: &Entry, amount: Decimal) -> Booking {
    let is_batch = entry.is_batch();
    let only = entry.details().next().filter(|_| !is_batch);
    let movement = Movement {
        amount,
        booked_on: entry.day(),
        reference: short(entry.acct_svcr_ref.as_deref().unwrap_or_default()),
        payment: None,
        order: None,
        reason: None,
        text: short(entry.addtl_ntry_inf.as_deref().unwrap_or_default()),
    };
    Booking {
        is_pending: !entry.is_booked(),
        has_reference: provided(entry.acct_svcr_ref.as_deref()).is_some(),
        instructed: only.and_then(Details::instructed).or(entry.instructed()).and_then(parse_money),
        receiver: only.and_then(Details::receiver).map(short),
        is_batch,
        ..movement.into()
    }
}
