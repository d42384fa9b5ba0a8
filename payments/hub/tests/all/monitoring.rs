//! The hub's `/ready` and `/metrics`.

use warpline_testkit::harness::eventually;

use crate::world::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_counts_its_swaps_and_is_not_ready_without_its_chain() {
    let mut world = World::new().await;
    eventually!(
        "ready",
        world.page("/ready").await == (200, "ready\n".to_owned()),
        timeout_s = 120
    );
    let shows = async |line: &str| world.page("/metrics").await.1.contains(line);
    let record = world.invoice("5000 sat").await;
    eventually!("an invoice", shows("\nwarpline_hub_open_invoices 1\n").await, timeout_s = 120);
    world.network.pay(&record.requests[0].bolt11).await.unwrap();
    world.until_settled(record.id).await;
    eventually!("its payment", shows("\nwarpline_hub_open_invoices 0\n").await, timeout_s = 120);
    eventually!(
        "the swap's end",
        shows("\nwarpline_hub_incoming_swaps 0\n").await,
        timeout_s = 120
    );

    world.stop_chain();
    eventually!("not ready", world.page("/ready").await.0 == 503, timeout_s = 120);
    assert!(world.page("/ready").await.1.contains("the chain's node does not answer"));
    let (status, metrics) = world.page("/metrics").await;
    assert!(status == 200 && metrics.contains("\nwarpline_hub_is_ready 0\n"), "{metrics}");
    assert!(!metrics.contains("coins_sat"), "{metrics}");
}
