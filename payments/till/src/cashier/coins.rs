//! Routes outgoing transfers of [coins](crate::options::Method::Coins) to the [`CoinWallet`].

use alloy_primitives::Address;
use tokio::time::sleep;
use warpline_money::{Msat, TransferState, TransferStep};

use super::{Cashier, CashierError, POLL_INTERVAL};
use crate::{
    CoinError, CoinWallet, Transfer, TransferKind,
    destination::destination,
    ledger::{Cause, Outgoing},
    store::StoreError,
};

impl Cashier {
    /// Lets the cashier pay accounts of a chain with `coins`, and follow withdrawals through its peg.
    #[must_use]
    pub fn with_coins(self, coins: CoinWallet) -> Self {
        Self { coins: Some(coins), ..self }
    }

    /// Follows the calls of the shop's account for which no command waits, such as those of a killed one.
    pub(super) async fn tend_coins(&self) {
        let Some(coins) = &self.coins else { return };
        loop {
            // The outbox reports a failure that lasts as a concern.
            if let Err(error) = coins.poll_calls().await {
                tracing::debug!(%error, "transactions wait");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The amount of a payment with coins, and a fee that suffices; `None` if `to` needs another wallet.
    pub(super) async fn quote_coins(
        &self,
        to: &str,
        amount: Option<Msat>,
    ) -> Result<Option<(Msat, Msat)>, CashierError> {
        let refuse = |problem: &str| CashierError::Destination(problem.to_owned());
        let Some(coins) = &self.coins else { return Ok(None) };
        let Ok(account) = destination(to, true).parse::<Address>() else {
            return match self.wallet {
                Some(_) => Ok(None),
                None => Err(refuse(
                    "the shop has no Lightning node, and pays only accounts of its chain: `0x` and 40 digits. \
                     `till withdraw` takes its coins to bitcoin",
                )),
            };
        };
        let amount = amount.ok_or_else(|| refuse("Say how much to send."))?;
        Ok(Some((amount, coins.quote(account, amount).await.map_err(to_cashier_error)?)))
    }

    /// Takes the next step of a transfer. Returns `false` if it is no transfer of coins.
    pub(super) async fn handle_coins(&self, transfer: &Transfer) -> Result<bool, StoreError> {
        let id = transfer.id;
        // A transfer with a signed transaction must never reach the Lightning wallet, even if the
        // chain was removed from the settings.
        if Outgoing::of(self.shop.store(), transfer)?.is_some() {
            let delay = match &self.coins {
                Some(coins) => coins.poll_transfer(id).await,
                None => Err(CoinError::WrongState("till.toml names no chain with coins")),
            };
            let delay = delay
                .inspect_err(|error| tracing::warn!(%error, transfer = %id, "a payment waits"));
            sleep(delay.unwrap_or(POLL_INTERVAL)).await;
            return Ok(true);
        }
        let (Some(coins), TransferKind::Payment, TransferState::Allowed { to }) =
            (&self.coins, transfer.kind, &transfer.state)
        else {
            return Ok(false);
        };
        let Ok(to) = to.parse() else { return Ok(false) };
        if let Err(error) = coins.pay(transfer.clone(), to).await {
            // `Refuse` does not apply to `Sending`, so it cannot fail a transfer whose transaction
            // is signed.
            self.change(id, TransferStep::Refuse { problem: error.to_string() }).await?;
        }
        Ok(true)
    }

    /// Cancels a transfer that has a signed transaction. That works only for a peg-out, whose
    /// request can be cancelled in the peg's contract.
    pub(super) async fn cancel_coins(
        &self,
        transfer: &Transfer,
        cause: Cause,
    ) -> Result<Transfer, CashierError> {
        let coins = self.coins.as_ref().filter(|_| transfer.is_peg_out());
        let coins = coins
            .ok_or(CashierError::WrongState("the transaction is signed, and could still arrive"))?;
        coins.cancel_peg_out(transfer.id, cause).await.map_err(to_cashier_error)?;
        self.step_result(transfer.id, self.shop.transfer(transfer.id)?)
    }
}

fn to_cashier_error(error: CoinError) -> CashierError {
    match error {
        CoinError::Store(error) => CashierError::Store(error),
        CoinError::WrongState(state) => CashierError::WrongState(state),
        error => CashierError::Destination(error.to_string()),
    }
}
