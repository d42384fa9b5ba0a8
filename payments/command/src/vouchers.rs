//! Sets up the [vouchers](warpline_voucher::Vouchers) with which programs pay on a Warpline chain.
//!
//! The paywall collects vouchers, and later claims their money on the chain. Signed transfers go through the shop's
//! [sponsor](warpline_till::sponsor::Sponsor).

use std::{num::NonZeroU8, path::Path};

use alloy_primitives::{Address, utils::format_ether};
use anyhow::{Context as _, ensure};
use bitcoin::Network;
use clap::Args;
use tokio::task::spawn_blocking;
use warpline_coin::{Accounts, ChainNode, ChainNodeError, issued};
use warpline_contracts::{ISSUED_MONEY, accounts_json, payment_accounts, payment_accounts_v1};
use warpline_input::CheckedAddress;
use warpline_money::Msat;
use warpline_till::{Clock, Shop, sponsor::Sponsor, store::Store};
use warpline_voucher::{Chain, ChainError, Vouchers, VouchersConfig};

use crate::{
    config::{Settings, seed},
    folder::CLAIMS_FILE,
};

/// The delay of a payer's unilateral withdrawal from a channel.
const WITHDRAW_DELAY_S: u64 = 24 * 3_600;

/// How a gate takes vouchers.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Vouchers")]
pub(crate) struct VoucherArgs {
    /// Also take signed transfers and payment channel vouchers (x402), on the chain of this node. For example `http://127.0.0.1:8545`.
    #[arg(long, value_name = "URL")]
    pub(crate) chain: Option<String>,
    /// Your account on that chain, which gets the bitcoin [default: the shop's account, if the shop takes the coins
    /// of that chain].
    #[arg(long, value_name = "ADDRESS", requires = "chain", value_parser = receiver)]
    receiver: Option<Address>,
    /// Refuse a deposit or a signed transfer whose gas costs more than this share of it, from 1 to 100
    /// [default: 10].
    #[arg(long, value_name = "PERCENT", requires = "chain", value_parser = percent)]
    max_gas_percent: Option<NonZeroU8>,
    /// The most that the gate spends on its buyers' gas in a day, if till.toml has no `daily_fee_budget_sat`
    /// [default: 10000, or 100000000 on regtest].
    #[arg(long, value_name = "SATOSHIS", requires = "chain")]
    daily_fee_budget_sat: Option<u32>,
}

/// Reads an account that can spend what it receives.
fn receiver(text: &str) -> anyhow::Result<Address> {
    let address = CheckedAddress::parse(text)?;
    let is_contract = payment_accounts().any(|(contract, _)| contract == address);
    ensure!(
        !address.is_zero() && !is_contract && issued::tag(address).is_none(),
        "nobody has the key of this address, so the income would be lost: name your own account"
    );
    Ok(address)
}

fn percent(text: &str) -> Result<NonZeroU8, &'static str> {
    let number: Option<NonZeroU8> = text.strip_suffix('%').unwrap_or(text).trim().parse().ok();
    number.filter(|it| it.get() <= 100).ok_or("expected a whole number from 1 to 100")
}

impl VoucherArgs {
    /// Connects the shop in `directory` to the chain, if the arguments name one.
    pub(crate) async fn open(
        self,
        directory: &Path,
        store: Store,
        shop_node: Option<&ChainNode>,
        shop: &Shop,
    ) -> anyhow::Result<Option<Vouchers>> {
        let Some(url) = self.chain else { return Ok(None) };
        let settings = Settings::read(directory)?;
        let shop_takes_coins = settings.chain.as_ref().is_some_and(|chain| chain.coins);
        // The gate gives its goods away for these coins, so they must be bitcoin.
        let own_node = match self.receiver.is_some() || shop_takes_coins {
            true => settings.pegged_chain(&url)?,
            false => ChainNode::new(&url),
        };
        let node = shop_node.filter(|node| node.url() == url).cloned().unwrap_or(own_node);
        let key = Accounts::new(&seed(directory)?).key(0);
        let connect_chain = move || match Chain::connect(node.clone(), key) {
            Err(missing_contract @ ChainError::Node(ChainNodeError::NoContract(_))) => {
                Chain::without_channels(node, key).map(|it| (it, Some(missing_contract)))
            }
            chain => chain.map(|it| (it, None)),
        };
        let (chain, missing_contract) = spawn_blocking(connect_chain).await?.context("--chain")?;
        let mut takes_bitcoin = self.receiver.is_some()
            || settings.chain.as_ref().is_some_and(|it| it.coins && it.id == chain.id());
        let shared = shop.sponsor().filter(|it| it.chain_id() == chain.id());
        let has_tokens = !shop.config().issued.is_empty();
        let takes_tokens = has_tokens && shared.is_some_and(Sponsor::has_budget);
        if has_tokens && !takes_tokens {
            let rule = "programs can pay with issued money only on the chain of [chain], and with its `daily_fee_budget_sat`";
            ensure!(takes_bitcoin, "till.toml: {rule}. To take bitcoin, add --receiver");
            anstream::eprintln!("note: {rule}");
        }
        if let Some(missing_contract) = missing_contract {
            if !takes_tokens || self.receiver.is_some() {
                return Err(missing_contract).context("--chain");
            }
            anstream::eprintln!(
                "note: this chain lacks the contracts for vouchers, so programs pay only with signed transfers of issued money"
            );
            takes_bitcoin = false;
        }
        ensure!(
            takes_bitcoin || takes_tokens,
            "add --receiver: this shop takes no coins of that chain, so it could not send the money on"
        );
        let config = VouchersConfig {
            max_gas_percent: self.max_gas_percent.unwrap_or(VouchersConfig::MAX_GAS_PERCENT),
            daily_fee_budget: fee_budget(
                settings.network,
                settings.fee_budget(),
                self.daily_fee_budget_sat,
            )?,
            takes_bitcoin,
            ..config(&chain, self.receiver, directory)
        };
        show_funds(chain.clone()).await?;
        anstream::println!(
            "gas    at most {}% of a payment, and {} a day",
            config.max_gas_percent,
            config.daily_fee_budget
        );
        let sponsor = shared.cloned();
        let vouchers = Vouchers::open(config, store, chain, Clock::system(), sponsor).await?;
        Ok(Some(vouchers))
    }
}

/// The gate's budget for a day. Anonymous buyers could otherwise empty the account for fees.
fn fee_budget(
    network: Network,
    setting: Option<Msat>,
    argument_sat: Option<u32>,
) -> anyhow::Result<Msat> {
    let argument = argument_sat.map(|sat| Msat::from_sat(sat.into()));
    ensure!(
        argument.is_none() || setting.is_none(),
        "till.toml has `daily_fee_budget_sat`: change it there, and remove --daily-fee-budget-sat"
    );
    Ok(setting.or(argument).unwrap_or(default_fee_budget(network)))
}

pub(crate) const fn default_fee_budget(network: Network) -> Msat {
    match network {
        // A development chain can have Ethereum's gas prices, and its coins are worth nothing.
        Network::Regtest => Msat::from_sat(100_000_000),
        _ => VouchersConfig::DAILY_FEE_BUDGET,
    }
}

/// The gas sponsor, which pays from the shop's first account. `None` without a fee budget.
pub(crate) fn sponsor(
    settings: &Settings,
    chain: Option<&(ChainNode, Accounts)>,
    store: &Store,
) -> Option<Sponsor> {
    let ((node, accounts), id) = (chain?, settings.chain.as_ref()?.id);
    Some(Sponsor::new(
        store.clone(),
        Clock::system(),
        (node.clone(), id),
        accounts.key(0),
        settings.fee_budget()?,
    ))
}

/// Starts the gas sponsor, and prints its account unless the paywall's start has done so.
pub(crate) fn spawn_sponsor(shop: &Shop, has_gate: bool) {
    let Some(sponsor) = shop.sponsor().cloned() else { return };
    if !has_gate && sponsor.has_budget() && !shop.config().issued.is_empty() {
        anstream::println!("fees   {} pays them for payers without coins", sponsor.account());
    }
    tokio::spawn(async move { sponsor.run().await });
}

fn config(chain: &Chain, receiver: Option<Address>, directory: &Path) -> VouchersConfig {
    let receiver = receiver.unwrap_or(chain.key().address);
    VouchersConfig::new(receiver, WITHDRAW_DELAY_S, directory.join(CLAIMS_FILE))
}

/// Opens the vouchers in a shop's database, to claim them.
pub(crate) async fn open(chain: Chain, directory: &Path, store: Store) -> anyhow::Result<Vouchers> {
    Ok(Vouchers::open(config(&chain, None, directory), store, chain, Clock::system(), None).await?)
}

/// The node at `url`. Claims and the shop's payments use one account, so they share a connection if they can.
pub(crate) fn node(url: &str, shop_node: Option<&ChainNode>) -> ChainNode {
    shop_node.filter(|it| it.url() == url).cloned().unwrap_or_else(|| ChainNode::new(url))
}

/// Connects to a chain. The first account of the seed phrase in `directory` pays the fees.
pub(crate) async fn connect(node: ChainNode, directory: &Path) -> anyhow::Result<Chain> {
    let key = Accounts::new(&seed(directory)?).key(0);
    Ok(spawn_blocking(move || Chain::connect(node, key)).await??)
}

/// Says how much money the account for fees has.
pub(crate) async fn show_funds(chain: Chain) -> anyhow::Result<()> {
    let address = chain.key().address;
    let funds = spawn_blocking(move || chain.funds()).await??;
    // The native coin has 18 decimals, like ether, and is worth one bitcoin.
    anstream::println!("fees   {address} pays them, and has {} BTC", format_ether(funds));
    if funds.is_zero() {
        anstream::println!(
            "       Send it some coins. Until then, it can take no transfers or deposits, and claim nothing."
        );
    }
    Ok(())
}

/// Prints the genesis accounts with the contracts that vouchers need, or the code that deploys a
/// stablecoin. `set` is the version of those contracts, by default the newest.
pub(crate) fn contracts(is_issued_money: bool, set: Option<u8>) {
    if is_issued_money {
        anstream::println!("{}", ISSUED_MONEY.bytecode);
        return;
    }
    let accounts = match set {
        Some(1) => accounts_json(payment_accounts_v1()),
        _ => accounts_json(payment_accounts()),
    };
    anstream::println!("{{ \"accounts\": {accounts} }}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gate_always_has_one_budget() {
        for (network, setting_sat, argument_sat, expected_sat) in [
            (Network::Bitcoin, None, None, Some(10_000)),
            (Network::Regtest, None, None, Some(100_000_000)),
            (Network::Bitcoin, Some(0), None, Some(0)),
            (Network::Bitcoin, None, Some(7), Some(7)),
            (Network::Bitcoin, Some(5), Some(7), None),
        ] {
            let found = fee_budget(network, setting_sat.map(Msat::from_sat), argument_sat);
            assert_eq!(found.ok(), expected_sat.map(Msat::from_sat));
        }
    }
}
