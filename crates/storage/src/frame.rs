//! A frame holds plain or compressed bytes and a checksum. Segment files consist of frames.
//!
//! ```text
//! frame   CRC-32 of the rest (4 bytes) ++ length of the frame (4 bytes) ++ kind (1 byte) ++ data
//! ```

use std::{borrow::Cow, cell::RefCell};

use zstd::zstd_safe::{self, CCtx, DCtx};

/// The length of a frame without its data.
pub(crate) const HEADER_BYTES: usize = 9;
const PLAIN: u8 = 1;
const ZSTD: u8 = 2;
/// Hashes and signatures are most of what remains, so higher levels gain little.
const LEVEL: i32 = 1;

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// Appends a frame that has `data` as it is.
pub(crate) fn plain(out: &mut Vec<u8>, data: &[u8]) {
    append(out, PLAIN, data);
}

/// Appends a frame, which is compressed if that saves a sixteenth. `known` are bytes that the data may repeat. The
/// reader needs them too.
pub(crate) fn compressed(out: &mut Vec<u8>, data: &[u8], known: &[u8]) {
    let mut packed = Vec::with_capacity(zstd_safe::compress_bound(data.len()));
    let compress = |it: &mut CCtx<'_>| it.compress_using_dict(&mut packed, data, known, LEVEL);
    match COMPRESSOR.with_borrow_mut(compress) {
        Ok(length) if length < data.len() - data.len() / 16 => append(out, ZSTD, &packed),
        _ => plain(out, data),
    }
}

fn append(out: &mut Vec<u8>, kind: u8, data: &[u8]) {
    let start = out.len();
    let length = u32::try_from(HEADER_BYTES + data.len()).expect("a frame has less than 4 GiB");
    out.extend([0; 4].into_iter().chain(length.to_be_bytes()).chain([kind]));
    out.extend_from_slice(data);
    let checksum = crc32fast::hash(&out[start + 4..]);
    out[start..start + 4].copy_from_slice(&checksum.to_be_bytes());
}

/// The unchecked length of the frame with which `bytes` start.
pub(crate) fn length(bytes: &[u8]) -> Option<usize> {
    Some(u32::from_be_bytes(*bytes.get(4..)?.first_chunk()?) as usize)
}

/// Returns the data of a frame, or `None` if it is damaged.
pub(crate) fn open<'f>(frame: &'f [u8], known: &[u8]) -> Option<Cow<'f, [u8]>> {
    let (checksum, rest) = frame.split_first_chunk()?;
    if length(frame)? != frame.len() || crc32fast::hash(rest) != u32::from_be_bytes(*checksum) {
        return None;
    }
    match frame.get(HEADER_BYTES - 1..)? {
        [PLAIN, data @ ..] => Some(data.into()),
        [ZSTD, packed @ ..] => {
            let length = u32::try_from(zstd_safe::get_frame_content_size(packed).ok()??).ok()?;
            let mut data = Vec::with_capacity(length as usize);
            let decompress = |it: &mut DCtx<'_>| it.decompress_using_dict(&mut data, packed, known);
            DECOMPRESSOR.with_borrow_mut(decompress).ok()?;
            Some(data.into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flipped_bit_and_each_cut_is_noticed() {
        for data in [&b"short"[..], &[7; 300]] {
            let mut frame = Vec::new();
            compressed(&mut frame, data, &[]);
            assert!(frame.len() < 40);
            assert_eq!(open(&frame, &[]).unwrap(), data);
            for bit in 0..8 * frame.len() {
                let mut damaged = frame.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(open(&damaged, &[]), None, "bit {bit}");
                assert_eq!(open(&frame[..bit / 8], &[]), None, "bit {bit}");
            }
        }
        assert_eq!(open(&[0; HEADER_BYTES], &[]), None);
    }
}
