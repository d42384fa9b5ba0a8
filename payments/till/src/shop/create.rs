//! Makes an invoice, with each way to pay that the shop can offer now.

use std::time::Duration;

use warpline_money::{Invoice, Msat, Terms};

use super::{
    CreateError, Inner, MIN_OUTPUT, NewInvoice, Shop,
    settings::{NEXT_ACCOUNT, next_address, set_setting, setting},
};
use crate::{
    InvoiceId, Record, coins,
    once::{self, Seen},
    record::{self, Now},
    remittances,
};

/// The account before belongs to the shop itself.
const FIRST_ACCOUNT: u32 = 1;
/// How long a new invoice waits for the Lightning node. The payer's page asks again.
const PATIENCE: Duration = Duration::from_millis(15);

impl Shop {
    /// Makes an invoice. It does not wait for a Lightning node that hangs.
    ///
    /// # Errors
    /// Fails if the price cannot be converted or paid, or if the database fails.
    pub async fn create(&self, new: NewInvoice) -> Result<Record, CreateError> {
        let Inner { config, lightning, .. } = &*self.inner;
        let Now { time, tip } = self.now();
        let (amount, rate) = match &new.quote {
            Some(quote) => {
                (quote.remittance.split.paid(), quote.rate.as_ref().map(|market| market.rate))
            }
            None => self.amount(new.price).await?,
        };
        let valid_for_s = new.valid_for_s.unwrap_or(config.valid_for_s);
        let mut terms = Terms::new(amount, time, valid_for_s);
        if new.quote.is_some() {
            // The receiver gets all of it.
            terms.max_shortfall = Msat::ZERO;
        }
        let mut record = Record::new(new.price, rate, Invoice::new(terms), tip);
        (record.metadata, record.redirect_url) = (new.metadata, new.redirect_url);
        (record.description_hash, record.is_public) = (new.description_hash, new.is_public);
        record.remittance = new.quote.map(|quote| quote.remittance);
        let min_bitcoin = if lightning.is_some() { config.min_bitcoin } else { MIN_OUTPUT };
        let has_network = self.sees_bitcoin();
        let payout = config.payout.clone().filter(|_| amount >= min_bitcoin && has_network);
        let takes_bitcoin = !new.is_public && record.has_bitcoin_price();
        let payout = payout.filter(|_| takes_bitcoin);
        let coins = config.coins.clone().filter(|_| takes_bitcoin);
        record.offers = self.offers(&record).await?;
        if payout.is_none() && lightning.is_none() && coins.is_none() && record.offers.is_empty() {
            let sees_issued = config.issued.iter().any(|money| self.issued_looks().is_good(money));
            let no_rate = sees_issued.then(|| "it has no rate for this currency".to_owned());
            let problem = self.issued_looks().problem().or(no_rate);
            let no_network = problem.map_or(CreateError::NoNetwork, CreateError::Issued);
            return Err(match () {
                () if !record.has_bitcoin_price() => no_network,
                () if new.is_public => CreateError::NoLightning,
                () if amount < min_bitcoin => CreateError::TooSmall(amount),
                () => no_network,
            });
        }
        match self.request(&record, amount, PATIENCE).await {
            Ok(request) => record.requests.extend(request),
            Err(error) => tracing::debug!(%error, "the payer's page will ask again"),
        }
        let created = self.inner.store.write(move |transaction| {
            if let Some(once) = new.once {
                match once::remember(transaction, once, record.id.0, time)? {
                    Seen::New => {}
                    Seen::Repeated(first) => return record::get_in(transaction, InvoiceId(first)),
                    Seen::Reused => return Ok(None),
                }
            }
            if let Some(remittance) = &record.remittance
                && !remittances::take(transaction, remittance.key, record.id)?
            {
                return Ok(None);
            }
            if let Some(payout) = payout {
                let address = payout.address(next_address(transaction)?);
                record.address = Some(address.into_unchecked());
            }
            if let Some(coins) = coins {
                let index: u32 = setting(transaction, NEXT_ACCOUNT)?.unwrap_or(FIRST_ACCOUNT);
                set_setting(transaction, NEXT_ACCOUNT, &(index + 1))?;
                record.account = Some(coins::Account::new(&coins, index));
                coins::watch_account(transaction, &record)?;
            }
            record::insert(transaction, &record)?;
            Ok(Some(record))
        });
        let record = created.await?.ok_or(CreateError::Reused)?;
        self.deliver_soon();
        Ok(record)
    }
}
