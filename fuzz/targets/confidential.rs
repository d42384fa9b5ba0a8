//! Calls the precompile for confidential payments. It must never panic, and must accept its own outputs.

#![no_main]

use libfuzzer_sys::fuzz_target;
use warpline_confidential::precompile::{gas, run};

fuzz_target!(|input: &[u8]| {
    assert!(gas(input) > 0);
    for sum in run(input).unwrap_or_default().chunks(128) {
        assert_eq!(run(&[&[3], sum, &[0; 128]].concat()).as_deref(), Some(sum));
    }
});
