//! The files of a shop.
//!
//! ```text
//! till.toml   the settings, for people
//! peg.toml    the description of the sidechain whose coins count as bitcoin
//! words       the secret of the Lightning node: 12 words
//! till.redb   invoices, payments and channels
//! api.json    how other commands reach the running shop
//! claims.json the newest payment-channel vouchers, which a watchtower can redeem
//! send-*.json an unfinished or recent payment of `till send` or `till refund`
//! ```

mod chain;
mod lightning;
mod mail;
pub(crate) mod migrate;
mod public_url;
mod rates;
mod sources;
pub(crate) mod wallet;

use std::{
    collections::HashSet,
    fs,
    io::ErrorKind,
    net::SocketAddr,
    num::NonZeroU32,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use axum::http::{HeaderMap, header::AUTHORIZATION};
use bitcoin::{
    Network,
    hashes::{Hash as _, sha256},
};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use warpline_bank::{BankAccount, PostalAddress};
use warpline_input::UserPath;
use warpline_limits::FileLimit;
use warpline_money::{Currency, Margin, Price, Unit};
use warpline_till::{Partner, RemittanceConfig};

pub(crate) use self::{
    chain::{ChainSettings, read_peg},
    lightning::{LightningSettings, provider},
    public_url::public_url,
    rates::SourceSettings,
    sources::{NodeSettings, OneOrMany, Server},
};
use crate::folder::{API_FILE, API_VERSION, SETTINGS_FILE, check_versions};

/// The settings of a shop.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    /// The shop's folder, where each relative path starts.
    #[serde(skip)]
    pub(crate) directory: PathBuf,
    /// The version of the format. Only [`migrate`] deals with a file without it.
    pub(crate) version: Option<NonZeroU32>,
    pub(crate) name: String,
    /// The currency of the point of sale.
    pub(crate) currency: String,
    pub(crate) network: Network,
    /// The merchant's watch-only wallet, as an xpub or an output descriptor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) payout: Option<String>,
    /// Where payers find the pages, for example `https://pay.example.org`.
    pub(crate) public_url: String,
    pub(crate) pages: SocketAddr,
    pub(crate) api: SocketAddr,
    /// Whether webhooks may go to private network addresses.
    #[serde(default)]
    pub(crate) private_webhooks: bool,
    /// The file with the string of Nostr Wallet Connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lightning_wallet: Option<String>,
    /// The Esplora servers to use if there is no `node`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) esplora: Option<OneOrMany>,
    /// Electrum servers for the same purpose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) electrum: Option<OneOrMany>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<NodeSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lightning: Option<LightningSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) chain: Option<ChainSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<PolicySettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remittance: Option<RemittanceSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mail: Option<mail::MailSettings>,
    /// Sources for the price of bitcoin, instead of the public ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) rates: Vec<SourceSettings>,
}

/// The fees and the payout partners for remittances.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RemittanceSettings {
    /// The shop's fee, in percent of what the customer pays.
    fee: f64,
    /// The difference between the market's rate and the customer's, in percent.
    spread: f64,
    /// The partners that pay to bank accounts, one for each currency.
    #[serde(default)]
    partner: Vec<PartnerSettings>,
}

/// A licensed partner that pays to bank accounts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartnerSettings {
    name: String,
    currency: Currency,
    /// What the partner takes from each payout, in its currency.
    #[serde(default)]
    fee: f64,
    /// The account from which the partner pays.
    account: String,
    #[serde(default)]
    bic: Option<String>,
    /// The largest payout, in the partner's currency.
    #[serde(default)]
    max: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    address: Option<AddressSettings>,
}

/// The postal address of a partner.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AddressSettings {
    street: String,
    building: String,
    postcode: String,
    town: String,
    country: String,
}

impl RemittanceSettings {
    pub(crate) fn read(&self) -> anyhow::Result<RemittanceConfig> {
        let margin = Margin::new(self.fee.try_into()?, self.spread.try_into()?);
        let context = || format!("{SETTINGS_FILE}: [remittance]");
        let partner = |it: &PartnerSettings| {
            let account = BankAccount::new(&it.name, &it.account, it.bic.as_deref());
            let AddressSettings { street, building, postcode, town, country } =
                it.address.clone().unwrap_or_default();
            let address = PostalAddress::from_parts(&street, &building, &postcode, &town, &country);
            let address = address.with_context(context)?;
            let mut account = account.with_context(context)?;
            if let Some(address) = address {
                account = account.with_address(address);
            }
            ensure!(it.fee >= 0.0, "{}: a fee cannot be negative", context());
            let fee = it.fee.try_into()?;
            let max = it.max.map(Decimal::try_from).transpose()?;
            let max = max.map(|max| Price::new(max, Unit::Currency(it.currency)));
            let max = max.transpose().with_context(context)?;
            Ok(Partner { name: it.name.clone(), currency: it.currency, fee, account, max })
        };
        let partners = self.partner.iter().map(partner).collect::<anyhow::Result<Vec<_>>>()?;
        let mut currencies = HashSet::new();
        for Partner { currency, .. } in &partners {
            let code = currency.code();
            ensure!(currencies.insert(code), "{}: keep one partner for {code}", context());
        }
        Ok(RemittanceConfig { margin: margin.with_context(context)?, partners })
    }
}

/// The AML screening of outgoing payments.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicySettings {
    /// A command, or an address that starts with `http://` or `https://`.
    pub(crate) ask: String,
    /// After this time, the shop holds the payment.
    #[serde(default = "PolicySettings::default_time_limit_s")]
    pub(crate) time_limit_s: u64,
}

impl PolicySettings {
    const fn default_time_limit_s() -> u64 {
        10
    }
}

impl Settings {
    pub(crate) fn read(directory: &Path) -> anyhow::Result<Self> {
        check_versions(directory)?;
        let path = directory.join(SETTINGS_FILE);
        let text = match FileLimit::CONFIG.read_text(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                bail!(
                    "no shop in {}: name its folder, or set one up with `till init`",
                    directory.display()
                )
            }
            text => text.with_context(|| format!("cannot read {}", path.display()))?,
        };
        wallet::reject_inline_connection(&text)?;
        let mut settings: Self = warpline_limits::parse_toml(&text)
            .with_context(|| format!("cannot read {}", path.display()))?;
        directory.clone_into(&mut settings.directory);
        if let Some(cookie) = settings.node.as_mut().and_then(|node| node.cookie.as_mut()) {
            *cookie = UserPath::from(cookie.clone())
                .resolve_data(directory, Path::exists)
                .with_context(|| format!("{SETTINGS_FILE}: `cookie`"))?;
        }
        migrate::apply(&mut settings);
        Ok(settings)
    }
}

/// How other commands reach the running shop.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ApiCredentials {
    pub(crate) url: String,
    pub(crate) key: String,
}

impl ApiCredentials {
    /// Whether a request has this key. The comparison of hashes leaks nothing through its duration.
    pub(crate) fn authorizes(&self, headers: &HeaderMap) -> bool {
        let expected = sha256::Hash::hash(format!("token {}", self.key).as_bytes());
        headers
            .get(AUTHORIZATION)
            .is_some_and(|given| sha256::Hash::hash(given.as_bytes()) == expected)
    }

    pub(crate) fn write(&self, directory: &Path) -> anyhow::Result<()> {
        let path = directory.join(API_FILE);
        // The file of the last run has another key.
        let _ = fs::remove_file(&path);
        let mut file = serde_json::to_value(self)?;
        file["version"] = API_VERSION.into();
        write_secret(&path, &file.to_string())
    }

    pub(crate) fn read(directory: &Path) -> anyhow::Result<Self> {
        check_versions(directory)?;
        let text = FileLimit::KEY.read_text(directory.join(API_FILE)).with_context(|| {
            format!("no shop runs in {}: start it with `till serve`", directory.display())
        })?;
        Ok(serde_json::from_str(&text)?)
    }

    /// Whether the shop runs. After a crash, the file remains.
    pub(crate) fn is_reachable(&self) -> bool {
        crate::client::call(self, "/server/info", None).is_ok()
    }
}

/// Reads the seed phrase of a shop, and returns its BIP 39 seed.
pub(crate) fn seed(directory: &Path) -> anyhow::Result<[u8; 64]> {
    Ok(crate::words::of_shop(directory)?.to_seed(""))
}

/// Writes a new file that only its owner can read.
pub(crate) fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    warpline_terminal::write_new(path, text, true)
}
