//! No clock ends the watch of an invoice's account.

use alloy_primitives::{Address, U160};
use redb::{TableDefinition, WriteTransaction};
use serde_json::json;
use warpline_harness::{Call, eventually};
use warpline_money::{Msat, Status};
use warpline_till::InvoiceId;

use super::rig::Rig;

const DAY_S: u64 = 24 * 3_600;
const ACCOUNTS: TableDefinition<'_, (u64, u128), &[u8]> = TableDefinition::new("accounts");

fn payments(rig: &Rig, id: InvoiceId) -> Vec<Msat> {
    rig.record(id).invoice.payments.iter().map(|payment| payment.amount).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_after_a_year_is_booked_and_swept() {
    let mut rig = Rig::funded().await;
    let id = rig.invoice().await;
    rig.skip(365 * DAY_S);
    eventually!("the expiry", rig.status(id) == Status::Expired);
    rig.stop().await;
    rig.mine(365 * DAY_S);
    rig.pay_coins(id, 7_000);
    rig.start();
    eventually!("the sweep", rig.sat(rig.account(id)).is_zero(), interval_ms = 50);
    assert_eq!(payments(&rig, id), [Msat::from_sat(7_000)]);
    rig.assert_books_agree().await;
}

/// Version 8 has deleted the row of each account a week after the expiry.
fn forget_as_version_8(transaction: &WriteTransaction) {
    transaction.open_table(ACCOUNTS).unwrap().retain(|_, _| false).unwrap();
    let version = TableDefinition::<(), u32>::new("version");
    transaction.open_table(version).unwrap().insert((), 8).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_shop_books_what_it_has_missed_and_nothing_twice() {
    let mut rig = Rig::funded().await;
    let swept = rig.invoice().await;
    let unswept = rig.invoice().await;
    let unpaid = rig.invoice().await;
    let untouched = rig.invoice().await;
    rig.pay_coins(swept, 2_000);
    rig.pay_coins(swept, 3_000);
    rig.wallet().collect().await.unwrap();
    rig.pay_coins(unswept, 10);
    rig.pay_coins(untouched, 20);
    eventually!("the payments", !payments(&rig, untouched).is_empty());
    rig.stop().await;
    rig.skip(30 * DAY_S);
    rig.reopen(forget_as_version_8).await;
    rig.mine(30 * DAY_S);
    [swept, unswept, unpaid].into_iter().for_each(|id| rig.pay_coins(id, 4_000));
    rig.start();
    let sat = |id| payments(&rig, id).iter().map(|amount| amount.get() / 1_000).collect::<Vec<_>>();
    let expected = [vec![2_000, 3_000, 4_000], vec![10, 4_000], vec![4_000], vec![20]];
    eventually!(
        "the late payments",
        [swept, unswept, unpaid].map(|id| sat(id).contains(&4_000)) == [true; 3]
    );
    rig.assert_books_agree().await;
    assert_eq!([swept, unswept, unpaid, untouched].map(sat), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_old_accounts_are_polled_in_pages_that_continue_after_a_restart() {
    const COUNT: u64 = 100_000;
    let mut rig = Rig::funded().await;
    rig.stop().await;
    rig.reopen(|transaction| {
        let mut table = transaction.open_table(ACCOUNTS).unwrap();
        for index in 1..=COUNT {
            let account = json!({ "address": Address::from(U160::from(index)), "chain_id": 31_337, "index": index });
            let row = json!({ "account": account, "recorded": "0x0", "since": 0, "nonce": 0, "moved": null }).to_string();
            table.insert((index, u128::from(index)), row.as_bytes()).unwrap();
        }
    })
    .await;
    let polled = |rig: &Rig| -> Vec<u64> {
        let index = |call: Call| {
            let address: Address = call.params[0].as_str()?.parse().ok()?;
            u64::try_from(U160::from_be_bytes(address.into_array())).ok()
        };
        let balances = rig.proxy.calls().into_iter().filter(|call| call.is("eth_getBalance"));
        balances.filter_map(index).filter(|index| *index > 0).collect()
    };
    let start = std::time::Instant::now();
    rig.start();
    // The second page follows the first after a pause.
    eventually!("two pages", polled(&rig).len() >= 200, interval_ms = 200);
    assert!(start.elapsed().as_secs() >= 10);
    rig.stop().await;
    rig.reopen(|_| {}).await;
    let before = polled(&rig).len();
    rig.start();
    eventually!("a further page", polled(&rig).len() >= before + 100, interval_ms = 50);
    let polled = polled(&rig);
    assert_eq!(polled[..200], Vec::from_iter(1..=200));
    assert!(polled[before] > 100, "{polled:?}");
}
