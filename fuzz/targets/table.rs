//! Reads a list of payments. Each list that is accepted must give an order.

#![no_main]

use libfuzzer_sys::fuzz_target;
use warpline_bank::{BankAccount, Currency, PaymentList};

fuzz_target!(|bytes: &[u8]| {
    let shop = BankAccount::new("Shop", "NL91ABNA0417164300", None).expect("a valid IBAN");
    for currency in [Currency::EUR, Currency::JPY, Currency::KWD] {
        let Ok(PaymentList { transfers, .. }) = PaymentList::read(bytes, None, currency) else {
            continue;
        };
        let (created_at, pay_on) = (Default::default(), Default::default());
        let mut order = Vec::new();
        transfers.write("order", &shop, created_at, pay_on, &mut order).expect("the list was checked");
        let order = String::from_utf8(order).expect("an order is text");
        assert!(order.is_ascii());
        assert_eq!(order.matches("<CdtTrfTxInf>").count(), transfers.amounts().len());
    }
});
