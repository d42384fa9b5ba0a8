//! Archives, envelopes, balances, and files in other formats.

use std::io::{Cursor, Write as _};

use rust_decimal::Decimal;
use warpline_bank::BankFiles;
use zip::{ZipWriter, write::SimpleFileOptions};

use crate::{
    checks::{camt, entry, payment},
    transfers,
};

fn zipped<N: AsRef<str>>(members: &[(N, &[u8])]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in members {
        archive.start_file(name.as_ref(), SimpleFileOptions::default()).unwrap();
        archive.write_all(content).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

fn amounts(files: &BankFiles) -> Vec<Decimal> {
    files.check(&[]).movements.iter().map(|(movement, _)| movement.amount).collect()
}

fn statement(amount: &str) -> String {
    camt(53, &[entry(amount, "1", &payment("a", ""))])
}

#[test]
fn all_messages_in_an_archive_or_an_envelope_are_read() {
    let (first, second) = (statement("-1"), statement("-2"));
    let archive = zipped(&[
        ("may/1.XML", first.as_bytes()),
        ("2.C53", second.as_bytes()),
        ("__MACOSX/._1.xml", b"\0\x05"),
        ("1.pdf", b"%PDF"),
    ]);
    let files = BankFiles::read(&archive).unwrap();
    assert_eq!(amounts(&files), [-1, -2].map(Decimal::from));
    assert_eq!(files.skipped(), ["1.pdf"]);
    let envelope =
        format!("\n<?xml version=\"1.0\" encoding=\"UTF-16\"?><Box><AppHdr/>{first}{second}</Box>");
    assert_eq!(amounts(&BankFiles::read(envelope.as_bytes()).unwrap()), amounts(&files));
}

#[test]
fn a_refusal_names_the_format_or_the_limit() {
    let good = zipped(&[("1.xml", statement("-1").as_bytes())]);
    // The directory of the archive claims 2 GiB for the member.
    let mut huge = good.clone();
    huge[good.windows(4).position(|it| it == b"PK\x01\x02").unwrap() + 27] = 0x7f;
    let many = [&good[..], &b"PK\x01\x02".repeat(10_001)].concat();
    let mut twice = zipped(&[("1.xml", b"<a/>"), ("2.xml", statement("-1").as_bytes())]);
    while let Some(at) = twice.windows(5).position(|it| it == b"2.xml") {
        twice[at] = b'1';
    }
    for (file, expected) in [
        (twice, "two files have the same name"),
        (huge, "more than 268435456 unpacked bytes"),
        (many, "more than 10000 files"),
        (good[..good.len() - 30].to_vec(), "the ZIP archive is unreadable"),
        (zipped(&[("in.zip", &good)]), "`in.zip` in the ZIP archive: this is no bank statement"),
        (zipped(&[("1.xml", b"")]), "the file is empty"),
        (zipped(&[("1.pdf", b"%PDF")]), "the ZIP archive contains no XML file"),
        (b"%PDF-1.7\n\xe2\xe3".to_vec(), "it is a PDF file"),
        (b":20:STARTUMS\r\n:25:1".to_vec(), "MT940"),
        (b"<!DOCTYPE html><html></html>".to_vec(), "it is a web page"),
        (transfers::order("EUR", transfers::LIST), "it is an order for a bank (pain.001)"),
        (statement("-1").replace("</Document>", "").into_bytes(), "its end is missing"),
    ] {
        let found = BankFiles::read(&file).unwrap_err().to_string();
        assert!(found.contains(expected), "expected `{expected}`, found `{found}`");
    }
}

#[test]
fn wrong_balances_are_a_defect_only_of_a_whole_statement() {
    let balance = |code, amount, currency| {
        format!(
            "<Bal><Tp><CdOrPrtry><Cd>{code}</Cd></CdOrPrtry></Tp><Amt Ccy=\"{currency}\">{amount}</Amt>\
             <CdtDbtInd>CRDT</CdtDbtInd></Bal>"
        )
    };
    let file = |kind, closing, currency| {
        camt(
            kind,
            &[balance("OPBD", 10, "EUR"), balance("CLBD", closing, currency), entry("-1", "1", "")],
        )
    };
    let page = "<MsgPgntn><PgNb>1</PgNb><LastPgInd>false</LastPgInd></MsgPgntn></GrpHdr>";
    for (file, expected) in [
        (file(53, 9, "EUR"), None),
        (file(53, 7, "EUR"), Some("its entries lead to 9.00, but its closing balance is 7.00")),
        (file(53, 9, "SEK"), Some("the amount `9 SEK`, but the currency of its account is EUR")),
        (file(53, 7, "EUR").replace("</GrpHdr>", page), None),
        (file(52, 7, "EUR"), None),
    ] {
        let files = BankFiles::read(file.as_bytes()).unwrap();
        assert_eq!(amounts(&files), [Decimal::NEGATIVE_ONE]);
        let defect = files.defects().next().map(ToString::to_string);
        assert_eq!(defect.is_some(), expected.is_some(), "{defect:?}");
        assert!(defect.unwrap_or_default().contains(expected.unwrap_or_default()), "{file}");
    }
}
