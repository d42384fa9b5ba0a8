//! Signed claims, which anybody can send to the chain.
//!
//! The seller writes them to a file again and again. A watcher on another machine reads the file, and
//! claims if a payer wants to withdraw while the seller does not run. It needs coins for the fee, but
//! not the seller's key.

use std::{collections::BTreeSet, fs, io, num::NonZeroU32, path::Path};

use alloy_primitives::Bytes;
use alloy_sol_types::{SolCall as _, SolStruct as _};
use serde::{Deserialize, Serialize};
use warpline_coin::Receipt;
use warpline_contracts::SAT_ADDRESS;
use warpline_format::Newer;
use warpline_limits::FileLimit;
use warpline_primitives::Key;

use crate::{
    Chain, ChainError,
    abi::{
        Channels::{claimWithSignatureCall, multicallCall, settleCall},
        ClaimBatch, ClaimEntry, ClaimedVoucher, VoucherClaim, domain,
    },
    chain::{MAX_CHANNELS, OnChain},
    channel::Channel,
};

/// The format version of the file. A file without the member `version` has version 1.
const VERSION: u32 = 1;

/// The claims of a seller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The chain on which they are valid.
    chain_id: u64,
    /// Encoded calls of `claimWithSignature`, each for up to 100 channels.
    calls: Vec<Bytes>,
}

/// A file with claims cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClaimsError {
    /// The file cannot be read. For a newer format, the error contains a [`Newer`].
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file has another format.
    #[error("the file contains no claims: {0}")]
    Format(#[from] serde_json::Error),
    /// A claim is damaged.
    #[error("the file contains a damaged claim: {0}")]
    Damaged(#[from] alloy_sol_types::Error),
    /// The claims belong to another chain.
    #[error("the claims are for the chain {expected}, but the node has the chain {found}")]
    OtherChain {
        /// The chain of the claims.
        expected: u64,
        /// The chain of the node.
        found: u64,
    },
    /// The chain refuses the claims.
    #[error(transparent)]
    Chain(#[from] ChainError),
}

impl Claims {
    /// Signs claims for all that the payers of `channels` owe.
    pub(crate) fn sign(channels: &[Channel], chain_id: u64, key: &Key) -> Self {
        let batches = channels.chunks(MAX_CHANNELS);
        Self { chain_id, calls: batches.map(|batch| sign(batch, chain_id, key)).collect() }
    }

    /// Checks the version of the file at `path`.
    ///
    /// # Errors
    /// Fails only if a newer program has written the file. [`read`](Self::read) reports a file that
    /// is missing or damaged.
    pub fn check_version(path: &Path) -> Result<(), Newer> {
        let found = FileLimit::LIST.read_text(path).ok().and_then(|file| version(&file).ok());
        Newer::check(path, found.unwrap_or(1), VERSION)
    }

    /// Reads the claims in a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, has a newer format, or contains something else.
    pub fn read(path: &Path) -> Result<Self, ClaimsError> {
        let file = FileLimit::LIST.read_text(path)?;
        Newer::check(path, version(&file)?, VERSION).map_err(io::Error::other)?;
        Ok(serde_json::from_str(&file)?)
    }

    /// Replaces the file at `path`.
    ///
    /// # Errors
    /// Fails if the file cannot be written, or has a newer format.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        Self::check_version(path).map_err(io::Error::other)?;
        let mut file = serde_json::to_value(self)?;
        file["version"] = VERSION.into();
        let new = path.with_extension("new");
        fs::write(&new, file.to_string())?;
        fs::rename(new, path)
    }

    /// Claims everything, and sends it to the seller. Returns the transactions. Channels whose vouchers
    /// were claimed already do no harm.
    ///
    /// # Errors
    /// Fails if the chain refuses a claim, or the node does not answer.
    pub fn send(&self, chain: &Chain) -> Result<Vec<Receipt>, ClaimsError> {
        self.send_if(chain, |owed, _| owed > 0)
    }

    /// Claims from the payers who want to withdraw, together with the channels in the same call.
    ///
    /// # Errors
    /// The errors of [`send`](Self::send).
    pub fn send_before_withdrawals(&self, chain: &Chain) -> Result<Vec<Receipt>, ClaimsError> {
        self.send_if(chain, |owed, leaving| owed > 0 && leaving > 0)
    }

    /// Sends the calls in which `is_due` is true for a channel: for what it owes, and for what its payer
    /// wants to withdraw.
    fn send_if(
        &self,
        chain: &Chain,
        is_due: impl Fn(u128, u128) -> bool,
    ) -> Result<Vec<Receipt>, ClaimsError> {
        if self.chain_id != chain.id() {
            return Err(ClaimsError::OtherChain { expected: self.chain_id, found: chain.id() });
        }
        let mut receipts = Vec::new();
        for encoded in &self.calls {
            let call = claimWithSignatureCall::abi_decode(encoded)?;
            let rows = &call.voucherClaims;
            let ids: Vec<_> = rows.iter().map(|row| row.voucher.channel.id(chain.id())).collect();
            let owed = |row: &VoucherClaim, state: &OnChain| {
                row.totalClaimed.min(state.balance).saturating_sub(state.claimed)
            };
            let states = chain.look(&ids)?;
            let mut states = rows.iter().zip(&states);
            if !states.any(|(row, state)| is_due(owed(row, state), state.leaving)) {
                continue;
            }
            let accounts =
                rows.iter().map(|it| (it.voucher.channel.receiver, it.voucher.channel.token));
            let (bitcoin, issued): (BTreeSet<_>, _) =
                accounts.partition(|(_, token)| *token == SAT_ADDRESS);
            let settles = bitcoin
                .into_iter()
                .map(|(receiver, token)| settleCall { receiver, token }.abi_encode().into());
            receipts.push(chain.send(&multicallCall {
                data: [encoded.clone()].into_iter().chain(settles).collect(),
            })?);
            // An issuer can stop this transfer. The claim must stand then, because the payers could withdraw.
            for (receiver, token) in issued {
                match chain.settle(receiver, token) {
                    Ok(receipt) => receipts.extend(receipt),
                    Err(error) => {
                        tracing::warn!(%error, %token, "claimed tokens stay in the contract for now")
                    }
                }
            }
        }
        Ok(receipts)
    }
}

fn version(file: &str) -> serde_json::Result<u32> {
    #[derive(Deserialize)]
    struct Versioned {
        version: Option<NonZeroU32>,
    }
    Ok(serde_json::from_str::<Versioned>(file)?.version.map_or(1, NonZeroU32::get))
}

fn sign(channels: &[Channel], chain_id: u64, key: &Key) -> Bytes {
    let entry = |channel: &Channel| ClaimEntry {
        channelId: channel.config.id(chain_id),
        maxClaimableAmount: channel.signed,
        totalClaimed: channel.charged,
    };
    let batch = ClaimBatch { claims: channels.iter().map(entry).collect() };
    let signature = key.sign_hash(batch.eip712_signing_hash(&domain(chain_id)));
    let call = claimWithSignatureCall {
        voucherClaims: channels.iter().map(row).collect(),
        authorizerSignature: Bytes::copy_from_slice(&signature.as_bytes()),
    };
    call.abi_encode().into()
}

pub(crate) fn row(channel: &Channel) -> VoucherClaim {
    VoucherClaim {
        voucher: ClaimedVoucher {
            channel: channel.config.clone(),
            maxClaimableAmount: channel.signed,
        },
        signature: channel.signature.clone(),
        totalClaimed: channel.charged,
    }
}
