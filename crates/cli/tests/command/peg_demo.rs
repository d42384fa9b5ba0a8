//! `warpline peg demo`: what it offers, what it keeps, and that it leaves no process.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_http::{Client, Request, Settings};
use warpline_testkit::{
    harness::{Process, wait_until},
    wait_for,
};

/// A running `warpline peg demo`. Dropping it kills the command, and waits for the end of its parts.
pub(crate) struct Demo {
    /// What `--json` has printed.
    pub(crate) summary: Value,
    process: Process,
    /// The working folder, with the output and the temporary folder `tmp`.
    folder: TempDir,
}

impl Demo {
    /// Starts a demo on free ports, and waits until it is ready.
    pub(crate) fn start(args: &[&str]) -> Self {
        let mut demo = Self::spawn(&[args, &["--port", "0"]].concat());
        demo.summary = wait_for("the demo", || {
            assert!(demo.process.try_wait().unwrap().is_none(), "{}", demo.read("err"));
            serde_json::from_str(&demo.read("out")).ok()
        });
        demo
    }

    fn spawn(args: &[&str]) -> Self {
        let folder = TempDir::new().unwrap();
        let [tmp, out, err] = ["tmp", "out", "err"].map(|name| folder.path().join(name));
        fs::create_dir(&tmp).unwrap();
        let mut command = Command::new(crate::program());
        command.args(["peg", "demo", "--json"]).args(args).current_dir(&folder).env("TMPDIR", tmp);
        command.stdout(File::create(out).unwrap()).stderr(File::create(err).unwrap());
        Self { summary: Value::Null, process: Process::spawn(&mut command), folder }
    }

    /// A text in the summary, such as `/shop/url`.
    pub(crate) fn text(&self, pointer: &str) -> &str {
        self.summary.pointer(pointer).and_then(Value::as_str).expect(pointer)
    }

    /// Asks the faucet, and returns its answer or its refusal.
    pub(crate) fn faucet(&self, route: &str, body: &Value) -> Value {
        let request = Request::post(self.text("/faucet"), body.to_string()).path(route);
        let answer = Client::new(Settings::within(Duration::from_mins(2))).send(&request).unwrap();
        serde_json::from_slice(&answer.body).unwrap()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.path().join(file)).unwrap()
    }

    fn wait(&mut self) -> ExitStatus {
        wait_for("the end of the demo", || self.process.try_wait().unwrap())
    }

    /// The ids and command lines of the processes that have inherited this demo's `TMPDIR`. Only Linux lists them.
    fn processes(&self) -> Vec<(String, String)> {
        let text =
            |path: PathBuf| Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned());
        let own = format!("TMPDIR={}/tmp\0", self.folder.path().display());
        let process = |path: &Path| {
            text(path.join("environ")).filter(|it| it.contains(&own))?;
            let line = text(path.join("cmdline"))?.replace('\0', " ");
            Some((path.file_name()?.to_str()?.to_owned(), line))
        };
        let all = fs::read_dir("/proc").into_iter().flatten().flatten();
        all.filter_map(|entry| process(&entry.path())).collect()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        let _ = (self.process.kill(), self.process.wait());
        wait_until("the end of all parts", || self.processes().is_empty());
    }
}

#[cfg(target_os = "linux")]
mod tests {
    use std::net::TcpListener;

    use bitcoin::Amount;
    use warpline_coin::ChainNode;
    use warpline_http::Header;
    use warpline_testkit::Interface;

    use super::*;

    impl Demo {
        /// Runs `warpline LINE` in the demo's folder.
        fn run(&self, line: &str) -> String {
            let mut command = Command::new(crate::program());
            let output =
                command.args(line.split(' ')).current_dir(self.text("/folder")).output().unwrap();
            assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout).unwrap()
        }

        fn coins(&self, account: usize) -> Amount {
            let account = self.text(&format!("/accounts/{account}/address")).parse().unwrap();
            ChainNode::new(self.text("/rpc")).balance(account).unwrap()
        }

        fn shop(&self, path: &str) -> Value {
            let key = Header::new("authorization", &format!("token {}", self.text("/shop/key")));
            let request = Request::get(self.text("/shop/api")).path(&format!("/stores/till{path}"));
            let client = Client::new(Settings::within(Duration::from_mins(2)));
            serde_json::from_slice(&client.fetch(&request.header(key)).unwrap().body).unwrap()
        }

        /// Sends a signal to the process whose command line contains `words`.
        fn signal(&self, name: &str, words: &str) {
            let found =
                wait_for(words, || self.processes().into_iter().find(|it| it.1.contains(words)));
            warpline_testkit::harness::send_signal(found.0, name);
        }

        /// Waits for the command's end, checks that it has left nothing, and returns its errors.
        fn ended(&mut self, code: i32) -> String {
            assert_eq!(self.wait().code(), Some(code), "{}", self.read("err"));
            assert_eq!(self.processes(), []);
            assert_eq!(fs::read_dir(self.folder.path().join("tmp")).unwrap().count(), 0);
            self.read("err")
        }
    }

    #[track_caller]
    fn refuses(args: &[&str], expected: &str) {
        let error = Demo::spawn(args).ended(2);
        assert!(error.contains(expected), "{args:?}: {error}");
    }

    /// Uses each route of the faucet, and records its members.
    struct Visitor(Interface);

    impl Visitor {
        fn ask(&mut self, demo: &Demo, route: &str, body: &Value) -> Value {
            let answer = demo.faucet(route, body);
            assert!(answer["error"].is_null(), "{route}: {answer}");
            self.0.add_json(&format!("POST {route} request"), body);
            self.0.add_json(&format!("POST {route}"), &answer);
            answer
        }

        /// Deposits for the first account, and withdraws from the second. Returns the request for the balance of
        /// the withdrawal's address.
        fn use_the_peg(&mut self, demo: &Demo) -> Value {
            assert_eq!([0, 1].map(|it| demo.coins(it).to_sat()), [0, 10_000_000]);
            let (account, operator) = (demo.text("/accounts/0/address"), demo.text("/operators/1"));
            let key = demo.text("/accounts/0/key_file");
            let address = demo
                .run(&format!("peg address peg.toml {account} --key {key} --operator {operator}"));
            self.ask(demo, "/bitcoin", &json!({ "address": address, "amount_sat": 500_000 }));
            let wallet = self.ask(demo, "/address", &json!({}));
            let (to, rpc) = (wallet["address"].as_str().unwrap(), demo.text("/rpc"));
            demo.run(&format!(
                "peg withdraw peg.toml {to} 70000 --key keys/account-2.key --rpc {rpc}"
            ));
            let paid = wait_for("the withdrawal", || {
                self.ask(demo, "/balance", &wallet)["balance_sat"].as_u64().filter(|it| *it > 0)
            });
            assert!((65_000..70_000).contains(&paid), "{paid}");
            let coins =
                wait_for("the deposit", || Some(demo.coins(0).to_sat()).filter(|it| *it > 0));
            assert!((495_000..500_000).contains(&coins), "{coins}");
            self.ask(demo, "/coins", &json!({ "account": account, "amount_sat": 7 }));
            assert_eq!(demo.coins(0).to_sat(), coins + 7);
            assert!(
                self.ask(demo, "/dollars", &json!({ "account": account }))["transaction"]
                    .is_string()
            );
            wallet
        }

        /// Lets the Lightning node pay the shop through the hub. Returns the path of the invoice.
        fn buy(&mut self, demo: &Demo) -> String {
            let invoice = self.ask(demo, "/invoice", &json!({ "amount_sat": 30_000 }));
            let path = format!("/invoices/{}", invoice["id"].as_str().unwrap());
            let bolt11 = wait_for("a Lightning invoice", || {
                let methods = demo.shop(&format!("{path}/payment-methods"));
                let mut all =
                    methods.as_array()?.iter().filter_map(|it| it["destination"].as_str());
                all.find(|it| it.starts_with("lnbcrt")).map(str::to_owned)
            });
            self.ask(demo, "/pay", &json!({ "bolt11": bolt11 }));
            wait_until("the sale", || demo.shop(&path)["status"] == "Settled");
            path
        }

        fn lightning_msat(&mut self, demo: &Demo) -> u64 {
            self.ask(demo, "/lightning-balance", &json!({}))["balance_msat"].as_u64().unwrap()
        }
    }

    /// With `BITCOIND_EXE`, the demo uses Bitcoin Core.
    #[test]
    fn a_killed_demo_keeps_its_money_and_its_interface() {
        let core = std::env::var("BITCOIND_EXE").ok();
        let options: Vec<_> = core.iter().flat_map(|it| ["--bitcoind", it.as_str()]).collect();
        let (folder, mut visitor) = (TempDir::new().unwrap(), Visitor(Interface::default()));
        let args = [options.as_slice(), &["--datadir", folder.path().to_str().unwrap()]].concat();
        let demo = Demo::start(&args);
        visitor.0.add_json("summary", &demo.summary);
        refuses(&args, "another demo uses");
        let wallet = visitor.use_the_peg(&demo);
        let sale = visitor.buy(&demo);
        let before = (demo.coins(0), demo.coins(1), demo.faucet("/balance", &wallet));
        let refusal =
            demo.faucet("/bitcoin", &json!({ "address": wallet["address"], "amount_sat": 1 }));
        assert!(refusal["error"].as_str().unwrap().contains("must be from 546"), "{refusal}");
        visitor.0.add_json("refusal", &refusal);
        let faucet = demo.text("/faucet").trim_start_matches("http://").to_owned();
        drop(demo);

        // The second start must choose other ports.
        let _taken = TcpListener::bind(faucet);
        let mut demo = Demo::start(&args);
        assert_eq!((demo.coins(0), demo.coins(1), demo.faucet("/balance", &wallet)), before);
        assert_eq!(demo.shop(&sale)["status"], "Settled");
        let had_msat = visitor.lightning_msat(&demo);
        let invoice = visitor.ask(&demo, "/lightning", &json!({ "amount_sat": 2_000 }));
        demo.run(&format!(
            "till send --yes --directory shop {}",
            invoice["bolt11"].as_str().unwrap()
        ));
        wait_until("the payment", || visitor.lightning_msat(&demo) == had_msat + 2_000_000);

        demo.signal("KILL", "keys/operator-2.key");
        let error = demo.ended(2);
        assert!(error.contains("its part `operator-2` has ended (signal: 9"), "{error}");
        assert!(!folder.path().join("demo.json").exists());
        let other: &[&str] = if options.is_empty() { &["--bitcoind", "bitcoind"] } else { &[] };
        refuses(&[other, &args[options.len()..]].concat(), " --bitcoind, or choose another");
        visitor.0.check("demo");
    }

    #[test]
    fn no_signal_leaves_a_process_or_a_temporary_file() {
        for (signal, process, code) in
            [("INT", "peg demo ", 0), ("TERM", "peg demo ", 0), ("KILL", "demo-worker", 2)]
        {
            let mut demo = Demo::spawn(&["--port", "0"]);
            demo.signal("0", " node ");
            demo.signal(signal, process);
            demo.ended(code);
        }
        let mut demo = Demo::spawn(&["--port", "0"]);
        demo.signal("0", " node ");
        demo.signal("KILL", "peg demo ");
        wait_until("the end of all parts", || demo.processes().is_empty());
        assert_eq!(demo.wait().code(), None);
        assert_eq!(fs::read_dir(demo.folder.path().join("tmp")).unwrap().count(), 0);
    }

    #[test]
    fn unusable_options_are_refused() {
        let port = warpline_testkit::free_port();
        // A child of another test can hold the probe of `free_port` until it has started.
        let _taken =
            warpline_testkit::wait_for("the port", || TcpListener::bind(("127.0.0.1", port)).ok());
        // The faucet's port is the first one that the demo tries.
        refuses(&["--port", &(port - 4).to_string()], "or use --port 0");
        refuses(&["--port", "0", "--bitcoind", "no/bitcoind"], "--bitcoind: cannot run");
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("peg.toml"), "mine").unwrap();
        refuses(&["--datadir", folder.path().to_str().unwrap()], "files that are not a demo's");
        assert_eq!(
            warpline_testkit::files_in(folder.path()).unwrap().into_values().collect::<Vec<_>>(),
            [b"mine"]
        );
    }
}
