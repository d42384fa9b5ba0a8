//! The amounts of the point of sale.

use serde_json::json;
use warpline_till::{Record, Role};

use super::{Reply, Visitor};
use crate::world::World;

const POS: &str = "/office/pos";

/// Adds an item, and returns the name of its field.
fn add(owner: &mut Visitor, title: &str, price: &str, tax: &str) -> String {
    let page = owner.submit("/office/items", &[("title", title), ("price", price), ("tax", tax)]);
    let (_, last) = page.shows("is saved").html.rsplit_once("name=\"remove\" value=\"").unwrap();
    last.split('"').next().unwrap().to_owned()
}

pub(super) fn sold(world: &World, reply: &Reply) -> Record {
    let id = reply.header("location").strip_prefix("https://shop.example/i/");
    let id = id.and_then(|it| it.strip_suffix("?view=counter"));
    world.record(id.unwrap_or_else(|| panic!("{}", reply.text())).parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sale_has_its_items_its_taxes_and_its_tip() {
    let world = World::with_lightning().await;
    let (mut owner, mut staff) =
        (world.user("olga", Role::Owner).await, world.user("sam", Role::Staff).await);
    owner.prefer(&[("tax", "19"), ("tips", "5%, 10%")]);
    let (tea, cake) = (add(&mut owner, "Tea", "3,50", ""), add(&mut owner, "Cake", "€4.25", "7"));
    let page = staff.get(POS);
    let fields = [(tea.as_str(), "2"), (&cake, "1"), ("amount", "1.2"), ("tip", "10")];
    let sale = sold(&world, &staff.submit_to(&page, POS, &fields));
    // The goods cost 12.45, so the tip is 1.245.
    assert_eq!(sale.price.to_string(), "13.70 EUR");
    let taxes =
        json!([{ "percent": "7", "amount": "0.28" }, { "percent": "19", "amount": "1.31" }]);
    assert_eq!(
        (&sale.metadata["posData"]["taxes"], &sale.metadata["posData"]["tip"]),
        (&taxes, &json!("1.25"))
    );
    assert_eq!(
        [&sale.metadata["taxIncluded"], &sale.metadata["itemDesc"]],
        ["1.59", "2 × Tea, Cake, 1.20 EUR"]
    );
    // A second click makes no second invoice, and the next customer with the same order gets a new one.
    assert_eq!(sold(&world, &staff.submit_to(&page, POS, &fields)).id, sale.id);
    assert_ne!(sold(&world, &staff.submit(POS, &fields)).id, sale.id);
    assert!(world.events_of("sam").await.contains(&"sale started".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclear_sale_is_refused_and_stays_in_the_form() {
    let world = World::with_lightning().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let tea = add(&mut owner, "Tea", "3.50", "");
    for (amount, count, problem) in [
        ("", "0", "Type an amount"),
        ("0.", "", "Type an amount"),
        ("1,000", "1", "The amount"),
        ("5 USD", "1", "must be in EUR"),
        ("-2", "1", "The amount"),
        ("2", "1000", "from 0 to 999"),
        ("2", "-1", "from 0 to 999"),
    ] {
        let page = owner.submit(POS, &[("amount", amount), (&tea, count)]);
        assert_eq!(page.shows(problem).field("amount"), amount);
    }
    owner
        .submit("/office/items", &[("title", "Tea"), ("price", "4")])
        .shows("has this title already");
    owner
        .submit("/office/items", &[("old", &tea), ("title", "Tea"), ("price", "4")])
        .shows("4.00 EUR");
    owner.submit(POS, &[(&tea, "1")]).shows("has changed meanwhile");
    assert_eq!(world.shop.list(0, 1, |_| true).unwrap(), []);
}
