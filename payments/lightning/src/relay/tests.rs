//! Removes, delays and garbles each route of a chain source in turn. LDK must get the right answer or an error.

use bitcoin::{
    Address, Amount, MerkleBlock, Network, OutPoint, Script, Transaction, TxIn, TxOut, Txid,
    absolute::LockTime,
    consensus::encode::{deserialize_hex, serialize_hex},
    transaction::Version,
};
use serde_json::{Value, json};
use warpline_harness::{Fault, FaultyProxy};
use warpline_http::{Client, Header, Request, Route, Settings};
use warpline_regtest::Regtest;
use warpline_till::routes::lightning::{
    DERIVED, NO_BLOCKS, electrum as methods, esplora as paths, node,
};

use super::*;
use crate::{chain::Source, options::Login, servers::Protocol};

/// The routes that mempool lacks over an Electrum server.
const NOT_AT_HOME: [Route; 5] = [
    paths::BLOCK_STATUS,
    paths::SPENDER,
    paths::MERKLE_BLOCK,
    paths::TRANSACTION,
    paths::OLDER_HISTORY,
];
const QUICK_FAULTS: [Fault; 3] = [Fault::Missing, Fault::Garbled, Fault::Forgotten];

/// What LDK speaks, and what the servers speak.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Setup {
    Esplora,
    Electrum,
    /// LDK speaks Electrum to Esplora servers.
    Translated,
}

/// A path with its body, or a call.
type Question = (Route, Value);

/// A chain with a stale block, a spent output with a long history, and an unconfirmed transaction.
struct World {
    bitcoin: Regtest,
    mock: warpline_regtest::Servers,
    paths: Vec<Question>,
    calls: Vec<Question>,
    unconfirmed: Transaction,
}

fn spend(txid: Txid, to: &Address, sat: u64) -> Transaction {
    let input = TxIn { previous_output: OutPoint::new(txid, 0), ..TxIn::default() };
    let output = TxOut { value: Amount::from_sat(sat), script_pubkey: to.script_pubkey() };
    Transaction {
        version: Version::TWO,
        lock_time: LockTime::ZERO,
        input: vec![input],
        output: vec![output],
    }
}

fn no_fees() -> Arc<Fees> {
    Arc::new(Fees::new(Vec::new(), Network::Regtest))
}

fn in_world(test: impl FnOnce(&World)) {
    warpline_harness::set_deadline();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let bitcoin = runtime.block_on(Regtest::simulate()).unwrap();
    let mock = runtime.block_on(bitcoin.servers()).unwrap();
    let tip = || Servers::new(Protocol::Esplora, &[mock.http()], Network::Regtest).tip().unwrap();
    let old = tip().hash;
    bitcoin.mine(1);
    let stale = tip().hash;
    bitcoin.remove_blocks(1);
    let address = Address::p2wsh(Script::from_bytes(&[0x51]), Network::Regtest);
    let funding = bitcoin.pay(&address, Amount::from_sat(50_000));
    let closing = bitcoin.send(&spend(funding, &address, 49_000)).unwrap();
    bitcoin.mine(1);
    let height = bitcoin.height();
    // These push the spender to a later page.
    for _ in 0..26 {
        bitcoin.pay(&address, Amount::from_sat(1_000));
    }
    bitcoin.mine(2);
    let unconfirmed = spend(closing, &address, 48_000);
    let waiting = bitcoin.send(&unconfirmed).unwrap();
    let hex = serialize_hex(&unconfirmed);
    let script = sha256::Hash::hash(address.script_pubkey().as_bytes());
    let mut reversed = script.to_byte_array();
    reversed.reverse();
    let unknown = Txid::from_byte_array([7; 32]);
    let gets = [
        (paths::TIP, "/blocks/tip/hash".to_owned()),
        (paths::BLOCK_STATUS, format!("/block/{old}/status")),
        (paths::BLOCK_HASH, format!("/block/{stale}/status")),
        (paths::BLOCK_HASH, "/block-height/50".to_owned()),
        (paths::HEADER, format!("/block/{old}/header")),
        (paths::MERKLE_BLOCK, format!("/tx/{closing}/merkleblock-proof")),
        (paths::MERKLE_BLOCK, format!("/tx/{waiting}/merkleblock-proof")),
        (paths::MERKLE_BLOCK, format!("/tx/{unknown}/merkleblock-proof")),
        (paths::TRANSACTION, format!("/tx/{closing}/raw")),
        (paths::SPENDER, format!("/tx/{funding}/outspend/0")),
        (paths::SPENDER, format!("/tx/{waiting}/outspend/0")),
        (paths::SPENDER, format!("/tx/{unknown}/outspend/0")),
        (paths::BLOCKS, "/blocks".to_owned()),
        (paths::HISTORY, format!("/scripthash/{script}/txs")),
        (paths::FEES, "/fee-estimates".to_owned()),
    ];
    let mut paths = Vec::from(gets.map(|(route, path)| (route, json!([path]))));
    paths.push((paths::BROADCAST, json!(["/tx", hex])));
    let calls = vec![
        (methods::TIP, json!([])),
        (methods::HEADER, json!([50])),
        (methods::HEADERS, json!([height - 5, 8])),
        (methods::HISTORY, json!([reversed.to_lower_hex_string()])),
        (methods::TRANSACTION, json!([closing])),
        (methods::TRANSACTION, json!([unknown])),
        (methods::MERKLE_PROOF, json!([closing, height])),
        (methods::FEES, json!([6])),
        (methods::BROADCAST, json!([hex])),
    ];
    test(&World { bitcoin, mock, paths, calls, unconfirmed });
}

impl Setup {
    fn protocol(self) -> Protocol {
        if self == Self::Electrum { Protocol::Electrum } else { Protocol::Esplora }
    }

    fn servers(self, proxies: &[&FaultyProxy]) -> Arc<Servers> {
        let urls: Vec<_> = proxies.iter().map(|proxy| proxy.url()).collect();
        Arc::new(Servers::new(self.protocol(), &urls, Network::Regtest))
    }

    /// What LDK concludes from the relay's answer; `None` if its sync fails.
    fn ask(self, servers: &Arc<Servers>, (route, params): &Question) -> Option<Value> {
        if self == Self::Esplora {
            let body = params[1].as_str().map(str::as_bytes);
            let (status, body) =
                esplora::answer(servers, &no_fees(), params[0].as_str()?, body).ok()?;
            let text = String::from_utf8_lossy(&body);
            // A derived proof can name another number of transactions.
            let Ok(block) = deserialize_hex::<MerkleBlock>(&text) else {
                return Some(json!([status, text]));
            };
            let mut indexes = Vec::new();
            block.extract_matches(&mut Vec::new(), &mut indexes).unwrap();
            return Some(json!([block.header.block_hash(), indexes]));
        }
        let mut session = electrum::Session::new(Arc::clone(servers), no_fees());
        let mut result_of = |method: Route, params: &Value| {
            let call = json!({ "id": 1, "method": method.name, "params": params });
            session.respond(&[call])[0].get("result").cloned()
        };
        let mut result = result_of(*route, params).or_else(|| {
            let goes_on =
                *route == methods::TRANSACTION && result_of(methods::TIP, &json!([])).is_some();
            goes_on.then(|| json!("unknown transaction"))
        })?;
        result.as_object_mut().and_then(|members| members.remove("max"));
        Some(result)
    }
}

impl World {
    fn proxy(&self, setup: Setup) -> FaultyProxy {
        match setup.protocol() {
            Protocol::Electrum => FaultyProxy::electrum(self.mock.electrum()),
            Protocol::Esplora => FaultyProxy::http(self.mock.http()),
        }
    }

    fn home_mempool(&self) -> FaultyProxy {
        let proxy = self.proxy(Setup::Esplora);
        let shorten = |page: &mut Value| page.as_array_mut().unwrap().truncate(10);
        proxy.fail(paths::HISTORY.name, Fault::changed(shorten));
        NOT_AT_HOME.iter().for_each(|route| proxy.fail(route.name, Fault::Missing));
        proxy
    }

    fn questions(&self, setup: Setup) -> &[Question] {
        if setup == Setup::Esplora { &self.paths } else { &self.calls }
    }

    fn answers(&self, setup: Setup, servers: &Arc<Servers>) -> Vec<Option<Value>> {
        self.questions(setup).iter().map(|question| setup.ask(servers, question)).collect()
    }

    /// The answers with a healthy server of LDK's own protocol.
    fn right_answers(&self, setup: Setup) -> Vec<Option<Value>> {
        let native = if setup == Setup::Esplora { setup } else { Setup::Electrum };
        let answers = self.answers(native, &native.servers(&[&self.proxy(native)]));
        assert!(answers.iter().all(Option::is_some), "{answers:?}");
        answers
    }

    /// The routes of the questions that fail. No answer may be wrong.
    fn failed(&self, setup: Setup, servers: &Arc<Servers>, right: &[Option<Value>]) -> Vec<Route> {
        let mut failed = Vec::new();
        for (question, right) in self.questions(setup).iter().zip(right) {
            match setup.ask(servers, question) {
                None => failed.push(question.0),
                answer => assert_eq!(answer, *right, "{question:?}"),
            }
        }
        failed
    }
}

fn failing(servers: &Servers) -> Vec<Route> {
    servers.failures().iter().map(|failure| failure.route).collect()
}

#[test]
fn each_route_of_a_server_fails_alone() {
    in_world(|world| {
        for setup in [Setup::Esplora, Setup::Electrum] {
            let right = world.right_answers(setup);
            let routes = setup.protocol().needed_routes().iter();
            for (&route, fault) in routes.flat_map(|route| QUICK_FAULTS.map(|fault| (route, fault)))
            {
                let case = format!("{} {fault:?}", route.name);
                let [first, second] = [(); 2].map(|()| world.proxy(setup));
                first.fail(route.name, fault);

                let alone = setup.servers(&[&first]);
                alone.try_routes();
                assert_eq!(failing(&alone), [route], "{case}");
                let warnings = Source::Servers(Arc::clone(&alone)).warnings();
                assert!(warnings.concat().contains(&format!("`{}`", route.name)), "{case}");
                for failed in world.failed(setup, &alone, &right) {
                    let is_own = failed == route && route.without != DERIVED;
                    assert!(is_own || route.without == NO_BLOCKS, "{case} stops {failed:?}");
                }

                let both = setup.servers(&[&first, &second]);
                assert_eq!(world.answers(setup, &both), right, "{case}");
                let broadcast = &world.questions(setup).last().unwrap().0;
                let has_moved = route == *broadcast || route.without == NO_BLOCKS;
                assert_eq!(second.count(broadcast.name), usize::from(has_moved), "{case}");

                first.heal();
                both.retry_routes();
                assert_eq!(failing(&both), [], "{case}");
            }
        }
    });
}

#[test]
fn an_answer_without_its_members_is_a_failure() {
    in_world(|world| {
        for setup in [Setup::Esplora, Setup::Electrum] {
            let right = world.right_answers(setup);
            let routes = match setup {
                Setup::Esplora => [paths::BLOCK_STATUS, paths::SPENDER, paths::HISTORY],
                _ => [methods::TIP, methods::MERKLE_PROOF, methods::HISTORY],
            };
            for route in routes {
                for hollow in [json!({}), json!([{}])] {
                    let case = format!("{} {hollow}", route.name);
                    let proxy = world.proxy(setup);
                    let replace = move |answer: &mut Value| match setup {
                        Setup::Esplora => *answer = hollow.clone(),
                        _ => answer["result"] = hollow.clone(),
                    };
                    proxy.fail(route.name, Fault::changed(replace));
                    let servers = setup.servers(&[&proxy]);
                    world.failed(setup, &servers, &right);
                    assert!(failing(&servers).contains(&route), "{case}");
                }
            }
        }
    });
}

/// Each row waits for timeouts, so they run side by side.
#[test]
fn a_route_that_hangs_is_avoided() {
    in_world(|world| {
        thread::scope(|scope| {
            for setup in [Setup::Esplora, Setup::Electrum] {
                let right = Arc::new(world.right_answers(setup));
                for &route in setup.protocol().needed_routes() {
                    let right = Arc::clone(&right);
                    scope.spawn(move || {
                        let [first, second] = [(); 2].map(|()| world.proxy(setup));
                        first.fail(route.name, Fault::LostRequest);
                        let servers = setup.servers(&[&first, &second]);
                        assert_eq!(world.answers(setup, &servers), *right, "{route:?}");
                        assert!(failing(&servers).contains(&route), "{route:?}");
                        let timeouts = first.count(route.name);
                        assert_eq!(world.answers(setup, &servers), *right, "{route:?}");
                        assert_eq!(first.count(route.name), timeouts, "{route:?}");
                    });
                }
            }
        });
    });
}

#[test]
fn a_home_mempool_answers_all_with_its_substitutes() {
    in_world(|world| {
        for setup in [Setup::Esplora, Setup::Translated] {
            let right = world.right_answers(setup);
            let servers = setup.servers(&[&world.home_mempool()]);
            assert_eq!(world.answers(setup, &servers), right);
            servers.try_routes();
            let warnings = Source::Servers(servers).warnings();
            assert!(
                NOT_AT_HOME.iter().all(|route| warnings[0].contains(route.name)),
                "{warnings:?}"
            );
            assert_eq!(warnings.len(), 1);

            let routes = paths::SUBSTITUTES.iter().chain(&[paths::HISTORY, paths::BLOCK_HASH]);
            for (&route, fault) in routes.flat_map(|route| QUICK_FAULTS.map(|fault| (route, fault)))
            {
                let first = world.home_mempool();
                first.fail(route.name, fault);
                let alone = setup.servers(&[&first]);
                alone.try_routes();
                assert!(failing(&alone).contains(&route), "{route:?}");
                assert!(!world.failed(setup, &alone, &right).contains(&paths::TIP), "{route:?}");
                let both = setup.servers(&[&first, &world.proxy(setup)]);
                assert_eq!(world.answers(setup, &both), right, "{route:?}");
            }
        }
    });
}

#[test]
fn a_server_that_forgets_one_thing_proves_no_absence() {
    in_world(|world| {
        let proxy = world.proxy(Setup::Esplora);
        let denial = |status: &mut Value| *status = json!({ "in_best_chain": false });
        proxy.fail(paths::BLOCK_STATUS.name, Fault::changed(denial));
        let answers = world.answers(Setup::Esplora, &Setup::Esplora.servers(&[&proxy]));
        assert_eq!(answers, world.right_answers(Setup::Esplora));

        // The server lists a transaction, and then denies it. LDK would repeat its sync for ever.
        let proxy = world.proxy(Setup::Electrum);
        let denial = json!({ "message": "No such mempool or blockchain transaction" });
        proxy.fail(
            methods::TRANSACTION.name,
            Fault::changed(move |answer| answer["error"] = denial.clone()),
        );
        let mut session = electrum::Session::new(Setup::Electrum.servers(&[&proxy]), no_fees());
        let calls = [methods::HISTORY, methods::TRANSACTION, methods::HISTORY, methods::HISTORY];
        let has_result = calls.map(|method| {
            let (_, params) = world.calls.iter().find(|(route, _)| *route == method).unwrap();
            let call = json!({ "method": method.name, "params": params });
            session.respond(&[call])[0].get("result").is_some()
        });
        assert_eq!(has_result, [true, false, false, true]);
    });
}

#[test]
fn a_server_that_lags_is_left() {
    for setup in [Setup::Esplora, Setup::Electrum] {
        in_world(|world| {
            let [first, second] = [(); 2].map(|()| world.proxy(setup));
            let servers = setup.servers(&[&first, &second]);
            let before = world.answers(setup, &servers);
            first.inject(|_| Some(Fault::Stale));
            world.bitcoin.mine(2);
            assert_eq!(world.answers(setup, &servers)[0], before[0]);

            // An hour without a block has passed.
            servers.progress_at.store(0, std::sync::atomic::Ordering::Relaxed);
            assert_eq!(servers.tip().unwrap().height, world.bitcoin.height());
            // The last question sends a transaction that is in a block now.
            let reads = &world.questions(setup)[..before.len() - 1];
            let healthy = setup.servers(&[&second]);
            for question in reads {
                assert_eq!(setup.ask(&servers, question), setup.ask(&healthy, question));
            }
            assert!(servers.failures()[0].cause.contains("has only reached block"));
        });
    }
}

#[test]
fn a_rejected_transaction_goes_to_the_next_server() {
    in_world(|world| {
        let [first, second] = [(); 2].map(|()| world.proxy(Setup::Electrum));
        let rejection = json!({ "code": 1, "message": "mempool min fee not met" });
        first.fail(
            methods::BROADCAST.name,
            Fault::changed(move |answer| answer["error"] = rejection.clone()),
        );
        let servers = Setup::Electrum.servers(&[&first, &second]);
        let txid = Setup::Electrum.ask(&servers, world.calls.last().unwrap());
        assert_eq!(txid, Some(json!(world.unconfirmed.compute_txid())));
        assert_eq!(failing(&servers), []);
    });
}

#[test]
fn each_method_of_bitcoin_core_fails_alone() {
    in_world(|world| {
        for (&method, fault) in
            node::NEEDED.iter().flat_map(|route| QUICK_FAULTS.map(|fault| (route, fault)))
        {
            // Null is the answer for a spent output.
            if method == node::OUTPUT && matches!(fault, Fault::Forgotten) {
                continue;
            }
            let proxy = world.proxy(Setup::Esplora);
            proxy.fail(method.name, fault);
            let port = proxy.url().rsplit(':').next().unwrap().parse().unwrap();
            let login = Login::Password(String::new(), String::new());
            let core = BitcoinCore::new("127.0.0.1", port, login, Network::Regtest);
            core.try_methods(false);
            let failed: Vec<_> = core.failures().iter().map(|failure| failure.route).collect();
            assert_eq!(failed, [method]);
            for other in node::NEEDED.iter().chain(&[node::FEES, node::MEMPOOL_INFO]) {
                let call = json!({ "method": other.name, "params": [] }).to_string();
                let answer = bitcoin_core::answer(&core, &no_fees(), call.as_bytes());
                assert_eq!(answer.is_err(), *other == method, "{method:?} and {other:?}");
            }
            proxy.heal();
            core.try_methods(true);
            assert_eq!(core.failures(), []);
        }
    });
}

#[test]
fn only_requests_with_the_password_are_passed_on() {
    warpline_harness::set_deadline();
    let relay = Relay::start(Arc::new(|_, _| Err(SourceError::Missing))).unwrap();
    let defaults = Settings::within(std::time::Duration::from_secs(120));
    let client = Client::new(Settings { retries: 0, ..defaults });
    let request = || Request::post(&format!("http://127.0.0.1:{}", relay.port), "{}");
    let with = |password: &str| request().header(Header::basic(format!("{USER}:{password}")));
    for (request, status) in [(request(), 401), (with("guess"), 401), (with(&relay.password), 502)]
    {
        assert_eq!(client.send(&request).unwrap().status, status);
    }
}
