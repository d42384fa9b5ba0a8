//! `till reserve`: shows the coins with which a Lightning node raises the fee of a close.

use std::path::Path;

use anyhow::Context as _;
use warpline_lightning::RESERVE_SAT;

use crate::{
    client::show_code,
    config::Settings,
    errands::{self, Errand, Reserve},
    serve,
};

pub(crate) async fn run(directory: &Path) -> anyhow::Result<()> {
    let lightning = Settings::read(directory)?.lightning.filter(|it| it.hub.is_none());
    let lightning =
        lightning.context("this shop has no Lightning node of its own, so it needs no reserve")?;
    let each = lightning.channel_reserve_sat.unwrap_or(0).max(RESERVE_SAT);
    let start = async |settings: &Settings, store| {
        Ok(Some(serve::lightning(settings, directory, store).await?))
    };
    let reserve = errands::run(directory, Errand::Reserve, start).await?;
    let Reserve { address, sat, channels } = serde_json::from_value(reserve)?;
    let advised = each.saturating_mul(channels.max(1));
    show_code(&format!("bitcoin:{address}"));
    anstream::println!("address   {address}");
    anstream::println!("reserve   {sat} sat");
    anstream::println!("advised   {advised} sat, which is {each} sat for each channel");
    if sat < advised {
        anstream::println!(
            "Pay {} sat to this address. Without them, a forced close can get no block while fees are high.",
            advised - sat
        );
    }
    anstream::println!("The coins stay yours: `till withdraw` sends them back to your wallet.");
    Ok(())
}
