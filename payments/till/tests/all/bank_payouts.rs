//! Partners pay to bank accounts, and the shop reads the statements of their banks.

use serde_json::{Value, json};
use warpline_money::TransferState;
use warpline_till::QuoteId;

use crate::world::World;

/// The statement of a partner's bank with some movements: the payment, the amount, and a reference.
pub(crate) fn statement(movements: &[(&str, &str, &str)]) -> String {
    let entry = |(payment, amount, reference): &(&str, &str, &str)| {
        let (direction, amount) = match amount.strip_prefix('-') {
            Some(amount) => ("DBIT", amount),
            None => ("CRDT", *amount),
        };
        format!(
            "<Ntry><Amt Ccy=\"PHP\">{amount}</Amt><CdtDbtInd>{direction}</CdtDbtInd><Sts><Cd>BOOK</Cd></Sts>\
             <BookgDt><Dt>2096-10-03</Dt></BookgDt><AcctSvcrRef>{reference}</AcctSvcrRef>\
             <NtryDtls><TxDtls><Refs><EndToEndId>{payment}</EndToEndId></Refs></TxDtls></NtryDtls></Ntry>"
        )
    };
    let entries: String = movements.iter().map(entry).collect();
    format!(
        "<Document xmlns=\"urn:iso:std:iso:20022:tech:xsd:camt.053.001.08\"><BkToCstmrStmt><Stmt><Id>1</Id>\
         <Acct><Id><Othr><Id>10203040</Id></Othr></Id><Ccy>PHP</Ccy></Acct>{entries}</Stmt></BkToCstmrStmt></Document>"
    )
}

impl World {
    /// Orders new payouts, or writes an earlier order again.
    async fn bank_order(&self, again: &str) -> (u16, String) {
        let path = format!("/stores/till/payouts/bank-order?currency=php&again={again}");
        let (status, file) = self.call("POST", &path, Value::Null).await;
        (status, file.as_str().map_or_else(|| file.to_string(), str::to_owned))
    }

    async fn bank_statement(&self, movements: &[(&str, &str, &str)]) -> Vec<String> {
        self.bank_file(statement(movements)).await
    }

    async fn bank_file(&self, file: String) -> Vec<String> {
        let (status, news) = self.upload("/stores/till/payouts/bank-statement", file).await;
        assert_eq!(status, 200, "{news}");
        let states = news.as_array().unwrap().iter();
        let states =
            states.map(|it| format!("{}, {} open", it["state"], it["open"]).replace('"', ""));
        let mut states: Vec<_> = states.collect();
        states.sort();
        states
    }

    /// A paid remittance of 100 EUR to an account in the Philippines, and its identifier at the bank.
    pub(crate) async fn paid_payout(&self) -> (QuoteId, String) {
        let form = "amount=100&currency=PHP&name=Ana+Santos&to=12345678&bic=BNORPHMM";
        let page = self.post("/remit", form).await.1;
        // At 50,000 PHP for a bitcoin, as in all currencies of this test.
        for expected in ["88.50 PHP", "Payout, for Padala Bank", "moves no money between banks"] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
        let params = json!({
            "destination": {
                "currency": "PHP", "name": "Aña Santos", "account": "12345678", "bic": "BNORPHMM"
            },
            "amount": 100,
            "currency": "EUR",
        });
        let quote = self.call("POST", "/stores/till/quotes", params).await.1;
        let key: QuoteId = quote["id"].as_str().unwrap().parse().unwrap();
        let record = self.shop.take_quote(key).await.unwrap();
        self.pay_part(&record, 200_000_000).await;
        self.until_remittance(key, "Padala Bank pays the money to the account.").await;
        let payout = || self.shop.transfers_of(record.id).unwrap().remove(0);
        let is_allowed = || matches!(payout().state, TransferState::ByHand { .. });
        self.until("the policy's decision", is_allowed).await;
        (key, payout().id.to_string())
    }

    /// The name of the order that contains a payout.
    async fn order_of(&self, id: &str) -> String {
        let list = self.call("GET", "/stores/till/payouts", Value::Null).await.1;
        let payout = list.as_array().unwrap().iter().find(|it| it["id"] == id).unwrap();
        payout["bankOrder"].as_str().unwrap_or_default().to_owned()
    }

    /// Cancels a payout. Returns the status and the answer.
    pub(crate) async fn cancel_payout(&self, id: &str, decision: Value) -> (u16, String) {
        let path = format!("/stores/till/payouts/{id}");
        let (status, answer) = self.call("DELETE", &path, decision).await;
        (status, answer.to_string())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partner_pays_to_a_bank_account() {
    let world = World::with_lightning().await;
    let (status, problem) = world.bank_order("").await;
    assert!(status == 422 && problem.contains("no payouts wait for an order"), "{problem}");
    let (first, first_id) = world.paid_payout().await;
    let (second, second_id) = world.paid_payout().await;
    let (_, order) = world.bank_order("").await;
    for id in [&first_id, &second_id] {
        assert!(order.contains(&format!("<EndToEndId>{id}</EndToEndId>")), "{order}");
    }
    assert!(order.contains("<CtrlSum>177.00</CtrlSum>"), "{order}");
    assert_eq!(world.bank_order("").await.0, 422, "each payout is in one order");
    let name = world.order_of(&first_id).await;
    assert!(order.contains(&format!("<MsgId>{name}</MsgId>")), "{order}");
    assert_eq!(world.bank_order(&name).await.1, order);

    let partly = [(first_id.as_str(), "-88.50", "1"), (second_id.as_str(), "-50.00", "2")];
    let news = world.bank_statement(&partly).await;
    assert_eq!(news, ["Paid, 0.00 open", "PartlyPaid, 38.50 open"]);
    assert_eq!(
        world.bank_statement(&partly).await,
        Vec::<String>::new(),
        "the file was read before"
    );
    world.until_remittance(first, "88.50 PHP arrived at Ana Santos, 12345678.").await;
    world.until_remittance(second, "50.00 PHP of 88.50 PHP arrived.").await;
    let (status, refusal) = world.cancel_payout(&second_id, Value::Null).await;
    assert!(status == 409 && refusal.contains("a part of the money"), "{refusal}");
    let (status, refusal) = world.bank_order(&name).await;
    assert!(status == 422 && refusal.contains("the bank has this order"), "{refusal}");
    let rest = world.bank_statement(&[(second_id.as_str(), "-38.50", "3")]).await;
    assert_eq!(rest, ["Paid, 0.00 open"]);
    world.until_remittance(second, "Arrived").await;
    assert_eq!(world.balances("remittances").await, 0);
    assert_eq!(
        world.balances("others").await,
        -2 * 197_000_000,
        "the shop owes this to the partner"
    );

    // The receiver has closed the account.
    world.advance(3 * 24 * 3_600);
    let back = world.bank_statement(&[(first_id.as_str(), "88.50", "4")]).await;
    assert_eq!(back, ["Returned, 88.50 open"]);
    world.until_remittance(first, "The bank has returned the money.").await;
    world.take_back(first, "lncustomer").await;
    assert_eq!(world.sent(), [("lncustomer".to_owned(), 200_000)]);
    assert_eq!(world.balances("remittances").await, 0);
    assert_eq!(world.balances("others").await, -197_000_000);
    assert_eq!(world.balances("customers").await, -3_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_customer_gets_back_what_a_partner_cannot_pay() {
    let world = World::with_lightning().await;
    let (key, id) = world.paid_payout().await;
    world.bank_order("").await;
    assert_eq!(world.bank_statement(&[(&id, "-50.00", "1")]).await, ["PartlyPaid, 38.50 open"]);
    for status in [200, 409] {
        assert_eq!(world.cancel_payout(&id, json!({ "bankRefused": true })).await.0, status);
    }
    world.until_remittance(key, "50.00 PHP of 88.50 PHP arrived").await;
    world.take_back(key, "lncustomer").await;
    // 38.50 of 88.50 are 43.5 % of the 200,000 satoshis that the customer has paid.
    assert_eq!(world.sent(), [("lncustomer".to_owned(), 87_005)]);
    assert_eq!(world.balances("remittances").await, 0);
    assert_eq!(world.bank_statement(&[(&id, "-38.50", "2")]).await, ["PaidTwice, 0.00 open"]);
    assert_eq!(world.balances("remittances").await / 1_000, 87_005, "the loss of the shop");
}

/// The refund of the rest is withdrawn if the customer has not taken it. Then a part comes back.
#[tokio::test(flavor = "multi_thread")]
async fn a_refund_follows_what_the_bank_does() {
    let world = World::with_lightning().await;
    let (key, id) = world.paid_payout().await;
    world.bank_order("").await;
    world.bank_statement(&[(&id, "-50.00", "1")]).await;
    assert_eq!(world.cancel_payout(&id, json!({ "bankRefused": true })).await.0, 200);
    world.until_remittance(key, "/refund/").await;
    assert_eq!(world.bank_statement(&[(&id, "-38.50", "2")]).await, ["Paid, 0.00 open"]);
    let page = world.until_remittance(key, "88.50 PHP arrived at").await;
    assert!(!page.contains("/refund/"), "{page}");
    assert_eq!(world.balances("others").await, -197_000_000);

    // Without the charge of a bank.
    assert_eq!(world.bank_statement(&[(&id, "83.50", "3")]).await, ["PartlyReturned, 83.50 open"]);
    world.until_remittance(key, "5.00 PHP of 88.50 PHP arrived").await;
    world.take_back(key, "lncustomer").await;
    assert_eq!(world.sent(), [("lncustomer".to_owned(), 188_700)]);
    assert_eq!(world.balances("remittances").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payout_to_another_account_is_reported_and_not_refunded() {
    let world = World::with_lightning().await;
    let (key, id) = world.paid_payout().await;
    world.bank_order("").await;
    let to = "</Refs><RltdPties><CdtrAcct><Id><Othr><Id>87654321</Id></Othr></Id></CdtrAcct></RltdPties>";
    let file = statement(&[(&id, "-88.50", "1")]).replace("</Refs>", to);
    for _ in 0..2 {
        assert_eq!(world.bank_file(file.clone()).await, ["PaidToOtherAccount, 0.00 open"]);
    }
    assert_eq!(world.cancel_payout(&id, json!({ "bankRefused": true })).await.0, 409);
    assert_eq!(world.bank_statement(&[(&id, "88.50", "2")]).await, ["Returned, 88.50 open"]);
    assert_eq!(world.bank_file(file).await, Vec::<String>::new());
    world.until_remittance(key, "The bank has returned the money.").await;
}

/// There, a payout looks as if it had come back.
#[tokio::test(flavor = "multi_thread")]
async fn the_statement_of_a_receiver_is_refused() {
    let world = World::with_lightning().await;
    let (_, id) = world.paid_payout().await;
    world.bank_order("").await;
    let receiver = statement(&[(&id, "88.50", "1")]).replace("10203040", "12345678");
    let (status, refusal) = world.upload("/stores/till/payouts/bank-statement", receiver).await;
    assert!(status == 422 && refusal.to_string().contains("of the account 12345678"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bank_can_book_an_order_as_one_sum() {
    let world = World::with_lightning().await;
    let payouts = [world.paid_payout().await, world.paid_payout().await];
    world.bank_order("").await;
    let order = world.order_of(&payouts[0].1).await;
    let book = async |amount| {
        let batch = format!("<Btch><PmtInfId>{order}</PmtInfId></Btch>");
        let details = "<TxDtls><Refs><EndToEndId></EndToEndId></Refs></TxDtls>";
        let sum = statement(&[("", amount, "1")]).replace(details, &batch);
        world.upload("/stores/till/payouts/bank-statement", sum).await
    };
    let (status, refusal) = book("-100.00").await;
    assert!(status == 422 && refusal.to_string().contains("as one sum of 100.00"), "{refusal}");
    assert_eq!(book("-177.00").await.0, 200);
    for (key, id) in payouts {
        world.until_remittance(key, "88.50 PHP arrived").await;
        let again = world.bank_statement(&[(&id, "-88.50", "2")]).await;
        assert_eq!(again, Vec::<String>::new(), "another statement shows each payment");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_payout_waits_for_the_merchant_and_the_sum_pays_the_others() {
    let world = World::with_lightning().await;
    let ((paid, paid_id), (refused, id)) = (world.paid_payout().await, world.paid_payout().await);
    world.bank_order("").await;
    let order = world.order_of(&id).await;
    let report = format!(
        "<Document><CstmrPmtStsRpt><OrgnlGrpInfAndSts><OrgnlMsgId>{order}</OrgnlMsgId><GrpSts>PART</GrpSts>\
         </OrgnlGrpInfAndSts><OrgnlPmtInfAndSts><TxInfAndSts><OrgnlEndToEndId>{id}</OrgnlEndToEndId>\
         <TxSts>RJCT</TxSts></TxInfAndSts></OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>"
    );
    let other = report.replace(&order, "other").replace(&id, "other");
    let (status, refusal) = world.upload("/stores/till/payouts/bank-statement", other).await;
    assert!(status == 422 && refusal.to_string().contains("has refused `other`"), "{refusal}");
    assert_eq!(world.bank_file(report).await, ["Pending, 88.50 open", "Refused, 88.50 open"]);

    let sum = statement(&[("", "-88.50", "1")]);
    let sum = sum.replace("<NtryDtls>", &format!("<NtryDtls><Btch><MsgId>{order}</MsgId></Btch>"));
    assert_eq!(world.bank_file(sum).await, ["Paid, 0.00 open"]);
    world.until_remittance(paid, "88.50 PHP arrived").await;
    assert_eq!(world.cancel_payout(&paid_id, json!({ "bankRefused": true })).await.0, 409);
    world.until_remittance(refused, "On its way").await;
    assert_eq!(world.cancel_payout(&id, json!({ "bankRefused": true })).await.0, 200);
    world.take_back(refused, "lncustomer").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payout_in_a_report_a_notification_and_a_statement_counts_once() {
    let world = World::with_lightning().await;
    let (key, id) = world.paid_payout().await;
    world.bank_order("").await;
    let file = |reference, message, part: &str| {
        let file = statement(&[(&id, "-88.50", reference)]).replace("BkToCstmrStmt", message);
        file.replace("Stmt>", &format!("{part}>"))
    };
    let report = file("NONREF", "BkToCstmrAcctRpt", "Rpt");
    assert_eq!(world.bank_file(report.replace("BOOK", "PDNG")).await, ["Pending, 88.50 open"]);
    assert_eq!(world.bank_statement(&[("", "-88.50", "2")]).await, ["Unclear, 88.50 open"]);
    world.until_remittance(key, "On its way").await;
    assert_eq!(world.bank_file(report.clone()).await, ["Paid, 0.00 open"]);
    let notification = file("1", "BkToCstmrDbtCdtNtfctn", "Ntfctn");
    for again in [notification, statement(&[(&id, "-88.50", "2")]), report] {
        assert_eq!(world.bank_file(again).await, Vec::<String>::new());
    }
    world.until_remittance(key, "88.50 PHP arrived").await;
    assert_eq!(world.bank_statement(&[(&id, "-88.50", "3")]).await, ["PaidTooMuch, -88.50 open"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_lost_order_can_be_written_again() {
    let world = World::with_lightning().await;
    let (_, first) = world.paid_payout().await;
    let (_, second) = world.paid_payout().await;
    assert_eq!(world.order_of(&first).await, "");
    let (_, lost) = world.bank_order("").await;
    let (_, third) = world.paid_payout().await;
    let (_, order) = world.bank_order("").await;
    assert!(order.contains(&third) && !order.contains(&first), "{order}");
    let name = world.order_of(&first).await;
    assert_ne!(name, world.order_of(&third).await);
    assert_eq!(world.bank_order(&name).await.1, lost);
    assert_eq!(world.cancel_payout(&first, json!({ "bankRefused": true })).await.0, 200);
    let (_, rest) = world.bank_order(&name).await;
    assert!(rest.contains(&second) && !rest.contains(&first), "{rest}");
    assert_eq!(world.bank_order("transfers-1").await.0, 422);
}

/// The merchant cancels a payout, but the bank pays it. Then the bank returns the money.
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_payout_that_the_bank_pays_is_reported() {
    let world = World::with_lightning().await;
    let (open, open_id) = world.paid_payout().await;
    let (taken, taken_id) = world.paid_payout().await;
    world.bank_order("").await;
    for id in [&open_id, &taken_id] {
        let (status, refusal) = world.cancel_payout(id, Value::Null).await;
        assert!(status == 409 && refusal.contains("could still pay"), "{refusal}");
        assert_eq!(world.cancel_payout(id, json!({ "bankRefused": true })).await.0, 200);
    }
    world.take_back(taken, "lncustomer").await;
    let paid = [(open_id.as_str(), "-88.50", "1"), (taken_id.as_str(), "-88.50", "2")];
    let news = world.bank_statement(&paid).await;
    assert_eq!(news, ["Paid, 0.00 open", "PaidTwice, 0.00 open"]);
    assert_eq!(world.bank_statement(&paid).await, ["PaidTwice, 0.00 open"], "it stays a problem");
    let page = world.until_remittance(open, "Arrived").await;
    assert!(!page.contains("/refund/"), "the customer had not taken the money: {page}");
    assert_eq!(world.balances("others").await, -2 * 197_000_000, "the debt to the partner");

    let back = [(open_id.as_str(), "88.50", "3"), (taken_id.as_str(), "88.50", "4")];
    assert_eq!(world.bank_statement(&back).await, ["Returned, 88.50 open"; 2]);
    world.take_back(open, "lnother").await;
    let sent = [("lncustomer".to_owned(), 200_000), ("lnother".to_owned(), 200_000)];
    assert_eq!(world.sent(), sent);
    for account in ["others", "remittances"] {
        assert_eq!(world.balances(account).await, 0, "{account}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_order_of_statements_does_not_matter() {
    let world = World::with_lightning().await;
    let (key, id) = world.paid_payout().await;
    world.bank_order("").await;
    let back = world.bank_statement(&[(&id, "88.50", "2")]).await;
    assert_eq!(back, ["PaymentMissing, 177.00 open"]);
    world.until_remittance(key, "On its way").await;
    assert_eq!(world.bank_statement(&[(&id, "-88.50", "1")]).await, ["Returned, 88.50 open"]);
    world.until_remittance(key, "The bank has returned the money.").await;
    world.take_back(key, "lncustomer").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bank_that_pays_too_much_is_reported() {
    let world = World::with_lightning().await;
    let (key, id) = world.paid_payout().await;
    world.bank_order("").await;
    let twice = [(id.as_str(), "-88.50", "1"), (id.as_str(), "-88.50", "2")];
    for _ in 0..2 {
        assert_eq!(world.bank_statement(&twice).await, ["PaidTooMuch, -88.50 open"]);
    }
    world.until_remittance(key, "88.50 PHP arrived").await;
    assert_eq!(world.bank_statement(&[(&id, "88.50", "3")]).await, ["Paid, 0.00 open"]);
    world.until_remittance(key, "88.50 PHP arrived").await;
    assert_eq!(world.balances("others").await, -197_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_in_a_bank_account_are_found_before_the_payment() {
    let world = World::with_lightning().await;
    for (form, expected) in [
        ("amount=100&currency=PHP&name=Ana&to=12345678", "needs the BIC of its bank"),
        ("amount=100&currency=PHP&name=Ana&to=DE89370400440532013001", "is no IBAN"),
        ("amount=0.10&currency=PHP&name=Ana&to=12345678&bic=BNORPHMM", "nothing would arrive"),
        ("amount=100&currency=EUR&name=Ana&to=DE89370400440532013000", "sends no EUR"),
        ("currency=PHP&name=Ana&to=12345678&bic=BNORPHMM", "Say how much to send"),
        (
            "amount=90000&currency=PHP&name=Ana&to=12345678&bic=BNORPHMM",
            "at most 50,000.00 PHP to a bank account",
        ),
    ] {
        let (status, page) = world.post("/remit", form).await;
        assert!(status == 422 && page.contains(expected), "{expected}: {page}");
    }
}
