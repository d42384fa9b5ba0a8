//! The settings and the start of `till gate`, the paywall.

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use anyhow::{Context as _, ensure};
use axum::{Router, http::Uri};
use clap::Args;
use tokio::net::TcpListener;
use warpline_money::FinePrice;
use warpline_till::gate::{self, GateConfig, Paths, Tariff};
use warpline_voucher::Vouchers;

use super::{OpenedShop, listen};
use crate::{config::public_url, vouchers::VoucherArgs};

/// How long a pass lasts by default, in minutes.
const PASS_MINUTES: u64 = 60;

/// The arguments of `till gate`.
#[derive(Args, Clone, Debug)]
pub struct GateArgs {
    /// The price of a request, for example `5sat` or `"0.10 EUR"`.
    #[arg(long)]
    price: String,
    /// Another price for the paths below a prefix, for example `/chat=400sat` or `/about=free`. The longest prefix
    /// decides. Can be repeated.
    #[arg(long, value_name = "PREFIX=PRICE")]
    price_at: Vec<String>,
    /// The price of a pass, which opens all paths below a prefix. In `/films/*=500sat`, each film has its own pass.
    /// Can be repeated.
    #[arg(long, value_name = "PREFIX=PRICE")]
    pass: Vec<String>,
    /// The service to sell, for example `http://127.0.0.1:3000`.
    #[arg(long, value_name = "URL")]
    upstream: Uri,
    /// The local address of the paywall.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9742")]
    listen: SocketAddr,
    /// The address at which payers reach the paywall [default: the local address].
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// How long a pass lasts, in minutes [default: 60].
    #[arg(long, value_name = "MINUTES")]
    open_for: Option<u64>,
    #[command(flatten)]
    vouchers: VoucherArgs,
    /// The folder of the shop.
    #[arg(default_value = "till", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

pub(super) fn gate_config(args: &GateArgs) -> anyhow::Result<GateConfig> {
    let public_url = match &args.public_url {
        Some(url) => public_url(url).context("--public-url")?,
        None => format!("http://{}", args.listen),
    };
    Ok(GateConfig {
        price: FinePrice::read(&args.price).context("--price")?,
        paths: paths(args)?,
        open_for_s: args.open_for.unwrap_or(PASS_MINUTES).saturating_mul(60),
        upstream: args.upstream.clone(),
        public_url: public_url.trim_end_matches('/').to_owned(),
    })
}

fn paths(args: &GateArgs) -> anyhow::Result<Paths> {
    ensure!(
        args.pass.is_empty() || args.open_for != Some(0),
        "--pass needs an --open-for above zero"
    );
    // This is no error, because the option also sets the end of the time that is sold already.
    if args.pass.is_empty() && args.open_for.is_some() {
        anstream::eprintln!(
            "note: without --pass, each payment buys one request, and --open-for applies only to time that is sold already"
        );
    }
    let mut paths = Paths::default();
    for (flag, rules, is_pass) in
        [("--price-at", &args.price_at, false), ("--pass", &args.pass, true)]
    {
        for rule in rules {
            let mut add = || {
                let (prefix, price) =
                    rule.rsplit_once('=').context("write PREFIX=PRICE, such as `/chat=400sat`")?;
                let tariff = match price {
                    _ if is_pass => Tariff::Pass(FinePrice::read(price)?),
                    _ if price.eq_ignore_ascii_case("free") => Tariff::Free,
                    _ => Tariff::Each(FinePrice::read(price)?),
                };
                anyhow::Ok(paths.add(prefix, tariff)?)
            };
            add().with_context(|| format!("{flag} {rule}"))?;
        }
    }
    Ok(paths)
}

pub(super) async fn open_gate(
    opened: &OpenedShop,
    args: GateArgs,
    config: GateConfig,
) -> anyhow::Result<(TcpListener, Router, Option<Vouchers>)> {
    let OpenedShop { shop, store, .. } = opened;
    ensure!(
        args.upstream.scheme_str() == Some("http"),
        "--upstream must start with http://, because the gate expects the service on this machine"
    );
    ensure!(
        shop.has_lightning() || args.vouchers.chain.is_some(),
        "programs pay by Lightning or with vouchers, but this shop has no Lightning node: add --chain"
    );
    let listener = listen(args.listen, "the paywall", "choose another address with --listen");
    let listener = listener.await?;
    let vouchers =
        args.vouchers.open(&args.directory, store.clone(), opened.node.as_ref(), shop).await?;
    let upstream = warpline_http::shown(&args.upstream.to_string());
    anstream::println!("gate   {} sells {upstream} for {}", config.public_url, config.price);
    for (kind, rules) in [("price", &args.price_at), ("pass", &args.pass)] {
        rules.iter().for_each(|rule| anstream::println!("{kind:6} {rule}"));
    }
    let attached = vouchers.clone().map(|vouchers| Arc::new(vouchers) as _);
    Ok((listener, gate::routes(shop.clone(), config, attached), vouchers))
}
