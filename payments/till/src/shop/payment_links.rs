//! Links that ask for one payment, and never expire. A visit makes the invoice, and so fixes the rate.

use redb::{ReadableTable as _, TableDefinition};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use warpline_money::{Msat, Price, Status};

use super::{NewInvoice, Shop};
use crate::{
    CreateError, InvoiceId, InvoiceOptions, Record,
    ledger::{balance::withdraw_rest, record},
    store::{self, StoreError},
};

const NAME: &str = "payment links";
pub(super) const LINKS: TableDefinition<'_, u128, &[u8]> = TableDefinition::new(NAME);
/// A link keeps this many invoices, and all that have received money. A late payment to a dropped
/// one still alerts the owner.
const MAX_INVOICES: usize = 100;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PaymentLink {
    /// The secret in its URL.
    pub(crate) id: InvoiceId,
    pub(crate) price: Price,
    pub(crate) order: String,
    pub(crate) description: String,
    /// In Unix seconds.
    pub(crate) created_at: u64,
    /// The newest comes first.
    pub(crate) invoices: Vec<InvoiceId>,
}

impl Shop {
    /// All links, the newest first.
    pub(crate) fn payment_links(&self) -> Result<Vec<PaymentLink>, StoreError> {
        let table = self.store().read()?.open_table(LINKS)?;
        let mut all = table
            .iter()?
            .map(|it| store::decode(it?.1.value(), NAME))
            .collect::<Result<Vec<PaymentLink>, _>>()?;
        all.sort_by_key(|it| std::cmp::Reverse(it.created_at));
        Ok(all)
    }

    pub(crate) async fn save_link(&self, link: PaymentLink) -> Result<(), StoreError> {
        self.store()
            .write(move |it| store::put(&mut it.open_table(LINKS)?, NAME, link.id.0, &link))
            .await
    }

    pub(crate) async fn remove_link(&self, id: InvoiceId) -> Result<(), StoreError> {
        let _guard = self.ledger().waiting.lock_id(id.0).await;
        self.store().write(move |it| Ok(it.open_table(LINKS)?.remove(id.0).map(drop)?)).await
    }

    pub(crate) fn payment_link(&self, id: InvoiceId) -> Result<Option<PaymentLink>, StoreError> {
        store::get(&self.store().read()?.open_table(LINKS)?, NAME, id.0)
    }

    fn invoices_of(&self, link: &PaymentLink) -> Result<Vec<Record>, StoreError> {
        link.invoices.iter().filter_map(|id| self.get(*id).transpose()).collect()
    }

    /// The invoice that a visitor gets instead of a new one. A paid invoice ranks first. Next is an
    /// ended one with money that awaits the merchant's decision or completes the link's price, and
    /// then an open one.
    pub(crate) fn invoice_of(&self, link: &PaymentLink) -> Result<Option<Record>, StoreError> {
        let all = self.invoices_of(link)?;
        let is_covered = balance(link.price, &all).is_none();
        let rank = |it: &Record| match self.summary(it).status {
            Status::Settled | Status::Processing => Some(2),
            Status::New => Some(0),
            Status::Expired | Status::Invalid => (it.unassigned_amount(self.now()).is_some()
                || is_covered && it.kept_amount() > Msat::ZERO)
                .then_some(1),
        };
        Ok(all.into_iter().filter(|it| rank(it).is_some()).max_by_key(rank))
    }

    /// The invoice for a visitor of a link; `None` if there is no such link.
    pub(crate) async fn open_link(&self, id: InvoiceId) -> Result<Option<InvoiceId>, CreateError> {
        if self.payment_link(id)?.is_none() {
            return Ok(None);
        }
        let _guard = self.ledger().waiting.lock_id(id.0).await;
        let Some(mut link) = self.payment_link(id)? else { return Ok(None) };
        if let Some(record) = self.invoice_of(&link)? {
            return Ok(Some(record.id));
        }
        let earlier = self.invoices_of(&link)?;
        let Some(price) = balance(link.price, &earlier) else {
            return Ok(earlier.first().map(|it| it.id));
        };
        let metadata = [("orderId", &link.order), ("itemDesc", &link.description)]
            .map(|(name, text)| (name.to_owned(), text.as_str().into()));
        let record = self
            .create(NewInvoice {
                metadata: metadata.into_iter().collect(),
                options: InvoiceOptions { payment_link: Some(id), ..InvoiceOptions::default() },
                ..NewInvoice::new(price)
            })
            .await?;
        let remembered = (1..)
            .zip(&earlier)
            .filter(|(at, it)| *at < MAX_INVOICES || it.total_received() > Msat::ZERO);
        link.invoices = [record.id].into_iter().chain(remembered.map(|it| it.1.id)).collect();
        let rest = record.id;
        let save = self.ledger().write(move |transaction, now| {
            for part in earlier.iter().filter(|it| it.kept_amount() > Msat::ZERO) {
                let current =
                    record::update(transaction, part.id, now, |it| it.assigned.rest = Some(rest))?;
                if current.is_none_or(|it| it.kept_amount() < part.kept_amount()) {
                    withdraw_rest(transaction, rest, now)?;
                }
            }
            store::put(&mut transaction.open_table(LINKS)?, NAME, link.id.0, &link)
        });
        save.await?;
        Ok(Some(rest))
    }
}

/// What is left of `price` after the partial payments that the merchant has accepted on `earlier`
/// invoices, each at its invoice's exchange rate. `None` if nothing is left.
fn balance(price: Price, earlier: &[Record]) -> Option<Price> {
    let worth = |it: &Record| {
        let asked = it.invoice.terms.amount;
        let share =
            Decimal::from(it.kept_amount().min(asked).get()).checked_div(asked.get().into())?;
        Some(share * it.price.amount())
    };
    let covered: Decimal = earlier.iter().filter_map(worth).sum();
    if covered.is_zero() {
        return Some(price);
    }
    Price::new((price.amount() - covered).round_dp(price.unit().decimals()), price.unit()).ok()
}
