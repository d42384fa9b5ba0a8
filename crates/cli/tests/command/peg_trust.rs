//! The cases of the table "Who can take or freeze the money" in `docs/bitcoin.md`, for a larger group.
//!
//! The peg has version 3. Five operators hold the bitcoin, and three must sign. Bitcoin Core judges the transactions.

use std::{env, path::Path};

use bitcoin::{
    Amount, FeeRate, Txid,
    key::{Keypair, Secp256k1},
};
use tempfile::TempDir;
use warpline_bitcoind::BitcoinNode;
use warpline_federation::{AddressBook, ChainNode, Description, Follower, Operator, OperatorError};
use warpline_peg::{Anchor, EMERGENCY_BLOCKS, Limits, PegOut, RECLAIM_BLOCKS, Refusal, Sweep};
use warpline_regtest::Regtest;
use warpline_testkit::{
    harness::{Request, wait_until},
    wait_for,
};

use crate::peg::world::{Server, World, address, after, many_wallets, paid_to, wallet};

const OPERATORS: [&str; 5] = ["a", "b", "c", "d", "e"];
const DEPOSIT: Amount = Amount::from_sat(500_000);
/// The numbers of two wallets.
const USER: u8 = 1;
const THIEF: u8 = 2;

/// A chain on which a user has final coins. No operator runs.
struct Sidechain {
    node: Server,
    world: World,
    deposits: bitcoin::Address,
    deposit: Txid,
    _folder: TempDir,
}

impl Sidechain {
    fn new() -> Self {
        let core = env::var_os("BITCOIND_EXE").expect("set BITCOIND_EXE=$(dev/install-bitcoind)");
        let bitcoin = Regtest::start_core(Path::new(&core)).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let world =
            World { program: crate::program().into(), folder: folder.path().into(), bitcoin };
        world.start_peg_of(&OPERATORS, 3, "");
        let (node, account) = (world.node(), world.account());
        let operators = start(&world, &node, ["a", "b", "c"], 2);
        let told = &operators[2].url;
        let line = format!("address peg.toml {account} --key user.key --operator {told}");
        let deposits = address(&world.peg(&line));
        let deposit = world.bitcoin.pay(&deposits, DEPOSIT);
        world.mine_until("the credit", || node.balance_sat(&account) > 0);
        node.await_final();
        Self { node, world, deposits, deposit, _folder: folder }
    }

    fn key(&self, name: &str) -> Keypair {
        let secret = self.world.read(&format!("{name}.key"));
        Keypair::from_seckey_str(&Secp256k1::new(), secret.trim()).unwrap()
    }

    fn history(&self) -> Follower {
        let World { folder, bitcoin, .. } = &self.world;
        let description = Description::read(&folder.join("peg.toml")).unwrap();
        let node = BitcoinNode::new(&format!("http://{}", bitcoin.address()), "user", "password");
        let history = Follower::open(&description, node, &folder.join("seen")).unwrap();
        history.update().unwrap();
        history
    }

    /// An operator whose answers the test can read.
    fn honest(&self, name: &str) -> Operator {
        let addresses = AddressBook::open(&self.world.folder.join("addresses")).unwrap();
        let node = ChainNode::new(&self.node.url);
        Operator::new(self.key(name), self.history().into(), node, addresses, Limits::default())
    }

    /// A sweep that pays nearly the whole treasury to a thief.
    fn theft(&self) -> Sweep {
        let (treasury, fee) = (self.history().treasury(), Amount::from_sat(5_000));
        let block = ChainNode::new(&self.node.url).newest().unwrap();
        let script = wallet(THIEF).script_pubkey();
        Sweep {
            treasury,
            peg_ins: Vec::new(),
            peg_outs: vec![PegOut { script, amount: treasury.value - fee, max_fee: fee }],
            anchor: Anchor { block: block.number.to(), hash: block.hash.0 },
            fee_rate: FeeRate::from_sat_per_vb_u32(2),
        }
    }

    fn signed_by_three(&self, sweep: &Sweep) -> bitcoin::Transaction {
        let mut unsigned = sweep.build(self.history().peg()).unwrap();
        for key in ["a", "b", "c"].map(|name| self.key(name)) {
            unsigned.add(key.x_only_public_key().0, unsigned.sign(&key)).unwrap();
        }
        unsigned.complete().unwrap()
    }

    fn withdraw(&self, sat: u64) {
        let (to, node) = (wallet(USER), &self.node.url);
        self.world.peg(&format!("withdraw peg.toml {to} {sat} --key user.key --rpc {node}"));
    }
}

/// Starts three operators, of which each asks `peers` others for signatures.
fn start(world: &World, node: &Server, names: [&str; 3], peers: usize) -> [Server; 3] {
    world.quorum(names.map(|name| (name, &*world.program)), node, peers, 1)
}

/// Mines in steps, because one request would time out.
fn mine(world: &World, blocks: u16) {
    for first in (0..blocks).step_by(500) {
        world.bitcoin.mine((blocks - first).min(500).into());
    }
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn two_operators_can_neither_take_nor_freeze() {
    let chain = Sidechain::new();
    let (world, theft) = (&chain.world, chain.theft());
    let refusal = chain.honest("c").sign(&theft).unwrap_err();
    assert!(matches!(refusal, OperatorError::Refusal(Refusal::UnknownPegOut { .. })), "{refusal}");
    let mut transaction = chain.signed_by_three(&theft);
    let mut witness = transaction.input[0].witness.to_vec();
    witness.iter_mut().find(|it| it.len() == 64).unwrap().clear();
    transaction.input[0].witness = witness.into();
    let refusal = world.bitcoin.send(&transaction).unwrap_err();
    assert!(refusal.contains("script-verify-flag"), "{refusal}");

    let _others = start(world, &chain.node, ["c", "d", "e"], 2);
    chain.withdraw(100_000);
    world.mine_until("the withdrawal", || world.bitcoin.coins_at(&wallet(USER)).to_sat() > 95_000);
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn three_operators_can_freeze_and_take_all_but_not_unseen() {
    let chain = Sidechain::new();
    let world = &chain.world;
    // With one peer each, the three make the request final, but cannot accept it.
    let three = start(world, &chain.node, ["a", "b", "c"], 1);
    chain.withdraw(100_000);
    chain.node.await_final();
    drop(three);
    let other = world.operator(&world.program, "e", &chain.node, "");
    let peers = warpline_federation::Peers::new(vec![other.url.clone()]);
    let error = chain.honest("d").propose_acceptance(&peers).unwrap_err();
    assert!(matches!(error, OperatorError::Signatures { signed: 2, needed: 3, .. }), "{error}");

    let audit = format!("audit peg.toml {} --rpc {}", world.bitcoin_options(), chain.node.url);
    world.peg(&audit);
    world.bitcoin.send(&chain.signed_by_three(&chain.theft())).unwrap();
    world.bitcoin.mine(1);
    assert!(world.bitcoin.coins_at(&wallet(THIEF)).to_sat() > 1_490_000);
    world.refusal(&format!("peg {audit}"));
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn emergency_keys_can_pay_only_after_90_days_without_a_sweep() {
    let Sidechain { node, world, _folder, .. } = Sidechain::new();
    drop(node);
    let users = many_wallets(2_500);
    let rows: String = users.iter().map(|user| format!("{user},400\n")).collect();
    world.write("payments.csv", &format!("address,satoshis\n{rows}"));
    let (url, rest) = (world.bitcoin_options(), wallet(THIEF));
    let line = format!(
        "emergency peg.toml --key emergency.key {url} --to {rest} --fee-rate 2 --payments payments.csv --unaudited"
    );
    // The first treasury is old enough after these blocks, but the sweep lacks one.
    mine(&world, EMERGENCY_BLOCKS - 2);
    let error = world.refusal(&format!("peg {line}"));
    assert!(error.contains(&format!("{} confirmations", EMERGENCY_BLOCKS - 1)), "{error}");
    world.bitcoin.mine(1);
    for (sent, paid) in [(1, 0), (2, 1_000_000)] {
        assert_eq!(world.peg(&line).matches("sent:").count(), sent);
        world.bitcoin.mine(1);
        assert_eq!(paid_to(&world, &users), paid);
    }
    crate::peg_audit::assert_balances_remain(&world);
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn a_block_maker_can_stop_payments_but_cannot_take_bitcoin() {
    let mut chain = Sidechain::new();
    let (world, account) = (&chain.world, chain.world.account());
    let thief = after(&world.peg("key thief.key"), "account:");
    let balance = chain.node.balance_sat(&account);
    // While the sequencer makes no blocks, swept deposits get no credit.
    chain.node.process.stop();
    chain.node = world.node_of("node", "");
    let operators = start(world, &chain.node, ["a", "b", "c"], 2);
    let [stolen, _] = [2, 3].map(|sweep| {
        let deposit = world.bitcoin.pay(&chain.deposits, DEPOSIT);
        world.mine_until("the sweep", || chain.history().treasury().sweep == sweep);
        deposit
    });
    drop(operators);
    assert_eq!(chain.node.balance_sat(&account), balance);

    // The sequencer's copy of the history gives one of them to a thief.
    chain.node.process.stop();
    let credit = |to: &str| format!(r#""{stolen}:0","recipient":"{}""#, to.to_lowercase());
    let forged = world.read("seen").replace(&credit(&account), &credit(&thief));
    world.write("node/treasury.jsonl", &forged);
    chain.node = world.node();
    wait_until("the forged credit", || chain.node.balance_sat(&thief) > 0);

    let mut own =
        world.node_of("own", &format!("--metrics 127.0.0.1:0 --follow {}", chain.node.url));
    let metrics = own.process.announced("metrics: http://");
    let problem = || Request::get("/ready").send(&metrics).body;
    wait_until("an honest node's refusal", || problem().contains("has wrong credits"));
    assert_eq!(own.balance_sat(&thief), 0);

    // Operators that use the sequencer's node make its blocks final, but still pay nothing.
    let _operators = start(world, &chain.node, ["a", "b", "c"], 2);
    let node = ChainNode::new(&chain.node.url);
    let key = warpline_federation::account_key(&chain.key("thief"));
    let call = ChainNode::withdrawal(&wallet(THIEF), DEPOSIT / 2, Amount::from_sat(5_000));
    let sent = node.send(&key, warpline_chain::PEG_ADDRESS, call.value, call.input).unwrap();
    assert!(wait_for("the request", || node.receipt(sent).unwrap()).has_succeeded());
    chain.node.await_final();
    let acceptance = warpline_federation::Acceptance { position: 0, ids: vec![0] };
    for name in OPERATORS {
        let operator = chain.honest(name);
        let refusals = [operator.accept(&acceptance).err(), operator.sign(&chain.theft()).err()];
        for refusal in refusals.map(Option::unwrap) {
            assert!(refusal.to_string().contains("has wrong credits"), "{refusal}");
        }
    }
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn a_user_takes_back_only_a_deposit_that_has_waited_for_two_weeks() {
    let Sidechain { node, world, deposits, deposit: swept, _folder } = Sidechain::new();
    drop(node);
    let waiting = world.bitcoin.pay(&deposits, DEPOSIT);
    let reclaim = |payment: Txid, key: &str| {
        let (url, to, account) = (world.bitcoin_options(), wallet(USER), world.account());
        format!(
            "reclaim peg.toml --key {key}.key {url} --to {to} --fee-rate 2 --payment {payment}:0 --account {account}"
        )
    };
    let refused = |line: String, reason: &str| {
        let error = world.refusal(&format!("peg {line}"));
        assert!(error.contains(reason), "{error}");
    };
    mine(&world, RECLAIM_BLOCKS - 1);
    refused(reclaim(waiting, "user"), "2015 confirmations");
    world.bitcoin.mine(1);
    refused(reclaim(waiting, "a"), "does not pay to");
    refused(reclaim(swept, "user"), "not an unspent output");
    world.peg(&reclaim(waiting, "user"));
    world.bitcoin.mine(1);
    assert!(world.bitcoin.coins_at(&wallet(USER)).to_sat() > 499_000);
}
