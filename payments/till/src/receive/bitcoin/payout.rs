//! The merchant's own wallet, to which bitcoin payments go. The shop knows only its public key, so
//! a thief of the shop cannot spend from it.

mod descriptors;
mod exports;
mod keys;
#[cfg(test)]
mod tests;

use std::{fmt, str::FromStr as _};

use bitcoin::{Address, Network, ScriptBuf};
use miniscript::{DescriptorPublicKey, ForEachKey as _};

use self::exports::Export;

type Descriptor = miniscript::Descriptor<DescriptorPublicKey>;

/// The wallet to which bitcoin payments go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payout {
    descriptor: Descriptor,
    network: Network,
}

/// A text is not the public key of a wallet. No error quotes the text, because it can be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PayoutError {
    /// The text contains a private key, or looks like a seed phrase.
    #[error(
        "this is a private key or a seed phrase: anybody who has it can spend your money. Export the \
         *public* key (xpub or zpub) from your wallet"
    )]
    Private,
    /// The text is an address.
    #[error(
        "this is a single address: the shop needs a new one for each payer. Export the public key \
         (xpub or zpub) from your wallet"
    )]
    SingleAddress,
    /// The text is no usable public key, output descriptor or export, for this reason.
    #[error("expected a public key (xpub or zpub), an output descriptor or a wallet's export: {0}")]
    Format(String),
    /// The key belongs to another network.
    #[error("the key belongs to {}, but the shop uses {network}", if *network == Network::Bitcoin {
        "a test network"
    } else {
        "the main network"
    })]
    Network {
        /// The network of the shop.
        network: Network,
    },
    /// The descriptor has only one address.
    #[error("the descriptor must end with /*, so that each payer gets an address")]
    NoWildcard,
}

fn format_error(cause: impl Into<String>) -> PayoutError {
    PayoutError::Format(cause.into())
}

impl Payout {
    /// Reads an extended public key, output descriptors (BIP 380), or the content of a file that a wallet has
    /// exported. `docs/shop/wallets.md` lists the formats.
    ///
    /// An `xpub` alone means native SegWit addresses (`bc1q…`), starting with the first receive address.
    ///
    /// # Errors
    /// Fails if the text is something else, contains a secret, or belongs to another network.
    pub fn parse(text: &str, network: Network) -> Result<Self, PayoutError> {
        // These marks are invisible, and come along with copied text.
        let text = text.replace(['\u{feff}', '\u{200b}', '\u{200e}', '\u{200f}', '\u{ad}'], "");
        let text = text.trim();
        if keys::has_secret(text) {
            return Err(PayoutError::Private);
        }
        if address(text).is_some() {
            return Err(PayoutError::SingleAddress);
        }
        let Export { descriptor, first } = exports::read(text)?;
        let is_on_network = |key: &DescriptorPublicKey| match key {
            DescriptorPublicKey::XPub(key) => key.xkey.network == network.into(),
            _ => true,
        };
        if !descriptor.for_each_key(is_on_network) {
            return Err(PayoutError::Network { network });
        }
        let payout = Self { descriptor, network };
        let derived =
            payout.derive(0).ok_or_else(|| format_error("the descriptor has no addresses"))?;
        if first.is_some_and(|first| address(&first) != Some(derived.script_pubkey())) {
            return Err(format_error("the first address in the file does not belong to its keys"));
        }
        Ok(payout)
    }

    /// The address with this BIP 32 index, which is below 2^31.
    pub fn address(&self, index: u32) -> Address {
        self.derive(index).expect("`parse` has derived an address")
    }

    fn derive(&self, index: u32) -> Option<Address> {
        let derived = self.descriptor.at_derivation_index(index & !(1 << 31)).ok()?;
        derived.address(self.network).ok()
    }

    /// The script of an address, by which a transaction is recognised.
    pub fn script(&self, index: u32) -> ScriptBuf {
        self.address(index).script_pubkey()
    }
}

/// Writes the output descriptor with its checksum.
impl fmt::Display for Payout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.descriptor.fmt(f)
    }
}

/// The script of an address of any network.
fn address(text: &str) -> Option<ScriptBuf> {
    // Decoding takes quadratic time, and no address is longer than 90 characters (BIP 173).
    let text = Some(text).filter(|it| it.len() <= 90)?;
    Some(Address::from_str(text).ok()?.assume_checked().script_pubkey())
}
