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
    assert!(invoices(&world).is_empty());

    let ((status, html), _) = tokio::join!(world.page(&path), world.page(&path));
    assert_eq!((status, invoices(&world).len()), (200, 1));
    assert!(!html.contains("<img src=x") && !page.html.contains("<img src=x"));

    world.advance(400 * 24 * 3_600);
    world.restart(|_| {}).await;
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
