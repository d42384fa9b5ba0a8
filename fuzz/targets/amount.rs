//! Reads a typed amount. A price must survive being stored, and the advice of an error must be readable.

#![no_main]

use libfuzzer_sys::fuzz_target;
use warpline_money::{AmountError, Currency, Price, Unit};

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let currencies = [Currency::EUR, Currency::USD, Currency::JPY, Currency::KWD];
    let units = currencies.map(Unit::Currency).into_iter().chain([Unit::Satoshi, Unit::Bitcoin]);
    for default in units.map(Some).chain([None]) {
        match Price::read(&text, default) {
            Ok(price) => assert_eq!(price.to_string().parse(), Ok(price)),
            Err(AmountError::Ambiguous { thousands, amount }) => {
                for advice in [thousands, amount] {
                    let again = Price::read(&advice.to_string(), default);
                    assert!(!matches!(again, Err(AmountError::Ambiguous { .. })), "{advice}");
                }
            }
            Err(error) => drop(error.to_string()),
        }
    }
});
