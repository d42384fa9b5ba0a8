//! Statements as banks send them, and as attackers could.

use jiff::civil::date;
use rust_decimal::Decimal;
use warpline_bank::{BankFiles, BankStatement, MAX_FILE};

/// A statement in an old version: a batch of two payments with the bank's fee, a returned payment,
/// and an entry that is not booked yet.
const OLD: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.02"><BkToCstmrStmt>
 <GrpHdr><MsgId>1</MsgId><CreDtTm>2026-01-05T20:00:00</CreDtTm></GrpHdr>
 <Stmt><Id>7</Id><CreDtTm>2026-01-05T20:00:00</CreDtTm>
  <Acct><Id><IBAN>DE89370400440532013000</IBAN></Id><Ccy>EUR</Ccy></Acct>
  <Bal><Tp><CdOrPrtry><Cd>PRCD</Cd></CdOrPrtry></Tp><Amt Ccy="EUR">1000</Amt><CdtDbtInd>CRDT</CdtDbtInd><Dt><Dt>2026-01-02</Dt></Dt></Bal>
  <Bal><Tp><CdOrPrtry><Cd>CLBD</Cd></CdOrPrtry></Tp><Amt Ccy="EUR">799.50</Amt><CdtDbtInd>CRDT</CdtDbtInd><Dt><Dt>2026-01-05</Dt></Dt></Bal>
  <Ntry><Amt Ccy="EUR">250.50</Amt><CdtDbtInd>DBIT</CdtDbtInd><Sts>BOOK</Sts>
   <BookgDt><Dt>2026-01-05</Dt></BookgDt><AcctSvcrRef>R1</AcctSvcrRef><BkTxCd/>
   <NtryDtls>
    <TxDtls><Refs><EndToEndId>a</EndToEndId></Refs><AmtDtls><TxAmt><Amt Ccy="EUR">200.00</Amt></TxAmt></AmtDtls></TxDtls>
    <TxDtls><Refs><EndToEndId>b</EndToEndId></Refs><AmtDtls><TxAmt><Amt Ccy="EUR">50.00</Amt></TxAmt></AmtDtls></TxDtls>
   </NtryDtls></Ntry>
  <Ntry><Amt Ccy="EUR">50</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts>BOOK</Sts>
   <BookgDt><DtTm>2026-01-05T09:00:00+01:00</DtTm></BookgDt><BkTxCd/>
   <NtryDtls><TxDtls><Refs><EndToEndId>b</EndToEndId></Refs>
    <RmtInf><Ustrd>Rückgabe</Ustrd></RmtInf><RtrInf><Rsn><Cd>AC04</Cd></Rsn></RtrInf></TxDtls></NtryDtls></Ntry>
  <Ntry><Amt Ccy="EUR">1</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts>PDNG</Sts><BkTxCd/></Ntry>
 </Stmt></BkToCstmrStmt></Document>"#;

/// The same in the version of today.
fn new() -> String {
    OLD.replace("001.02", "001.08")
        .replace("<Sts>BOOK</Sts>", "<Sts>\n <Cd>BOOK</Cd>\n</Sts>")
        .replace("<Sts>PDNG</Sts>", "<Sts><Cd>PDNG</Cd></Sts>")
        .replace("<AmtDtls><TxAmt>", "")
        .replace("</TxAmt></AmtDtls>", "")
}

fn read_statements(file: &[u8]) -> Result<Vec<BankStatement>, String> {
    let files = BankFiles::read(file).map_err(|error| error.to_string())?;
    files.statements().map_err(|defect| defect.to_string())
}

fn refusal(file: impl AsRef<[u8]>) -> String {
    read_statements(file.as_ref()).unwrap_err()
}

/// Otherwise a payment in a daily and in a monthly statement would count twice.
#[test]
fn a_movement_without_a_reference_is_the_same_in_each_statement() {
    let [first, second] = ["7", "8"].map(|id| {
        let file = OLD.replace("<Id>7</Id>", &format!("<Id>{id}</Id>"));
        read_statements(file.as_bytes()).unwrap().remove(0).movements
    });
    assert_eq!(first, second);
}

#[test]
fn a_return_counts_without_the_charge_of_the_bank() {
    let charged = OLD
        .replace(
            "<Amt Ccy=\"EUR\">50</Amt><CdtDbtInd>CRDT",
            "<Amt Ccy=\"EUR\">45</Amt><CdtDbtInd>CRDT",
        )
        .replace("799.50", "794.50")
        .replace(
            "<RmtInf>",
            "<AmtDtls><InstdAmt><Amt Ccy=\"EUR\">50</Amt></InstdAmt></AmtDtls><RmtInf>",
        );
    let statement = read_statements(charged.as_bytes()).unwrap().remove(0);
    let [.., back, charge] = &statement.movements[..] else { panic!("{statement:?}") };
    assert_eq!((back.payment.as_deref(), back.amount), (Some("b"), Decimal::from(50)));
    assert_eq!((charge.payment.as_deref(), charge.amount), (None, Decimal::from(-5)));
}

#[test]
fn old_and_new_versions_have_the_same_content() {
    let statements = read_statements(OLD.as_bytes()).unwrap();
    assert_eq!(statements, read_statements(new().as_bytes()).unwrap());
    assert_eq!(statements, read_statements(prefixed(OLD).as_bytes()).unwrap());
    let [statement] = &statements[..] else { unreachable!("one statement") };
    assert_eq!(statement.account, "DE89370400440532013000");
    let movements = statement.movements.iter();
    let movements: Vec<_> =
        movements.map(|it| (it.payment.as_deref(), it.amount, it.reason.as_deref())).collect();
    assert_eq!(
        movements,
        [
            (Some("a"), Decimal::from(-200), None),
            (Some("b"), Decimal::from(-50), None),
            (None, Decimal::new(-50, 2), None),
            (Some("b"), Decimal::from(50), Some("AC04")),
        ]
    );
    assert!(statement.movements.iter().all(|it| it.booked_on == Some(date(2026, 1, 5))));
    assert_eq!(statement.movements[3].text, "Rückgabe");
}

/// Some banks write a prefix before each name.
fn prefixed(file: &str) -> String {
    let (declaration, rest) = file.split_once('\n').unwrap();
    let rest = rest.replace("</", "</c:").replace('<', "<c:").replace("<c:/c:", "</c:");
    format!("{declaration}\n{}", rest.replace("xmlns=", "xmlns:c="))
}

#[test]
fn other_encodings_are_read_or_refused() {
    let expected = read_statements(OLD.as_bytes()).unwrap();
    let old = OLD.replace("UTF-8", "ISO-8859-1");
    let latin: Vec<u8> = old.chars().map(|it| u8::try_from(u32::from(it)).unwrap()).collect();
    assert_eq!(read_statements(&latin).unwrap(), expected);
    let wide: Vec<u8> =
        format!("\u{feff}{OLD}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read_statements(&wide).unwrap(), expected);
    // These bytes are not what the first line promises.
    let wrong: Vec<u8> = OLD.chars().map(|it| u8::try_from(u32::from(it)).unwrap()).collect();
    assert!(refusal(wrong).starts_with("line 17 is not UTF-8"));
    assert!(refusal(&wide[2..]).starts_with("line 1 is not UTF-8"));
    assert!(refusal(OLD.replace("UTF-8", "EBCDIC-77")).contains("`EBCDIC-77` is unknown"));
}

#[test]
fn hostile_files_are_refused() {
    let with = |definition: &str, text: &str| {
        OLD.replace("<Document", &format!("{definition}<Document")).replace("Rückgabe", text)
    };
    let file = r#"<!DOCTYPE d [<!ENTITY e SYSTEM "file:///etc/passwd">]>"#;
    assert!(refusal(with(file, "&e;")).contains("definitions are not allowed"));
    let laughs = r#"<!DOCTYPE d [<!ENTITY a "ha"><!ENTITY b "&a;&a;&a;&a;">]>"#;
    assert!(refusal(with(laughs, "&b;")).contains("definitions are not allowed"));
    assert!(refusal(with("", "&b;")).contains("no bank statement"));
    assert!(refusal(vec![b' '; MAX_FILE + 1]).contains("ask the bank for shorter periods"));
    assert!(refusal("").contains("no bank statement"));
    assert!(refusal("id,name\n1,2").contains("no bank statement"));
    let deep = "<Document>".repeat(1_000_000);
    assert!(refusal(deep).contains("no bank statement"));
}

#[test]
fn damaged_statements_are_refused() {
    for length in (0..OLD.len() - 1).step_by(37).filter(|it| OLD.is_char_boundary(*it)) {
        assert!(read_statements(&OLD.as_bytes()[..length]).is_err(), "{length} bytes");
    }
    let sum = "statement `7` does not add up: its entries lead to 799.50, but its closing balance is 799.51. Get the file from the bank again";
    assert_eq!(refusal(OLD.replace("799.50", "799.51")), sum);
    // An entry is there twice, or missing.
    let (start, rest) = OLD.split_once("<Ntry>").unwrap();
    let (entry, end) = rest.split_once("</Ntry>").unwrap();
    let entry = format!("<Ntry>{entry}</Ntry>");
    assert!(refusal(format!("{start}{entry}{entry}{end}")).contains("does not add up"));
    assert!(refusal(format!("{start}{end}")).contains("does not add up"));
    for (amount, currency) in [
        ("250.505", "EUR"),
        ("2.5e2", "EUR"),
        ("-250.50", "EUR"),
        ("250,50", "EUR"),
        ("99999999999999999999999999999999999", "EUR"),
        ("", "EUR"),
    ] {
        let wrong = format!("\"{currency}\">{amount}<");
        let found = refusal(OLD.replace("\"EUR\">250.50<", &wrong));
        assert_eq!(
            found,
            format!("statement `7` contains a wrong amount in EUR: `{amount} {currency}`")
        );
    }
    let dollars = refusal(OLD.replace("\"EUR\">250.50<", "\"USD\">250.50<"));
    assert!(dollars.contains("`250.50 USD`, but the currency of its account is EUR"), "{dollars}");
    let currency = refusal(OLD.replace("<Ccy>EUR", "<Ccy>BTC"));
    assert_eq!(currency, "statement `7` has the unknown currency `BTC`");
}

#[test]
fn the_number_of_empty_details_is_limited() {
    for element in ["<TxDtls/>", "<a:TxDtls />", "</NtryDtls><NtryDtls>"] {
        let file = OLD.replacen("<NtryDtls>", &format!("<NtryDtls>{}", element.repeat(30_000)), 1);
        let error = read_statements(file.as_bytes()).unwrap_err();
        assert!(error.contains("`TxDtls`: the limit is"), "{error}");
    }
}
