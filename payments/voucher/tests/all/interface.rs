//! The members of the x402 headers that a seller sends.

use warpline_harness::Interface;

use crate::{
    payer::{REQUIRED, RESPONSE},
    world::{PRICE, World, receipt},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_seller_keeps_its_interface() {
    let world = World::new().await;
    let payer = world.payer(0, 10 * PRICE);
    let receipt = receipt(&world.vouchers, payer.pay(PRICE, PRICE)).await.unwrap();
    let mut interface = Interface::default();
    interface.add_json(RESPONSE.as_str(), &receipt);
    // The refusal of a used voucher has the optional members too.
    interface.add_json(REQUIRED.as_str(), &world.pay(payer.pay(PRICE, PRICE)).await.unwrap_err());
    interface.check("vouchers");
}
