//! The payer's pages in each language.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use serde_json::json;

use crate::{gate::request, world::World};

fn folder(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The text of all Rust files below a folder, with continued strings in one line.
fn code(path: &Path) -> String {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|it| code(&it.unwrap().path())).collect();
    }
    let is_rust = path.extension().is_some_and(|it| it == "rs");
    let text = if is_rust { fs::read_to_string(path).unwrap() } else { String::new() };
    text.split("\\\n").map(str::trim_start).collect()
}

/// The catalogue files by their language.
fn catalogues() -> BTreeMap<String, String> {
    let files = fs::read_dir(folder("src/web/pages/languages")).unwrap();
    let read = |path: PathBuf| {
        (path.file_stem().unwrap().to_str().unwrap().to_owned(), fs::read_to_string(path).unwrap())
    };
    files.map(|file| read(file.unwrap().path())).collect()
}

fn texts(catalogue: &str) -> Vec<(&str, &str)> {
    let lines = catalogue.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(" = ").unwrap_or_else(|| panic!("no text: {line}"))).collect()
}

fn between<'t>(text: &'t str, start: &str, end: &str) -> &'t str {
    let rest = text.split_once(start).unwrap_or_else(|| panic!("no {start} in {text}")).1;
    rest.split_once(end).unwrap().0
}

/// Sends a form until the limit of invoices in a second lets it pass.
async fn send(world: &World, path: &str, name: &str, value: &str) -> (u16, String) {
    let form = form_urlencoded::Serializer::new(String::new()).append_pair(name, value).finish();
    for _ in 0..600 {
        match world.post(path, &form).await {
            (429, _) => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
            page => return page,
        }
    }
    panic!("{path} stays busy");
}

#[test]
fn each_catalogue_has_all_keys_with_the_same_placeholders() {
    fn shape(catalogue: &str) -> Vec<(&str, BTreeSet<&str>)> {
        let shape = texts(catalogue).into_iter().map(|(key, text)| {
            assert_eq!(text.matches('{').count(), text.matches('}').count(), "{key}");
            (key, text.split(['{', '}']).skip(1).step_by(2).collect())
        });
        shape.collect()
    }
    let all = catalogues();
    let english = shape(&all["en"]);
    for (language, catalogue) in &all {
        let own = shape(catalogue);
        own.iter().zip(&english).for_each(|(own, english)| assert_eq!(own, english, "{language}"));
        let texts = BTreeMap::from_iter(texts(catalogue));
        assert_eq!((own.len(), texts.len()), (english.len(), english.len()), "{language}");
        assert_eq!(texts["date.months"].split(", ").count(), 12, "{language}");
        assert!([".", ","].contains(&texts["number.decimal"]), "{language}");
        assert_ne!(texts["number.decimal"], texts["number.group"], "{language}");
    }
}

#[test]
fn the_pages_use_exactly_the_keys_of_the_catalogue() {
    let all = catalogues();
    let keys: BTreeSet<_> = texts(&all["en"]).into_iter().map(|(key, _)| key).collect();
    let groups: BTreeSet<_> = keys.iter().map(|key| key.split_once('.').unwrap().0).collect();
    let pages = code(&folder("src/web/pages")) + &code(&folder("src/web/pages.rs"));
    let is_key = |text: &&str| {
        let is_name = |it: &str| it.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
        let parts = text.split_once('.');
        parts.is_some_and(|(group, it)| groups.contains(group) && !it.is_empty() && is_name(it))
    };
    let used: BTreeSet<_> = pages.split('"').filter(is_key).collect();
    let is_found_by_text = |key: &str| ["part.fee", "part.spread", "part.payout"].contains(&key);
    let unused: Vec<_> = keys.difference(&used).filter(|key| !is_found_by_text(key)).collect();
    let unknown: Vec<_> = used.difference(&keys).collect();
    assert!(unused.is_empty() && unknown.is_empty(), "unused {unused:?}, unknown {unknown:?}");
}

/// The API and the English pages say the same.
#[test]
fn the_wallets_write_the_sentences_of_the_english_catalogue() {
    let code = ["src", "../lightning/src", "../bank/src"].map(|it| code(&folder(it)));
    let (code, all) = (code.concat().to_lowercase(), catalogues());
    for (key, text) in texts(&all["en"]) {
        if key.starts_with("problem.") || key.starts_with("part.") {
            for piece in text.trim_end_matches('.').to_lowercase().split(['{', '}']).step_by(2) {
                assert!(code.contains(piece), "{key}: no code writes `{piece}`");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_query_counts_more_than_the_invoice_and_that_more_than_the_browser() {
    let world = World::with_lightning().await;
    for (query, of_invoice, accepted, expected) in [
        ("?lang=fr", "de-DE", "es", "fr"),
        ("?lang=PT_br", "", "", "pt"),
        ("?lang=xx", "de_DE", "es", "de"),
        ("", "zh-Hans-CN", "es-419", "es"),
        ("", "", "ja, fr;q=0.5, DE-ch ; Q=0.8, en;q=0.7", "de"),
        ("", "", "pt, es", "pt"),
        ("", "", "de;q=0, es;q=NaN, pt;q=7, fr;q=0.001", "fr"),
        ("?lang=%22%3E", "", "ja, *;q=0.5", "en"),
    ] {
        let checkout = json!({ "defaultLanguage": of_invoice });
        let id = world.sell(json!({ "checkout": checkout })).await;
        let url = format!("{}/i/{id}{query}", world.pages);
        let answer = request(url, vec![("accept-language", accepted.to_owned())]).await;
        assert_eq!(between(answer.body(), " lang=\"", "\""), expected, "{query} {accepted}");
        assert_eq!(answer.headers()["vary"], "Accept-Language");
    }
    let page = world.page("/pay").await.1;
    for language in catalogues().keys() {
        assert!(page.contains(&format!("href=\"?lang={language}\"")), "{language}: {page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn amounts_follow_the_language_but_not_in_texts_for_wallets() {
    let world = World::with_lightning().await;
    let id = world.invoice("1234.56", "EUR").await;
    for (language, price, bitcoin, rate) in [
        ("en", "1,234.56 EUR", "0.02469120 BTC", "50,000.00 EUR"),
        ("de", "1.234,56\u{a0}€", "0,02469120\u{a0}BTC", "50.000,00\u{a0}€"),
        ("fr", "1\u{202f}234,56\u{a0}€", "0,02469120\u{a0}BTC", "50\u{202f}000,00\u{a0}€"),
    ] {
        let page = world.page(&format!("/i/{id}?method=BTC&lang={language}")).await.1;
        for expected in [price, bitcoin, rate, "?amount=0.0246912\"", "value=\"0.02469120\""] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_amount_on_a_page_can_be_typed_back() {
    let mut world = World::with_lightning().await;
    let prices = [
        "1250.00 EUR",
        "1234.50 BRL",
        "1250 JPY",
        "1.250 KWD",
        "1250.000 KWD",
        "1.255 BTC",
        "21000 sat",
        "12.345 sat",
        "1000.001 sat",
    ];
    for price in prices {
        let new = warpline_till::NewInvoice::new(price.parse().unwrap());
        // The page takes only bitcoin and the shop's currency.
        if let unit @ warpline_money::Unit::Currency(_) = new.price.unit() {
            world.reopen(|_| {}, |config| config.currency = unit).await;
        }
        let id = world.shop.create(new).await.unwrap().id;
        for language in catalogues().keys() {
            let page = world.page(&format!("/i/{id}?lang={language}")).await.1;
            let shown = between(&page, "class=\"amount\">", "<");
            let (status, next) =
                send(&world, &format!("/pay?lang={language}"), "amount", shown).await;
            assert_eq!(status, 200, "{language} {shown}: {next}");
            let made = world.record(between(&next, "data-invoice=\"", "\"").parse().unwrap());
            assert_eq!(made.price.to_string(), price, "{language} {shown}");
            assert_eq!(between(&next, " lang=\"", "\""), language);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_amount_with_another_meaning_in_the_language_is_refused() {
    let world = World::with_lightning().await;
    for (typed, advice) in [
        ("1.250", "1250 oder 1,25."),
        ("1.250 KWD", "1250 oder 1,25."),
        ("1.250 BTC", "1250 oder 1,25."),
        ("12,345 sat", "12345 oder 12,3450."),
    ] {
        let (status, page) = send(&world, "/pay?lang=de", "amount", typed).await;
        assert!(status == 422 && page.contains(advice), "{typed}: {page}");
    }
    assert!(world.shop.list(0, 1, |_| true).unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_are_in_the_payers_language() {
    let world = World::with_lightning().await;
    let refund = format!("/refund/{}?lang=de", world.open_refund(5_000).await);
    for (to, expected) in [
        ("hello", "nicht lesen. Er zahlt an Lightning-Wallets und Bitcoin-Adressen."),
        ("bcrt1qw508", "Diese Bitcoin-Adresse enthält einen Tippfehler."),
        ("bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kv8f3t4", "im Netzwerk „regtest“."),
        ("bitcoin:?req-<b>{name}=1", "verlangt „req-&lt;b&gt;{name}“"),
    ] {
        let page = send(&world, &refund, "to", to).await.1;
        assert!(page.contains(expected), "{to}: {page}");
    }
    for (path, form, status, expected) in [
        ("/pay", "amount=0", 422, "mayor que cero"),
        ("/pay", "amount=5+USD", 422, "escribe el importe en EUR"),
        ("/remit", "amount=99&currency=PHP&name=A&to=123", 422, "«123» no es un IBAN"),
        ("/remit", "amount=100&to=lnana", 200, "Comisión, para Tea"),
        (
            "/remit",
            "amount=100&to=bitcoin:?lno=lno1pq%26amount=1",
            422,
            "por 100\u{202f}000\u{202f}000",
        ),
        // No catalogue has this sentence of the tests' node.
        ("/remit", "amount=9&to=uncoded", 422, "posible: <span lang=\"en\">This node is busy."),
        ("/nowhere", "", 404, "Esta página no existe."),
        ("/pay", &"a".repeat((64 << 10) + 1), 413, "no puede leer esta solicitud"),
    ] {
        let page = world.post(&format!("{path}?lang=es"), form).await;
        assert!(page.0 == status && page.1.contains(expected), "{expected}: {page:?}");
    }
}
