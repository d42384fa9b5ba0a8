//! The migration to version 10 for the bookings of bank payouts.
//!
//! The first releases record a booking as the text `ACCOUNT REFERENCE DAY AMOUNT`. The step turns it into a sighting, so
//! that the shop does not count the booking again when it reads the same statement.

use redb::WriteTransaction;
use serde_json::{Value, json};

use super::rows::{self, Table};
use crate::store::StoreError;

const PAYOUTS: Table<u128> = Table::new("bank payouts");
/// Stands for the reference of a payment that the bank has booked in a batch.
const SUM: &str = "(sum)";

pub(super) fn convert(transaction: &WriteTransaction) -> Result<(), StoreError> {
    rows::edit(transaction, PAYOUTS, |payout| {
        let movements = payout.remove("movements")?;
        let earlier = movements.as_array()?.iter().filter_map(|text| sighting(text.as_str()?));
        let sightings = payout.entry("sightings").or_insert(json!([])).as_array_mut()?;
        sightings.splice(0..0, earlier);
        Some(())
    })
}

fn sighting(movement: &str) -> Option<Value> {
    let (rest, amount) = movement.rsplit_once(' ')?;
    let (reference, day) = rest.rsplit_once(' ')?;
    let is_sum = reference.ends_with(SUM);
    Some(json!({
        "source": if is_sum { "Unknown" } else { "Statement" },
        "is_sum": is_sum,
        "reference": if is_sum { "" } else { reference },
        "has_reference": false,
        "day": day,
        "booked": amount,
        "amount": amount,
    }))
}

#[cfg(test)]
mod tests {
    use rust_decimal::Decimal;
    use warpline_bank::{BankFiles, Ordered};
    use warpline_money::Currency;

    use super::*;

    #[test]
    fn a_movement_that_an_earlier_release_has_recorded_is_not_counted_again() {
        let file = |details: &str| {
            let file = format!(
                "<Document><BkToCstmrStmt><Stmt><Id>1</Id><Acct><Id><Othr><Id>10 20</Id></Othr></Id></Acct>\
                 <Ntry><Amt Ccy=\"PHP\">88.50</Amt><CdtDbtInd>DBIT</CdtDbtInd><Sts>BOOK</Sts>\
                 <BookgDt><Dt>2026-01-05</Dt></BookgDt><AcctSvcrRef>R 1</AcctSvcrRef>\
                 <NtryDtls>{details}</NtryDtls></Ntry></Stmt></BkToCstmrStmt></Document>"
            );
            BankFiles::read(file.as_bytes()).unwrap()
        };
        let single = file("<TxDtls><Refs><EndToEndId>a</EndToEndId></Refs></TxDtls>");
        let sum = file("<Btch><PmtInfId>transfers-7</PmtInfId></Btch>");
        for (name, files, is_new) in [
            ("10 20 R 1 2026-01-05 -88.50", &single, false),
            ("10 20 R 1 2026-01-05 -88.50", &sum, false),
            ("10 20 (sum) 2026-01-05 -88.50", &single, false),
            ("10 20 (sum) 2026-01-05 -88.50", &sum, false),
            ("10 20 R 2 2026-01-05 -88.50", &single, true),
            ("10 20 1  -88.50", &single, true),
        ] {
            let amount = Decimal::new(8_850, 2);
            let mut payout = Ordered::new("a".to_owned(), "1".to_owned(), amount, Currency::PHP);
            payout.order = Some("transfers-7".to_owned());
            payout.sightings = vec![serde_json::from_value(sighting(name).unwrap()).unwrap()];
            let finding = files.check(&[payout]).payments.remove(0);
            assert_eq!((finding.is_booked, finding.is_new), (true, is_new), "{name}");
        }
    }
}
