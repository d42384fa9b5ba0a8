//! Each command that moves money refuses an accidental repeat.

use std::{fs, path::Path, process::Output};

use alloy_primitives::{Address, B256, Bytes, TxKind, U256};
use alloy_sol_types::{SolCall, SolValue as _};
use bitcoin::Amount;
use serde_json::json;
use warpline_coin::{
    ChainNode,
    issued::IssuedMoney::issueCall,
    outbox::{Call, Calls},
};
use warpline_primitives::Key;
use warpline_testkit::wait_for;

use super::world::{World, address, wallet};
use crate::dev::{Dev, ETHER};

#[tokio::test(flavor = "multi_thread")]
async fn an_equal_withdrawal_needs_again_whether_it_is_forced_or_not() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    world.start_peg("");
    let node = world.node();
    let account = world.account();
    let operators = world.operators(&node, &world.program, 1);
    let line = format!("address peg.toml {account} --key user.key --operator {}", operators[0].url);
    world.bitcoin.pay(&address(&world.peg(&line)), Amount::from_sat(500_000));
    world.mine_until("the credit", || node.balance_sat(&account) > 0);

    let user = format!("--key user.key --rpc {}", node.url);
    let terms = format!("peg.toml {} 50000 {user}", wallet(1));
    let withdraw = format!("withdraw {terms}");
    let force = format!("force {terms} --fee-rate 2 {}", world.bitcoin_options());
    // The fee is too low, so the user can cancel this request. It then is no repeat.
    world.peg(&format!("{withdraw} --max-fee 1"));
    assert!(world.refusal(&format!("peg {withdraw}")).contains("number 0, --max-fee 1"));
    world.peg(&format!("cancel 0 {user}"));
    world.peg(&withdraw);
    world.mine_until("the withdrawal", || world.bitcoin.coins_at(&wallet(1)) > Amount::ZERO);

    let before = node.balance_sat(&account);
    for line in [&withdraw, &force] {
        let error = world.refusal(&format!("peg {line}"));
        assert!(error.contains("number 1") && error.contains("add --again"), "{line}: {error}");
    }
    assert_eq!(node.balance_sat(&account), before);
    world.peg(&format!("{force} --again"));
    assert!(world.peg(&format!("{withdraw} --again")).starts_with("request 2:"));
    assert!(world.peg(&withdraw.replace(" 50000 ", " 50001 ")).starts_with("request 3:"));
}

/// An issuer with 1,000 euros, on a development chain.
struct Issuer {
    dev: Dev,
    node: ChainNode,
    key: Key,
    token: Address,
    auditor: String,
    folder: tempfile::TempDir,
}

impl Issuer {
    fn new() -> Self {
        let dev = Dev::start(&["--confidential"]);
        let node = ChainNode::new(&format!("http://{}", dev.address));
        let folder = tempfile::tempdir().unwrap();
        let [key, _] = ["own", "friend"].map(|name| {
            let key = Key::new(alloy_primitives::keccak256(name));
            fs::write(folder.path().join(name), key.secret().to_string()).unwrap();
            dev.call("anvil_setBalance", json!([key.address, ETHER]));
            key
        });
        let auditor = success(&confidential(folder.path(), "auditor-key auditor"));
        let mut issuer = Self { dev, node, key, token: Address::ZERO, auditor, folder };
        issuer.token = issuer.create(warpline_contracts::issued_money("Euro", "EUR", 2, true));
        let issue = issueCall { to: key.address, amount: U256::from(100_000) };
        issuer.send(issuer.token.into(), issue.abi_encode().into());
        issuer
    }

    fn send(&self, to: TxKind, input: Bytes) {
        let calls = Calls::in_memory(self.node.clone(), self.key);
        let sent = calls.send(Call::new(to, U256::ZERO, input)).unwrap();
        assert!(wait_for("the block", || self.node.receipt(sent).unwrap()).has_succeeded());
    }

    fn nonce(&self) -> u64 {
        self.node.transactions_of(self.key.address, "pending").unwrap()
    }

    fn create(&self, code: Bytes) -> Address {
        let address = self.key.address.create(self.nonce());
        self.send(TxKind::Create, code);
        address
    }

    /// Sends only the first transaction of `confidential deploy`.
    fn create_pool(&self, code: &[u8]) -> Address {
        let auditor: Bytes = self.auditor.parse().unwrap();
        let auditor = [0, 32, 64].map(|at| B256::from_slice(&auditor[at..at + 32]));
        let arguments = (self.token, auditor, [100_000_u64; 2]).abi_encode_params();
        self.create([code, &arguments].concat().into())
    }

    fn deploy_line(&self) -> String {
        format!(
            "deploy {} --auditor {} --cap 1000 --daily-limit 1000 --key own",
            self.token, self.auditor
        )
    }

    fn output(&self, line: &str) -> Output {
        confidential(self.folder.path(), &format!("{line} --rpc {}", self.node.url()))
    }

    fn run(&self, line: &str) -> String {
        success(&self.output(line))
    }

    #[track_caller]
    fn refuses(&self, line: &str, cause: &str) {
        let before = self.nonce();
        let output = self.output(line);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(cause), "{line}: {error}");
        assert_eq!(self.nonce(), before, "{line}");
    }
}

fn confidential(folder: &Path, line: &str) -> Output {
    crate::warpline()
        .current_dir(folder)
        .arg("confidential")
        .args(line.split(' '))
        .output()
        .unwrap()
}

#[track_caller]
fn success(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn a_repeated_deployment_makes_no_second_pool() {
    let issuer = Issuer::new();
    let deploy = issuer.deploy_line();
    issuer.refuses(&deploy.replace("deploy", "create"), "unrecognized subcommand");
    let interrupted = issuer.create_pool(&warpline_contracts::CONFIDENTIAL_MONEY.bytecode);
    assert_eq!(issuer.run(&deploy), interrupted.to_string());
    issuer.refuses(&deploy, &format!("has deployed the pool {interrupted}"));
    assert_ne!(issuer.run(&format!("{deploy} --again")), interrupted.to_string());
}

#[test]
fn both_versions_of_a_pool_move_money_once_a_day_unless_told_again() {
    let issuer = Issuer::new();
    let old = issuer.create_pool(&warpline_contracts::CONFIDENTIAL_MONEY_V1.bytecode).to_string();
    let new = issuer.run(&issuer.deploy_line());
    issuer.refuses(&format!("replace-key --key own --pool {old}"), "version 1");
    for pool in [old, new] {
        let registered = issuer.run(&format!("register --key friend --pool {pool}"));
        let friend = registered.split(' ').next().unwrap();
        let own = format!("--key own --pool {pool}");
        let actions =
            ["deposit 100".to_owned(), format!("pay {friend} 7"), "withdraw 20".to_owned()];
        for action in &actions {
            issuer.run(&format!("{action} {own}"));
            // Another amount in between must not hide the first command.
            issuer.run(&format!("{action}.50 {own}"));
            issuer.refuses(&format!("{action} {own}"), "add --again");
            issuer.run(&format!("{action} {own} --again"));
        }
        issuer.dev.call("evm_increaseTime", json!([25 * 3_600]));
        issuer.dev.call("anvil_mine", json!([100]));
        for action in &actions {
            issuer.run(&format!("{action} {own}"));
        }
        assert_eq!(issuer.run(&format!("balance {own}")), "291.50 EUR");
        assert!(issuer.run(&format!("withdraw all {own}")).starts_with("withdrew 291.50 EUR"));
        issuer.refuses(&format!("withdraw all {own}"), "is empty");
    }
}
