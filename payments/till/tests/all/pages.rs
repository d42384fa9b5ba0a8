//! The pages read typed amounts, and work below a path.

use crate::world::World;

#[tokio::test(flavor = "multi_thread")]
async fn the_forms_read_amounts_as_people_type_them() {
    let world = World::with_lightning().await;
    for (path, typed, status, expected) in [
        ("/pay", "1.234,56", 200, "1,234.56 EUR"),
        ("/pay", "€12.50", 200, "12.50 EUR"),
        ("/pay", "12,345 sats", 200, "12\u{202f}345 sat"),
        ("/pay", "1,250", 422, "write 1250 or 1.25"),
        ("/pay", "12.999", 422, "write 12999, or an amount with at most 2 decimals"),
        ("/pay", "1,2,<b>3", 422, "found `1,2,&lt;b&gt;3`"),
        ("/pay", "5 USD", 422, "type the amount in EUR"),
        ("/remit", "20,5 €", 200, "20.50 EUR"),
        ("/remit", "5 USD", 422, "type the amount in EUR"),
    ] {
        let amount: String = form_urlencoded::byte_serialize(typed.as_bytes()).collect();
        let page = world.post(path, &format!("amount={amount}&to=lnfriend")).await;
        assert!(page.0 == status && page.1.contains(expected), "{path} {typed}: {page:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_links_stay_below_the_path_of_the_public_url() {
    let mut world = World::with_lightning().await;
    // The path is also the name of a page.
    world.reopen(|_| {}, |config| config.public_url = "https://shop.example/pay".to_owned()).await;
    let refund = world.open_refund(5_000).await;
    let pages = [
        world.page("/pay").await,
        world.page("/pay/pay").await,
        world.page("/remit").await,
        world.post("/pay", "amount=20").await,
        world.post("/pay/pay", "amount=20").await,
        world.post("/remit", "amount=20&to=lnfriend").await,
        world.post(&format!("/refund/{refund}"), "to=lncustomer").await,
        world.page("/i/unknown").await,
        world.page("/pay/remit/unknown").await,
    ];
    assert_eq!(pages.each_ref().map(|it| it.0), [200, 200, 200, 200, 200, 200, 200, 404, 404]);
    for (_, page) in pages {
        let links = page.split("=\"/").skip(1).map(|rest| rest.split('"').next().unwrap());
        let links: Vec<_> = links.map(|link| format!("/{link}")).collect();
        assert!(links.len() >= 2, "{page}");
        for link in links {
            let without = link.strip_prefix("/pay").unwrap_or_else(|| panic!("{link}"));
            // Events have no end.
            if without.ends_with("/changes") {
                continue;
            }
            assert_eq!(
                (world.page(&link).await.0, world.page(without).await.0),
                (200, 200),
                "{link}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_redirects_below_the_path_of_the_public_url() {
    let mut world = World::with_lightning().await;
    world.reopen(|_| {}, |config| config.public_url = "https://shop.example/a/b".to_owned()).await;
    let refund = world.open_refund(5_000).await;
    let server = world.serve(warpline_till::pages::routes(world.shop.clone())).await;
    let client: ureq::Agent = ureq::Agent::config_builder().max_redirects(0).build().into();
    let redirect = |path: &str| {
        let form = [("amount", "20"), ("to", "lnfriend")];
        let send = || client.post(format!("{server}{path}")).send_form(form).unwrap();
        tokio::task::block_in_place(send).headers()["location"].to_str().unwrap().to_owned()
    };
    assert!(redirect("/pay").starts_with("/a/b/i/"));
    assert_eq!(redirect(&format!("/refund/{refund}")), format!("/a/b/refund/{refund}"));
    let quote = redirect("/remit");
    assert!(quote.starts_with("/a/b/remit/"), "{quote}");
    assert_eq!(redirect(&quote), quote);
}
