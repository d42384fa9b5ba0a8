//! The routes of a hub, and the members of its requests and answers.

use alloy_primitives::{Address, B256, U256};
use serde_json::json;
use warpline_hub::{Bolt11, Info, Order, Promise, Refusal, Terms, Wish};
use warpline_money::Msat;
use warpline_testkit::Interface;

use crate::world::World;

/// The test serialises the types of the API, because a running hub shows a promise only for a moment.
#[tokio::test(flavor = "multi_thread")]
async fn a_hub_keeps_its_interface() {
    let (hash, account, amount, wei) = (B256::ZERO, Address::ZERO, Msat::ZERO, U256::ZERO);
    let terms =
        Terms { hash, payer: account, claimant: account, amount: wei, tip: wei, deadline: wei };
    let (salt, share, text, max) = (hash, amount, String::new(), amount);
    let info = Info {
        chain_id: 1,
        account,
        node_id: None,
        fee_ppm: 0,
        base_fee: amount,
        first_fee: amount,
        max,
    };
    let params =
        Wish { hash, account, amount, share, salt, text, text_hash: Some(hash), valid_for_s: 1 };
    let promise = Promise { terms: terms.clone(), salt, amount, share };

    let mut interface = Interface::default();
    let world = World::new().await;
    let mut unused = interface.add_routes("route", &warpline_hub::routes(world.hub()));
    let metrics = world.page("/metrics").await.1;
    let names =
        metrics.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.split(' ').next());
    // This metric exists only while the hub holds a payment.
    interface.add("GET /metrics", names.chain(["warpline_hub_htlc_blocks_left"]));
    unused.retain(|it| it != "GET /metrics" && it != "GET /ready");
    for (route, request, answer) in [
        ("GET /v1", json!(null), json!(info)),
        ("POST /v1/receive", json!(params), json!(Bolt11 { bolt11: String::new() })),
        ("GET /v1/receive/{}", json!(null), json!([promise])),
        ("POST /v1/send", json!(Order { bolt11: String::new(), terms }), json!(null)),
    ] {
        interface.add_json(&format!("{route} request"), &request);
        interface.add_json(route, &answer);
        unused.remove(route);
    }
    interface.add_json("refusal", &json!(Refusal { error: String::new() }));
    interface.check("hub");
    assert!(unused.is_empty(), "this test must also describe {unused:?}");
}
