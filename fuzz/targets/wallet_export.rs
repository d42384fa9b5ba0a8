//! Reads the export of a wallet. The descriptor that the shop stores must give the same wallet again.

#![no_main]

use bitcoin::Network;
use libfuzzer_sys::fuzz_target;
use warpline_till::Payout;

/// The key of the test vector in BIP 84. The fuzzer cannot make checksums, so `$` stands for this key.
const KEY: &str = "zpub6rFR7y4Q2AijBEqTUquhVz398htDFrtymD9xYYfG1m4wAcvPhXNfE3EfH1r1ADqtfSdVCToUG868RvUUkgDKf31mGDtKsAYz2oz2AGutZYs";

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes).replace('$', KEY);
    match Payout::parse(&text, Network::Bitcoin) {
        Ok(payout) => {
            let stored = Payout::parse(&payout.to_string(), Network::Bitcoin).unwrap();
            assert_eq!(stored.address(u32::MAX), payout.address(u32::MAX));
        }
        Err(error) => assert!(!error.to_string().contains(KEY)),
    }
});
