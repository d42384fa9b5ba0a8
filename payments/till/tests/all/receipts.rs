//! Receipts, and the ways in which a payer leaves the page of an invoice.

use std::sync::Arc;

use redb::{TableDefinition, WriteTransaction};
use serde_json::{Value, json};
use warpline_money::Decision;
use warpline_till::{Clock, InvoiceId, NewInvoice, Rates, Shop, open_store, pages, store};

use crate::{
    gate::request,
    node::FakeNode,
    world::{START, World},
};

impl World {
    /// Makes an invoice over 12.50 EUR, unless `members` says otherwise.
    pub(crate) async fn sell(&self, members: Value) -> InvoiceId {
        let mut body = json!({ "amount": "12.50", "currency": "EUR" });
        body.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        let (status, invoice) = self.call("POST", "/stores/till/invoices", body).await;
        assert_eq!(status, 200, "{invoice}");
        invoice["id"].as_str().unwrap().parse().unwrap()
    }

    /// Pays a whole invoice by Lightning.
    pub(crate) async fn settle(&self, id: InvoiceId) -> InvoiceId {
        let record = self.record(id);
        self.pay_part(&record, record.invoice.terms.amount.get()).await;
        id
    }
}

/// The metadata of a sale over 12.50 EUR at a counter.
pub(crate) fn counter_sale() -> Value {
    json!({
        "orderId": 1042, "itemDesc": "Table 4", "taxIncluded": "1.41", "buyerAddress1": "Private Lane",
        "posData": {
            "cart": [
                { "title": "Tea", "count": 2, "price": "3.50", "taxPercent": "19" },
                { "title": null, "count": 1, "price": 4.5, "taxPercent": 7 },
            ],
            "taxes": [{ "percent": "19", "amount": "1.12" }, { "percent": 7, "amount": 0.29 }],
            "tip": "1.00", "note": "Private note",
        },
    })
}

/// The text of a receipt without its markup, with plain spaces.
async fn receipt(world: &World, id: InvoiceId, language: &str) -> String {
    let (status, page) = world.page(&format!("/i/{id}/receipt?lang={language}")).await;
    assert!(status == 200 && !page.contains("Private"), "{page}");
    let texts = page.split('<').filter_map(|it| Some(it.split_once('>')?.1));
    texts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paid_invoice_has_a_receipt() {
    let world = World::with_lightning().await;
    let id = world.sell(json!({ "metadata": counter_sale() })).await;
    let (status, page) = world.page(&format!("/i/{id}/receipt")).await;
    assert!(status == 404 && page.contains("is not paid") && !page.contains("Table"), "{page}");
    world.advance(60);
    world.settle(id).await;
    let link = format!("href=\"/i/{id}/receipt?lang=de\"");
    assert!(world.page(&format!("/i/{id}?lang=de")).await.1.contains(&link));
    let hash = world.record(id).requests[0].payment_hash;
    let expected = format!(
        "Tea &amp; Biscuits Beleg Datum 2. Oktober 2096, 07:07 UTC Rechnung {id} Bestellung 1042 \
         Beschreibung Table 4 Tea 2 × 3,50 € · Steuer 19 % 7,00 € Betrag Steuer 7 % 4,50 € \
         Trinkgeld 1,00 € Summe 12,50 € Enthaltene Steuer, 19 % 1,12 € Enthaltene Steuer, 7 % 0,29 € \
         Enthaltene Steuer insgesamt 1,41 € Preis in BTC 0,00025000 BTC Kurs 1 BTC = 50.000,00 € \
         25 000 sat per Lightning {hash} Drucken"
    );
    let text = receipt(&world, id, "de").await;
    assert!(text.contains(&expected), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_has_the_merchants_text_time_zone_and_language() {
    let (mut world, folder) = (World::new().await, tempfile::tempdir().unwrap());
    let chosen = json!({ "language": "fr", "time_zone": "Asia/Tokyo", "receipt_text": "VAT <1>" });
    let database = open_store(folder.path()).unwrap();
    let prefer = move |transaction: &WriteTransaction| {
        let settings = TableDefinition::<&str, &[u8]>::new("settings");
        store::put(&mut transaction.open_table(settings)?, "settings", "preferences", &chosen)
    };
    database.write(prefer).await.unwrap();
    let (config, node) = (world.shop.config().clone(), Arc::new(FakeNode::default()));
    let (clock, rates) = (Clock::new(|| START), Rates::fixed(50_000.into()));
    let shop = Shop::open(config, database, clock, rates, Some(node)).await.unwrap();
    let id = shop.create(NewInvoice::new("5 EUR".parse().unwrap())).await.unwrap().id;
    // The customer has paid in cash, so the receipt has no rate.
    shop.decide(id, Decision::Settled, "owner".to_owned()).await.unwrap();
    let url = format!("{}/i/{id}/receipt", world.serve(pages::routes(shop)).await);
    for (accepted, date) in
        [("ja", "2 octobre 2096, 16:06 JST"), ("en", "2 October 2096, 16:06 JST")]
    {
        let page =
            request(url.clone(), vec![("accept-language", accepted.to_owned())]).await.into_body();
        assert!(
            page.contains(date) && page.contains("VAT &lt;1&gt;") && !page.contains("BTC"),
            "{page}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_leaves_out_what_it_cannot_read() {
    let world = World::with_lightning().await;
    let huge = "79228162514264337593543950335";
    let old = json!({ "cart": [{ "title": "Tea", "count": 5, "price": { "value": 2.5 } }] });
    let odd = json!([7, { "title": "Tea", "count": huge, "price": "x" }, { "title": [] }]);
    let large = json!([{ "title": "Tea", "count": huge, "price": huge }]);
    for (metadata, expected) in [
        (
            json!({ "taxIncluded": true, "posData": "Private", "itemDesc": {} }),
            "Total 12.50 EUR Price",
        ),
        (json!({ "taxIncluded": 1.900_000_000_1, "posData": [1] }), "Included tax 1.90 EUR Price"),
        (
            json!({ "taxIncluded": "99", "posData": { "tip": -1, "taxes": 3 } }),
            "Total 12.50 EUR Price",
        ),
        (json!({ "posData": old.to_string() }), "Tea 5 × 2.50 EUR 12.50 EUR Total"),
        (json!({ "posData": { "cart": odd } }), "Tea Total"),
        (json!({ "posData": { "cart": large } }), " EUR Total"),
    ] {
        let id = world.settle(world.sell(json!({ "metadata": metadata })).await).await;
        let text = receipt(&world, id, "en").await;
        assert!(text.contains(expected) && !text.contains("Tip"), "{metadata}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_can_hide_the_receipt_or_parts_of_it() {
    let world = World::with_lightning().await;
    let id = world.settle(world.sell(json!({ "receipt": { "enabled": false } })).await).await;
    assert_eq!(world.page(&format!("/i/{id}/receipt")).await.0, 404);
    assert!(!world.page(&format!("/i/{id}")).await.1.contains("/receipt"));
    for shows in [true, false] {
        let options = json!({ "receipt": { "showQR": shows, "showPayments": shows } });
        let id = world.settle(world.sell(options).await).await;
        let page = world.page(&format!("/i/{id}/receipt")).await.1;
        assert_eq!([page.contains("QR code"), page.contains("by Lightning")], [shows; 2], "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_sale_of_the_staff_leads_to_the_next_one() {
    let world = World::with_lightning().await;
    let link = format!("href=\"{}/office/pos\"", world.api);
    assert!(!world.post("/pay", "amount=5").await.1.contains("/office/pos"));
    let mut staff = world.user("sam", warpline_till::Role::Staff).await;
    for _ in 0..2 {
        staff.submit("/office/pos", &[("amount", "6")]);
    }
    let sales = world.shop.list(0, 3, |it| it.price.to_string() == "6.00 EUR").unwrap();
    let (paid, expired) = (world.settle(sales[0].id).await, sales[1].id);
    world.advance(3_600);
    for path in [format!("/i/{paid}"), format!("/i/{paid}/receipt"), format!("/i/{expired}")] {
        assert!(world.page(&format!("{path}?view=counter")).await.1.contains(&link), "{path}");
        assert!(!world.page(&path).await.1.contains(&link), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_invoice_in_the_modal_view_can_be_framed() {
    let world = World::with_lightning().await;
    let checkout =
        json!({ "redirectURL": "https://shop.example/ok", "redirectAutomatically": true });
    let id = world.settle(world.sell(json!({ "checkout": checkout })).await).await;
    let refund = world.open_refund(5_000).await;
    for (path, ancestors) in [
        (format!("/i/{id}?view=modal"), "*"),
        (format!("/i/{id}"), "'none'"),
        (format!("/i/{id}/receipt?view=modal"), "'none'"),
        (format!("/refund/{refund}?view=modal"), "'none'"),
        ("/i/unknown?view=modal".to_owned(), "'none'"),
        ("/pay?view=modal".to_owned(), "'none'"),
        ("/remit?view=modal".to_owned(), "'none'"),
    ] {
        let answer = request(format!("{}{path}", world.pages), Vec::new()).await;
        let policy = answer.headers()["content-security-policy"].to_str().unwrap();
        assert!(policy.ends_with(&format!("; frame-ancestors {ancestors}")), "{path}: {policy}");
        let redirects = answer.body().contains("url=https://shop.example/ok");
        assert_eq!(redirects, path == format!("/i/{id}"), "{path}");
    }
    for path in [format!("/invoice?id={id}&view=modal"), format!("/i/{id}/BTC_LN?view=modal")] {
        assert!(world.page(&path).await.1.contains("id=\"close\""), "{path}");
    }
}
