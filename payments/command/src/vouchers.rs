//! Vouchers, with which programs pay on a Warpline chain.

use std::path::Path;

use alloy_primitives::{Address, utils::format_ether};
use anyhow::{Context as _, ensure};
use clap::Args;
use tokio::task::spawn_blocking;
use warpline_coin::{Accounts, ChainNode};
use warpline_contracts::{ISSUED_MONEY, payment_accounts_json};
use warpline_till::{Clock, store::Store};
use warpline_voucher::{Chain, Vouchers, VouchersConfig};

use crate::{
    config::{Settings, seed},
    folder::CLAIMS,
};

/// How long payers wait until their deposit comes back without the seller's help, in seconds.
const DELAY_S: u64 = 24 * 3_600;

/// How a gate takes vouchers.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Vouchers")]
pub(crate) struct VoucherArgs {
    /// Also take payment channel vouchers (x402), on the chain of this node. For example `http://127.0.0.1:8545`.
    #[arg(long, value_name = "URL")]
    pub(crate) chain: Option<String>,
    /// Your account on that chain, which gets the money [default: the shop's account, if the shop takes the coins
    /// of that chain].
    #[arg(long, value_name = "ADDRESS", requires = "chain")]
    receiver: Option<Address>,
}

impl VoucherArgs {
    /// Connects the shop in `directory` to the chain, if the arguments name one. `own` is the shop's node.
    pub(crate) async fn open(
        self,
        directory: &Path,
        store: Store,
        own: Option<&ChainNode>,
    ) -> anyhow::Result<Option<Vouchers>> {
        let Some(url) = self.chain else { return Ok(None) };
        let chain = connect(node(&url, own), directory).await.context("--chain")?;
        let takes_coins =
            Settings::read(directory)?.chain.is_some_and(|it| it.coins && it.id == chain.id());
        ensure!(
            self.receiver.is_some() || takes_coins,
            "add --receiver: this shop takes no coins of that chain, so it could not send the money on"
        );
        show_funds(chain.clone()).await?;
        Ok(Some(open(chain, self.receiver, directory, store).await?))
    }
}

/// Opens the vouchers in a shop's database. New channels pay `receiver`, or else the shop's account.
pub(crate) async fn open(
    chain: Chain,
    receiver: Option<Address>,
    directory: &Path,
    store: Store,
) -> anyhow::Result<Vouchers> {
    let receiver = receiver.unwrap_or(chain.key().address);
    let config = VouchersConfig { receiver, delay_s: DELAY_S, claims: directory.join(CLAIMS) };
    Ok(Vouchers::open(config, store, chain, Clock::system()).await?)
}

/// The node at `url`. Claims and the shop's payments use one account, so they share a connection if they can.
pub(crate) fn node(url: &str, own: Option<&ChainNode>) -> ChainNode {
    own.filter(|it| it.url() == url).cloned().unwrap_or_else(|| ChainNode::new(url))
}

/// Connects to a chain. The first account of the words in `directory` pays the fees.
pub(crate) async fn connect(node: ChainNode, directory: &Path) -> anyhow::Result<Chain> {
    let key = Accounts::new(&seed(directory)?).key(0);
    Ok(spawn_blocking(move || Chain::with_node(node, key)).await??)
}

/// Says how much money the account for fees has.
pub(crate) async fn show_funds(chain: Chain) -> anyhow::Result<()> {
    let address = chain.key().address;
    let funds = spawn_blocking(move || chain.funds()).await??;
    // A whole coin is a bitcoin.
    anstream::println!("fees   {address} pays them, and has {} BTC", format_ether(funds));
    if funds.is_zero() {
        anstream::println!(
            "       Send it some coins. Until then, it can take no deposits, and claim nothing."
        );
    }
    Ok(())
}

/// Prints the accounts that a chain needs for vouchers, or the code that creates issued money.
pub(crate) fn contracts(is_issued_money: bool) {
    match is_issued_money {
        true => anstream::println!("{}", ISSUED_MONEY.bytecode),
        false => anstream::println!("{{ \"accounts\": {} }}", payment_accounts_json()),
    }
}
