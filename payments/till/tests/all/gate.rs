//! A service with a price.

mod tickets;

use std::sync::Arc;

use axum::{Router, http::HeaderMap, routing::get};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bitcoin::hashes::{Hash as _, HashEngine as _, Hmac, HmacEngine, sha256};
use ureq::http::Response;
use warpline_money::Msat;
use warpline_till::{
    AttachedPayments, Authorisation, Bill, Held, Hold, InvoiceId, Later, LightningPayment,
    NewInvoice, Unpaid,
    gate::{self, GateConfig, Paths},
};

use crate::world::{START, World};

pub(crate) async fn request(url: String, headers: Vec<(&'static str, String)>) -> Response<String> {
    tokio::task::spawn_blocking(move || {
        let config = ureq::Agent::config_builder().http_status_as_error(false).max_redirects(0);
        let client: ureq::Agent = config.build().into();
        let add = |request, (name, value)| ureq::RequestBuilder::header(request, name, value);
        let mut answer = headers.into_iter().fold(client.get(&url), add).call().unwrap();
        let text = answer.body_mut().read_to_string().unwrap();
        answer.map(|_| text)
    })
    .await
    .unwrap()
}

pub(crate) fn header(answer: &Response<String>, name: &str) -> String {
    answer.headers()[name].to_str().unwrap().to_owned()
}

/// Payments without any check: the header `coins` contains the price.
pub(crate) struct Coins;

impl AttachedPayments for Coins {
    fn offer(&self, bill: &Bill) -> Option<HeaderMap> {
        Some(HeaderMap::from_iter([("price".parse().unwrap(), bill.bitcoin?.price.get().into())]))
    }

    fn identify(&self, _: &HeaderMap) -> Option<Authorisation> {
        None
    }

    fn collect<'a>(&'a self, _: &'a str, _: &'a Bill) -> Later<'a, Result<HeaderMap, Unpaid>> {
        unreachable!("coins are no transfer")
    }

    fn refuse_used(&self, bill: &Bill) -> Unpaid {
        Unpaid { headers: self.offer(bill).unwrap(), text: String::new(), can_repeat: false }
    }

    fn hold<'a>(&'a self, headers: &'a mut HeaderMap, bill: &'a Bill) -> Later<'a, Option<Held>> {
        Box::pin(async move {
            let price = bill.bitcoin?.price.get();
            let receipt =
                async |_| Ok(HeaderMap::from_iter([("receipt".parse().unwrap(), 1.into())]));
            Some(match headers.remove("coins")? == price.to_string() {
                true => Held::Paid(Hold::new(None, price.into(), receipt)),
                false => Held::Refused(self.refuse_used(bill)),
            })
        })
    }
}

/// Starts a gate in front of a service that shows its request. Returns the gate's address.
pub(crate) async fn start(
    world: &mut World,
    attached: Option<Arc<dyn AttachedPayments>>,
) -> String {
    let show = async |headers: HeaderMap| {
        format!("the forecast, authorization: {}", headers.contains_key("authorization"))
    };
    let go = async |uri: axum::http::Uri| axum::response::Redirect::permanent(uri.query().unwrap());
    let service =
        world.serve(Router::new().route("/forecast", get(show)).route("/go", get(go))).await;
    let config = GateConfig {
        price: "5 sat".parse::<warpline_money::Price>().unwrap().into(),
        paths: Paths::default(),
        open_for_s: 3_600,
        upstream: service.parse().unwrap(),
        public_url: "http://gate.example/paid".to_owned(),
    };
    world.serve(gate::routes(world.shop.clone(), config, attached)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_buys_a_request_with_l402() {
    let mut world = World::with_lightning().await;
    let gate = start(&mut world, None).await;
    let answer = request(format!("{gate}/forecast"), vec![]).await;
    assert_eq!(answer.status(), 402);
    let challenge = header(&answer, "www-authenticate");
    let quoted: Vec<_> = challenge.split('"').collect();
    let (token, preimage) = (quoted[1], quoted[3].strip_prefix("lnbcrt").unwrap());
    let paid = vec![("authorization", format!("L402 {token}:{preimage}"))];
    let answer = request(format!("{gate}/forecast?day=2"), paid.clone()).await;
    assert_eq!(
        (answer.status().as_u16(), answer.body().as_str()),
        (200, "the forecast, authorization: false")
    );

    let wrong = vec![("authorization", format!("L402 {token}:{}", "00".repeat(32)))];
    assert_eq!(request(format!("{gate}/forecast"), wrong).await.status(), 401);
    assert_eq!(request(format!("{gate}/other"), paid.clone()).await.status(), 402);
    let refusal = request(format!("{gate}/forecast?day=3"), paid).await;
    assert_eq!(refusal.status(), 402);
    assert!(header(&refusal, "www-authenticate").contains("invoice="));
}

/// The token of a new challenge, and the preimage of its invoice.
pub(crate) async fn buy(url: &str) -> (String, String) {
    let challenge = header(&request(url.to_owned(), vec![]).await, "www-authenticate");
    let quoted: Vec<_> = challenge.split('"').collect();
    assert_eq!(quoted[4..8], [", version=", "0", ", token=", quoted[1]]);
    (quoted[1].to_owned(), quoted[3].strip_prefix("lnbcrt").unwrap().to_owned())
}

pub(crate) async fn status(url: &str, token: &str, preimage: &str) -> u16 {
    let headers = vec![("authorization", format!("l402 {token}:{preimage}"))];
    let answer = request(url.to_owned(), headers).await;
    assert_eq!(answer.status() == 200, !answer.headers().contains_key("www-authenticate"));
    answer.status().as_u16()
}

/// Adds a short caveat to a token, as its holder can.
fn with_caveat(token: &str, caveat: &str) -> String {
    let bytes = STANDARD.decode(token).unwrap();
    let (start, end) = bytes.split_at(bytes.len() - 35);
    let mut engine = HmacEngine::<sha256::Hash>::new(&end[3..]);
    engine.input(caveat.as_bytes());
    let field = [2, caveat.len().try_into().unwrap()];
    let signature = Hmac::from_engine(engine).to_byte_array();
    STANDARD.encode([start, &field, caveat.as_bytes(), &[0], &end[..3], &signature].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_bound_to_its_payment_and_its_caveats() {
    let mut world = World::with_lightning().await;
    let url = format!("{}/forecast", start(&mut world, None).await);
    let (token, preimage) = buy(&url).await;
    let record = world.shop.list(0, 1, |_| true).unwrap().remove(0);
    let hash = record.requests[0].payment_hash;
    let identifier = [&[2, 2, 66, 0, 0], &hash.as_byte_array()[..]].concat();
    assert_eq!(STANDARD.decode(&token).unwrap()[..37], identifier);
    for (caveat, expected) in [
        (format!("preimage={preimage}"), 200),
        (format!("preimage={hash}"), 401),
        ("services=other:0,till:0".to_owned(), 200),
        ("services=other:0".to_owned(), 401),
        (format!("till_valid_until = {}", START + 1), 200),
        (format!("till_valid_until={START}"), 402),
        ("till_valid_until=soon".to_owned(), 401),
        ("method=HEAD".to_owned(), 401),
    ] {
        assert_eq!(
            status(&url, &with_caveat(&token, &caveat), &preimage).await,
            expected,
            "{caveat}"
        );
    }
    let ended = with_caveat(&token, "till_valid_until=1");
    let prolonged = with_caveat(&ended, &format!("till_valid_until={}", u64::MAX));
    assert_eq!(status(&url, &prolonged, &preimage).await, 402);
    for wrong in [buy(&url).await.0, record.id.to_string(), "!".to_owned()] {
        assert_eq!(status(&url, &wrong, &preimage).await, 401, "{wrong}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_token_for_an_hour_keeps_its_terms() {
    let mut world = World::with_lightning().await;
    let url = format!("{}/forecast", start(&mut world, None).await);
    let mut new = NewInvoice { is_public: true, ..NewInvoice::new("5 sat".parse().unwrap()) };
    new.metadata.insert("gatePath".to_owned(), "/forecast".into());
    let id = world.shop.create(new).await.unwrap().id;
    let record = world.shop.get_with_lightning(id).await.unwrap().unwrap();
    let preimage = record.requests[0].bolt11.strip_prefix("lnbcrt").unwrap();
    for day in 1..=3 {
        assert_eq!(status(&format!("{url}?day={day}"), &id.to_string(), preimage).await, 200);
    }
    assert_eq!(status(&url, &InvoiceId::random().to_string(), preimage).await, 401);
    world.advance(3_600 + 901);
    assert_eq!(status(&url, &id.to_string(), preimage).await, 402);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_buys_an_article_in_a_browser() {
    let mut world = World::with_lightning().await;
    let gate = start(&mut world, None).await;
    let html = vec![("accept", "text/html,*/*".to_owned())];
    let answer = request(format!("{gate}/forecast"), html.clone()).await;
    assert_eq!(answer.status(), 303);
    let page = header(&answer, "location");
    let id: InvoiceId = page.strip_prefix("https://shop.example/i/").unwrap().parse().unwrap();
    let back = format!("/forecast?till-invoice={id}");
    // The identifier opens nothing before the payment.
    assert_eq!(
        request(format!("{gate}{back}"), html.clone()).await.headers().get("set-cookie"),
        None
    );

    let payment_hash =
        world.shop.get_with_lightning(id).await.unwrap().unwrap().requests[0].payment_hash;
    let payment = LightningPayment { payment_hash, amount: Msat::from_sat(5), fee: Msat::ZERO };
    world.shop.receive(payment).await.unwrap();
    let shown = world.page(&format!("/i/{id}")).await.1;
    assert!(shown.contains(&format!("http://gate.example/paid{back}")), "{shown}");
    let answer = request(format!("{gate}{back}&till-invoices=2"), html.clone()).await;
    assert_eq!(header(&answer, "location"), "http://gate.example/paid/forecast?till-invoices=2");
    let answer = request(format!("{gate}{back}"), html.clone()).await;
    assert_eq!(header(&answer, "location"), "http://gate.example/paid/forecast");
    let cookie = header(&answer, "set-cookie");
    assert!(cookie.contains("; Path=/paid/forecast;"), "{cookie}");
    let cookie = cookie.split(';').next().unwrap().to_owned();
    let answer = request(format!("{gate}/forecast"), vec![("cookie", cookie)]).await;
    assert!(answer.body().starts_with("the forecast"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_chooses_how_to_pay() {
    let mut world = World::with_lightning().await;
    let gate = start(&mut world, Some(Arc::new(Coins))).await;
    let ask = async |headers| request(format!("{gate}/forecast"), headers).await;
    let answer = ask(vec![]).await;
    assert_eq!((answer.status().as_u16(), header(&answer, "price").as_str()), (402, "5000"));
    assert!(header(&answer, "www-authenticate").starts_with("L402"));
    // Not every question makes an invoice.
    let questions = (0..60).map(|_| request(format!("{gate}/forecast"), vec![]));
    let answers = questions.collect::<tokio::task::JoinSet<_>>().join_all().await;
    assert!(answers.iter().all(|answer| answer.status() == 402));
    assert!(answers.iter().any(|answer| !answer.headers().contains_key("www-authenticate")));

    assert_eq!(ask(vec![("coins", "4999".to_owned())]).await.status(), 402);
    let answer = ask(vec![("coins", "5000".to_owned())]).await;
    assert_eq!((answer.status().as_u16(), header(&answer, "receipt").as_str()), (200, "1"));
    assert!(answer.body().starts_with("the forecast"));
    // People still get a page.
    assert_eq!(ask(vec![("accept", "text/html".to_owned())]).await.status(), 303);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_follows_the_first_redirect_of_its_path() {
    let mut world = World::with_lightning().await;
    let gate = start(&mut world, None).await;
    let (token, preimage) = buy(&format!("{gate}/go")).await;
    for (target, expected) in [("/forecast", 200), ("/other", 402)] {
        let moved = request(
            format!("{gate}/go?{target}"),
            vec![("authorization", format!("L402 {token}:{preimage}"))],
        )
        .await;
        assert_eq!(
            ["location", "cache-control"].map(|it| header(&moved, it)),
            [&format!("/paid{target}"), "private"]
        );
        assert_eq!(status(&format!("{gate}{target}"), &token, &preimage).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_charge_of_mpp_buys_one_answer() {
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    let mut world = World::with_lightning().await;
    let gate = start(&mut world, None).await;
    let asked =
        request(format!("{gate}/go"), vec![("accept-payment", "lightning/charge".to_owned())])
            .await;
    let line = header(&asked, "www-authenticate").replace('"', "");
    let challenge: std::collections::BTreeMap<_, _> = line
        .strip_prefix("Payment ")
        .unwrap()
        .split(", ")
        .map(|it| it.split_once('=').unwrap())
        .collect();
    let terms: serde_json::Value =
        serde_json::from_slice(&BASE64.decode(challenge["request"]).unwrap()).unwrap();
    assert_eq!([&terms["amount"], &terms["currency"]], ["5", "sat"]);
    let preimage = &terms["methodDetails"]["invoice"].as_str().unwrap()["lnbcrt".len()..];
    let right = serde_json::json!({ "challenge": challenge, "payload": { "preimage": preimage } })
        .to_string();
    for (path, credential, expected) in [
        ("/forecast", &right, 402),
        ("/go?/forecast", &right, 308),
        ("/forecast", &right.replace(preimage, challenge["id"]), 402),
        ("/forecast", &right.replace("gate.example", "other"), 402),
        ("/forecast", &"{".to_owned(), 402),
        ("/forecast", &right, 200),
        ("/forecast", &right, 200),
        ("/forecast?day=2", &right, 402),
    ] {
        let answer = request(
            format!("{gate}{path}"),
            vec![("authorization", format!("Payment {}", BASE64.encode(credential)))],
        )
        .await;
        assert_eq!(
            (answer.status().as_u16(), answer.headers().contains_key("payment-receipt")),
            (expected, expected == 200),
            "{path} {credential}"
        );
    }
}
