//! Withdrawals (peg-outs), which turn the shop's sidechain coins into bitcoin.
//!
//! The shop locks coins in a request in the peg's contract. It can cancel until the operators accept the request and so
//! commit to paying it on bitcoin.
//!
//! ```text
//! signed ── in a block ─▶ open request ── operators ─▶ accepted ── in a bitcoin block ─▶ Sent
//!                              └── taken back ─▶ Failed
//! ```

use std::ops::RangeInclusive;

use alloy_primitives::{Address, U256};
use alloy_sol_types::SolCall as _;
use bitcoin::{BlockHash, Txid, constants::genesis_block, hashes::Hash as _};
use warpline_coin::{
    Block, ChainNodeError, Receipt,
    outbox::Call,
    peg::{State, cancelCall, requestsFromCall, withdrawCall},
};
use warpline_money::{Msat, Proof, TransferState, TransferStep};

use super::{CoinError, CoinWallet, ended, payment::Progress};
use crate::{
    PegRequest, Sources, Transfer, TransferId, intents,
    ledger::{Cause, Outgoing, journal::Kind, transfers},
};

/// Each search rescans this many bitcoin blocks, in case of a reorg.
const REREAD_BLOCKS: u32 = 6;
const TOO_LATE: &str = "the operators have accepted the request, and will pay it";

impl CoinWallet {
    /// The address of the peg's contract.
    pub const PEG: Address = warpline_coin::peg::PEG_ADDRESS;

    /// Checks that the chain's newest block names a block of the shop's bitcoin network. Otherwise, the operators
    /// would pay on another network.
    ///
    /// # Errors
    /// Fails if the chain or the network is another one, or if a node does not answer.
    pub async fn check_network(&self) -> Result<(), CoinError> {
        self.on_chain(|it| {
            let named = BlockHash::from_byte_array(it.node.newest()?.parent_beacon_block_root.0);
            for hash in [genesis_block(it.shop.config().network).block_hash(), named] {
                if !it.bitcoin()?.has_block(hash)? {
                    return Err(CoinError::OtherNetwork);
                }
            }
            Ok(())
        })
        .await
    }

    /// The withdrawals that the operators have not paid yet. One without a request waits for a block.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn withdrawals(&self) -> Result<Vec<(Transfer, Option<PegRequest>)>, CoinError> {
        let mut found = Vec::new();
        for transfer in transfers::active(&self.shop.store().read()?)? {
            let outgoing = Outgoing::of(self.shop.store(), &transfer)?;
            found.extend(
                outgoing.filter(|_| transfer.is_peg_out()).map(|it| (transfer, it.request)),
            );
        }
        Ok(found)
    }

    /// Asks the peg for `amount_sat` of an allowed [plan](crate::Cashier::plan_peg_out), and waits for the block.
    /// The operators take at most `max_fee_sat` from the amount.
    ///
    /// # Errors
    /// Fails if the plan does not allow the amount, if the chain has no peg on the shop's network, or if the node
    /// fails. [`withdrawals`](Self::withdrawals) shows whether the request can still leave.
    pub async fn withdraw(
        &self,
        id: TransferId,
        amount_sat: u64,
        max_fee_sat: u64,
    ) -> Result<(), CoinError> {
        self.check_network().await?;
        let _spending = self.spending.lock().await;
        self.on_chain(move |it| {
            it.node.require(Self::PEG)?;
            let [amount, max_fee] = [amount_sat, max_fee_sat].map(Msat::from_sat);
            let plan = it.shop.transfer(id)?.filter(|plan| {
                let is_allowed = matches!(plan.state, TransferState::Allowed { .. });
                is_allowed && plan.is_peg_out() && amount <= plan.amount
            });
            let plan = plan.ok_or(CoinError::WrongState("the withdrawal is not allowed"))?;
            let script = it.receiver(&plan)?.script_pubkey().into_bytes().into();
            let input = withdrawCall { script, maxFee: max_fee_sat }.abi_encode().into();
            let transfer = Transfer { amount, max_fee, ..plan };
            let sent = it.start(&transfer, Self::PEG, input, it.bitcoin_height()?)?;
            ended(it.wait(sent)?, sent)
        })
        .await?;
        self.poll_transfer(id).await.map(drop)
    }

    /// Takes back the request of a withdrawal, and waits until the shop has the coins again.
    pub(crate) async fn cancel_peg_out(
        &self,
        id: TransferId,
        cause: Cause,
    ) -> Result<(), CoinError> {
        let guard = self.shop.ledger().waiting.lock_id(id.0).await;
        self.on_chain(move |it| {
            let _guard = guard;
            it.advance(id, Cause::default())?;
            if let Some((_, outgoing)) = it.in_flight(id)? {
                let request = outgoing.request.ok_or(CoinError::Pending(outgoing.id()))?;
                if request.is_accepted {
                    return Err(CoinError::WrongState(TOO_LATE));
                }
                let input = cancelCall { id: U256::from(request.number) }.abi_encode();
                it.execute(Call::new(Self::PEG, U256::ZERO, input), &id.to_string())?;
                it.advance(id, cause)?;
                let request = it.in_flight(id)?.and_then(|(_, it)| it.request);
                if request.is_some_and(|it| !it.is_accepted) {
                    return Err(CoinError::WrongState("no final block has the cancellation yet"));
                }
            }
            // This books the fee of a cancellation that a killed command has sent.
            it.calls.poll().map_err(intents::cause::<CoinError>)?;
            match it.shop.transfer(id)?.is_some_and(|it| it.state.is_promised()) {
                true => Err(CoinError::WrongState(TOO_LATE)),
                false => Ok(()),
            }
        })
        .await
    }

    /// The request that a successful transaction has made; `None` while the node lacks its logs.
    pub(super) fn request_in(&self, receipt: &Receipt) -> Result<Option<PegRequest>, CoinError> {
        let Some(receipt) = self.node.whole_receipt(receipt)? else { return Ok(None) };
        let id = warpline_coin::peg::request_in(&receipt, Self::PEG);
        let id = id.ok_or(ChainNodeError::Format("eth_getTransactionReceipt"))?;
        Ok(Some(PegRequest { number: id.saturating_to(), is_accepted: false }))
    }

    /// Reads the state of a request, which was `known` before.
    pub(super) fn poll_peg_request(
        &self,
        transfer: &Transfer,
        known: PegRequest,
        block: &Block,
        progress: &mut Progress,
    ) -> Result<(), CoinError> {
        let outgoing = &mut progress.outgoing;
        // An acceptance is final, whatever a node that lags shows.
        let state = if known.is_accepted {
            State::Accepted
        } else {
            let call = requestsFromCall { id: U256::from(known.number), count: U256::from(1) };
            let request = self.node.view(Self::PEG, &call, block.hash)?.pop();
            request.ok_or(ChainNodeError::Format("eth_call"))?.state
        };
        outgoing.request = Some(PegRequest { is_accepted: state == State::Accepted, ..known });
        progress.bookings.push((Kind::Withdrawal, transfer.amount));
        if state == State::Cancelled {
            progress
                .fail(transfer, "The shop has taken the request back, and has its coins again.");
        } else if state == State::Accepted {
            // Only log the error, so that `is_accepted` is stored even while the bitcoin backend is
            // unreachable.
            if let Err(error) = self.poll_bitcoin_payment(transfer, progress) {
                tracing::warn!(%error, transfer = %transfer.id, "cannot see whether a withdrawal is paid");
            }
        }
        Ok(())
    }

    /// Ends a withdrawal when a bitcoin block has its payment, which shows the operators' fee.
    fn poll_bitcoin_payment(
        &self,
        transfer: &Transfer,
        progress: &mut Progress,
    ) -> Result<(), CoinError> {
        let (searched, height) = (progress.outgoing.searched, self.bitcoin_height()?);
        if height == searched {
            return Ok(());
        }
        let heights = searched.saturating_sub(REREAD_BLOCKS)..=height;
        if let Some((id, paid)) = self.find_payment(transfer, heights)? {
            let (order, at) = (progress.outgoing.order(), self.shop.now().time);
            let fee = transfer.amount.minus(paid);
            progress.bookings.push((Kind::WithdrawalFee, fee));
            progress.end =
                Some(TransferStep::Succeed { order, at, fee, proof: Proof::Bitcoin(id) });
        }
        progress.outgoing.searched = height;
        Ok(())
    }

    /// Finds a confirmed output that pays the withdrawal's address its amount, less at most
    /// `max_fee`.
    fn find_payment(
        &self,
        transfer: &Transfer,
        heights: RangeInclusive<u32>,
    ) -> Result<Option<(Txid, Msat)>, CoinError> {
        let to = self.receiver(transfer)?;
        let amounts = transfer.amount.minus(transfer.max_fee)..=transfer.amount;
        let script = to.script_pubkey();
        let paid = |outputs: &[bitcoin::TxOut]| {
            let outputs = outputs.iter().filter(|it| it.script_pubkey == script);
            outputs.map(|it| Msat::from_sat(it.value.to_sat())).find(|it| amounts.contains(it))
        };
        let in_blocks = |node: &crate::BitcoinNode| {
            for height in heights {
                for transaction in node.block_at(height)?.txdata {
                    if let Some(paid) = paid(&transaction.output) {
                        return Ok(Some((transaction.compute_txid(), paid)));
                    }
                }
            }
            Ok(None)
        };
        Ok(self.bitcoin()?.query(in_blocks, |server| {
            let mut confirmed = server.history(&to, 0)?.into_iter().filter(|it| it.block.is_some());
            Ok(confirmed.find_map(|it| Some((it.txid, paid(&it.outputs)?))))
        })?)
    }

    fn receiver(&self, transfer: &Transfer) -> Result<bitcoin::Address, CoinError> {
        let (TransferState::Allowed { to } | TransferState::Sending { to, .. }) = &transfer.state
        else {
            return Err(CoinError::WrongState("the withdrawal has no receiver"));
        };
        let to = to.parse::<bitcoin::Address<_>>();
        to.and_then(|it| it.require_network(self.shop.config().network))
            .map_err(|_| CoinError::OtherNetwork)
    }

    fn bitcoin(&self) -> Result<&Sources, CoinError> {
        self.bitcoin.as_ref().ok_or(CoinError::NoBitcoinSource)
    }

    fn bitcoin_height(&self) -> Result<u32, CoinError> {
        Ok(self.bitcoin()?.height()?)
    }
}
