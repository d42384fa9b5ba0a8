//! Channel payments to one seller, in batches: an example of hash chains (PayWord), and its benchmark.
//!
//! ```sh
//! WARPLINE=$(which warpline) cargo run --release -p warpline-voucher --example hash_chains [CHANNELS]
//! ```
//!
//! A payer signs the tip of a hash chain once. Each payment is then the next preimage, which one hash checks. The seller
//! is a second process. The run kills it during the payments, and lets it claim real tokens from its log.

#![expect(clippy::print_stdout, reason = "a benchmark prints")]

mod book;
mod chain;
mod gate;
mod payers;
mod seller;
mod wire;

use std::{
    env,
    io::{BufRead as _, BufReader},
    net::TcpStream,
    process::{Child, Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    chain::Market,
    payers::{Payers, Till},
    wire::{BATCH, LINK, TIP},
};

/// The number of payments that travel alone.
const SINGLES: usize = 2_000;

/// Dropping it is `kill -9`.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn main() -> Result<()> {
    match &Vec::from_iter(env::args().skip(1))[..] {
        [role, url, contract, folder] if role == "sell" => {
            seller::serve(&Market::at(url, contract.parse()?)?, folder.as_ref())
        }
        [] => measure(4_096),
        [channels] => measure(
            channels
                .parse()
                .ok()
                .filter(|it| (4..=65_536).contains(it))
                .context("expected 4 to 65536 channels")?,
        ),
        _ => anyhow::bail!("usage: hash_chains [CHANNELS]"),
    }
}

fn measure(channels: u32) -> Result<()> {
    // The system's temporary folder may be in memory, where an fsync costs nothing.
    let (folder, payers) = (tempfile::tempdir_in(".")?, Payers::new(channels));
    let (dev, market) = Market::open(folder.path(), &payers.accounts(), 3 * payers::CHAIN_PRICE)?;
    let mut command = Command::new(env::current_exe()?);
    let mut process = Process(
        command
            .args(["sell", dev.url(), &market.contract.to_string()])
            .arg(folder.path())
            .stdout(Stdio::piped())
            .spawn()?,
    );
    let address = process
        .0
        .stdout
        .take()
        .and_then(|it| BufReader::new(it).lines().next())
        .context("the seller has not started")??;
    let mut till = Till::new(TcpStream::connect(address)?)?;

    let [first, second, last] = [0, 1, 2].map(|round| payers.chains(&market.domain, round));
    let start = Instant::now();
    for (tips, links) in [first, second] {
        till.send(TIP, &tips, BATCH)?;
        till.send(LINK, &links, BATCH)?;
    }
    let batched = till.acknowledged as f64 / start.elapsed().as_secs_f64();
    println!(
        "{batched:9.0} a second: channel payments to one seller, in batches of {BATCH} ({} payments)",
        till.acknowledged
    );

    till.send(TIP, &last.0, BATCH)?;
    let ((singles, rest), start) = (last.1.split_at(SINGLES * LINK), Instant::now());
    till.send(LINK, singles, 1)?;
    println!(
        "{:9.0} a second: the same without batches",
        SINGLES as f64 / start.elapsed().as_secs_f64()
    );
    ensure!(till.send(LINK, &singles[..LINK], 1).is_err(), "the seller takes a payment twice");

    let (mut process, fatal) = (Some(process), till.acknowledged + (rest.len() / LINK / 2) as u64);
    let interrupted = till.send_while(LINK, rest, channels.min(8_192) as usize, |count| {
        drop(process.take_if(|_| count >= fatal))
    });
    ensure!(interrupted.is_err() && process.is_none(), "the seller was not killed");
    let claimed = market.claim(&seller::recover(&market, folder.path())?.claims())? / wire::PRICE;
    ensure!(
        (till.acknowledged..=till.sent).contains(&claimed),
        "{claimed} payments are claimed, but {} were acknowledged",
        till.acknowledged
    );
    println!(
        "After kill -9, the seller has the tokens of {claimed} payments. It had acknowledged {}.",
        till.acknowledged
    );

    let signed = gate::measure(&market, folder.path(), channels.min(64))?;
    println!(
        "{signed:9.0} a second: signed vouchers through the gate. Batches are {:.0} times as fast.",
        batched / signed
    );
    Ok(())
}
