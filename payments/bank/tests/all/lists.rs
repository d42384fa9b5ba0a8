//! Lists of payments as spreadsheets save them.

use proptest::prelude::*;
use rust_decimal::Decimal;
use warpline_bank::{BankAccount, Currency, PaymentList};
use warpline_input::table::UnusedColumn;

use crate::orders::GERMAN;

const CLEAN: &str =
    "id,name,account,amount,text\na,Ana Müller,IBAN,1200.50,\"May, June\"\nb,Bo,IBAN,7.00,\n";

fn read(list: impl AsRef<[u8]>) -> Result<PaymentList, String> {
    PaymentList::read(list.as_ref(), None, Currency::EUR).map_err(|error| error.to_string())
}

fn filled(list: &str) -> String {
    list.replace("IBAN", GERMAN)
}

/// The bytes of a text in one of four encodings.
fn encoded(text: &str, encoding: usize) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    match encoding {
        0 => text.into(),
        1 => marked.into(),
        2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    }
}

#[test]
fn ordinary_forms_give_the_clean_list() {
    let clean = read(filled(CLEAN)).unwrap();
    assert_eq!(clean.transfers.total(), Decimal::new(120_750, 2));
    for list in [
        "id;name;account;amount;text\r\na;Ana Müller;IBAN;1.200,50;May, June\r\n;;;;\r\nb;Bo;IBAN;7\r\n",
        "sep=;\nID; Name ;Iban;Amount (EUR);Text;;\na;Ana Müller;IBAN;1 200,5;May, June;;\nb;Bo;IBAN;7 €;;;",
        "text\tamount\tAccount Number\tname\tid\rMay, June\t€1,200.50\tIBAN\tAna Müller\ta\r\t7\tIBAN\tBo\tb",
        "Salaries, May\n\nid|name|account|amount|text\na|Ana Müller|IBAN|1200.5|May, June\nb|Bo|IBAN|7|\nTotal|||1207.5",
        "id,name,account,amount,text,currency,#date\na,Ana Müller,IBAN,\"1200,50\",\"May, June\",eur,1\nb,Bo,IBAN,7,,,2",
        ",id,name,account,amount,text,fee\n0,a,Ana Müller,IBAN,1200.50,\"May, June\",\n# new\n1,b,Bo,IBAN,7,,",
    ] {
        for encoding in 0..4 {
            assert_eq!(
                read(encoded(&filled(list), encoding)).map(|it| (it.transfers, it.unused_columns)),
                Ok((clean.transfers.clone(), Vec::new())),
                "{encoding}: {list}"
            );
        }
    }
}

#[test]
fn an_unknown_column_is_reported() {
    let list = read(filled("id,name,account,amount,Team,empty\na,Ana,IBAN,1,Sales,")).unwrap();
    assert_eq!(list.unused_columns, [UnusedColumn("Team".to_owned())]);
}

#[test]
fn a_refusal_names_the_row_and_the_cause() {
    for (more, rows, expected) in [
        (
            ",currency",
            "a,Ana,IBAN,5000.00,CZK",
            "row 2: the currency is `CZK`, but the order is in EUR",
        ),
        ("", "a,Ana,IBAN,5 USD", "row 2: the currency is `USD`"),
        (" (CHF)", "a,Ana,IBAN,5", "row 2: the currency is `CHF`"),
        (",Währung", "a,Ana,IBAN,5,CZK", "the column `Währung` may concern the payments"),
        (",Pay date", "a,Ana,IBAN,5,2026-02-01", "the column `Pay date` may concern"),
        (",Amount", "a,Ana,IBAN,5,6", "the columns `amount` and `Amount` have the same meaning"),
        (",iban", "a,Ana,IBAN,5,IBAN", "the columns `account` and `iban` have the same meaning"),
        ("s", "a,Ana,IBAN,5", "`amount` is not among its headings: id, name, account, amounts"),
        (
            "",
            "\n\n,,,\na,Ana,IBAN,\"1,200\"",
            "row 5: the amount `1,200`: this can mean two amounts",
        ),
        (",text", "a,Ana,IBAN,1,\"x\ny\"\nb,Bo,IBAN,five,", "row 3: the amount `five`"),
        (
            "",
            "a,Ana,IBAN,five",
            "`five` is no sum in EUR: write only its number, such as `1200.00`",
        ),
        ("", "a,Ana,IBAN,5 net", "`5 net` is no sum in EUR"),
        ("", "a,Ana,IBAN,12.999", "write 12999, or an amount with at most 2 decimals"),
        ("", "a,Ana,IBAN,1\nSubtotal,,,1", "row 3: `Subtotal` seems to be a subtotal"),
        ("", "a,Ana,IBAN,1\n,Sales Total,,1", "row 3: `Sales Total` seems to be a subtotal"),
        ("", "a,Total Energies,,1", "row 2: the cell in the column `account` is empty"),
        ("", "a,Ana,IBAN,", "row 2: the cell in the column `amount` is empty"),
        ("", "a,Ana,IBAN,1\nApproved by,Bo", "the row has no amount. If the row is a footer"),
        (
            "",
            "a,Ana,IBAN,1\nPrinted on 31.05.2027",
            "row 3: `Printed on 31.05.2027` is no payment. If the row is a footer",
        ),
        ("", "a,Müller, Ana,IBAN,5", "row 2: `Müller, Ana` seems to be one name"),
        (",text", "a,Li, Bo, Inc.,IBAN,5.00,May", "row 2: `Li, Bo, Inc.` seems to be one name"),
        (",text", "a,Müller, Ana,IBAN,5.00", "row 2: `Müller, Ana` seems to be one name"),
        ("", "a,Ana,IBAN,1\n#2;Bo;IBAN;7", "row 3: this row looks like a payment"),
        ("", "a,Ana,IBAN,200,50", "row 2: `200,50` can be one amount or two cells"),
        (",text,bic", "a,Ana,IBAN,1,200.50", "row 2: `1,200.50` can be one amount or two cells"),
        (
            ",text",
            "a,Ana,IBAN,1.00,May, June",
            "row 2: the cell `June` is in a column without a heading",
        ),
        (",text", "a,Ana,IBAN,1,\"May\nb,Bo,IBAN,2,", "row 2: a quotation mark is not closed"),
        ("", "a,Ana,IBAN,1\nb,Bo,IBAN,1\na,Cy,IBAN,1", "row 4: row 2 has the identifier `a` too"),
        (
            "",
            "a,Ana,IBAN,1\nTotal,,,3",
            "row 3: the total is 3.00, but the payments above it add up to 1.00",
        ),
        ("", "a,JosÃ©,IBAN,1", "row 2: `JosÃ©` looks like `José`"),
        ("", "1.23457E+11,Ana,IBAN,1", "row 2: a spreadsheet has shortened a number"),
        ("", "a,Ana,DE00,1", "row 2: transfer `a`: `DE00` is no IBAN"),
        (",town", "a,Ana,IBAN,1,Bern", "row 2: a postal address needs a town and a country"),
        (",town,country", "a,Ana,IBAN,1,Bern,Swiss", "row 2: the country `Swiss` must be its code"),
    ] {
        let found = read(filled(&format!("id,name,account,amount{more}\n{rows}"))).unwrap_err();
        assert!(found.contains(expected), "expected `{expected}`, found `{found}`");
    }
    let above = filled("a,Ana,IBAN,1\nid,name,account,amount\nb,Bo,IBAN,1");
    for (file, expected) in [
        (above.as_bytes(), "row 1: this row is above the headings"),
        (b"", "the file is empty"),
        (b"PK\x03\x04\x14\x00", "save it as CSV"),
        (b"id,name,account,amount\na,\xc8\xe2\xe0\xed,1,1", "row 2: the text is not UTF-8"),
    ] {
        let found = read(file).unwrap_err();
        assert!(found.contains(expected), "expected `{expected}`, found `{found}`");
    }
}

#[test]
fn an_unclosed_quotation_mark_is_refused_in_each_column() {
    for list in [
        "id,name,account,amount\n1,\"Ann,IBAN,500\n2,\"Bob\",NL91ABNA0417164300,700",
        "id,name,account,amount\n1,\"Ann,IBAN,500\n2,Bob\",NL91ABNA0417164300,700",
        "id,account,name,amount\na,IBAN,\"Ann,500\nb,NL91ABNA0417164300,\"Bob\",700",
        "id,amount,name,account\na,500,\"Ann,IBAN\nb,700,\"Bob\",NL91ABNA0417164300",
        "id,name,account,amount,#a,#b,#c\na,Ann,IBAN,500,\"May\nb,\"Bob\",NL91ABNA0417164300,700",
    ] {
        let found = read(filled(list)).expect_err(list);
        assert!(found.starts_with("row 2: a quotation mark is not closed"), "{list}: {found}");
    }
}

#[test]
fn no_payment_passes_as_a_title_and_no_title_as_a_payment() {
    for separator in [",", ";", "\t", "|"] {
        let table = "id,name,account,amount\nb,Bo,IBAN,1".replace(',', separator);
        let below = |line: &str| read(filled(&format!("{line}\n{table}")));
        for row in [
            "a~Ana~IBAN~5",
            "a~Ana~IBAN~1200.50",
            "Ana~IBAN~5 EUR",
            "\"a\"~\"Ana\"~\"IBAN\"~\"5.00\"",
            "a~Ana~DE89 3704 0044 0532 0130 00~5",
            "a~Ana~DE00370400440532013000~5.00",
            "a~Ana~123456789~5.00~CHASUS33",
            "a;Ana~IBAN~1.200,50",
        ] {
            for other in [",", ";", "\t", "|", "   ", " ", ":"] {
                let line = row.replace('~', other);
                let found = below(&line).expect_err(&line);
                assert!(found.starts_with("row 1: this row is above the"), "{line}: {found}");
            }
        }
        for line in ["a|Ana|123456789|5 kr", "a|Ana|19-2000145399/0800|¥500", "a|Ana|IBAN|five"] {
            assert!(below(line).expect_err(line).contains("above the headings"), "{line}");
        }
        for title in [
            "Salaries, May 2027",
            "Payroll, ACME Ltd, May, 2027, 31.05.2027",
            "Payroll;ACME Ltd;2027-05-31;Page 1",
            "ACME Ltd, Main Street 5, 10115 Berlin, Tel. +49 30 1234567",
            "Salaries of May 2027 from the account IBAN",
            "Debit account;IBAN;31.05.2027",
            "ACME Ltd, Main Street 5, Berlin, account: DE89 3704 0044 0532 0130 00",
            "Konto;NO9386011117947;am 31.05.2027",
            "Total: 1.207,50 EUR",
        ] {
            let total = below(title).map(|list| list.transfers.total());
            assert_eq!(total, Ok(Decimal::ONE), "{title}");
        }
    }
}

#[test]
fn a_comma_that_can_be_part_of_an_amount_is_refused() {
    let list = |column: &str, cells: &str| {
        read(filled(&format!("id,name,account,amount,{column}\n\na,\"A, \"\"B\"\"\",IBAN,{cells}")))
    };
    for column in ["text", "#note", "team", "building", "text,#note"] {
        for cells in [
            "1,200.50",
            "200,50",
            "200,5",
            "1,200",
            "1.200,50",
            "1 200,50",
            "€1,200.50",
            "200,50 €",
            "200,50 EUR",
            "200,50 Euro",
            "1,200,000.50",
            "1,200.50,",
        ] {
            let found = list(column, cells).unwrap_err();
            assert!(found.contains("can be one amount or two cells"), "{column} {cells}: {found}");
        }
    }
    for cells in [
        "\"200\",50",
        "200,\"50\"",
        "200.00,50",
        "200.0,123",
        "\"200,00\",50",
        "200 €,50",
        "200,2026",
        "200,12 months",
        "200,1.2.2026",
        "200,",
    ] {
        let total = list("text", cells).map(|it| it.transfers.total());
        assert_eq!(total, Ok(Decimal::from(200)), "{cells}");
    }
}

/// A bank refuses an order whose identifier it has seen. So a list must keep the identifier that release 0.4.0 gave it.
#[test]
fn a_list_keeps_the_identifier_of_its_order() {
    let shop = BankAccount::new("Shop", "NL91ABNA0417164300", None).unwrap();
    let id = |name: &str, encoding: &'static encoding_rs::Encoding| {
        let text =
            filled(&format!("id;name;account;amount;text\r\n=\"01\";{name};IBAN;1.200,5;May"));
        let list = PaymentList::read(&encoding.encode(&text).0, Some(encoding), Currency::EUR);
        list.unwrap().transfers.order_id(&shop, None)
    };
    assert_eq!(id("Müller", encoding_rs::UTF_8), "list-5abc201c5815e738.fc6acc95");
    assert_eq!(id("Müller", encoding_rs::WINDOWS_1252), "list-5abc201c5815e738.fc6acc95");
    // The part before the point lets `check` find the order, however it has spelt the names.
    assert!(id("Jiří Dvořák", encoding_rs::WINDOWS_1250).starts_with("list-5abc201c5815e738."));
}

proptest! {
    #[test]
    fn each_way_to_save_a_list_gives_the_same_payments(
        rows in prop::collection::vec(("[A-ZÖ][a-z,;\"]{1,8}[aé]", 1..100_000_000_i64), 1..6),
        order in Just(vec![0, 1, 2, 3]).prop_shuffle(),
        separator in prop::sample::select(b",;\t".to_vec()),
        mark in prop::sample::select(vec![".", ","]),
        encoding in 0..4_usize,
    ) {
        let save = |order: &[usize], separator, mark, encoding| {
            let mut table = csv::WriterBuilder::new().delimiter(separator).from_writer(Vec::new());
            table.write_record(order.iter().map(|it| ["Id", "NAME", "account", "Amount "][*it])).unwrap();
            for (id, (name, cents)) in rows.iter().enumerate() {
                let amount = Decimal::new(*cents, 2).to_string().replace('.', mark);
                let cells = [&id.to_string(), name, GERMAN, &amount];
                table.write_record(order.iter().map(|it| cells[*it])).unwrap();
            }
            read(encoded(&String::from_utf8(table.into_inner().unwrap()).unwrap(), encoding))
        };
        let list = save(&order, separator, mark, encoding).unwrap();
        let expected = rows.iter().map(|(_, cents)| Decimal::new(*cents, 2));
        prop_assert!(list.transfers.amounts().map(|(_, amount)| amount).eq(expected));
        prop_assert_eq!(list.transfers, save(&[0, 1, 2, 3], b',', ".", 0).unwrap().transfers);
    }

    #[test]
    fn a_stray_byte_loses_no_payment_silently(
        at in any::<prop::sample::Index>(),
        byte in prop_oneof![any::<u8>(), prop::sample::select(b",;\"\n\r#".to_vec())],
    ) {
        let mut file = filled(CLEAN).into_bytes();
        file.insert(at.index(file.len()), byte);
        if let Ok(list) = read(file) {
            prop_assert_eq!(list.transfers.amounts().len(), 2);
        }
    }
}
