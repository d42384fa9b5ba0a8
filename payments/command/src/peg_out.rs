//! The peg-out of `till withdraw`: exchanges the shop's sidechain coins for bitcoin.
//!
//! The shop sends a [request](warpline_till::PegRequest) with its coins to the peg's contract. The
//! operators accept the request, and then pay it on Bitcoin. Until it is accepted, the shop can
//! cancel it.

use alloy_primitives::Bytes;
use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use tokio::task::spawn_blocking;
use warpline_coin::{ChainNode, gas::GasBudget};
use warpline_contracts::{PEG, PEG_V1};
use warpline_money::{Msat, TransferState};
use warpline_till::{CoinWallet, Payout};

use crate::{
    claim,
    folder::CLAIMS_FILE,
    serve::OpenedShop,
    transfers::{allowed_receiver, describe_request},
    vouchers,
};

const DEFAULT_MAX_FEE_SAT: u64 = 5_000;
/// The dust limit. The contract refuses a request that could pay less.
const MIN_PAYMENT_SAT: u64 = 546;
/// The peg's daily limit always allows this amount. A larger request may never be accepted.
const MAX_REQUEST_SAT: u64 = 100_000_000;
/// The gas reserved for the request, for cancelling it at a higher gas price, and for the next
/// submarine swap.
const GAS_RESERVE: GasBudget = GasBudget::new(1_000_000, 4_000_000);
/// The gas reserve of a shop with a paywall. It must also redeem payment channel vouchers, and
/// submit its payers' channel deposits.
const PAYWALL_GAS_RESERVE: GasBudget = GasBudget::new(10_000_000, 20_000_000);

/// The shop's coins are below the smallest withdrawal.
#[derive(Debug, thiserror::Error)]
#[error(
    "the shop can withdraw {amount_sat} sat, but the peg needs at least {min_sat} sat: {MIN_PAYMENT_SAT} sat and the \
     highest fee, which is `max_withdrawal_fee_sat` under [chain] in till.toml"
)]
pub(crate) struct TooFewCoins {
    amount_sat: u64,
    min_sat: u64,
}

pub(crate) async fn run(
    opened: &OpenedShop,
    coins: &CoinWallet,
    payout: &Payout,
) -> anyhow::Result<()> {
    let node = opened.settings.chain()?;
    check_contract(node.clone()).await?;
    coins.check_network().await?;
    // Wait until any transactions of an interrupted earlier run are final.
    coins.settle().await?;
    let earlier = coins.withdrawals()?;
    if earlier.iter().any(|(_, request)| request.is_some_and(|it| !it.is_accepted)) {
        anstream::println!("An earlier withdrawal still waits, so the shop makes no new one.");
        return show(coins);
    }
    let has_paywall = opened.directory.join(CLAIMS_FILE).exists();
    collect(opened, coins, has_paywall.then(|| node.clone())).await?;
    let gas_reserve = if has_paywall { PAYWALL_GAS_RESERVE } else { GAS_RESERVE };
    let gas_reserve = spawn_blocking(move || node.gas(gas_reserve)).await??;
    let available_sat = coins.available(gas_reserve).await?.get() / 1_000;
    let max_fee_sat = opened.settings.chain.as_ref().and_then(|it| it.max_withdrawal_fee_sat);
    let max_fee_sat = max_fee_sat.unwrap_or(DEFAULT_MAX_FEE_SAT);
    let (amount_sat, min_sat) =
        (available_sat.min(MAX_REQUEST_SAT), max_fee_sat.saturating_add(MIN_PAYMENT_SAT));
    if amount_sat < min_sat {
        ensure!(!earlier.is_empty(), TooFewCoins { amount_sat, min_sat });
        anstream::println!("The shop has too few coins for another withdrawal.");
        return show(coins);
    }
    let to = payout.unused_address(&opened.shop).await?;
    let plan = opened.cashier.plan_peg_out(Msat::from_sat(amount_sat), &to).await?;
    allowed_receiver(&plan, opened.settings.network)?;
    let sent = coins.withdraw(plan.id, amount_sat, max_fee_sat).await;
    sent.context(
        "the withdrawal is not complete. `till withdraw` continues it, and sends nothing twice",
    )?;
    if let Some(TransferState::Failed { problem, .. }) =
        opened.shop.transfer(plan.id)?.map(|it| it.state)
    {
        bail!("nothing was withdrawn: {problem}");
    }
    coins.refresh().await?;
    show(coins)?;
    let (left, account) = (coins.available(0).await?, coins.account());
    match available_sat > amount_sat {
        true => anstream::println!(
            "{left} stay in {account}, because the peg may pay only 1 BTC a day. Withdraw again when this request \
             is accepted."
        ),
        false => anstream::println!("{left} stay in {account} to pay for gas."),
    }
    Ok(())
}

/// Checks that the peg's address has a known contract. Coins sent there would otherwise be lost.
async fn check_contract(node: ChainNode) -> anyhow::Result<()> {
    let url = warpline_http::shown(node.url());
    let code = move || node.ask::<Bytes>("eth_getCode", json!([CoinWallet::PEG, "latest"]));
    let code = spawn_blocking(code).await??;
    ensure!(
        !code.is_empty(),
        "the chain at {url} has no peg, so its coins cannot become bitcoin. `till send` pays an account"
    );
    ensure!(
        [&PEG_V1, &PEG].iter().any(|it| it.deployed_bytecode == code),
        "this program does not know the peg's contract at {url}: check the node, or install a newer release"
    );
    Ok(())
}

/// Brings all money into the shop's first account, and makes the books agree with it.
async fn collect(
    opened: &OpenedShop,
    coins: &CoinWallet,
    paywall_node: Option<ChainNode>,
) -> anyhow::Result<()> {
    // Sweep the accounts of invoices first, because their coins pay the gas for redeeming the
    // vouchers.
    coins.collect().await?;
    if let Some(node) = paywall_node {
        let chain = vouchers::connect(node, &opened.directory).await?;
        let vouchers = vouchers::open(chain, &opened.directory, opened.store.clone()).await?;
        claim::show(&vouchers.claim_all().await.context("cannot claim the vouchers")?);
        coins.collect().await?;
    }
    let difference = coins.reconcile().await?;
    if difference != 0 {
        let amount = Msat::new(difference.unsigned_abs().try_into()?);
        let word = if difference > 0 { "more" } else { "less" };
        anstream::println!(
            "The chain has {amount} {word} than the books explain. They show this as `difference`."
        );
    }
    Ok(())
}

fn show(coins: &CoinWallet) -> anyhow::Result<()> {
    for (transfer, request) in coins.withdrawals()? {
        let TransferState::Sending { to, .. } = &transfer.state else { continue };
        let (id, amount, max_fee) = (transfer.id.to_string(), transfer.amount, transfer.max_fee);
        anstream::println!("{amount} are on their way to {to}, less a fee of at most {max_fee}.");
        match request {
            Some(request) => anstream::println!("{}", describe_request(request, &id)),
            None => anstream::println!(
                "The request waits for a block of the chain. `till transfers` shows its state."
            ),
        }
    }
    Ok(())
}
