//! `till demo`: a whole shop with a customer, on a simulated network.

mod samples;

use std::{
    collections::HashMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use bitcoin::Network;
use clap::Args;
use rust_decimal::Decimal;
use tokio::time::sleep;
use warpline_bank::{BankAccount, Currency};
use warpline_lightning::{LocalNetwork, StopOnDrop};
use warpline_money::{Margin, Status};
use warpline_till::{
    BitcoinNode, Cashier, InvoiceId, KeyInfo, NewInvoice, Partner, Permission, Rates,
    RemittanceConfig, Shop, ShopConfig, Sources, api, office, open_store, pages,
};

use crate::{config::ApiCredentials, serve::listen};

/// The price of one bitcoin in the demonstration, in every currency.
const RATE: u32 = 90_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The arguments of `till demo`.
#[derive(Args, Debug)]
pub struct DemoArgs {
    /// Port of the checkout pages. The API and the back office have the next one. 0 chooses two free ports.
    #[arg(long, default_value_t = 9740, value_parser = clap::value_parser!(u16).range(..65_535))]
    port: u16,
    /// After this many seconds, the customer pays an invoice.
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    pay_after: u64,
}

pub(crate) async fn run(args: DemoArgs) -> anyhow::Result<()> {
    anstream::println!("Starting a bitcoin and Lightning network on this machine …");
    let directory = tempfile::tempdir()?;
    let network = LocalNetwork::start(directory.path()).await?;
    let store = open_store(directory.path())?;
    let node = network.start_shop(store.clone()).await?;
    let _stop = StopOnDrop(node.clone());
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let advice = "choose another port with --port, or a free one with --port 0";
    let api_port = if args.port == 0 { 0 } else { args.port + 1 };
    let pages = listen(address(args.port), "the demo's checkout server", advice).await?;
    let api = listen(address(api_port), "the demo's API server", advice).await?;
    let config = ShopConfig {
        name: "Tea & Biscuits".to_owned(),
        currency: "EUR".parse()?,
        has_private_webhooks: true,
        remittances: Some(RemittanceConfig {
            margin: Margin::new(Decimal::ONE, Decimal::new(5, 1))?,
            partners: vec![Partner {
                name: "Demo Bank".to_owned(),
                currency: Currency::USD,
                fee: Decimal::ONE,
                account: BankAccount::new("Demo Bank", "10203040", Some("DEMOUS00"))?,
                max: None,
            }],
        }),
        ..ShopConfig::new(Network::Regtest, &format!("http://{}", pages.local_addr()?))
    };
    let (backdated, rates) = (samples::BackdatedClock::new(), Rates::fixed(Decimal::from(RATE)));
    let shop =
        Shop::open(config, store, backdated.clock(), rates, Some(Arc::new(node.clone()))).await?;
    let cashier = Cashier::new(shop.clone(), Some(Arc::new(node.clone())));
    let mut reports = std::pin::pin!(node.report_to(shop.clone()));
    tokio::select! {
        result = samples::make(&shop, &cashier, &network, &backdated) => result?,
        () = &mut reports => return Ok(()),
    }
    let password = office::prepare_demo(&shop).await.map_err(anyhow::Error::msg)?;
    let key = shop.create_key(KeyInfo::new("demo", &Permission::ALL)).await?;
    shop.mark_own_key(&key).await?;
    let access = ApiCredentials { url: format!("http://{}", api.local_addr()?), key };
    access.write(directory.path())?;
    let first = shop.create(NewInvoice::new("12.50 EUR".parse()?)).await?;
    let friend = network.customer().ldk().bolt12_payment().receive_variable_amount("Ana", None)?;
    anstream::println!(
        "\n  office   {}{}\n  login    `demo` (owner) or `staff`, with the password {password}\n  invoice  {}\n  \
         send     http://{}/remit\n  friend   {friend}\n  API      {}/api/v1\n  \
         key      {}\n  folder   {}\n\n\
         Open the back office and the invoice in a browser. A customer pays this one and all others, each after {} seconds.\n\
         Then send some money to the friend, whose wallet has the long name.\n\
         Commands such as `till transfers` need the folder: add `--directory`.\n\
         The coins are worth nothing. Ctrl-C ends the demonstration.\n",
        access.url,
        office::PATH,
        shop.link(first.id),
        pages.local_addr()?,
        access.url,
        access.key,
        directory.path().display(),
        args.pay_after,
    );
    // The login matters only if the local network runs a real Bitcoin Core in place of the
    // simulated one.
    let bitcoin = format!("http://{}", network.bitcoin.address());
    let bitcoin = BitcoinNode::new(&bitcoin, "user", "password");
    let private = api::routes(cashier.clone()).merge(office::routes(cashier.clone()));
    tokio::select! {
        result = async { axum::serve(pages, pages::routes(shop.clone())).await } => result?,
        result = async { axum::serve(api, private).await } => result?,
        result = buy(&shop, &network, Duration::from_secs(args.pay_after)) => result?,
        () = shop.run() => {}
        () = cashier.run() => {}
        () = Sources::node(bitcoin).watch(shop.clone()) => {}
        () = reports => {}
    }
    Ok(())
}

/// Pays every open invoice after a while.
async fn buy(shop: &Shop, network: &LocalNetwork, after: Duration) -> anyhow::Result<()> {
    let mut seen = HashMap::<InvoiceId, Instant>::new();
    loop {
        let is_open = |record: &warpline_till::Record| shop.summary(record).status == Status::New;
        for record in shop.list(0, 100, is_open)? {
            let since = *seen.entry(record.id).or_insert_with(Instant::now);
            if since.elapsed() < after {
                continue;
            }
            let payable = shop.get_with_lightning(record.id).await?;
            let Some(request) = payable.and_then(|it| it.requests.into_iter().next_back()) else {
                continue;
            };
            let start = Instant::now();
            if let Err(error) = network.pay(&request.bolt11).await {
                anstream::println!("{}  not paid: {error}", record.price);
                seen.insert(record.id, Instant::now());
                continue;
            }
            while shop.get(record.id)?.is_some_and(|record| is_open(&record)) {
                sleep(Duration::from_millis(1)).await;
            }
            let taken = start.elapsed().as_secs_f64();
            anstream::println!("{}  paid by Lightning in {taken:.2} s", record.price);
        }
        sleep(POLL_INTERVAL).await;
    }
}
