//! Orders to a bank, and their comparison with its statements.

use rust_decimal::Decimal;
use warpline_bank::{BankAccount, BankFiles, Currency, Outcome, PaymentList};

pub(crate) const LIST: &str = "\
id,name,account,bic,amount,text
ana-1,Ana Müller & Søn,DE89 3704 0044 0532 0130 00,COBADEFFXXX,200.00,invoice 17
bo-1,Bo,GB33BUKB20201555555555,,50.5,
cy-1,Cy,FR1420041010050500013M02606,,0.01,";

pub(crate) fn order(currency: &str, list: &str) -> Vec<u8> {
    let transfers =
        PaymentList::read(list.as_bytes(), None, Currency::from_code(currency).unwrap())
            .unwrap()
            .transfers;
    let shop = BankAccount::new("Shop", "NL91ABNA0417164300", None).unwrap();
    let mut file = Vec::new();
    let created = "2026-01-02T08:00:00.123456789Z".parse().unwrap();
    let id = transfers.order_id(&shop, None);
    transfers.write(&id, &shop, created, "2026-01-05".parse().unwrap(), &mut file).unwrap();
    file
}

#[test]
fn an_order_contains_each_transfer_once() {
    let file = String::from_utf8(order("EUR", LIST)).unwrap();
    assert_eq!(file.matches("<CtrlSum>250.51</CtrlSum>").count(), 2);
    assert_eq!(file.matches("<CdtTrfTxInf>").count(), 3);
    assert!(file.contains("<CreDtTm>2026-01-02T08:00:00Z</CreDtTm>"), "{file}");
    assert!(file.contains("<Nm>Ana Muller + Son</Nm>"), "{file}");
    assert!(file.contains("<InstdAmt Ccy=\"EUR\">50.50</InstdAmt>"), "{file}");
}

#[test]
fn mistakes_in_a_list_are_found_before_the_bank_finds_them() {
    let refusal = |rows: &str| {
        let list = format!("id,name,iban,amount\n{rows}");
        PaymentList::read(list.as_bytes(), None, Currency::EUR).unwrap_err().to_string()
    };
    let good = "a,Ana,DE89370400440532013000,1";
    for (rows, expected) in [
        (
            "a,Ana,DE89370400440532013001,1",
            "row 2: transfer `a`: `DE89370400440532013001` is no IBAN",
        ),
        ("a,Ana,DE89370400440532013000,1.005", "row 2: the amount `1.005`: this can mean two"),
        (
            "a,Ana,DE89370400440532013000,0",
            "row 2: the amount `0`: the amount must be greater than zero",
        ),
        (
            "a,Ana,DE89370400440532013000,-5",
            "row 2: the amount `-5`: the amount must be greater than zero",
        ),
        ("a,Ana,12345678,1", "row 2: transfer `a`: the account `12345678` is no IBAN, so it needs"),
        ("a,,DE89370400440532013000,1", "row 2: the cell in the column `name` is empty"),
        ("a/b,Ana,DE89370400440532013000,1", "row 2: the identifier `a/b` must have"),
        (&format!("{good}\n{good}"), "row 3: row 2 has the identifier `a` too"),
        ("", "the list contains no transfers"),
        ("a,Ana", "row 2: the cell in the column `account` is empty"),
    ] {
        let found = refusal(rows);
        assert!(found.starts_with(expected), "expected `{expected}`, found `{found}`");
    }
    let error = BankAccount::new("Ana", "DE89370400440532013000", Some("COBADE")).unwrap_err();
    assert_eq!(error.to_string(), "`COBADE` is no BIC, which has 8 or 11 letters and digits");
}

#[test]
fn no_cell_of_another_script_reaches_an_order() {
    for (cells, expected) in [
        ("山田,,,", "the name `山田` has no safe spelling"),
        ("Yamada,請求書,,", "its text has no safe spelling"),
        ("Yamada,,東京,JP", "`東京` has no safe spelling"),
    ] {
        let list =
            format!("id,iban,amount,name,text,town,country\na,DE89370400440532013000,1,{cells}");
        let found =
            PaymentList::read(list.as_bytes(), None, Currency::EUR).unwrap_err().to_string();
        assert!(found.contains(expected) && found.contains("letters A to Z"), "{found}");
    }
}

fn entry(reference: &str, payment: Option<&str>, cents: i64) -> String {
    let amount = Decimal::new(cents.abs(), 2);
    let direction = if cents < 0 { "DBIT" } else { "CRDT" };
    let details = payment.map_or_else(String::new, |id| {
        format!("<NtryDtls><TxDtls><Refs><EndToEndId>{id}</EndToEndId></Refs></TxDtls></NtryDtls>")
    });
    format!(
        "<Ntry><Amt Ccy=\"EUR\">{amount}</Amt><CdtDbtInd>{direction}</CdtDbtInd><Sts>BOOK</Sts>\
         <AcctSvcrRef>{reference}</AcctSvcrRef>{details}</Ntry>"
    )
}

#[test]
fn statements_show_which_transfers_have_arrived() {
    let transfers = PaymentList::read(LIST.as_bytes(), None, Currency::EUR).unwrap().transfers;
    let statement = |account: &str, entries: &[String]| {
        format!(
            "<Document><BkToCstmrStmt><Stmt><Id>1</Id><Acct><Id><IBAN>{account}</IBAN></Id></Acct>{}\
             </Stmt></BkToCstmrStmt></Document>",
            entries.concat()
        )
    };
    let first = [
        // The newest entry comes first.
        entry("8", Some("ana-1"), 15_001),
        entry("7", Some("bo-1"), 5_050),
        entry("1", Some("ana-1"), -15_000),
        entry("2", Some("bo-1"), -5_050),
        entry("3", Some("cy-1"), -1),
    ];
    let second = [
        first[3].clone(),
        entry("4", Some("cy-1"), -1),
        entry("5", None, -20_000),
        entry("6", Some("other"), -5),
    ];
    let dollars = statement("B", &first[2..3]).replace("EUR", "USD");
    let mut files = BankFiles::default();
    for file in [statement("A", &first), statement("A", &second), dollars] {
        files.add(BankFiles::read(file.as_bytes()).unwrap());
    }
    let result = files.check(&transfers.ordered());
    let outcomes: Vec<_> = result
        .movements
        .iter()
        .map(|(movement, outcome)| (&movement.reference[..1], *outcome))
        .collect();
    assert_eq!(
        outcomes,
        [
            ("1", Outcome::PartlyPaid),
            ("2", Outcome::Paid),
            ("3", Outcome::Paid),
            ("2", Outcome::Repeated),
            ("4", Outcome::PaidTooMuch),
            ("5", Outcome::Unknown),
            ("6", Outcome::Unknown),
            ("1", Outcome::Unknown),
            ("8", Outcome::Returned),
            ("7", Outcome::Returned),
        ]
    );
    let changes = Vec::from_iter(result.payments.iter().map(|finding| finding.change));
    assert_eq!(changes, [1, 0, -2].map(|cents| Decimal::new(cents, 2)), "`cy-1` is paid twice");
}
