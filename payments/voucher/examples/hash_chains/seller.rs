//! The seller's process. It acknowledges a frame after an fsync of its log.
//!
//! It reads the channels only at its start. So it must restart and claim within the day that a closing funder waits.

use std::{
    fs::{self, File},
    io::{BufReader, Write as _},
    net::TcpListener,
    path::Path,
};

use alloy_sol_types::SolValue as _;
use anyhow::{Context as _, Result, ensure};

use crate::{
    book::Book,
    chain::{Claim, Market},
    wire::{self, BATCH, TIP},
};

/// After this many bytes, the log starts again with a snapshot.
const MAX_LOG: u64 = 128 << 20;

/// Reads the log. A frame that a crash has cut off was never acknowledged.
pub(crate) fn recover(market: &Market, folder: &Path) -> Result<Book> {
    let mut book = Book::new(market.domain.clone(), market.channels()?);
    let mut log = BufReader::new(
        File::options().read(true).append(true).create(true).open(folder.join("log"))?,
    );
    while let Some((size, records)) = wire::read(&mut log).context("cannot read the log")? {
        let fits = match size {
            TIP => {
                records.chunks(TIP).all(|it| Claim::abi_decode(it).is_ok_and(|it| book.restore(it)))
            }
            _ => !book.take(size, &records).contains(&false),
        };
        ensure!(fits, "the log belongs to another contract");
    }
    Ok(book)
}

fn snapshot(book: &Book, folder: &Path) -> Result<File> {
    let mut log = File::create(folder.join("next"))?;
    for claims in book.claims().chunks(BATCH) {
        log.write_all(&wire::frame(
            TIP,
            &Vec::from_iter(claims.iter().flat_map(Claim::abi_encode)),
        ))?;
    }
    log.sync_all()?;
    fs::rename(folder.join("next"), folder.join("log"))?;
    File::open(folder)?.sync_all()?;
    Ok(log)
}

/// Prints its address, and serves one connection.
pub(crate) fn serve(market: &Market, folder: &Path) -> Result<()> {
    let (mut book, listener) = (recover(market, folder)?, TcpListener::bind("127.0.0.1:0")?);
    let mut log = snapshot(&book, folder)?;
    println!("{}", listener.local_addr()?);
    let (mut payers, _) = listener.accept()?;
    payers.set_nodelay(true)?;
    while let Some((size, mut records)) = wire::read(&mut payers)? {
        let verdicts = book.take(size, &records);
        if verdicts.contains(&false) {
            records = records
                .chunks(size)
                .zip(&verdicts)
                .filter(|(_, it)| **it)
                .flat_map(|(it, _)| it)
                .copied()
                .collect();
        }
        log.write_all(&wire::frame(size, &records))?;
        log.sync_data()?;
        payers.write_all(&Vec::from_iter(verdicts.into_iter().map(u8::from)))?;
        if log.metadata()?.len() > MAX_LOG {
            log = snapshot(&book, folder)?;
        }
    }
    Ok(())
}
