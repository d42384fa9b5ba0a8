//! The payers, and the connection that gathers their payments. They hash and sign before the measurement.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use alloy_primitives::{Address, B256};
use alloy_sol_types::{Eip712Domain, SolStruct as _, SolValue as _};
use anyhow::{Result, ensure};
use rand::seq::SliceRandom as _;
use warpline_crypto::keccak256_each;
use warpline_primitives::Key;

use crate::{
    chain::{Claim, Terms},
    wire::{self, LENGTH, LINK, PRICE},
};

pub(crate) const CHAIN_PRICE: u64 = LENGTH as u64 * PRICE;
/// The frames that can wait for their answers.
const IN_FLIGHT: usize = 4;

pub(crate) struct Payers(Vec<Key>);

impl Payers {
    pub(crate) fn new(count: u32) -> Self {
        Self((0..count).map(|_| Key::new(B256::new(rand::random()))).collect())
    }

    pub(crate) fn accounts(&self) -> Vec<Address> {
        self.0.iter().map(|it| it.address).collect()
    }

    /// The signed tips and all payments of each payer's chain with this number. The channels take turns in a random order.
    pub(crate) fn chains(&self, domain: &Eip712Domain, round: u64) -> (Vec<u8>, Vec<u8>) {
        let (mut hashes, mut links) =
            (Vec::from_iter(self.0.iter().map(|_| B256::new(rand::random()))), Vec::new());
        for _ in 0..LENGTH {
            let record = |(channel, hash): (u32, B256)| {
                alloy_primitives::FixedBytes(channel.to_be_bytes()).concat_const::<32, LINK>(hash).0
            };
            let mut level = Vec::from_iter((0..).zip(hashes).map(record));
            hashes = keccak256_each(&level);
            level.shuffle(&mut rand::rng());
            links.extend(level);
        }
        links.reverse();
        let sign = |((channel, key), tip): ((u32, &Key), B256)| {
            let terms = Terms {
                channel,
                baseTotal: round * CHAIN_PRICE,
                unitPrice: PRICE,
                length: LENGTH,
                tip,
            };
            let it = key.sign_hash(terms.eip712_signing_hash(domain));
            Claim {
                terms,
                v: 27 + u8::from(it.v()),
                r: it.r().into(),
                s: it.s().into(),
                count: 0,
                link: tip,
            }
            .abi_encode()
        };
        ((0..).zip(&self.0).zip(hashes).flat_map(sign).collect(), links.into_flattened())
    }
}

/// A connection to the seller, with its numbers of payments.
pub(crate) struct Till {
    seller: TcpStream,
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
}

impl Till {
    pub(crate) fn new(seller: TcpStream) -> Result<Self> {
        seller.set_nodelay(true)?;
        Ok(Self { seller, sent: 0, acknowledged: 0 })
    }

    pub(crate) fn send(&mut self, size: usize, records: &[u8], batch: usize) -> Result<()> {
        self.send_while(size, records, batch, |_| {})
    }

    /// Tells `watch` the number of acknowledged payments after each answer.
    pub(crate) fn send_while(
        &mut self,
        size: usize,
        records: &[u8],
        batch: usize,
        mut watch: impl FnMut(u64),
    ) -> Result<()> {
        let payments = |frame: &[u8]| if size == LINK { (frame.len() / size) as u64 } else { 0 };
        let mut unsent = records.chunks(size * batch);
        for (index, awaited) in unsent.clone().enumerate() {
            for frame in unsent.by_ref().take(if index == 0 { IN_FLIGHT } else { 1 }) {
                self.sent += payments(frame);
                self.seller.write_all(&wire::frame(size, frame))?;
            }
            let mut verdicts = vec![0; awaited.len() / size];
            self.seller.read_exact(&mut verdicts)?;
            ensure!(!verdicts.contains(&0), "the seller refuses a record");
            self.acknowledged += payments(awaited);
            watch(self.acknowledged);
        }
        Ok(())
    }
}
