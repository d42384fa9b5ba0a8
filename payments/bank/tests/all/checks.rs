//! All ways in which a bank shows a payment.

use proptest::prelude::*;
use warpline_bank::{BankFiles, Currency, Note, PaymentList};

use crate::orders::{DUTCH, GERMAN, TURKISH, shop};

/// A message with entries, for the account of the shop. `kind` is 52, 53 or 54.
pub(crate) fn camt(kind: u8, entries: &[String]) -> String {
    let (message, part) = match kind {
        52 => ("BkToCstmrAcctRpt", "Rpt"),
        53 => ("BkToCstmrStmt", "Stmt"),
        _ => ("BkToCstmrDbtCdtNtfctn", "Ntfctn"),
    };
    format!(
        "<Document><{message}><GrpHdr><CreDtTm>2026-01-05T20:00:00</CreDtTm></GrpHdr><{part}><Id>1</Id>\
         <Acct><Id><IBAN>{DUTCH}</IBAN></Id></Acct>{}</{part}></{message}></Document>",
        entries.concat()
    )
}

/// A booked entry in euros. A negative amount is a debit.
pub(crate) fn entry(amount: &str, reference: &str, details: &str) -> String {
    let direction = if amount.starts_with('-') { "DBIT" } else { "CRDT" };
    format!(
        "<Ntry><Amt Ccy=\"EUR\">{}</Amt><CdtDbtInd>{direction}</CdtDbtInd><Sts>BOOK</Sts>\
         <BookgDt><Dt>2026-01-05</Dt></BookgDt><AcctSvcrRef>{reference}</AcctSvcrRef>\
         <NtryDtls>{details}</NtryDtls></Ntry>",
        amount.trim_start_matches('-')
    )
}

/// The details of a payment, with its instructed amount unless that is empty.
pub(crate) fn payment(id: &str, instructed: &str) -> String {
    let amount =
        format!("<AmtDtls><InstdAmt><Amt Ccy=\"EUR\">{instructed}</Amt></InstdAmt></AmtDtls>");
    let amount = if instructed.is_empty() { "" } else { &amount };
    format!("<TxDtls><Refs><EndToEndId>{id}</EndToEndId></Refs>{amount}</TxDtls>")
}

fn batch(id: &str) -> String {
    format!("<Btch><PmtInfId>{id}</PmtInfId><NbOfTxs>2</NbOfTxs></Btch>")
}

/// A status report of an hour: the status of the order, and of some payments with their reasons.
fn status(hour: u8, order: &str, payments: &[(&str, &str, &str)]) -> String {
    let payment = |(id, status, reason): &(&str, &str, &str)| {
        format!(
            "<TxInfAndSts><OrgnlEndToEndId>{id}</OrgnlEndToEndId><TxSts>{status}</TxSts>\
             <StsRsnInf><Rsn><Cd>{reason}</Cd></Rsn></StsRsnInf></TxInfAndSts>"
        )
    };
    let (status, reason) = order.split_once(' ').unwrap_or((order, ""));
    format!(
        "<Document><CstmrPmtStsRpt><GrpHdr><CreDtTm>2026-01-04T{hour:02}:00:00</CreDtTm></GrpHdr>\
         <OrgnlGrpInfAndSts><OrgnlMsgId>ORDER</OrgnlMsgId><GrpSts>{status}</GrpSts>\
         <StsRsnInf><Rsn><Cd>{reason}</Cd></Rsn></StsRsnInf></OrgnlGrpInfAndSts>\
         <OrgnlPmtInfAndSts><OrgnlPmtInfId>ORDER</OrgnlPmtInfId>{}</OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>",
        payments.iter().map(payment).collect::<String>()
    )
}

/// What files say about `a` (200.00) and `b` (50.00, outside SEPA). `ORDER` stands for their order.
fn states_in(currency: Currency, files: &[String]) -> String {
    let list = format!("id,name,account,amount\na,Ana,{GERMAN},200\nb,Bo,{TURKISH},50");
    let list = PaymentList::read(list.as_bytes(), None, currency).unwrap().transfers;
    let (mut all, order) = (BankFiles::default(), list.order_id(&shop(), None));
    for file in files {
        all.add(BankFiles::read(file.replace("ORDER", &order).as_bytes()).unwrap());
    }
    let states = list.amounts().zip(all.check(&list.ordered()).payments).map(
        |((_, amount), found)| match (found.note, (amount + found.change).normalize()) {
            _ if found.other_account.is_some() => "other account".to_owned(),
            (None, open) if open.is_zero() => "paid".to_owned(),
            (None, open) => format!("{open} open"),
            (Some(Note::Refused { reason }), _) => format!("refused {reason}"),
            (Some(Note::PayeeUnverified { reason }), _) => reason,
            (Some(Note::Duplicate { .. }), _) => "duplicate".to_owned(),
            (Some(Note::Unclear { .. }), _) => "unclear".to_owned(),
            (Some(note), _) => format!("{note:?}").to_lowercase(),
        },
    );
    states.collect::<Vec<_>>().join(", ")
}

/// Checks the files in both directions.
#[track_caller]
fn expect(files: &[String], expected: &str) {
    assert_eq!(states_in(Currency::EUR, files), expected, "{files:#?}");
    let reversed: Vec<_> = files.iter().rev().cloned().collect();
    assert_eq!(states_in(Currency::EUR, &reversed), expected, "{reversed:#?}");
}

#[test]
fn a_payment_to_another_account_is_reported_until_it_comes_back() {
    let other = "FR1420041010050500013M02606";
    let to = |id: &str, amount: &str, iban: &str| {
        let receiver = format!(
            "<RltdPties><CdtrAcct><Id><IBAN>{iban}</IBAN></Id></CdtrAcct></RltdPties></TxDtls>"
        );
        payment(id, amount).replace("</TxDtls>", &receiver)
    };
    for details in [
        to("a", "200", other) + &to("b", "50", TURKISH),
        to("a", "", other) + &to("b", "", TURKISH),
        batch("ORDER") + &to("", "", other) + &to("", "", TURKISH),
    ] {
        expect(&[camt(53, &[entry("-250", "1", &details)])], "other account, paid");
        let right = details.replace(other, GERMAN);
        expect(&[camt(53, &[entry("-250", "1", &right)])], "paid, paid");
    }
    let wrong = entry("-200", "1", &to("a", "", other));
    let sum = camt(53, &[entry("-250", "0", &batch("ORDER"))]);
    expect(&[sum, camt(54, std::slice::from_ref(&wrong))], "other account, paid");
    let (back, right) =
        (entry("200", "2", &to("a", "", DUTCH)), entry("-200", "3", &to("a", "", GERMAN)));
    expect(&[camt(53, &[wrong.clone(), back.clone(), right.clone()])], "paid, 50 open");
    let later = wrong.replace("2026-01-05", "2026-01-06");
    expect(&[camt(53, &[right, back, later])], "other account, 50 open");
}

/// Entries that pay both transfers.
fn paying_entries() -> Vec<Vec<String>> {
    let both = payment("a", "200") + &payment("b", "50");
    let of_order = "<TxDtls><Refs><PmtInfId>ORDER</PmtInfId><EndToEndId>NOTPROVIDED</EndToEndId></Refs></TxDtls>";
    let total = "<Btch><PmtInfId>ORDER</PmtInfId><TtlAmt Ccy=\"EUR\">250</TtlAmt></Btch>";
    vec![
        vec![entry("-200", "1", &payment("a", "")), entry("-50", "2", &payment("b", ""))],
        vec![entry("-200", "", &payment("A", "")), entry("-55", "NONREF", &payment(" b ", "50"))],
        vec![entry("-200", "3", of_order), entry("-50", "4", of_order)],
        vec![entry("-200", "5", &batch("ORDER-1")), entry("-50", "6", &batch("ORDER-2"))],
        vec![entry("-250", "7", &both)],
        vec![entry("-251", "8", &(batch("ORDER") + &both))],
        vec![entry("-250", "9", &(payment("a", "") + &payment("b", "")))],
        vec![entry("-250", "10", &batch("ORDER"))],
        vec![entry(
            "-250",
            "11",
            "<Btch><MsgId>ORDER</MsgId><PmtInfId>of the bank</PmtInfId></Btch>",
        )],
        vec![entry("-250", "12", &(batch("ORDER") + &payment("a", "200")))],
        vec![entry("-250", "13", &(batch("ORDER") + &payment("a", "")))],
        vec![entry("-250.40", "14", total)],
        vec![entry("-250", "16", &payment("ORDER", ""))],
        vec![entry(
            "-250",
            "17",
            &("<Btch><MsgId>ORDER</MsgId></Btch>".to_owned() + &payment("of the bank", "")),
        )],
        vec![entry(
            "-250",
            "18",
            "<TxDtls><RmtInf><Ustrd>KREF+ORDER 2 payments</Ustrd></RmtInf></TxDtls>",
        )],
        vec![entry("-250", "19", &(batch("ORDER") + &payment("x", "200") + &payment("y", "50")))],
        vec![entry(
            "-250",
            "20",
            &both.replace("<AmtDtls>", "<CdtDbtInd>CRDT</CdtDbtInd><AmtDtls>"),
        )],
        vec![entry("-250", "15", &batch("transfers-1767340800"))],
    ]
}

#[test]
fn a_payment_that_the_bank_has_made_is_paid() {
    for entries in paying_entries() {
        for kind in [52, 53, 54] {
            expect(&[camt(kind, &entries)], "paid, paid");
        }
    }
}

#[test]
fn a_payment_from_an_account_in_another_currency_counts_with_its_instructed_amount() {
    let dollars = |id, amount| payment(id, amount).replace("EUR", "USD");
    for (entries, expected) in [
        (
            vec![entry("-180", "1", &dollars("a", "200")), entry("-45", "2", &dollars("b", ""))],
            "paid, unclear",
        ),
        (vec![entry("-225", "1", &(dollars("a", "200") + &dollars("b", "50")))], "paid, paid"),
        (vec![entry("-225", "1", &batch("ORDER"))], "unclear, unclear"),
    ] {
        assert_eq!(states_in(Currency::USD, &[camt(53, &entries)]), expected, "{entries:?}");
    }
}

#[test]
fn a_booking_that_can_contain_a_payment_makes_it_unclear() {
    let to = |iban| {
        format!(
            "<TxDtls><RltdPties><CdtrAcct><Id><IBAN>{iban}</IBAN></Id></CdtrAcct></RltdPties></TxDtls>"
        )
    };
    for (entries, expected) in [
        (vec![entry("-250", "1", "")], "unclear, unclear"),
        (vec![entry("-240", "1", &batch("ORDER"))], "unclear, unclear"),
        (vec![entry("-240", "1", &(payment("a", "") + &payment("b", "")))], "unclear, unclear"),
        (vec![entry("-200", "1", &to(GERMAN)), entry("-50", "2", &to(GERMAN))], "unclear, 50 open"),
        (
            vec![entry("-250", "1", &batch("ORDER")), entry("45", "2", &batch("ORDER"))],
            "unclear, unclear",
        ),
        // The salaries of the last month.
        (vec![entry("-250", "1", &batch("list-0123456789abcdef.01234567"))], "200 open, 50 open"),
        (vec![entry("-200", "1", &payment("older", ""))], "200 open, 50 open"),
    ] {
        expect(&[camt(53, &entries)], expected);
    }
}

#[test]
fn a_second_booking_counts_but_a_second_file_does_not() {
    let ana = |reference| entry("-200", reference, &payment("a", ""));
    let later = |entry: String| entry.replace("2026-01-05", "2026-01-06");
    let undated = ana("").replace("<BookgDt><Dt>2026-01-05</Dt></BookgDt>", "");
    let sum = |reference| entry("-250", reference, &batch("ORDER"));
    expect(&[camt(53, &[ana("1")]), camt(54, &[undated])], "paid, 50 open");
    expect(&[camt(53, &[later(ana("R1"))]), camt(54, &[ana("R1")])], "paid, 50 open");
    expect(&[camt(53, &[later(ana(""))]), camt(54, &[ana("")])], "-200 open, 50 open");
    expect(&[camt(53, &[ana("1")]), camt(53, &[ana("2")])], "-200 open, 50 open");
    expect(
        &[camt(53, &[ana("NONREF"), ana("NONREF")]), camt(52, &[ana("1")])],
        "-200 open, 50 open",
    );
    expect(&[camt(53, &[sum("1"), sum("2")])], "-200 open, -50 open");
}

#[test]
fn the_arrival_on_another_own_account_is_no_return() {
    let paid = camt(53, &[entry("-250", "1", &batch("ORDER"))]);
    let credit = camt(53, &[entry("200", "2", &payment("a", ""))]);
    expect(&[paid.clone(), credit.replace(DUTCH, GERMAN)], "paid, paid");
    expect(&[paid, credit], "200 open, paid");
}

#[test]
fn money_that_comes_in_for_an_order_is_no_return() {
    let funds = entry(
        "250",
        "2",
        &payment("ORDER", "").replace("</Refs>", "</Refs><RmtInf><Ustrd>ORDER</Ustrd></RmtInf>"),
    );
    expect(&[camt(53, &[entry("-250", "1", &batch("ORDER")), funds])], "paid, paid");
}

#[test]
fn a_pending_entry_is_neither_paid_nor_open() {
    let sum = entry("-250", "1", &batch("ORDER"));
    let pending = camt(52, &[sum.replace("BOOK", "PDNG")]);
    let back = entry("50", "2", &payment("b", ""));
    expect(std::slice::from_ref(&pending), "pending, pending");
    expect(&[pending, camt(53, &[sum, back])], "paid, 50 open");
}

#[test]
fn a_status_report_refuses_an_order_or_a_payment() {
    let partly = || status(8, "PART", &[("b", "RJCT", "AC01")]);
    let booked = |amount| camt(53, &[entry(amount, "1", &batch("ORDER"))]);
    for (files, expected) in [
        (vec![status(8, "RJCT AM04", &[])], "refused AM04, refused AM04"),
        (
            vec![status(7, "ACTC", &[]), status(8, "RJCT AM04", &[("b", "RJCT", "AC01")])],
            "refused AM04, refused AC01",
        ),
        (vec![partly()], "pending, refused AC01"),
        (vec![partly(), status(9, "ACSC", &[])], "settled, refused AC01"),
        (vec![partly(), status(9, "ACCP", &[("b", "ACCP", "")])], "pending, pending"),
        (vec![partly(), booked("-200")], "paid, refused AC01"),
        (vec![status(8, "RJCT DU01", &[])], "duplicate, duplicate"),
        (vec![status(8, "RJCT DU01", &[]), booked("-250")], "paid, paid"),
        (vec![status(8, "RJCT AM04", &[]), booked("-250")], "paid, paid"),
        (vec![status(8, "RJCT AM04", &[]).replace("ORDER", "other")], "200 open, 50 open"),
    ] {
        expect(&files, expected);
    }
}

#[test]
fn a_failed_verification_of_payee_is_neither_a_match_nor_a_refusal() {
    let of_b = |code, reason| status(8, "RVCM legend", &[("b", code, reason)]);
    let failed = || of_b("RVNM", "");
    let booked = |amount| camt(53, &[entry(amount, "1", &batch("ORDER"))]);
    let unnamed = "RVCM mismatches in the order, RVCM mismatches in the order";
    for (files, expected) in [
        (vec![failed()], "pending, RVNM no match"),
        (vec![of_b("RVMC", "Bob")], "pending, RVMC close match: Bob"),
        (vec![of_b("RVNA", "AG03")], "pending, RVNA not possible: AG03"),
        (vec![status(8, "RVCM legend", &[])], unnamed),
        (vec![status(8, "RVCM", &[("NOTPROVIDED", "RVNM", "")])], unnamed),
        (vec![status(8, "RCVC", &[])], "pending, pending"),
        (vec![status(8, "RVNC", &[])], "pending, pending"),
        (vec![failed(), status(9, "ACTC", &[])], "pending, RVNM no match"),
        (vec![failed(), status(7, "RCVC", &[])], "pending, RVNM no match"),
        (vec![failed(), status(9, "RCVC", &[])], "pending, pending"),
        (vec![failed(), status(9, "ACSC", &[])], "settled, settled"),
        (vec![failed(), status(9, "RJCT DS02", &[])], "refused DS02, refused DS02"),
        (vec![failed(), booked("-250")], "paid, paid"),
    ] {
        expect(&files, expected);
    }
}

proptest! {
    #[test]
    fn any_files_that_show_the_same_bookings_count_them_once(
        variants in prop::array::uniform3(prop::sample::select(paying_entries())),
        kinds in prop::collection::vec(52..=54_u8, 1..6),
    ) {
        let files: Vec<_> = kinds.iter().map(|kind| camt(*kind, &variants[usize::from(kind - 52)])).collect();
        prop_assert_eq!(states_in(Currency::EUR, &files), "paid, paid");
    }

    #[test]
    fn a_damaged_file_is_read_or_refused_without_a_panic(
        entries in prop::sample::select(paying_entries()),
        is_status: bool,
        at in any::<prop::sample::Index>(),
        length in 0..40_usize,
        text in "[<>/0-9a.&ü-]{0,3}",
    ) {
        let mut file = if is_status { status(8, "PART", &[("b", "RJCT", "AC01")]) } else { camt(53, &entries) };
        let at = at.index(file.len());
        prop_assert!(BankFiles::read(&file.as_bytes()[..at]).is_err(), "the end is missing");
        file.replace_range(at..file.len().min(at + length), &text);
        if BankFiles::read(file.as_bytes()).is_ok() {
            prop_assert_eq!(states_in(Currency::EUR, &[file]).split(", ").count(), 2);
        }
    }
}
