//! Bitcoin for a Warpline chain, held by several operators.
//!
//! On the chain, a coin stands for bitcoin that the operators hold in the [`Treasury`]:
//!
//! 1. A user pays to an address that names an account on the chain. This makes a [`PegIn`].
//! 2. The operators spend the peg-in and the treasury together, in a [`Sweep`]. Its second output
//!    names an [`Anchor`], so the chain's history is on Bitcoin.
//! 3. The chain credits the account. [`Peg::settle`] computes the credits from the sweep alone, so all
//!    nodes agree.
//! 4. The user gives the coin back on the chain, and a later sweep pays a [`PegOut`] to any bitcoin
//!    address.
//!
//! A [`Handover`] moves the treasury to other operators.
//!
//! This crate has no network, clock or disk, and depends on no other Warpline crate. It builds the
//! transactions, and [`Policy`] has the rules by which an operator decides whether to sign.
//!
//! Each sweep spends the treasury output of the previous one. So Bitcoin confirms only one sweep
//! with a given number, and pays each peg-out once (`docs/design/peg.md#the-treasury`).
//!
//! | Modules | Content |
//! |---|---|
//! | `version` | the [`Rules`] of each version of a peg |
//! | `custody`, `signing` | taproot scripts, sighashes and witnesses |
//! | `sweep`, `handover`, `exit` | the transactions |
//! | `credits` | the credits of a confirmed sweep |
//! | `rules`, `policy`, `queue` | a signer's validation and fee limits |
//! | `plan`, `acceptance` | a proposer's selection of peg-ins, peg-outs and fee rate |
//!
//! # Who can take or freeze the money
//!
//! - **The operators.** In a peg of 3 out of 5, any three of them together can take all bitcoin in the
//!   treasury, and any three can refuse to pay. They cannot do it unseen: their signatures are on
//!   Bitcoin. Two of them can do neither. In a peg of 8 out of 11, eight can take the bitcoin, and four
//!   can refuse to pay.
//! - **The emergency keys.** They can take all bitcoin, but only if no sweep was made for 90 days.
//! - **The owner of a peg-in** can take it back after two weeks, if no sweep has taken it in. The owner
//!   needs only the key and a bitcoin node.
//! - No other key can do either. But a user whose peg-in is in the treasury has no way out without the
//!   operators or the emergency keys.
//!
//! # Example
//!
//! ```
//! use bitcoin::{
//!     Amount, FeeRate, Network, OutPoint, Transaction,
//!     key::{Keypair, Secp256k1},
//! };
//! use warpline_peg::{Anchor, Group, Peg, PegIn, PegOut, Sweep, Terms, Treasury, Unsigned, Version};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let secp = Secp256k1::new();
//! let key = |byte| Keypair::from_seckey_slice(&secp, &[byte; 32]).unwrap();
//! let public = |byte| key(byte).x_only_public_key().0;
//!
//! // Two of three operators must sign.
//! let operators = Group::new(2, vec![public(1), public(2), public(3)])?;
//! let emergency_keys = Group::new(1, vec![public(4)])?;
//! let peg = Peg::new(operators, emergency_keys, Network::Regtest, Version::NEWEST.rules());
//! let sign = |mut sweep: Unsigned| -> Result<Transaction, Box<dyn std::error::Error>> {
//!     sweep.add(public(1), sweep.sign(&key(1)))?;
//!     sweep.add(public(3), sweep.sign(&key(3)))?;
//!     Ok(sweep.complete()?)
//! };
//!
//! // The operators have paid the first treasury, and a user pays to the address for an account.
//! let paid_by_operators = OutPoint::new("11".repeat(32).parse()?, 0);
//! let treasury = Treasury::first(paid_by_operators, Amount::from_sat(100_000));
//! let terms = Terms { recipient: [7; 20], owner: public(5) };
//! println!("pay to {}", peg.address(&terms));
//! let paid_by_user = OutPoint::new("22".repeat(32).parse()?, 0);
//!
//! // The first sweep takes the payment in. The operators sign what `Policy::judge` returns.
//! let sweep = Sweep {
//!     treasury,
//!     peg_ins: vec![PegIn { outpoint: paid_by_user, value: Amount::from_sat(500_000), terms }],
//!     peg_outs: vec![],
//!     anchor: Anchor { block: 1_000, hash: [1; 32] },
//!     fee_rate: FeeRate::from_sat_per_vb_u32(2),
//! };
//! let unsigned = sweep.build(&peg)?;
//! let transaction = sign(unsigned.clone())?;
//!
//! // When the transaction has enough confirmations, the chain credits the account.
//! let settled = peg.settle(&treasury, &transaction, unsigned.spent())?;
//! assert_eq!(settled.credits[0].recipient, [7; 20]);
//! assert!(settled.credits[0].amount > Amount::from_sat(499_000));
//!
//! // The user has given 0.003 bitcoin back on the chain. The next sweep pays them to a bitcoin address.
//! let address = peg.address(&Terms { recipient: [8; 20], ..terms });
//! let sweep = Sweep {
//!     treasury: settled.treasury,
//!     peg_ins: vec![],
//!     peg_outs: vec![PegOut {
//!         script: address.script_pubkey(),
//!         amount: Amount::from_sat(300_000),
//!         max_fee: Amount::from_sat(2_000),
//!     }],
//!     anchor: Anchor { block: 2_000, hash: [2; 32] },
//!     fee_rate: FeeRate::from_sat_per_vb_u32(2),
//! };
//! let transaction = sign(sweep.build(&peg)?)?;
//! assert_eq!(transaction.output[2].script_pubkey, address.script_pubkey());
//! assert!(transaction.output[2].value > Amount::from_sat(299_000));
//! # Ok(())
//! # }
//! ```

mod acceptance;
mod credits;
mod custody;
mod exit;
mod handover;
mod plan;
mod policy;
mod queue;
mod rules;
mod serde_hex;
mod signing;
mod sweep;
mod version;

pub use acceptance::{MAX_ACCEPTED, Selection};
pub use credits::{Credit, NotASweep, Settlement};
pub use custody::{EMERGENCY_BLOCKS, Group, GroupError, Peg, RECLAIM_BLOCKS, Terms};
pub use exit::Signers;
pub use handover::{FORMER_BLOCKS, Handover, HandoverProof};
pub use policy::{ANCHOR_BLOCKS, Policy, URGENT_BLOCKS, Unconfirmed};
pub use rules::{Coin, Facts, Limits, MAX_PEG_OUTS, Refusal};
pub use signing::{SignatureError, Unsigned};
pub use sweep::{Anchor, BuildError, PegIn, PegOut, Sweep, Treasury};
pub use version::{Rules, UnknownVersion, Version};
