//! Money that customers send to others.

use bitcoin::hashes::{Hash as _, sha256};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use warpline_harness::eventually;
use warpline_money::{Decision, Msat};
use warpline_till::{InvoiceId, LightningPayment, Outcome, QuoteId, Record};

use crate::world::World;

impl World {
    /// Asks for a quote on the page, and returns its key.
    async fn quote(&self, amount: &str, to: &str) -> QuoteId {
        let params = json!({ "destination": to, "amount": amount, "currency": "EUR" });
        let (status, quote) = self.call("POST", "/stores/till/quotes", params).await;
        assert_eq!(status, 200, "{quote}");
        quote["id"].as_str().unwrap().parse().unwrap()
    }

    /// Takes a new quote over 100 EUR, which are 200,000 satoshis.
    pub(crate) async fn remittance(&self, to: &str) -> (QuoteId, Record) {
        let key = self.quote("100", to).await;
        self.post(&format!("/remit/{key}"), "").await;
        (key, self.shop.remittance(key).unwrap().unwrap())
    }

    /// The payment hash of a Lightning invoice over the missing amount.
    async fn payment_hash(&self, id: InvoiceId) -> sha256::Hash {
        eventually!("a Lightning invoice", {
            let record = self.shop.get_with_lightning(id).await.unwrap().unwrap();
            record.request_for(&self.shop.summary(&record)).map(|request| request.payment_hash)
        })
    }

    /// Pays an invoice by Lightning, or a part of it.
    pub(crate) async fn pay_part(&self, record: &Record, msat: u64) {
        let payment_hash = self.payment_hash(record.id).await;
        let payment = LightningPayment { payment_hash, amount: Msat::new(msat), fee: Msat::ZERO };
        self.shop.receive(payment).await.unwrap();
    }

    /// Lets an invoice expire, and pays it then.
    async fn pay_late(&self, record: &Record, msat: u64) {
        // The customer's wallet has the Lightning invoice already.
        let payment_hash = self.payment_hash(record.id).await;
        self.advance(961);
        self.until_status(record.id, "Expired").await;
        let payment = LightningPayment { payment_hash, amount: Msat::new(msat), fee: Msat::ZERO };
        self.shop.receive(payment).await.unwrap();
    }

    pub(crate) async fn until_remittance(&self, key: QuoteId, expected: &str) -> String {
        let path = format!("/remit/{key}");
        eventually!(self.page(&path).await.1 + " lacks " + expected, {
            let (status, page) = self.page(&path).await;
            assert_eq!(status, 200, "{page}");
            page.contains(expected).then_some(page)
        })
    }

    /// Lets the customer take the first refund that the page offers.
    pub(crate) async fn take_back(&self, key: QuoteId, wallet: &str) {
        let page = self.until_remittance(key, "/refund/").await;
        let link = page.split("href=\"/refund/").nth(1).unwrap().split('"').next().unwrap();
        self.post(&format!("/refund/{link}"), &format!("to={wallet}")).await;
        self.until_page(link.parse().unwrap(), "The money was sent.").await;
        self.until_remittance(key, "came back to you").await;
    }

    pub(crate) fn sent(&self) -> Vec<(String, u64)> {
        let paid = self.node.as_ref().unwrap().paid.lock();
        paid.iter().map(|(to, amount)| (to.clone(), amount.sat_ceil())).collect()
    }

    /// The sums of all accounts in thousandths of a satoshi.
    pub(crate) async fn balances(&self, account: &str) -> i64 {
        let table = self.call("GET", "/stores/till/books.csv", Value::Null).await.1;
        let table = table.as_str().unwrap().to_owned();
        let sum = |column: usize| {
            let rows = table.lines().skip(1).map(|row| row.split(',').collect::<Vec<_>>());
            let rows = rows.filter(|row| row[column] == account);
            rows.map(|row| row[5].parse::<Decimal>().unwrap()).sum::<Decimal>()
        };
        ((sum(4) - sum(3)) * Decimal::ONE_THOUSAND).try_into().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_sees_what_arrives_and_then_it_arrives() {
    let world = World::with_lightning().await;
    let page = world.post("/remit", "amount=100&to=nowhere").await;
    assert!(
        page.0 == 422 && page.1.contains("This is not a Lightning invoice or address."),
        "{page:?}"
    );
    let (status, page) = world.post("/remit", "amount=100,00&to=lnana").await;
    assert_eq!(status, 200, "{page}");
    for expected in [
        "197\u{202f}000 sat",
        "arrives at lnana",
        "100.00 EUR",
        "Fee, for Tea &amp; Biscuits",
        "1.00 EUR",
        "0.50 EUR",
        "50,000.00 EUR",
        "Send it",
    ] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
    let (key, record) = world.remittance("lnana").await;
    world.until_remittance(key, "Open wallet").await;
    world.pay_part(&record, 200_000_000).await;
    world.until_remittance(key, "197\u{202f}000 sat arrived at lnana.").await;
    assert_eq!(world.sent(), [("lnana".to_owned(), 197_000)]);
    assert_eq!(world.balances("remittances").await, 0);
    assert_eq!(world.balances("customers").await, -3_000_000, "the fee and the spread");
    assert_eq!(world.balances("lightning").await, 2_999_993, "the network has taken a fee");
    let statement = world.call("GET", "/stores/till/books.xml", Value::Null).await.1;
    let statement = statement.as_str().unwrap().as_bytes();
    let statement = &warpline_bank::BankFiles::read(statement).unwrap().statements().unwrap()[0];
    let change: Decimal = statement.movements.iter().map(|it| it.amount).sum();
    assert_eq!(change.to_string(), "1.50");
}

/// The receiver's Lightning invoice names 1,000 satoshis.
#[tokio::test(flavor = "multi_thread")]
async fn an_invoice_can_name_the_amount() {
    let world = World::with_lightning().await;
    let params = json!({ "destination": "lninvoice" });
    let quote = world.call("POST", "/stores/till/quotes", params).await.1;
    assert_eq!(quote["arrives"], json!({ "amount": "1000", "currency": "sat" }), "{quote}");
    assert_eq!(quote["pays"], json!({ "amount": "0.51", "currency": "EUR" }), "{quote}");
    let path = format!("/stores/till/quotes/{}/invoice", quote["id"].as_str().unwrap());
    let invoice = world.call("POST", &path, Value::Null).await.1;
    let record = world.record(invoice["id"].as_str().unwrap().parse().unwrap());
    assert_eq!(record.invoice.terms.amount, Msat::from_sat(1_016));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quote_is_taken_once_and_in_time() {
    let world = World::with_lightning().await;
    let take = async |key: QuoteId| {
        let path = format!("/stores/till/quotes/{key}/invoice");
        let (status, answer) = world.call("POST", &path, Value::Null).await;
        (status, answer["message"].as_str().unwrap_or_default().to_owned())
    };
    let key = world.quote("100", "lnana").await;
    world.advance(60);
    // Several customers, or one with two clicks.
    let answers = tokio::join!(take(key), take(key), take(key));
    let mut answers = [answers.0, answers.1, answers.2];
    answers.sort();
    let used = "this quote was used before: ask for a new one";
    assert_eq!(answers.map(|it| it.0), [200, 409, 409]);
    assert_eq!(take(key).await, (409, used.to_owned()));
    let (status, page) = world.post(&format!("/remit/{key}"), "").await;
    assert!(status == 200 && page.contains("Pay within"), "{page}");
    let key = world.quote("100", "lnana").await;
    world.advance(61);
    let (status, problem) = take(key).await;
    assert!(status == 409 && problem.contains("60 seconds, which are over"), "{problem}");
    let (status, page) = world.page(&format!("/remit/{key}")).await;
    assert!(status == 409 && page.contains("Ask for a new quote"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn money_that_does_not_arrive_comes_back() {
    let world = World::with_lightning().await;
    let (key, record) = world.remittance("lnfail").await;
    world.pay_part(&record, 200_000_000).await;
    world.until_remittance(key, "There is no way to this node. You get your money back.").await;
    world.take_back(key, "lncustomer").await;
    assert_eq!(world.sent(), [("lncustomer".to_owned(), 200_000)]);

    // Another customer pays too little.
    let (key, record) = world.remittance("lnana").await;
    world.pay_part(&record, 150_000_000).await;
    world.until_remittance(key, "Please pay the rest").await;
    world.advance(961);
    world.until_remittance(key, "too late, or it was too small").await;
    world.take_back(key, "lnpart").await;
    assert_eq!(world.sent()[1..], [("lnpart".to_owned(), 150_000)]);
    for account in ["remittances", "customers"] {
        assert_eq!(world.balances(account).await, 0, "{account}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn marking_an_invoice_sends_no_money() {
    let world = World::with_lightning().await;
    let (_, record) = world.remittance("lnana").await;
    world.shop.decide(record.id, Decision::Settled, "test".to_owned()).await.unwrap();
    assert_eq!(world.shop.transfers_of(record.id).unwrap(), []);
    world.advance(961);
    world.shop.decide(record.id, Decision::Settled, "test".to_owned()).await.unwrap();
    assert_eq!(world.shop.transfers_of(record.id).unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_decides_about_receivers() {
    let policy = r#"case $(cat) in
        *'"address":"lnlisted"'*) echo refuse on the list;;
        *'"address":"lnnew"'*) echo hold a new receiver;;
        *) echo allow;;
    esac"#;
    let world = World::with_policy(policy, std::time::Duration::from_secs(600)).await;
    let (key, record) = world.remittance("lnlisted").await;
    world.pay_part(&record, 200_000_000).await;
    let page = world.until_remittance(key, "/refund/").await;
    assert!(page.contains("could not send your money") && !page.contains("on the list"), "{page}");
    world.take_back(key, "lncustomer").await;

    let (key, record) = world.remittance("lnnew").await;
    world.pay_part(&record, 200_000_000).await;
    let held = world.held().await;
    let page = world.until_remittance(key, "On its way").await;
    assert!(!page.contains("a new receiver"), "{page}");
    assert_eq!(world.release(&held).await, 200);
    world.until_remittance(key, "Arrived").await;
    let sent = [("lncustomer".to_owned(), 200_000), ("lnnew".to_owned(), 197_000)];
    assert_eq!(world.sent(), sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merchant_can_cancel_a_refund() {
    let world = World::with_lightning().await;
    let (key, record) = world.remittance("lnfail").await;
    world.pay_part(&record, 200_000_000).await;
    world.until_remittance(key, "/refund/").await;
    let transfers = || world.shop.transfers_of(record.id).unwrap();
    let refund = transfers().into_iter().find(|it| it.amount == Msat::from_sat(200_000)).unwrap();
    let path = format!("/stores/till/payouts/{}", refund.id);
    assert_eq!(world.call("DELETE", &path, Value::Null).await.0, 200);
    assert_eq!(transfers().len(), 2, "there is no new refund");
}

/// LDK can report a failure before a success.
#[tokio::test(flavor = "multi_thread")]
async fn money_that_arrives_after_all_does_not_come_back() {
    let world = World::with_lightning().await;
    let (key, record) = world.remittance("lnfail").await;
    world.pay_part(&record, 200_000_000).await;
    world.until_remittance(key, "/refund/").await;
    let paid = Outcome::Paid { fee: Msat::ZERO, preimage: [2; 32] };
    world.shop.finish(sha256::Hash::hash(b"lnfail"), paid).await.unwrap();
    let page = world.until_remittance(key, "Arrived").await;
    assert!(!page.contains("/refund/"), "{page}");
    assert_eq!(world.balances("remittances").await, 0);
}

/// A crash can leave the end of a Lightning payment uncertain. It may have arrived, so only the owner gives it up.
#[tokio::test(flavor = "multi_thread")]
async fn money_that_gets_lost_on_the_way_comes_back() {
    let mut world = World::with_lightning().await;
    let (key, record) = world.remittance("lnhang").await;
    world.pay_part(&record, 200_000_000).await;
    world.until("the order", || !world.sent().is_empty()).await;
    world.advance(8 * 24 * 3_600 - 100);
    world.restart(|_| {}).await;
    world.until_remittance(key, "On its way").await;
    world.advance(100);
    world.restart(|_| {}).await;
    world.until_remittance(key, "On its way").await;
    assert_eq!(world.outcome(false).await, 200);
    world.until_remittance(key, "You get it back.").await;
    world.until_remittance(key, "/refund/").await;
}

/// The shop is closed between the payment and the transfer, and during the transfer.
#[tokio::test(flavor = "multi_thread")]
async fn a_remittance_continues_after_a_restart() {
    let mut world = World::with_lightning().await;
    let (key, record) = world.remittance("lnhang").await;
    world.pay_part(&record, 200_000_000).await;
    world.until_remittance(key, "On its way").await;
    world.until("the order", || !world.sent().is_empty()).await;
    for _ in 0..2 {
        world.restart(|_| {}).await;
        world.until_remittance(key, "On its way").await;
    }
    let paid = Outcome::Paid { fee: Msat::ZERO, preimage: [2; 32] };
    world.shop.finish(sha256::Hash::hash(b"lnhang"), paid).await.unwrap();
    world.until_remittance(key, "Arrived").await;
    assert_eq!(world.sent(), [("lnhang".to_owned(), 197_000)]);
}

/// Each row: the timely payments, and a late one, in thousandths of a satoshi. The invoice
/// asks for 200,000 satoshis.
const PAYMENTS: [(&[u64], u64); 8] = [
    (&[200_000_000], 0),
    (&[150_000_000, 50_000_000], 0),
    (&[150_000_000], 0),
    (&[150_000_000], 50_000_000),
    (&[], 200_000_000),
    (&[200_000_001], 0),
    (&[250_000_500], 0),
    (&[1_999], 0),
];

/// Some receivers cannot be reached.
#[tokio::test(flavor = "multi_thread")]
async fn all_money_arrives_or_comes_back() {
    let world = World::with_lightning().await;
    let mut received = 0;
    for (row, (timely, late)) in PAYMENTS.into_iter().enumerate() {
        for to in ["lnana", "lnfail"] {
            let (key, record) = world.remittance(&format!("{to}{row}")).await;
            for msat in timely {
                world.pay_part(&record, *msat).await;
            }
            let paid: u64 = timely.iter().sum();
            if late > 0 {
                world.pay_late(&record, late).await;
            } else if paid < 200_000_000 {
                world.advance(961);
                world.until_status(record.id, "Expired").await;
            }
            received += paid + late;
            let mut wallets = 0;
            loop {
                let transfers = world.shop.transfers_of(record.id).unwrap();
                let has_ended =
                    !transfers.is_empty() && transfers.iter().all(|it| !it.state.is_under_way());
                let page = world.page(&format!("/remit/{key}")).await.1;
                if page.contains("/refund/") {
                    wallets += 1;
                    world.take_back(key, &format!("lncustomer{to}{row}x{wallets}")).await;
                } else if has_ended || paid + late == 0 {
                    let has_arrived = page.contains("Arrived");
                    let is_expected = paid >= 200_000_000 && to == "lnana";
                    assert_eq!(has_arrived, is_expected, "{row}: {page}");
                    break;
                }
            }
        }
    }
    assert_eq!(world.balances("remittances").await, 0);
    // The network takes 7 units from each payment.
    let paid = world.node.as_ref().unwrap().paid.lock().clone();
    let left = received - paid.iter().map(|(_, amount)| amount.get() + 7).sum::<u64>();
    assert_eq!(world.balances("lightning").await, i64::try_from(left).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remittance_does_not_leave_after_its_payment_is_lost() {
    let world = World::with_policy("echo hold", std::time::Duration::from_secs(60)).await;
    let (key, record) = world.remittance("lnana").await;
    world.pay(record.id, 200_000);
    world.bitcoin.mine(1);
    let onward = || world.shop.transfers_of(record.id).unwrap().pop();
    let is_held = |it: warpline_till::Transfer| {
        matches!(it.state, warpline_money::TransferState::Held { .. })
    };
    world.until("a hold", || onward().is_some_and(is_held)).await;
    let release = format!("/payouts/{}/release", onward().unwrap().id);
    let decision = json!({ "name": "Ana", "reason": "checked" });
    world.bitcoin.remove_blocks(1);
    world.bitcoin.mine_empty(2);
    world.until_status(record.id, "Processing").await;
    let (status, error) = world.call("POST", &release, decision.clone()).await;
    assert!(status == 409 && error.to_string().contains("no longer cover"), "{error}");
    world.bitcoin.mine(1);
    world.until_status(record.id, "Settled").await;
    assert_eq!(world.call("POST", &release, decision).await.0, 200);
    world.until_remittance(key, "arrived at lnana.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_without_a_latin_spelling_gets_no_quote() {
    let world = World::with_lightning().await;
    let form = "amount=100&currency=PHP&name=%E5%B1%B1%E7%94%B0&to=12345678&bic=BNORPHMM";
    let (status, page) = world.post("/remit", form).await;
    assert!(status == 422 && page.contains("with the letters A to Z"), "{page}");
    let destination =
        json!({ "currency": "PHP", "name": "山田", "account": "12345678", "bic": "BNORPHMM" });
    let params = json!({ "destination": destination, "amount": 100, "currency": "EUR" });
    let (status, refusal) = world.call("POST", "/stores/till/quotes", params).await;
    assert!(status >= 400 && refusal.to_string().contains("letters A to Z"), "{refusal}");
}
