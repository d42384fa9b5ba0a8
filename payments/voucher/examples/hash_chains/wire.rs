//! The frames between payers and the seller, which are also the entries of the seller's log.
//!
//! A frame has the size of its records, their number, a CRC-32 of both, a CRC-32 of the records, and the records.
//! The seller answers with one byte for each record: 1 if it is accepted and on the disk.

use std::io::{self, ErrorKind, Read};

/// A payment: the channel's number, and the preimage. The hash of these bytes is the preimage before it.
pub(crate) const LINK: usize = 36;
/// A signed tip: the contract's `Claim` in its ABI encoding. In a snapshot, it also has the newest link.
pub(crate) const TIP: usize = 320;
/// The most records in a frame.
pub(crate) const BATCH: usize = 8_192;
/// The most links of a chain. A claim hashes all of them again.
pub(crate) const LENGTH: u32 = 1_024;
/// The price of a payment, in the token's smallest unit.
pub(crate) const PRICE: u64 = 3;

pub(crate) fn frame(size: usize, records: &[u8]) -> Vec<u8> {
    let shape = [size, records.len() / size]
        .map(|it| u32::try_from(it).expect("a frame is short").to_be_bytes())
        .concat();
    [
        &shape[..],
        &crc32fast::hash(&shape).to_be_bytes(),
        &crc32fast::hash(records).to_be_bytes(),
        records,
    ]
    .concat()
}

/// The size of the next frame's records, and the records. `None` if the input ends before the frame does.
pub(crate) fn read(from: &mut impl Read) -> io::Result<Option<(usize, Vec<u8>)>> {
    let mut whole = || {
        let (mut head, damaged) = ([[0; 4]; 4], || io::Error::other("a frame is damaged"));
        from.read_exact(head.as_flattened_mut())?;
        let [size, count, of_shape, of_records] = head.map(|it| u32::from_be_bytes(it) as usize);
        if of_shape != crc32fast::hash(head[..2].as_flattened()) as usize
            || ![LINK, TIP].contains(&size)
            || count > BATCH
        {
            return Err(damaged());
        }
        let mut records = vec![0; size * count];
        from.read_exact(&mut records)?;
        (of_records == crc32fast::hash(&records) as usize)
            .then_some((size, records))
            .ok_or_else(damaged)
    };
    match whole() {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        frame => frame.map(Some),
    }
}
