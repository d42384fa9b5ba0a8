//! Payment links.

use warpline_till::Role;

use super::HOSTILE;
use crate::world::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_link_lasts_and_is_paid_once() {
    let mut world = World::simulated().await;
    let fields = [("order", "1042"), ("description", HOSTILE), ("price", "10")];
    let mut owner = world.user("owner", Role::Owner).await;
    let page = owner.submit("/office/links", &fields);
    let (id, path) = (page.field("remove"), format!("/link/{}", page.field("remove")));
    owner.submit("/office/links", &fields).shows("has a link already");
    let invoices = |world: &World| world.shop.list(0, 10, |_| true).unwrap();
    let url = format!("{}{path}", world.pages);
    for preview in [ureq::head(&url), ureq::get(&url).header("user-agent", "WhatsApp/2.23")] {
        assert!(
            !preview.call().unwrap().body_mut().read_to_string().unwrap().contains("<img src=x")
        );
    }
    assert!(invoices(&world).is_empty());

    let ((status, html), _) = tokio::join!(world.post(&path, ""), world.page(&path));
    assert_eq!((status, invoices(&world).len()), (200, 1));
    assert!(!html.contains("<img src=x") && !page.html.contains("<img src=x"));

    world.advance(400 * 24 * 3_600);
    world.restart(|_| {}).await;
    let expired = world.page(&format!("/i/{}", invoices(&world)[0].id)).await.1;
    assert!(expired.contains(&format!("href=\"{path}\">Try again")), "{expired}");
    world.page(&path).await;
    let second = invoices(&world)[0].id;
    world.pay_by_lightning(second, 20_000).await;
    world.advance(3_600);
    world.page(&path).await;
    assert_eq!((&*world.status(second), invoices(&world).len()), ("Settled", 2));

    world
        .user("owner", Role::Owner)
        .await
        .submit("/office/links", &[("remove", id)])
        .shows("removed");
    assert_eq!(world.page(&path).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_asks_only_for_the_balance() {
    let world = World::simulated().await;
    let fields = [("order", "1042"), ("description", "Tea"), ("price", "10")];
    let page = world.user("owner", Role::Owner).await.submit("/office/links", &fields);
    let (path, mut prices) = (format!("/link/{}", page.field("remove")), Vec::new());
    for sat in [15_000, 4_000, 1_000] {
        world.page(&path).await;
        let newest = world.shop.list(0, 1, |_| true).unwrap().remove(0);
        prices.push(newest.price);
        world.pay_by_lightning(newest.id, sat).await;
        world.advance(3_600);
        if sat > 1_000 {
            world
                .until("the invoice expires", || world.status(newest.id).starts_with("Expired"))
                .await;
            let (mut owner, path) =
                (world.user("owner", Role::Owner).await, format!("/office/invoices/{}", newest.id));
            let page = owner.get(&path);
            owner
                .submit_to(&page, &format!("{path}/decision"), &[("decision", "keep")])
                .shows("no further decision");
        }
    }
    world.page(&path).await;
    assert_eq!(prices, ["10 EUR", "2.50 EUR", "0.50 EUR"].map(|it| it.parse().unwrap()));
    assert_eq!(world.shop.list(0, 9, |_| true).unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refunded_part_does_not_pay_a_link() {
    let world = World::simulated().await;
    let fields = [("order", "1042"), ("description", "Tea"), ("price", "10")];
    let page = world.user("owner", Role::Owner).await.submit("/office/links", &fields);
    let visit = async || {
        world.skip(1);
        world.page(&format!("/link/{}", page.field("remove"))).await;
        world.shop.list(0, 1, |_| true).unwrap().remove(0)
    };
    let first = visit().await;
    world.pay_by_lightning(first.id, 18_000).await;
    world.advance(3_600);
    let mut owner = world.user("owner", Role::Owner).await;
    let path = format!("/office/invoices/{}", first.id);
    let form = owner.get(&path);
    owner.submit_to(&form, &format!("{path}/decision"), &[("decision", "keep")]);
    let rest = visit().await.id;
    assert_eq!(world.refund(first.id, serde_json::json!({})).await.0, 200);
    assert_eq!((&*world.status(rest), visit().await.price), ("Invalid", first.price));
}
