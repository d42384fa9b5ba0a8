//! A customer says where a refund should go.

use redb::WriteTransaction;
use serde_json::{Map, Value};
use warpline_money::{TransferState, TransferStep};

use crate::{
    Background, RefundKey, Shop, Transfer,
    destination::{self, Destination, Payable, UNREADABLE},
    ledger::{
        TransferOptions,
        transfers::{get_in, put, step},
    },
    options::Method,
    store::StoreError,
};

/// The most destinations that a receiver can name for a refund. Each of them adds to the audit log, which
/// keeps everything.
const MAX_ATTEMPTS: u32 = 50;

impl Shop {
    /// Records where the customer wants a refund, and what else the customer has written. The cashier
    /// pays it. Returns `false` if the refund was taken already, or if it cannot go to `to`.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn take_refund(
        &self,
        key: RefundKey,
        to: &str,
        receiver: Map<String, Value>,
    ) -> Result<bool, StoreError> {
        let Some(Transfer { id, .. }) = self.refund(key)? else { return Ok(false) };
        let (text, has_lightning, now) = (to.to_owned(), self.has_lightning(), self.now().time);
        let payable = Payable {
            network: self.config().network,
            // A cashier can have a wallet although the shop receives nothing by Lightning.
            has_lightning: has_lightning || self.quotes().probe.get().is_some(),
            has_accounts: self.config().coins.is_some(),
        };
        let named = move |transaction: &WriteTransaction| {
            let Some(transfer) = get_in(transaction, id)? else { return Ok(false) };
            let options = TransferOptions::of(transaction, id)?;
            let (to, problem) = match choose(&text, has_lightning, payable, &options) {
                Ok(to) => (to, None),
                Err(problem) => (UNREADABLE.to_owned(), Some(problem)),
            };
            let length = to.len() + Value::from(receiver.clone()).to_string().len();
            let is_open = matches!(transfer.state, TransferState::Open { .. });
            if !is_open || to.is_empty() || length > destination::MAX_LENGTH {
                return Ok(false);
            }
            let attempts = transfer.background.attempts + 1;
            let background = Background { receiver, attempts, ..transfer.background };
            put(transaction, &Transfer { background, ..transfer })?;
            if attempts > MAX_ATTEMPTS {
                step(transaction, id, now, TransferStep::Cancel { at: now })?;
                return Ok(false);
            }
            let is_named = step(transaction, id, now, TransferStep::Name { to })?.is_some();
            let Some(problem) = problem else { return Ok(is_named) };
            // The refund is open again, and its page shows the reason.
            step(transaction, id, now, TransferStep::Refuse { problem })?;
            Ok(false)
        };
        let is_named = self.store().write(named).await?;
        self.transfer_changed(id);
        Ok(is_named)
    }
}

/// The receiver in a customer's `text`, or a sentence that says why the refund cannot go there.
/// The customer has seen the amount of the refund, so that of a link does not count.
fn choose(
    text: &str,
    has_lightning: bool,
    payable: Payable,
    options: &TransferOptions,
) -> Result<String, String> {
    let by_lightning = has_lightning && options.allows(Method::Lightning);
    let destination = Destination::read(text, by_lightning).map_err(|it| it.to_string())?;
    if !destination.to.is_empty() {
        payable.check(text, &destination.to)?;
    }
    if options.allows(destination.method()) {
        return Ok(destination.to);
    }
    let ways = options.methods.iter().map(|method| match method {
        Method::Bitcoin => "a bitcoin address",
        Method::Lightning => "a Lightning wallet",
        Method::Coins | Method::Issued(_) => "an account on the chain",
    });
    Err(format!("This refund can go only to {}.", ways.collect::<Vec<_>>().join(" or ")))
}
