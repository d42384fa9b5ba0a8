//! Reads a file of a bank, and finds payments in it. A second copy of the file must change no amount.

#![no_main]

use libfuzzer_sys::fuzz_target;
use warpline_bank::{BankFiles, Currency, Ordered};

fuzz_target!(|bytes: &[u8]| {
    let Ok(mut files) = BankFiles::read(bytes) else { return };
    let payments = [("a", "DE89370400440532013000", 200), ("b", "TR330006100519786457841326", 50)];
    let payments = payments.map(|(id, account, amount)| {
        let mut payment = Ordered::new(id.into(), account.into(), amount.into(), Currency::EUR);
        payment.order = Some("order".into());
        payment
    });
    let changes = |files: &BankFiles| -> Vec<_> {
        files.check(&payments).payments.iter().map(|finding| finding.change).collect()
    };
    let once = changes(&files);
    files.add(files.clone());
    assert_eq!(changes(&files), once);
});
