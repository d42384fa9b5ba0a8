//! A merchant loses the shop's folder, and gets the records and the money back.

#[path = "recovery/backups.rs"]
mod backups;
#[path = "recovery/peers.rs"]
mod peers;
#[path = "recovery/words.rs"]
mod words;

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use bitcoin::{Address, Amount, Network};
use serde_json::{Value, json};
use warpline_harness::{Fault, FaultyProxy, Process, Service, free_port, wait_until};
use warpline_lightning::LocalNetwork;
use warpline_regtest::Regtest;
use warpline_till::Payout;

use crate::{Serving, TPUB, call, init, init_lightning, lightning_request, printed, refuses};

const CUSTOMER: &str = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";

fn address(index: u32) -> Address {
    Payout::parse(TPUB, Network::Regtest).unwrap().address(index)
}

fn run(directory: &Path, line: &str) -> String {
    printed(directory, &line.split(' ').collect::<Vec<_>>())
}

/// Makes an invoice, and returns it with its path.
fn invoice(directory: &Path, sat: u64) -> (Value, String) {
    let body =
        json!({ "amount": sat, "currency": "sat", "metadata": { "orderId": sat.to_string() } });
    let invoice = call(directory, "/invoices", Some(&body)).unwrap();
    let path = format!("/invoices/{}", invoice["id"].as_str().unwrap());
    (invoice, path)
}

fn new_address(directory: &Path) -> String {
    let path = format!("{}/payment-methods", invoice(directory, 30_000).1);
    call(directory, &path, None).unwrap()[0]["destination"].as_str().unwrap().to_owned()
}

fn await_settled(directory: &Path, path: &str) {
    wait_until("paid", || call(directory, path, None).is_some_and(|it| it["status"] == "Settled"));
}

/// Deletes the folder of a shop, and restores `shop.zip`.
fn lose_and_restore(directory: &Path, shop: Serving) -> String {
    drop(shop);
    fs::rename(directory.join("till/words"), directory.join("paper")).unwrap();
    fs::remove_dir_all(directory.join("till")).unwrap();
    run(directory, "restore shop.zip --words paper")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_shop_has_its_books_and_gives_no_address_out_again() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, bitcoin) = (folder.path(), Regtest::start().await.unwrap());
    bitcoin.mine(1);
    init(directory, &bitcoin, &[]);
    fs::write(directory.join("till/sanctions.txt"), "a list").unwrap();
    let shop = Serving::start(directory);
    let (_, path) = invoice(directory, 50_000);
    bitcoin.pay(&address(0), Amount::from_sat(50_000));
    bitcoin.mine(1);
    await_settled(directory, &path);
    let books = run(directory, "books");
    run(directory, "backup shop.zip");
    assert_eq!(new_address(directory), address(1).to_string());

    let advice = lose_and_restore(directory, shop);
    assert!(
        advice.contains("index 501 instead of 1") && advice.contains("at least 1000"),
        "{advice}"
    );
    assert_eq!(fs::read_to_string(directory.join("till/sanctions.txt")).unwrap(), "a list");
    #[cfg(unix)]
    for file in ["shop.zip", "till", "till/words", "till/till.redb"] {
        let mode = std::os::unix::fs::MetadataExt::mode(&directory.join(file).metadata().unwrap());
        assert_eq!(mode & 0o77, 0, "{file}");
    }
    let shop = Serving::start(directory);
    assert_eq!(run(directory, "books"), books);
    run(directory, "audit check");
    assert_eq!(new_address(directory), address(501).to_string());

    lose_and_restore(directory, shop);
    let _shop = Serving::start(directory);
    assert_eq!(new_address(directory), address(1_001).to_string());
    refuses(directory, "next-address 1001", "cannot go down");
    assert!(run(directory, "next-address 1500").contains(&address(1_500).to_string()));
    assert_eq!(new_address(directory), address(1_500).to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_skips_the_restores_of_all_backups_of_its_shop() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, bitcoin) = (folder.path(), Regtest::start().await.unwrap());
    let restores = |file: &str, target: &str, index: u32| {
        let advice =
            run(directory, &format!("restore {file} --directory {target} --words till/words"));
        assert!(advice.contains(&format!("index {index} instead")), "{file}: {advice}");
    };
    init(directory, &bitcoin, &[]);
    run(directory, "backup monday.zip");
    run(directory, "backup tuesday.zip");
    restores("tuesday.zip", "first", 500);
    run(directory, "backup tuesday.zip --directory first");
    restores("monday.zip", "second", 1_000);

    fs::remove_dir_all(directory.join("till")).unwrap();
    init(directory, &bitcoin, &[]);
    run(directory, "backup other.zip");
    // The markers of release 0.3.0 name no shop.
    fs::write(directory.join("old.zip.restored"), r#"{"address":7,"account":0}"#).unwrap();
    restores("other.zip", "third", 500);
    fs::copy(directory.join("other.zip"), directory.join("old.zip")).unwrap();
    fs::remove_file(directory.join("other.zip.restored")).unwrap();
    restores("old.zip", "fourth", 507);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_shop_holds_refunds_that_may_have_been_paid() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, bitcoin) = (folder.path(), Regtest::start().await.unwrap());
    bitcoin.mine(1);
    init(directory, &bitcoin, &[]);
    let shop = Serving::start(directory);
    let (_, path) = invoice(directory, 50_000);
    bitcoin.pay(&address(0), Amount::from_sat(50_000));
    bitcoin.mine(1);
    await_settled(directory, &path);
    let offer = || {
        run(directory, "refund 50000 10000 sat --again")
            .rsplit(' ')
            .next()
            .unwrap()
            .trim()
            .to_owned()
    };
    let take = |link: &str| drop(ureq::post(link).send_form([("to", CUSTOMER)]).unwrap());
    let count = |text| run(directory, "transfers").matches(text).count();
    let (taken, open) = (offer(), offer());
    take(&taken);
    wait_until("the customer's address", || count("pay it from your own wallet") == 1);
    run(directory, "backup shop.zip");

    assert!(lose_and_restore(directory, shop).contains("that were open: 2"));
    let _shop = Serving::start(directory);
    refuses(directory, "refund 50000 10000 sat --again", "till confirm --payments");
    run(directory, "confirm --payments");
    take(&open);
    // The lost shop may have made this refund, too.
    take(&offer());
    wait_until("three holds", || count("restored from a backup") == 3);
    assert_eq!(count("pay it from your own wallet"), 0);
    let id = run(directory, "transfers").split(' ').next().unwrap().to_owned();
    let released =
        run(directory, &format!("transfers --release {id} --name Tester --reason asked"));
    assert!(released.contains("pay it from your own wallet"), "{released}");
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_replace_only_backups_and_restores_only_empty_folders() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, bitcoin) = (folder.path(), Regtest::start().await.unwrap());
    init(directory, &bitcoin, &[]);
    fs::write(directory.join("letter"), "a letter").unwrap();
    run(directory, "backup shop.zip");
    run(directory, "backup shop.zip");
    let whole = fs::read(directory.join("shop.zip")).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    fs::write(directory.join("changed.zip"), changed).unwrap();
    fs::write(directory.join("cut.zip"), &whole[..whole.len() / 2]).unwrap();
    for (line, reason) in [
        ("backup letter", "is no backup"),
        (
            &format!("init --network regtest --payout {TPUB} --esplora http://127.0.0.1:1"),
            "has a shop",
        ),
        ("backup till/shop.zip", "lost with the shop's folder"),
        ("backup nowhere/shop.zip", "cannot write"),
        ("restore shop.zip", "is not empty"),
        ("restore letter --directory new", "no file of `till backup`"),
        ("restore cut.zip --directory new --words till/words", "is damaged"),
        ("restore changed.zip --directory new --words till/words", "is damaged"),
        ("recover", "no Lightning node"),
        ("reserve", "no Lightning node"),
    ] {
        refuses(directory, line, reason);
    }
    assert_eq!(fs::read_to_string(directory.join("letter")).unwrap(), "a letter");
    run(directory, "restore shop.zip --directory new --words till/words");
}

/// Runs a command to its end while blocks come, and returns its output.
fn with_blocks(
    directory: &Path,
    bitcoin: &Regtest,
    name: &str,
    should_mine: impl FnMut(&str) -> bool,
) -> String {
    let (is_success, output) = try_with_blocks(directory, bitcoin, name, should_mine);
    assert!(is_success, "{output}");
    output
}

fn try_with_blocks(
    directory: &Path,
    bitcoin: &Regtest,
    line: &str,
    mut should_mine: impl FnMut(&str) -> bool,
) -> (bool, String) {
    let log = directory.join("output");
    let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
    let command = command.current_dir(directory).args(line.split(' ')).stdin(Stdio::null());
    let mut running = Process::spawn(command.stdout(fs::File::create(&log).unwrap()));
    let output = || fs::read_to_string(&log).unwrap();
    // The deadline of the test ends this loop.
    loop {
        if let Some(status) = running.try_wait().unwrap() {
            return (status.success(), output());
        }
        if should_mine(&output()) {
            bitcoin.mine(1);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Lets the provider open a channel, which has anchors. Returns the shop's satoshis in it.
async fn sell(directory: &Path, network: &LocalNetwork) -> u64 {
    let shop = Serving::start(directory);
    let (invoice, path) = invoice(directory, 200_000);
    wait_until("a Lightning invoice", || lightning_request(directory, &invoice).is_some());
    network.pay(&lightning_request(directory, &invoice).unwrap()).await.unwrap();
    await_settled(directory, &path);
    wait_until("the funding transaction", || !network.bitcoin.is_pool_empty());
    network.bitcoin.mine(1);
    let sat = balance(directory, "total");
    shop.stop();
    sat
}

fn reserve_address(directory: &Path) -> Address {
    let output = run(directory, "reserve");
    let address = output.split_once("address ").unwrap().1.split_whitespace().next().unwrap();
    address.parse::<Address<_>>().unwrap().assume_checked()
}

fn balance(directory: &Path, name: &str) -> u64 {
    let balance = call(directory, "/lightning/BTC/balance", None).unwrap();
    balance[name].as_str().unwrap().parse::<u64>().unwrap() / 1_000
}

#[tokio::test(flavor = "multi_thread")]
async fn the_words_alone_bring_back_a_channel_and_the_reserve() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path();
    let network = init_lightning(directory).await;
    let in_channel = sell(directory, &network).await;
    network.bitcoin.pay(&reserve_address(directory), Amount::from_sat(25_000));
    network.bitcoin.mine(1);
    assert!(run(directory, "reserve").contains("reserve   25000 sat"));

    fs::rename(directory.join("till/words"), directory.join("paper")).unwrap();
    fs::remove_dir_all(directory.join("till")).unwrap();
    let provider = format!("{}@{}", network.provider().node, network.provider().address);
    init(directory, &network.bitcoin, &["--lightning-provider", &provider, "--words", "paper"]);
    let output = with_blocks(directory, &network.bitcoin, "recover", |_| true);
    assert!(output.contains("Channels that their peers have closed: 1"), "{output}");
    let (sat, all) = (network.bitcoin.coins_at(&address(0)).to_sat(), in_channel + 25_000);
    assert!((all - 3_000..all).contains(&sat), "{sat} of {all}: {output}");
    let _shop = Serving::start(directory);
    assert_eq!([balance(directory, "total"), balance(directory, "books")], [0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_without_its_database_finds_its_channel_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path();
    let network = init_lightning(directory).await;
    let in_channel = sell(directory, &network).await;
    for file in ["till/till.redb", "till/till.age"] {
        fs::remove_file(directory.join(file)).unwrap();
    }
    let _shop = Serving::start(directory);
    wait_until("the provider's close", || !network.bitcoin.is_pool_empty());
    wait_until("the balance", || {
        network.bitcoin.mine(1);
        std::thread::sleep(Duration::from_millis(500));
        balance(directory, "total") == in_channel
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_that_the_network_forgets_is_replaced_and_booked_once() {
    let folder = tempfile::tempdir().unwrap();
    // Bitcoin Core has no way to drop a transaction.
    let (directory, bitcoin) = (folder.path(), Regtest::simulate().await.unwrap());
    bitcoin.mine(1);
    init(directory, &bitcoin, &["--lightning-listen", &format!("127.0.0.1:{}", free_port())]);
    bitcoin.pay(&reserve_address(directory), Amount::from_sat(80_000));
    bitcoin.mine(1);
    let mut first = None;
    let output = with_blocks(directory, &bitcoin, "withdraw", |output| {
        if output.contains("waits for a block") && !output.contains("Waiting for 6") {
            bitcoin.mine_empty(1);
        } else if first.is_none() && output.contains("Waiting for 6 bitcoin blocks") {
            let id = output.split_once("transaction ").unwrap().1[..64].to_owned();
            bitcoin.evict(id.parse().unwrap()).unwrap();
            // With another block, the next transaction has another lock time.
            bitcoin.mine(1);
            first = Some(id);
        }
        output.contains("Sending it again")
    });
    let (sat, books) = (bitcoin.coins_at(&address(0)).to_sat(), run(directory, "books"));
    assert!((79_000..80_000).contains(&sat), "{sat}: {output}");
    assert_eq!(books.matches(",lightning,wallet,").count(), 1, "{books}");
    assert!(books.contains(&format!(",lightning,wallet,{sat},")), "{books}");
    assert!(books.contains(",others,lightning,80000,"), "{books}");
    let transfers = run(directory, "transfers");
    assert!(transfers.contains("paid to") && !transfers.contains(&first.unwrap()), "{transfers}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_esplora_server_finds_coins_beyond_the_gap_of_the_wallet() {
    let folder = tempfile::tempdir().unwrap();
    // Bitcoin Core does not speak Esplora's protocol.
    let (directory, bitcoin) = (folder.path(), Regtest::simulate().await.unwrap());
    // The account of these words (BIP 84) is the wallet of the node.
    let of_node = "tpubDC8msFGeGuwnKG9Upg7DM2b4DaRqg3CUZa5g8v2SRQ6K4NSkxUgd7HsL2XVWbVm39yBA4LAxysQAm397zwQSQoQgewGiYZqrA9DsP4zbQ1M";
    let of_node = Payout::parse(of_node, Network::Regtest).unwrap();
    fs::write(directory.join("paper"), format!("{}about", "abandon ".repeat(11))).unwrap();
    for index in [450, 900] {
        bitcoin.pay(&of_node.address(index), Amount::from_sat(40_000));
    }
    bitcoin.mine(1);
    let (server, port) = (bitcoin.address(), free_port());
    // Without headers, the first run cannot reach its withdrawal, which would take an address.
    let proxy = FaultyProxy::http(server);
    proxy.fail("/block/{hash}/header", Fault::Missing);
    let url = proxy.url();
    let options = format!("--esplora {url} --lightning-listen 127.0.0.1:{port} --words paper");
    assert!(
        !run(directory, &format!("init --network regtest --payout {TPUB} {options}"))
            .contains("abandon")
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
    let mut recover = Service::start(command.current_dir(directory).arg("recover")).unwrap();
    assert!(recover.announced("Found").contains("80000"));
    wait_until("the transaction that collects them", || !bitcoin.is_pool_empty());
    drop(recover);
    // The server lacks a route of LDK, so a node takes over.
    let settings = directory.join("till/till.toml");
    let node = format!(
        "[node]\nhost = \"127.0.0.1\"\nport = {}\nuser = \"a\"\npassword = \"b\"\n",
        server.port()
    );
    fs::write(&settings, fs::read_to_string(&settings).unwrap() + &node).unwrap();
    // An interrupted run waits for no further close.
    let output =
        with_blocks(directory, &bitcoin, "recover --wait", |output| output.contains("Found"));
    let sat = bitcoin.coins_at(&address(0)).to_sat();
    assert!((78_000..80_000).contains(&sat), "{sat}: {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_fails_while_a_peer_does_not_answer() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, bitcoin) = (folder.path(), Regtest::start().await.unwrap());
    init(directory, &bitcoin, &["--lightning-listen", &format!("127.0.0.1:{}", free_port())]);
    bitcoin.pay(&reserve_address(directory), Amount::from_sat(25_000));
    bitcoin.mine(1);
    let key = "0279be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798";
    let line = format!("recover --peer {key}@127.0.0.1:{}", free_port());
    let (is_success, output) = try_with_blocks(directory, &bitcoin, &line, |_| true);
    assert!(!is_success && output.contains("The money is in your wallet"), "{output}");
    assert!(bitcoin.coins_at(&address(0)).to_sat() > 24_000, "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_gap_limit_covers_all_restores() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path();
    init(directory, &Regtest::start().await.unwrap(), &[]);
    for (round, limit) in [1_000, 1_500, 2_000].into_iter().enumerate() {
        run(directory, "backup shop.zip");
        fs::rename(directory.join("till"), directory.join(format!("lost{round}"))).unwrap();
        let advice = run(directory, "restore shop.zip --words lost0/words");
        assert!(advice.contains(&format!("at least {limit}.")), "{advice}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_backup_leads_to_an_earlier_one_and_stops_no_later_one() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path();
    init(directory, &Regtest::start().await.unwrap(), &[]);
    run(directory, "backup shop.zip");
    run(directory, "backup shop.zip");
    for length in [5_000, 0] {
        let file = fs::File::options().write(true).open(directory.join("shop.zip")).unwrap();
        file.set_len(length).unwrap();
        let restore = "restore shop.zip --words till/words --directory new";
        refuses(directory, restore, "The newest backup that opens is ./shop.zip.2");
    }
    run(directory, "backup shop.zip");
}
