//! A chain's coins count as bitcoin only on the peg that the shop's `peg.toml` describes.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_federation::{Description, PEG_ADDRESS};
use warpline_harness::{Fault, FaultyProxy, Service, free_port, sample, wait_until};
use warpline_regtest::DevNode;

use crate::{call, printed};

/// A peg on mainnet, a chain with its contract, and a chain without a peg.
struct World {
    folder: TempDir,
    pegged: DevNode,
    plain: DevNode,
    /// It refuses the methods of a development node.
    proxy: FaultyProxy,
    url: String,
}

impl World {
    async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let regtest = fs::read_to_string(sample("4bf447b9/peg").path().join("peg.toml")).unwrap();
        let mainnet = regtest.replace("regtest", "bitcoin");
        let unstarted = mainnet.split("[treasury]").next().unwrap();
        let other = mainnet.replace("confirmations = 1", "confirmations = 6");
        for (name, text) in [
            ("regtest.toml", regtest.as_str()),
            ("peg.toml", &mainnet),
            ("unstarted.toml", unstarted),
            ("other.toml", &other),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let peg = Description::read(&folder.path().join("peg.toml")).unwrap();
        let options = ["--chain-id", "7001", "--slots-in-an-epoch", "0"];
        let plain = DevNode::spawn(&options).unwrap();
        let pegged = DevNode::spawn(&options).unwrap();
        let contract = &peg.genesis(7001)["alloc"][PEG_ADDRESS.to_string()];
        pegged.ask("anvil_setCode", &json!([PEG_ADDRESS, contract["code"]]));
        for (slot, value) in contract["storage"].as_object().unwrap() {
            pegged.ask("anvil_setStorageAt", &json!([PEG_ADDRESS, slot, value]));
        }
        let proxy = FaultyProxy::http(pegged.url());
        let world = Self { folder, pegged, plain, url: proxy.url(), proxy };
        world.serve_through_proxy(Some(&world.pegged));
        world
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Lets the proxy answer as `node` does. Without a node, each answer is garbled.
    fn serve_through_proxy(&self, node: Option<&DevNode>) {
        let url = node.map(|node| node.url().to_owned());
        self.proxy.inject(move |call| {
            let Some(url) = &url else { return Some(Fault::Garbled) };
            if call.route.starts_with("anvil_") {
                return Some(Fault::Missing);
            }
            let body =
                json!({ "jsonrpc": "2.0", "id": 1, "method": call.route, "params": call.params });
            let answer = ureq::post(url).content_type("application/json").send(body.to_string());
            let other: Value = serde_json::from_reader(answer.ok()?.body_mut().as_reader()).ok()?;
            Some(Fault::changed(move |answer| {
                let id = answer["id"].take();
                *answer = other.clone();
                answer["id"] = id;
            }))
        });
    }

    fn init(&self, more: &[&str]) -> String {
        let line = [&["init", "--network", "bitcoin", "--chain", &self.url], more].concat();
        let printed = printed(self.path(), &line);
        for port in ["9740", "9741"] {
            self.edit(&format!(":{port}\""), &format!(":{}\"", free_port()));
        }
        self.edit("[chain]", "[[rates]]\nurl = \"http://127.0.0.1:1\"\npath = \"price\"\n[chain]");
        printed
    }

    fn edit(&self, old: &str, new: &str) {
        let path = self.path().join("till/till.toml");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
    }

    #[track_caller]
    fn refuses(&self, line: &str, expected: &str) {
        crate::refuses(self.path(), line, expected);
    }

    fn serve(&self) -> Service {
        let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
        let mut shop = Service::start(command.current_dir(self.path()).arg("serve")).unwrap();
        shop.announced("API");
        shop
    }

    fn invoice(&self) -> Option<Value> {
        call(self.path(), "/invoices", Some(&json!({ "amount": 5_000, "currency": "sat" })))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_set_up_takes_only_the_described_peg_of_its_network() {
    let world = World::new().await;
    let proxy = &world.url;
    for (options, expected) in [
        (format!("{proxy} --peg regtest.toml"), "on the network regtest"),
        (format!("{proxy} --peg unstarted.toml"), "has not started"),
        (format!("{proxy} --peg other.toml"), "does not belong to this chain"),
        (format!("{proxy} --lightning-hub {proxy}"), "add --peg"),
        (format!("{} --peg peg.toml", world.plain.url()), "no peg contract"),
        (format!("{} --peg peg.toml", world.pegged.url()), "a development node"),
    ] {
        world.refuses(&format!("init --network bitcoin --chain {options}"), expected);
    }
    assert!(!world.path().join("till").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_peg_no_command_takes_coins() {
    let world = World::new().await;
    assert!(world.init(&[]).contains("does not take the chain's coins"));
    let shop = world.serve();
    assert_eq!(world.invoice(), None);
    drop(shop);

    let advice = "get peg.toml from its operators";
    let proxy = &world.url;
    let paywall = format!("gate --price 5sat --upstream {proxy} --listen 127.0.0.1:0");
    let receiver = "0x3C44CdDdB6a900fa2b585dd299e03d12FA4293BC";
    world.refuses(&format!("{paywall} --chain {proxy} --receiver {receiver}"), advice);
    world.edit("[chain]", "[lightning]\nlisten = \"127.0.0.1:1\"\n[chain]");
    world.refuses("hub", advice);
    world.edit("listen = \"127.0.0.1:1\"", "hub = \"http://127.0.0.1:1\"");
    world.refuses("serve", advice);

    // These are the settings that release 0.4.0 writes.
    world.edit("[lightning]\nhub = \"http://127.0.0.1:1\"\n", "");
    world.edit("coins = false", "coins = true");
    world.refuses("serve", advice);
    printed(world.path(), &["books"]);
    fs::copy(world.path().join("peg.toml"), world.path().join("till/peg.toml")).unwrap();
    let _shop = world.serve();
    assert!(world.invoice().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn another_chain_at_the_nodes_address_pays_no_invoice() {
    let world = World::new().await;
    world.init(&["--peg", "peg.toml"]);
    world.serve_through_proxy(Some(&world.plain));
    world.refuses("serve", "do not count as bitcoin");

    world.serve_through_proxy(None);
    let _shop = world.serve();
    let invoice = format!("/invoices/{}", world.invoice().unwrap()["id"].as_str().unwrap());
    let methods = call(world.path(), &format!("{invoice}/payment-methods"), None).unwrap();
    let pay = |chain: &DevNode| {
        let payer = chain.ask("eth_accounts", &json!([]))[0].take();
        let to = &methods[0]["destination"];
        let payment = json!({ "from": payer, "to": to, "value": "0x2d79883d2000" });
        chain.ask("eth_sendTransaction", &json!([payment]));
        world.serve_through_proxy(Some(chain));
    };
    let status = || call(world.path(), &invoice, None).unwrap()["status"].take();
    pay(&world.plain);
    wait_until("a concern", || {
        let concerns = call(world.path(), "/concerns", None).unwrap();
        concerns.to_string().contains("do not count as bitcoin")
    });
    assert_eq!(status(), "New");
    pay(&world.pegged);
    wait_until("the payment", || status() == "Settled");
}
