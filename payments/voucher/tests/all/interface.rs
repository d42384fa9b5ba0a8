//! The members of the x402 headers that a seller sends.

use warpline_harness::Interface;
use warpline_till::{AttachedPayments as _, Taken};

use crate::{
    payer::{REQUIRED, RESPONSE, read},
    world::{PRICE, World, cost},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_seller_keeps_its_interface() {
    let world = World::new().await;
    let payer = world.payer(0, 10 * PRICE);
    let taken = world.vouchers.take(&mut payer.pay(PRICE, PRICE), &cost()).await;
    let Some(Taken::Paid { receipt, .. }) = taken else { panic!("the voucher is refused") };
    let mut interface = Interface::default();
    interface.add_json(RESPONSE.as_str(), &read(&receipt, RESPONSE));
    // The refusal of a used voucher has the optional members too.
    interface.add_json(REQUIRED.as_str(), &world.pay(payer.pay(PRICE, PRICE)).await.unwrap_err());
    interface.check("vouchers");
}
