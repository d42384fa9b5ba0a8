//! The ordinary mistakes of users, and what operators share and show.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use alloy_primitives::{Address, B256, Bytes, U64, keccak256};
use bitcoin::Amount;
use serde_json::{Value, json};
use warpline_federation::{ChainNode, PEG_ADDRESS};
use warpline_http::{Client, Request, Settings};
use warpline_testkit::{
    harness::{Process, serve, wait_until},
    wait_for,
};

use crate::peg::world::{Server, World, address, after, wallet};

/// The account that wallets show for the secret 6, whose public key is odd.
const ODD_ACCOUNT: &str = "0xE57bFE9F44b819898F47BF37E5AF72a0783e1141";
const ALERTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/prometheus/alerts.yml");

async fn started(folder: &Path) -> World {
    let world = World::new(folder).await;
    world.start_peg("");
    world
}

/// Runs `warpline peg`, and returns its warnings.
fn warnings(world: &World, line: &str) -> String {
    let output = world.command(&world.program, &format!("peg {line}")).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{line}: {text}");
    text
}

/// The first command that `text` suggests, without `warpline peg`.
fn suggested(text: &str) -> &str {
    text.split_once("`warpline peg ").unwrap().1.split('`').next().unwrap()
}

fn address_line(account: &str, operator: &Server) -> String {
    format!("address peg.toml {account} --key user.key --operator {}", operator.url)
}

fn send(request: &Request) -> (u16, String) {
    let answer = Client::new(Settings::within(Duration::from_secs(120))).send(request).unwrap();
    (answer.status, answer.text().into_owned())
}

fn get(url: &str, path: &str) -> (u16, String) {
    send(&Request::get(url).path(path))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_has_only_the_account_that_wallets_show() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    for name in (0..16).map(|it| format!("{it}.key")) {
        let printed = after(&world.peg(&format!("key {name}")), "account:");
        let in_wallet = warpline_primitives::Key::new(world.read(&name).trim().parse().unwrap());
        assert_eq!(printed, in_wallet.address.to_string());
        world.peg_refuses(&format!("key {name} --former former.key"), "no former account");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_odd_key_reaches_the_coins_of_both_accounts() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    world.write("user.key", &format!("0x{:064}\r\n", 6));
    assert_eq!(world.account(), ODD_ACCOUNT);
    let said = warnings(&world, "key user.key --former former.key");
    let former = after(&world.peg("key former.key"), "account:");
    assert!(former != ODD_ACCOUNT && said.contains(&former), "{said}");
    let node = world.node();
    let operators = world.operators(&node, &world.program, 1);
    for account in [&former, ODD_ACCOUNT] {
        let to = address(&world.peg(&address_line(account, &operators[1])));
        world.bitcoin.pay(&to, Amount::from_sat(100_000));
    }
    let balances = || [&former, ODD_ACCOUNT].map(|it| node.balance_sat(it));
    world.mine_until("the credits", || !balances().contains(&0));

    let (user, before) = (format!("--key user.key --rpc {}", node.url), balances());
    let printed = world.peg(&format!("balance {user}"));
    assert!(
        printed.contains(&format!("{} satoshis in the former account", before[0])),
        "{printed}"
    );
    // The fee is too low, so the requests stay open.
    let withdraw = |sat: u64| format!("withdraw peg.toml {} {sat} --max-fee 1 {user}", wallet(0));
    let first = world.peg(&withdraw(50_000));
    assert_eq!(balances()[1], before[1]);
    let error = world.peg_refuses(&withdraw(120_000), "two accounts");
    world.peg(suggested(&error));
    assert_eq!(balances()[0], 0);
    world.peg(suggested(&warnings(&world, suggested(&first))));

    // The largest amount that the command names leaves the gas for a cancellation.
    let error = world.peg_refuses(&withdraw(balances()[1]), "for gas");
    world.peg(suggested(&world.peg(&withdraw(after(&error, "at most").parse().unwrap()))));
    assert!(before[0] + before[1] - balances()[1] < 50, "{before:?} {:?}", balances());
    world.peg_refuses(&format!("cancel 2 {user}"), "no request 2");
    world.peg_refuses(&format!("cancel 0 --key a.key --rpc {}", node.url), "another account");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_description_account_or_chain_costs_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    let (node, account, right) = (world.node(), world.account(), world.read("peg.toml"));
    let a = world.operator(&world.program, "a", &node, "");
    for (account, cause) in [
        (ODD_ACCOUNT.replace("57", "75"), "EIP-55"),
        (PEG_ADDRESS.to_string(), "system contract"),
        (alloy_eips::eip4788::BEACON_ROOTS_ADDRESS.to_string(), "system contract"),
        (format!("0x{:040}", 0), "--reserve"),
    ] {
        world.peg_refuses(&address_line(&account, &a), cause);
    }
    world.peg(&address_line(&ODD_ACCOUNT.to_lowercase(), &a));
    let withdraw = |to, url: &str| format!("withdraw peg.toml {to} 6000 --key a.key --rpc {url}");
    let peg = warpline_federation::Description::read(&world.folder.join("peg.toml")).unwrap();
    world.peg_refuses(&withdraw(peg.peg().treasury_address(), &node.url), "is the treasury");

    let plain = |name| world.plain_key(name).to_string();
    let outsider = plain("stranger");
    for wrong in [
        right.replace(&plain("b"), &outsider),
        right.replace(&plain("emergency"), &outsider),
        right.replace("confirmations = 1", "confirmations = 2"),
        right.replace(":0\"", ":1\""),
    ] {
        world.write("peg.toml", &wrong);
        world.peg_refuses(&address_line(&account, &a), "another description");
        world.peg_refuses(&withdraw(wallet(0), &node.url), "nothing was sent");
    }
    world.write("peg.toml", right.split_once("[treasury]").unwrap().0);
    world.peg_refuses(&address_line(&account, &a), "has not started");
    world.write("peg.toml", &right.replace("regtest", "signet"));
    let to = bitcoin::Address::p2wsh(&wallet(0).script_pubkey(), bitcoin::Network::Signet);
    let (bitcoin, output) = (world.bitcoin_options(), format!("{:064}:0", 1));
    let exit = format!("peg.toml --key emergency.key {bitcoin} --to {to} --fee-rate 1");
    world.peg_refuses(
        &format!("reclaim {exit} --payment {output} --account {account}"),
        "`regtest`",
    );
    let mistyped = ODD_ACCOUNT.replace("57", "75");
    world.peg_refuses(&format!("reclaim {exit} --payment {output} --account {mistyped}"), "EIP-55");
    world.peg_refuses(&format!("emergency {exit} --direct {output}"), "`regtest`");

    world.write("peg.toml", &right);
    let mut genesis: Value = serde_json::from_str(&world.read("genesis.json")).unwrap();
    genesis["alloc"].as_object_mut().unwrap().remove(&PEG_ADDRESS.to_string()).unwrap();
    world.write("plain.json", &genesis.to_string());
    let line = "node --chain plain.json --datadir plain --http --http.port 0 --mine auto";
    let plain = Server::start(world.command(&world.program, line), "http:");
    world.peg_refuses(&withdraw(wallet(0), &plain.url), "has no peg");
    world.peg_refuses(&format!("cancel 0 --key a.key --rpc {}", plain.url), "has no peg");
    assert!(world.refusal(&world.operate_line("b", &plain.url)).contains("--rpc"));
    let sender = after(&world.peg("key a.key"), "account:").parse().unwrap();
    for node in [node, plain] {
        assert_eq!(ChainNode::new(&node.url).transactions_of(sender, "pending").unwrap(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn amounts_outside_the_limits_are_explained() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    let (node, account) = (world.node(), world.account());
    let [a, b] = world.operators(&node, &world.program, 1);
    let line = address_line(&account, &b);
    let to = address(&world.peg(&line));
    let pay = |sat| world.bitcoin.pay(&to, Amount::from_sat(sat));
    let [small, large, ..] = [19_999, 100_000_001, 90_000_000, 90_000_000].map(pay);
    world.mine_until("the credits", || node.balance_sat(&account) > 170_000_000);
    node.await_final();
    let report = |paid, cause| world.peg_refuses(&format!("{line} --paid {paid}:0"), cause);
    report(large, "between 0.0002");
    let error = report(small, "at least 20000 and at most 100000000 satoshis");

    let withdraw = format!("withdraw peg.toml {} --key user.key --rpc {}", wallet(0), node.url);
    world.peg_refuses(&format!("{withdraw} 200000001"), "daily limit");
    world.peg_refuses(&format!("{withdraw} 150000000 --operator {}", b.url), "above 100000000");
    let said = warnings(&world, &format!("{withdraw} 150000000"));
    assert!(said.contains("until the treasury holds 750000000 satoshis"), "{said}");
    let said = warnings(&world, &format!("{withdraw} 50000 --max-fee 1 --operator {}", b.url));
    assert!(said.contains("use `--max-fee "), "{said}");
    let reasons = || [0, 1].map(|id| world.status(&b)["open_requests"][id]["reason"].clone());
    wait_until("the reasons", || reasons() == ["above_limit", "fee"]);
    assert!(world.peg(suggested(&said)).contains(r#""reason": "fee""#));

    drop((a, b, node));
    world.bitcoin.mine(warpline_peg::RECLAIM_BLOCKS.into());
    let reclaim = suggested(&error).replace("ADDRESS", &wallet(1).to_string());
    world.peg(&reclaim.replace("--bitcoin URL", &world.bitcoin_options()));
    world.bitcoin.mine(1);
    assert!((19_000..19_999).contains(&world.bitcoin.coins_at(&wallet(1)).to_sat()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_operator_gets_all_addresses_and_finds_earlier_deposits() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    let (node, account, owner) = (world.node(), world.account(), world.plain_key("user"));
    let [a, b] = world.operators(&node, &world.program, 1);
    assert_eq!(send(&Request::post(&a.url, "{}").path("/address-book")).0, 403);
    let to = address(&world.peg(&address_line(&account, &a)));
    wait_until("the copy", || world.status(&b)["addresses"] == 1);
    drop((a, b));
    fs::remove_dir_all(world.folder.join("a")).unwrap();
    let book = world.read("b/addresses.jsonl");

    // Both operators read the deposit's block without the address, so only a search finds it.
    world.write("b/addresses.jsonl", "");
    world.bitcoin.pay(&to, Amount::from_sat(300_000));
    world.bitcoin.mine(40);
    for name in ["a", "b"] {
        let status = world.status(&world.operator(&world.program, name, &node, ""));
        assert_eq!(status["bitcoin_block"], world.bitcoin.height());
    }
    let outsiders = (1..=520).map(|it| {
        let outsider = json!({ "terms": { "recipient": format!("0x{it:040}"), "owner": owner } });
        format!("{outsider}\n")
    });
    let addresses = book.lines().filter(|it| it.contains("terms")).map(|it| format!("{it}\n"));
    world.write("b/addresses.jsonl", &outsiders.chain(addresses).collect::<String>());
    let b = world.operator(&world.program, "b", &node, "");
    let a = world.operator(&world.program, "a", &node, &format!("--peer {}", b.url));
    world.mine_until("the credit", || node.balance_sat(&account) > 295_000);
    assert_eq!(world.status(&a)["addresses"], 521);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_that_one_operator_was_told_about_reaches_the_others() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    let (node, account) = (world.node(), world.account());
    let peg = warpline_federation::Description::read(&world.folder.join("peg.toml")).unwrap().peg();
    let recipient = account.parse::<Address>().unwrap().into();
    let terms = warpline_peg::Terms { recipient, owner: world.plain_key("user") };
    let paid = world.bitcoin.pay(&peg.address(&terms), Amount::from_sat(300_000));
    world.bitcoin.mine(2);
    // Only the second operator can collect signatures.
    let a = world.operator(&world.program, "a", &node, "");
    let _b =
        world.operator(&world.program, "b", &node, &format!("--peer {} --sweep-every 1", a.url));
    world.peg(&format!("{} --paid {paid}:0", address_line(&account, &a)));
    world.mine_until("the credit", || node.balance_sat(&account) > 295_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_and_nodes_show_their_state_and_serve_the_metrics_of_the_alerts() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    let (port, account) = (warpline_testkit::free_port(), world.account());
    let line = format!("{} --metrics 127.0.0.1:{port}", world.node_line());
    let node = Server::start(world.command(&world.program, &line), "http:");
    let [a, b] = world.operators(&node, &world.program, 1);
    world.bitcoin.pay(&address(&world.peg(&address_line(&account, &b))), Amount::from_sat(50_000));
    world.mine_until("the credit", || node.balance_sat(&account) > 0);
    node.await_final();
    wait_until("readiness", || get(&b.url, "/ready").0 == 200);
    let (status, owed) = (world.status(&b), 20_000 + node.balance_sat(&account));
    let reserve = status["treasury"]["value"].as_u64().unwrap() - owed;
    assert!(status["owed"] == owed && status["reserve"] == reserve, "{status}");
    assert!(status["coins"] == 10_000 && status["last_anchor"].is_object(), "{status}");
    let metrics = |url: &str| get(url, "/metrics").1;
    assert!(metrics(&b.url).contains(&format!("\nwarpline_operator_reserve_sat {reserve}\n")));
    let rules = fs::read_to_string(ALERTS).unwrap();
    let words = rules.split(|it: char| !it.is_alphanumeric() && it != '_');
    let names: Vec<_> = words.filter(|it| it.starts_with("warpline_")).collect();
    assert!(names.contains(&"warpline_peg_has_anchor"));
    let (of_cluster, names): (Vec<_>, _) =
        names.into_iter().partition(|it| it.contains("_cluster_"));
    let described =
        fs::read_to_string(ALERTS.replace("prometheus/alerts.yml", "node/metrics.md")).unwrap();
    assert!(
        of_cluster.iter().all(|name| described.contains(&format!("`{name}`"))),
        "{of_cluster:?}"
    );
    for name in names {
        let served = || metrics(&b.url) + &metrics(&format!("http://127.0.0.1:{port}"));
        wait_for(name, || served().replace('{', " ").contains(&format!("\n{name} ")).then_some(()));
    }

    drop((a, node));
    let is_alone = || metrics(&b.url).contains("\nwarpline_operator_reachable_peers 0\n");
    wait_until("the lost peer", is_alone);
    let status = world.status(&b);
    assert!(status["not_signing"].is_string() && status["is_stopped"] == false, "{status}");
    assert_eq!((get(&b.url, "/ready").0, get(&b.url, "/health").0), (503, 200));

    // The chain of a new disk lacks the anchored block.
    let line = "node --chain genesis.json --datadir empty --http --http.port 0";
    let empty = Server::start(world.command(&world.program, line), "http:");
    let a = world.operator(&world.program, "a", &empty, "");
    let status = world.status(&a);
    assert!(status["is_stopped"] == true && status["chain_block"] == 0, "{status}");
    assert_eq!(get(&a.url, "/ready").0, 503);
    world.peg_refuses(&address_line(&account, &a), "the peg has stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_must_name_its_peg_and_watch_the_same_address() {
    let folder = warpline_testkit::sample("6428e37b/peg");
    let world = World::restore(folder.path()).await;
    let recorded: Value = serde_json::from_str(&world.read("expected.json")).unwrap();
    let watched = world.read("address.txt");
    let custody = &recorded["status"]["custody"];
    for (answer, cause) in [
        (json!({ "address": watched.trim(), "custody": custody }), None),
        (json!({ "address": watched.trim() }), Some("missing field `custody`")),
        (json!({ "address": watched.trim(), "custody": B256::ZERO }), Some("another description")),
        (
            json!({ "address": wallet(0).to_string(), "custody": custody }),
            Some("watches another address"),
        ),
    ] {
        let routes = axum::Router::new()
            .route("/status", axum::routing::get(recorded["status"].to_string()))
            .route("/addresses", axum::routing::post(answer.to_string()));
        let operator = serve!(routes);
        let line =
            format!("address peg.toml {} --key user.key --operator {operator}", world.account());
        match cause {
            None => assert_eq!(world.peg(&line), watched),
            Some(cause) => _ = world.peg_refuses(&line, cause),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_emergency_keys_leave_out_no_user_and_no_output() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    world.start_peg(&format!("--emergency {}", world.key("second")));
    let peg = warpline_federation::Description::read(&world.folder.join("peg.toml")).unwrap().peg();
    let direct = world.bitcoin.pay(&peg.treasury_address(), Amount::from_sat(700_000));
    world.bitcoin.mine(1);
    let (url, [rest, ann]) = (world.bitcoin_options(), [0, 1].map(wallet));
    let line = format!("emergency peg.toml {url} --to {rest} --fee-rate 1 --payments list");
    world.write("list", &format!("address,satoshis\n{ann},5000\n"));
    let signature = world.peg(&format!("{line} --key second.key"));
    // The command reaches the time lock only if the other key has signed the same transaction.
    for (list, cause) in [
        (format!("Address;Satoshis\r\n{ann}; 5000\r\n;\r\n"), "can spend it after"),
        (format!("owed,satoshis,address\n  \n7000,5000,{ann}\n"), "can spend it after"),
        (format!("sep=|\nMay\n\naddress|satoshis\n{ann}|5 000\nTotal|5000"), "can spend it after"),
        (format!("address,satoshis\n{ann},5000\nTotal,6000"), "row 3: the total is 6000"),
        (
            format!("{ann},600\naddress,satoshis\n{ann},5000"),
            "row 1: this row is above the headings",
        ),
        (
            format!("address,satoshis\n{ann},5000\n{ann},500,000"),
            "row 3: `500,000` can be one amount",
        ),
        (format!("address,satoshis,name\n{ann},500,000"), "row 2: `500,000` can be one amount"),
        (format!("address,satoshis\n{ann},5001"), "error: --signature"),
        (format!("address,satoshis\n{ann},0.5"), "row 2: expected whole satoshis"),
    ] {
        world.write("list", &list);
        let error = world.peg_refuses(&format!("{line} --key emergency.key {signature}"), cause);
        assert!(suggested(&error).contains(&format!("--direct {direct}:0")), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_says_what_has_become_of_deposits_and_requests() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    let description = world.read("peg.toml").replace("confirmations = 1", "confirmations = 3");
    world.write("peg.toml", &description);
    world.bitcoin.mine(2);
    world.write("genesis.json", &world.peg("genesis peg.toml --chain-id 7001"));
    let (node, account) = (world.node(), world.account());
    let [_a, b] = world.operators(&node, &world.program, 1);
    let line = address_line(&account, &b);
    let paid = world.bitcoin.pay(&address(&world.peg(&line)), Amount::from_sat(300_000));
    world.bitcoin.mine(3);
    let mine_sweep = || {
        wait_until("a sweep", || !world.bitcoin.is_pool_empty());
        world.bitcoin.mine(1);
    };
    mine_sweep();
    let report = || warnings(&world, &format!("{line} --paid {paid}:0"));
    let (said, due) = (report(), world.bitcoin.height() + 2);
    assert!(said.contains(&format!("arrive after bitcoin block {due},")), "{said}");
    assert!(!said.contains("reclaim"), "{said}");
    world.peg_refuses(&format!("{} --paid {paid}:0", address_line(ODD_ACCOUNT, &b)), "no unspent");
    world.bitcoin.mine(2);
    wait_until("the credit", || node.balance_sat(&account) > 0);
    node.await_final();
    assert!(report().contains("the coins are in the account"));

    let told = |id: u8, text: &str| {
        let line = format!("status {} --request {id}", b.url);
        wait_for(text, || Some(world.peg(&line)).filter(|it| it.contains(text)))
    };
    told(0, "does not exist");
    let withdraw =
        format!("withdraw peg.toml {} 50000 --key user.key --rpc {}", wallet(0), node.url);
    world.peg(suggested(&world.peg(&format!("{withdraw} --max-fee 1"))));
    told(0, "is cancelled");
    world.peg(&withdraw);
    told(1, "is accepted, and no bitcoin block");
    mine_sweep();
    let sweep = after(&told(1, "is paid"), "transaction");
    assert_eq!(world.status(&b)["treasury"]["outpoint"], format!("{sweep}:0"));
}

/// A gateway to a node. It can keep a transaction of `sender` pending, or claim to be syncing.
struct Gateway {
    node: ChainNode,
    sender: Address,
    holds_next: bool,
    held: Option<Bytes>,
    is_syncing: bool,
}

impl Gateway {
    fn answer(&mut self, call: &Value) -> Value {
        if let Some(calls) = call.as_array() {
            return calls.iter().map(|it| self.answer(it)).collect();
        }
        let is_held = self.held.is_some() && call["params"] == json!([self.sender, "pending"]);
        let result = match call["method"].as_str().unwrap() {
            "eth_syncing" if self.is_syncing => {
                json!({ "currentBlock": "0x0", "highestBlock": "0x9" })
            }
            "eth_sendRawTransaction" if std::mem::take(&mut self.holds_next) => {
                let raw = call["params"][0].as_str().unwrap().parse().unwrap();
                json!(keccak256(self.held.insert(raw)))
            }
            "eth_getTransactionCount" if is_held => {
                json!(U64::from(self.node.transactions_of(self.sender, "latest").unwrap() + 1))
            }
            _ => return send(&Request::post(self.node.url(), call.to_string())).1.parse().unwrap(),
        };
        json!({ "jsonrpc": "2.0", "id": call["id"], "result": result })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_command_sends_once_and_a_syncing_node_gets_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let world = started(folder.path()).await;
    world.write("user.key", &format!("0x{:064}", 6));
    world.peg("key user.key --former former.key");
    let key = |file| warpline_primitives::Key::new(world.read(file).trim().parse().unwrap());
    let (server, sender) = (world.node(), key("former.key").address);
    let node = ChainNode::new(&server.url);
    let _operators = world.operators(&server, &world.program, 1);
    let funding = node.pay(&key("a.key"), sender, Amount::from_sat(9_000)).unwrap();
    wait_for("the coins", || node.receipt(funding).unwrap());
    let gateway =
        Gateway { node: node.clone(), sender, holds_next: false, held: None, is_syncing: false };
    let gateway = Arc::new(Mutex::new(gateway));
    let shared = Arc::clone(&gateway);
    let answer = axum::routing::post(move |body: String| {
        let answer = || shared.lock().unwrap().answer(&body.parse().unwrap()).to_string();
        std::future::ready(tokio::task::block_in_place(answer))
    });
    let url = serve!(axum::Router::new().route("/", answer));
    let user = format!("--key user.key --rpc {url}");

    let run_until = |line: &str, text: &str| {
        let log = fs::File::create(world.folder.join("said")).unwrap();
        let mut command = world.command(&world.program, &format!("peg {line} {user}"));
        let child = Process::spawn(command.stdout(log.try_clone().unwrap()).stderr(log));
        wait_until(text, || world.read("said").contains(text));
        child
    };
    let interrupt = |first: &str, second: &str, text: &str, nonce: u64| {
        gateway.lock().unwrap().holds_next = true;
        drop(run_until(first, "is sent"));
        let mut second = run_until(second, "has a pending transaction");
        let held = gateway.lock().unwrap().held.take();
        node.ask::<B256>("eth_sendRawTransaction", json!([held])).unwrap();
        let (status, said) = (second.wait().unwrap(), world.read("said"));
        assert!(status.success() && said.contains(text), "{said}");
        assert_eq!(node.transactions_of(sender, "pending").unwrap(), nonce, "{said}");
    };
    let [same, other] =
        [0, 1].map(|it| format!("withdraw peg.toml {} 1000 --max-fee 1", wallet(it)));
    interrupt(&same, &same, "request 0:", 1);
    let said = world.peg_refuses(&format!("{same} {user}"), "add --again");
    assert!(said.contains("number 0") && !said.contains("catching"), "{said}");
    let again = format!("{same} --again");
    interrupt(&again, &again, "request 1:", 2);
    interrupt(&other, &again, "request 3:", 4);
    interrupt("cancel 0", "cancel 0", "in your account again", 5);
    interrupt("move", "move", "\n0 satoshis in the former account", 6);
    gateway.lock().unwrap().sender = key("user.key").address;
    let friend = Address::repeat_byte(7).to_string();
    let pay = format!("pay peg.toml {friend} 500");
    interrupt(&pay, &pay, "the pending transaction has made this payment", 6);
    assert_eq!(server.balance_sat(&friend), 500);

    gateway.lock().unwrap().is_syncing = true;
    assert!(warnings(&world, &format!("balance {user}")).contains("still catching up"));
}

#[test]
#[ignore = "needs promtool"]
fn prometheus_takes_the_alert_rules() {
    for (action, file) in [("check", ALERTS), ("test", &ALERTS.replace(".yml", ".test.yml"))] {
        let output = Command::new("promtool").args([action, "rules", file]).output();
        let output = output.expect("promtool is missing: install Prometheus");
        assert!(output.status.success(), "{output:?}");
    }
}
