//! The service level, the addresses and the identifier of an order.

use warpline_bank::{
    BankAccount, BankTransfers, Currency, MissingAddress, PaymentList, PostalAddress,
};

pub(crate) const GERMAN: &str = "DE89370400440532013000";
pub(crate) const TURKISH: &str = "TR330006100519786457841326";
const SWISS: &str = "CH9300762011623852957";
pub(crate) const DUTCH: &str = "NL91ABNA0417164300";

pub(crate) fn shop() -> BankAccount {
    BankAccount::new("Shop", DUTCH, None).unwrap()
}

fn shop_with_address() -> BankAccount {
    let address = PostalAddress::from_parts("Damrak", "1", "1012 LG", "Amsterdam", "nl");
    shop().with_address(address.unwrap().unwrap())
}

fn list(rows: &str, currency: Currency) -> BankTransfers {
    let list = format!("id,name,account,amount,bic,town,country,street\n{rows}");
    PaymentList::read(list.as_bytes(), None, currency).unwrap().transfers
}

/// An order without the spaces between its elements.
fn written(list: &BankTransfers, from: &BankAccount, at: &str) -> String {
    let mut file = Vec::new();
    let day = "2026-01-05".parse().unwrap();
    list.write(&list.order_id(from, Some(day)), from, at.parse().unwrap(), day, &mut file).unwrap();
    String::from_utf8(file).unwrap().lines().map(str::trim).collect()
}

pub(crate) fn abroad() -> String {
    let rows = format!(
        "a,Ana,{TURKISH},2.00,,İzmir,TR,Atatürk Cd.\nb,Bo,{SWISS},1.00\nc,Cy,{GERMAN},4.00"
    );
    written(&list(&rows, Currency::EUR), &shop_with_address(), "2026-01-02T08:00:00Z")
}

#[test]
fn only_euros_within_the_area_go_by_sepa() {
    let turkish_shop = BankAccount::new("Shop", TURKISH, None).unwrap();
    for (from, to, currency, level, charges) in [
        (shop(), GERMAN, Currency::EUR, "SEPA", "SLEV"),
        (shop(), SWISS, Currency::EUR, "SEPA", "SLEV"),
        (shop(), TURKISH, Currency::EUR, "NURG", "SHAR"),
        (shop(), GERMAN, Currency::NGN, "NURG", "SHAR"),
        (turkish_shop, GERMAN, Currency::EUR, "NURG", "SHAR"),
    ] {
        let file =
            written(&list(&format!("a,Ana,{to},1.00"), currency), &from, "2026-01-02T08:00:00Z");
        assert!(file.contains(&format!("<SvcLvl><Cd>{level}</Cd>")), "{file}");
        assert!(file.contains(&format!("<ChrgBr>{charges}<")), "{file}");
    }
}

#[test]
fn payments_outside_sepa_have_their_own_block_and_structured_addresses() {
    let file = abroad();
    let [head, sepa, other] = file.split("<PmtInf>").collect::<Vec<_>>()[..] else {
        unreachable!("two blocks: {file}")
    };
    let payer = "<Nm>Shop</Nm><PstlAdr><StrtNm>Damrak</StrtNm><BldgNb>1</BldgNb><PstCd>1012 LG</PstCd>\
                 <TwnNm>Amsterdam</TwnNm><Ctry>NL</Ctry></PstlAdr>";
    let receiver =
        "<Nm>Ana</Nm><PstlAdr><StrtNm>Ataturk Cd.</StrtNm><TwnNm>Izmir</TwnNm><Ctry>TR</Ctry>";
    for (part, expected) in [
        (head, &["<NbOfTxs>3</NbOfTxs><CtrlSum>7.00<"][..]),
        (sepa, &["-1</PmtInfId>", "<NbOfTxs>2</NbOfTxs><CtrlSum>5.00<", ">SEPA<", payer]),
        (
            other,
            &["-2</PmtInfId>", "<NbOfTxs>1</NbOfTxs><CtrlSum>2.00<", ">NURG<", payer, receiver],
        ),
    ] {
        assert!(expected.iter().all(|it| part.contains(it)), "{part}");
    }
}

#[test]
fn missing_addresses_are_named() {
    let (payer, receiver) =
        (MissingAddress::Payer("a".into()), MissingAddress::Receiver("a".into()));
    let swiss_shop = BankAccount::new("Shop", SWISS, None).unwrap();
    for (from, to, expected) in [
        (shop(), format!("{GERMAN},1.00"), vec![]),
        (swiss_shop.clone(), format!("{SWISS},1.00"), vec![]),
        (swiss_shop, format!("{GERMAN},1.00"), vec![payer.clone()]),
        (shop(), format!("{SWISS},1.00"), vec![payer.clone()]),
        (shop_with_address(), format!("{SWISS},1.00"), vec![]),
        (shop(), format!("{TURKISH},1.00"), vec![payer, receiver]),
        (shop_with_address(), format!("{TURKISH},1.00,,Izmir,TR"), vec![]),
    ] {
        assert_eq!(
            list(&format!("a,Ana,{to}"), Currency::EUR).missing_addresses(&from),
            expected,
            "{to}"
        );
    }
}

#[test]
fn the_identifier_of_an_order_follows_from_its_content() {
    let id = |rows: &str, from: &BankAccount, at| {
        let file = written(&list(rows, Currency::EUR), from, at);
        file.split("<MsgId>").nth(1).unwrap().split('<').next().unwrap().to_owned()
    };
    let (ana, bo) = (format!("a,Ana,{GERMAN},1.00"), format!("b,Bo,{SWISS},2.00"));
    let (rows, now) = (format!("{ana}\n{bo}"), "2026-01-02T08:00:00Z");
    let first = id(&rows, &shop(), now);
    assert!(first.len() <= 33, "{first}");
    assert_eq!(id(&format!("{bo}\n{ana}"), &shop(), "2026-01-03T09:00:01Z"), first);
    assert_ne!(id(&rows, &shop_with_address(), now), first);
    for (old, new) in [("2.00", "2.01"), ("b,", "c,"), ("Bo", "Bob"), (SWISS, GERMAN)] {
        assert_ne!(id(&rows.replace(old, new), &shop(), now), first, "{new}");
    }
}
