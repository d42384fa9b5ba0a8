//! Payment channels on a Warpline chain, for programs that pay for each request.
//!
//! ```text
//! payer ── deposit, once ──▶ channel on the chain
//! payer ── request with a voucher over the new total ──▶ gate ──▶ service
//!                                                         └── claims many channels at once ──▶ chain
//! ```
//!
//! A [voucher](abi::Voucher) is a signature over the total that the payer owes. The paywall checks it without asking
//! the chain, and answers when its charge is on the disk. [`Vouchers`] does that for a shop's
//! [gate](warpline_till::gate). The messages and contracts are those of x402 (scheme `batch-settlement`), so its
//! clients work unchanged. A shop with a budget for its payers' gas also takes the scheme `exact`, and stablecoins.
//!
//! A payer who leaves must wait before the deposit comes back. In this time, [`Claims`] take what is owed.
//! They are signed in advance, so another machine without the seller's key can send them.

pub mod abi;
mod chain;
mod channel;
mod claims;
mod exact;
mod margin;
mod message;
mod offers;
mod parties;
mod signers;
mod vouchers;

pub use chain::is_claim;
pub use chain::{Chain, ChainError};
pub use claims::{Claims, ClaimsError};
pub use vouchers::{Claimed, Vouchers, VouchersConfig, VouchersError};
