//! The migration of the settings that release 0.1b has written, and `till withdraw --keep-coins`.

use std::fs;

use serde_json::json;
use warpline_coin::WEI_PER_SAT;
use warpline_harness::free_port;
use warpline_till::CoinWallet;

use super::{ANA, world::World};
use crate::call;

fn make_old(world: &World) {
    world.edit("version = 1\n", "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_shop_starts_with_a_public_url_without_a_scheme() {
    let world = World::new().await;
    world.edit("http://localhost", "localhost");
    world.refuses("serve", "`public_url`: expected an address");
    make_old(&world);
    let mut shop = world.serve();
    shop.announced("warning: till.toml: `public_url`");
    let body = json!({ "amount": "500", "currency": "sat" });
    let invoice = call(world.path(), "/invoices", Some(&body)).unwrap();
    assert!(
        invoice["checkoutLink"].as_str().unwrap().starts_with("http://localhost:"),
        "{invoice}"
    );
    drop(shop);
    world.edit("http://localhost", "localhost");
    world.refuses("serve", "`public_url`: expected an address");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_during_the_migration_leaves_whole_settings() {
    let world = World::new().await;
    world.edit("http://localhost", "localhost");
    make_old(&world);
    let folder = world.path().join("till");
    let path = folder.join("till.toml");
    let old = fs::read_to_string(&path).unwrap();
    drop(world.serve());
    let new = fs::read_to_string(&path).unwrap();
    let temporary_files = || {
        let names = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().contains(".till.toml")).count()
    };
    for _ in 0..5 {
        fs::write(&path, &old).unwrap();
        let leftovers = temporary_files();
        let shop = world.start("serve");
        // The kill follows the first trace of the migration as closely as it can.
        while temporary_files() == leftovers && fs::read_to_string(&path).unwrap() == old {
            std::thread::yield_now();
        }
        drop(shop);
        let left = fs::read_to_string(&path).unwrap();
        assert!(left == old || left == new, "{left}");
        drop(world.serve());
        assert_eq!(fs::read_to_string(&path).unwrap(), new);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_shop_refuses_ambiguous_amounts_too() {
    let world = World::new().await;
    make_old(&world);
    let url = &world.url;
    let gate = format!("gate --upstream {url} --chain {url} --listen 127.0.0.1:0");
    world.refuses(&format!("{gate} --price 1.234sat"), "two amounts");
    world.refuses(&format!("{gate} --price 1sat --public-url localhost"), "starts with https://");
    let _shop = world.serve();
    let send = format!("send 12.345 sat {ANA} --yes");
    let books = "books --format camt.053 --currency EUR --rate 81250.000";
    for line in ["invoice 12.345 sat", &send, books] {
        world.refuses(line, "two amounts");
    }
    world.says("invoice 12.3450 sat", "12.345");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_can_keep_the_coins() {
    let world = World::new().await;
    world.payer.send(world.account(0), 50_000 * WEI_PER_SAT, Vec::new());
    world.set_payout();
    world.refuses("withdraw --keep-coins", "has no Lightning node");
    let lightning = format!("[lightning]\nlisten = \"127.0.0.1:{}\"\n[chain]", free_port());
    world.edit("[chain]", &lightning);
    let port = world.bitcoin.address().port();
    let node = format!(
        "node = {{ host = '127.0.0.1', port = {port}, user = 'user', password = 'password' }}"
    );
    world.edit(&format!("esplora = \"{}\"", world.esplora), &node);
    world.refuses("withdraw --keep-coins", "no money in the Lightning node");
    assert_eq!(
        [world.account(0), CoinWallet::PEG].map(|it| world.sat(it)),
        [50_000.into(), 0.into()]
    );
    world.plan.lock().unwrap().network = bitcoin::Network::Bitcoin;
    world.refuses("withdraw", "the coins of the chain stay: ");
    world.plan.lock().unwrap().network = bitcoin::Network::Regtest;
    world.says("withdraw", "Request 0 waits");
}
