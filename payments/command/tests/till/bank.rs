//! `till bank` with a list, which needs no shop.

use std::fs;

use crate::till;

#[test]
fn a_list_is_ordered_and_found_in_the_files_of_the_bank() {
    let directory = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    let run = |args: &str| {
        let output = till(directory.path(), &args.split(' ').collect::<Vec<_>>());
        let [out, error] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        (output.status.success(), out, error)
    };
    save(
        "list.csv",
        "ID;Name;IBAN;Amount;Team\na;Ana;DE89370400440532013000;200,50;1\nb;Bo;CH9300762011623852957;50;2",
    );
    let pay = "bank pay --list list.csv --iban NL91ABNA0417164300 --name Shop";
    let (is_written, _, warnings) = run(pay);
    assert!(is_written && warnings.contains("`Team` is not used"), "{warnings}");
    assert!(warnings.contains("transfer `b` crosses a border"), "{warnings}");
    let (_, order, warnings) = run(&format!("{pay} --town Amsterdam --country NL"));
    assert!(order.contains("<TwnNm>Amsterdam<") && !warnings.contains("address"), "{warnings}");

    assert!(!warnings.contains("UTF-8") && !warnings.contains("past"), "{warnings}");
    for (day, is_past) in [("2020-01-01", true), ("9999-01-01", false)] {
        let (is_written, _, warnings) = run(&format!("{pay} --on {day}"));
        assert!(is_written && warnings.contains("is in the past") == is_past, "{warnings}");
    }
    let czech = b"id;name;account;amount\na;Ji\xf8\xed Dvo\xf8\xe1k;DE89370400440532013000;1";
    fs::write(directory.path().join("czech.csv"), czech).unwrap();
    let pay_czech = pay.replace("list.csv", "czech.csv");
    let (is_written, _, error) = run(&pay_czech);
    assert!(!is_written && error.contains("row 2") && error.contains("--encoding"), "{error}");
    let (_, czech_order, error) = run(&format!("{pay_czech} --encoding windows-1250"));
    assert!(czech_order.contains("<Nm>Jiri Dvorak</Nm>"), "{error}");
    let (_, _, warnings) = run(&format!("{pay_czech} --encoding windows-1252"));
    assert!(warnings.contains("if they are wrong: Jiøí, Dvoøák"), "{warnings}");

    let id = order.split("<MsgId>").nth(1).unwrap().split('<').next().unwrap();
    let statement = |amount: &str| {
        format!(
            "<Document><BkToCstmrStmt><Stmt><Id>1</Id><Acct><Id><IBAN>NL91ABNA0417164300</IBAN></Id></Acct>\
             <Ntry><Amt Ccy=\"EUR\">{amount}</Amt><CdtDbtInd>DBIT</CdtDbtInd><Sts>BOOK</Sts>\
             <NtryDtls><Btch><PmtInfId>{id}</PmtInfId></Btch></NtryDtls></Ntry></Stmt></BkToCstmrStmt></Document>"
        )
    };
    save("all.xml", &statement("250.50"));
    save("part.xml", &statement("200.50"));
    let other_creditor = "<TxDtls><Refs><EndToEndId>a</EndToEndId></Refs><RltdPties><CdtrAcct><Id>\
         <IBAN>GB33BUKB20201555555555</IBAN></Id></CdtrAcct></RltdPties></TxDtls></NtryDtls>";
    save("stranger.xml", &statement("200.50").replace("</NtryDtls>", other_creditor));
    save("other.xml", &statement("9.00"));
    save(
        "status.xml",
        "<Document><CstmrPmtStsRpt><OrgnlGrpInfAndSts/><OrgnlPmtInfAndSts><TxInfAndSts>\
         <OrgnlEndToEndId>b</OrgnlEndToEndId><TxSts>RJCT</TxSts><StsRsnInf><Rsn><Cd>AC01</Cd></Rsn></StsRsnInf>\
         </TxInfAndSts></OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>",
    );
    save(
        "payee.xml",
        "<Document><CstmrPmtStsRpt><OrgnlGrpInfAndSts/><OrgnlPmtInfAndSts><TxInfAndSts>\
         <OrgnlEndToEndId>b</OrgnlEndToEndId><TxSts>RVNM</TxSts>\
         </TxInfAndSts></OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>",
    );
    let (is_paid, lines, _) = run("bank check --list list.csv all.xml all.xml");
    assert!(is_paid && lines.matches("-250.50").count() == 1, "{lines}");
    for (files, expected) in [
        ("part.xml status.xml", "attention:\nb: the bank has refused 50.00 EUR (AC01)\n"),
        ("stranger.xml", "attention:\na: PAID TO ANOTHER ACCOUNT: the bank has paid to GB33"),
        ("status.xml", "a: 200.50 EUR are open\n"),
        ("payee.xml", "b: PAYEE NOT VERIFIED (RVNM no match). The bank can still pay 50.00 EUR"),
        ("other.xml", "a: perhaps paid with the booking of -9.00 EUR."),
    ] {
        let (is_paid, _, error) = run(&format!("bank check --list list.csv {files}"));
        assert!(!is_paid && error.contains(expected), "{files}: {error}");
    }
}
