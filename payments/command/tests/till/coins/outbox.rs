//! Each sender of a shop is killed at its transaction, and continues after a stall and a spike of the fee.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use alloy_primitives::{B256, U64, U256, keccak256};
use alloy_sol_types::{SolCall as _, sol};
use axum::{Json, Router, routing::get};
use bitcoin::hashes::{Hash as _, HashEngine as _, Hmac, HmacEngine, sha256};
use redb::{ReadableTable as _, TableDefinition};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use warpline_coin::{ChainNode, Receipt, WEI_PER_SAT};
use warpline_contracts::{SWAP, SWAP_ADDRESS};
use warpline_harness::{Fault, serve, wait_until};
use warpline_hub::{Info, Promise, Terms};
use warpline_money::Msat;
use warpline_till::{CoinWallet, open_store, store};

use super::{ANA, gate, word_after, world::World};
use crate::upgrade::payer::PRICE_MSAT;

sol! {
    function lock(bytes32 hash, address claimant, uint256 deadline, uint256 tip);
}

/// `WARPLINE_OUTBOX_SEEDS` sets the number of seeds.
#[tokio::test(flavor = "multi_thread")]
async fn each_transaction_of_a_shop_takes_effect_once_and_is_booked() {
    for seed in 0..std::env::var("WARPLINE_OUTBOX_SEEDS").map_or(1, |it| it.parse().unwrap()) {
        Trial::new(seed, false).await.run();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pending_transactions_of_release_0_3_0_are_taken_over() {
    Trial::new(0, true).await.run();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_claim_of_release_0_3_0_holds_up_no_payment() {
    let mut trial = Trial::new(0, true).await;
    trial.fund();
    trial.world.payer.buy(&mut gate(&trial.world), 1);
    let claim = format!("claim --chain {}", trial.world.url);
    trial.disturb(
        |world, fault| world.kill(&claim, fault),
        |world| drop(world.till(&format!("send 5000 sat {ANA} --yes"))),
    );
    assert_eq!((trial.world.sat(ANA), trial.world.payer.seller_msat()), (5_000.into(), PRICE_MSAT));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_of_an_invoice_follows_the_fee() {
    let mut trial = Trial::new(0, false).await;
    let shop = trial.world.serve();
    trial.world.sell(50_000);
    drop(shop);
    trial.disturb(
        |world, _| world.kill("withdraw", Fault::LostAnswer),
        |world| drop(world.says("withdraw", "Request 0 waits")),
    );
    let (world, node) = (&trial.world, ChainNode::new(trial.world.payer.chain.url()));
    assert_eq!(node.transactions_of(world.account(1), "pending").unwrap(), 1);
    assert_eq!(world.sat(world.account(1)), Decimal::ZERO);
    assert!(!world.till("books").contains("difference"));
    world.assert_books_agree();
}

struct Trial {
    world: World,
    random: B256,
    /// Whether each kill leaves what the release 0.3.0 would have left.
    is_old: bool,
    /// What the shop's hub announces.
    promises: Arc<Mutex<Vec<Promise>>>,
}

impl Trial {
    async fn new(seed: u64, is_old: bool) -> Self {
        anstream::println!("seed {seed}");
        let (mut world, promises) = (World::new().await, Arc::<Mutex<Vec<Promise>>>::default());
        world.payer.seller = world.account(0);
        world.payer.chain.ask("anvil_setCode", &json!([SWAP_ADDRESS, SWAP.deployed_bytecode]));
        let (free, announced) = (Msat::ZERO, Arc::clone(&promises));
        let info = Info {
            node_id: None,
            chain_id: 31_337,
            account: ANA,
            fee_ppm: 0,
            base_fee: free,
            first_fee: free,
            max: free,
        };
        let announce = async move || {
            tokio::time::sleep(Duration::from_millis(50)).await;
            Json(announced.lock().unwrap().clone())
        };
        let hub = Router::new().route("/v1", get(async move || Json(info)));
        let hub = serve!(hub.route("/v1/receive/{account}", get(announce)));
        world.edit("[chain]", &format!("[lightning]\nhub = \"{hub}\"\n[chain]"));
        world.set_payout();
        Self { world, random: keccak256(seed.to_be_bytes()), is_old, promises }
    }

    fn fund(&self) {
        let account = self.world.account(0);
        self.world.payer.deposit(&account.to_string());
        self.ask("anvil_setBalance", json!([account, U256::from(100_000 * WEI_PER_SAT)]));
    }

    fn run(mut self) {
        self.fund();
        let send = format!("send 5000 sat {ANA} --yes");
        self.disturb(|world, fault| world.kill(&send, fault), |it| drop(it.till(&send)));
        assert_eq!(self.world.sat(ANA), 5_000.into());

        self.claim_swap();

        self.world.payer.buy(&mut gate(&self.world), 1);
        let claim = format!("claim --chain {}", self.world.url);
        self.disturb(|world, fault| world.kill(&claim, fault), |it| drop(it.till(&claim)));
        assert_eq!(self.world.payer.seller_msat(), PRICE_MSAT);

        self.sponsor_refund();

        let mut printed = String::new();
        self.disturb(
            |world, fault| world.kill("withdraw", fault),
            |world| printed = world.says("withdraw", "Request 0 waits"),
        );
        let cancel = format!("transfers --cancel {}", word_after(&printed, "--cancel "));
        self.disturb(|world, fault| world.kill(&cancel, fault), |it| drop(it.till(&cancel)));
        assert_eq!(self.world.sat(CoinWallet::PEG), Decimal::ZERO);
        self.disturb(
            |world, fault| world.kill("withdraw", fault),
            |world| drop(world.says("withdraw", "Request 1 waits")),
        );
        assert_eq!(self.world.sat(CoinWallet::PEG), self.world.booked("wallet"));
        self.assert_fees_are_booked();
    }

    /// The shop claims the coins that a hub has locked.
    fn claim_swap(&mut self) {
        let (key, amount) = (self.world.key(0), Msat::from_sat(7_000));
        let hmac = |key: &[u8], message: &[u8]| {
            let mut engine = HmacEngine::<sha256::Hash>::new(key);
            engine.input(message);
            Hmac::from_engine(engine).to_byte_array()
        };
        let (secret, salt) = (hmac(key.secret().as_slice(), b"preimages"), B256::ZERO);
        let preimage = hmac(&secret, &[&amount.get().to_be_bytes()[..], &salt[..]].concat());
        let hash = sha256::Hash::hash(&preimage).to_byte_array().into();
        let (claimant, deadline, tip) = (key.address, U256::from(u32::MAX), U256::ZERO);
        let (payer, wei) = (&self.world.payer, 7_000 * WEI_PER_SAT);
        payer.send(SWAP_ADDRESS, wei, lockCall { hash, claimant, deadline, tip }.abi_encode());
        let terms = Terms {
            hash,
            payer: payer.address(),
            claimant,
            amount: U256::from(wei),
            tip,
            deadline,
        };
        self.promises.lock().unwrap().push(Promise { terms, salt, amount, share: amount });
        self.disturb(
            |world, fault| world.kill("serve", fault),
            |world| {
                let _shop = world.serve();
                wait_until("the claim", || world.till("books").contains("swaps"));
            },
        );
        self.promises.lock().unwrap().clear();
        assert_eq!(self.world.sat(SWAP_ADDRESS), Decimal::ZERO);
    }

    /// The shop pays the gas with which a payer gets the rest of a deposit.
    fn sponsor_refund(&mut self) {
        let fees = self.world.booked("fees");
        self.disturb(
            |world, fault| {
                let mut gate = gate(world);
                let url = gate.announced("gate");
                thread::scope(|scope| {
                    world.kill_when(fault, || {
                        scope.spawn(|| world.payer.leave(&url, 1));
                        gate
                    });
                });
            },
            |world| {
                let _gate = gate(world);
                wait_until("the refund", || world.booked("fees") > fees);
            },
        );
        assert_eq!(self.world.payer.own_msat(), 1_000_000 - PRICE_MSAT);
    }

    /// Lets `kill` end a sender at its transaction, while the chain stalls. `resume` runs when gas costs more than
    /// that transaction offers.
    fn disturb(&mut self, kill: impl FnOnce(&World, Fault), resume: impl FnOnce(&World)) {
        self.random = keccak256(self.random);
        let [loses_request, drops, spike, ..] = self.random.0;
        let fault = match loses_request % 2 == 0 && !self.is_old {
            true => Fault::LostRequest,
            false => Fault::LostAnswer,
        };
        self.ask("evm_setAutomine", json!([false]));
        kill(&self.world, fault);
        if self.is_old {
            self.forget_intents();
        } else if drops % 3 == 0 {
            self.ask("anvil_dropAllTransactions", json!([]));
        }
        let (base_fee, has_ended) = (600_000 + u64::from(spike) * 1_000, AtomicBool::new(false));
        self.mine(base_fee);
        thread::scope(|scope| {
            scope.spawn(|| {
                while !has_ended.load(Relaxed) {
                    self.mine(base_fee);
                    thread::sleep(Duration::from_millis(100));
                }
            });
            let resumed =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| resume(&self.world)));
            has_ended.store(true, Relaxed);
            resumed.unwrap();
        });
        self.mine(7);
        self.ask("evm_setAutomine", json!([true]));
    }

    /// The release 0.3.0 has no table of intents, and keeps a cancellation with its withdrawal.
    fn forget_intents(&self) {
        let intents = TableDefinition::<([u8; 20], [u8; 32]), &[u8]>::new("intents");
        let outgoing = TableDefinition::<[u8; 32], &[u8]>::new("outgoing coins");
        let store = open_store(&self.world.path().join("till")).unwrap();
        let rewrite = store.write_blocking(move |transaction| {
            let row = transaction.open_table(intents)?.pop_first()?.map(|it| it.1.value().to_vec());
            transaction.delete_table(intents)?;
            let row: Value = store::decode(&row.unwrap_or(b"null".to_vec()), "intents")?;
            if !["swaps", "vouchers"].contains(&row["document"].as_str().unwrap_or("swaps")) {
                let mut table = transaction.open_table(outgoing)?;
                let rows = table.iter()?.map(Result::unwrap);
                let mut rows = rows
                    .map(|(id, it)| (id.value(), store::decode::<Value>(it.value(), "").unwrap()));
                let (id, mut withdrawal) = rows.find(|(_, it)| it["request"].is_object()).unwrap();
                drop(rows);
                withdrawal["cancel"] = row["intent"]["signed"].clone();
                store::put(&mut table, "", id, &withdrawal)?;
                // Only the migration reads this member.
                transaction
                    .open_table(TableDefinition::<(), u32>::new("version"))?
                    .insert((), 8)?;
            }
            Ok(())
        });
        rewrite.unwrap();
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(store.close()));
    }

    /// The account has sent one successful transaction for each step, and the books have the fee of each.
    fn assert_fees_are_booked(&self) {
        let (node, account) = (ChainNode::new(self.world.payer.chain.url()), self.world.account(0));
        let blocks = (1..=node.latest().unwrap().number.to()).map(|it: u64| json!([U64::from(it)]));
        let receipts: Vec<Vec<Value>> = node.ask_all("eth_getBlockReceipts", blocks).unwrap();
        let receipts = receipts.concat().into_iter().filter(|it| it["from"] == json!(account));
        let receipts: Vec<Receipt> =
            receipts.map(|it| serde_json::from_value(it).unwrap()).collect();
        assert_eq!(receipts.iter().map(Receipt::has_succeeded).collect::<Vec<_>>(), [true; 8]);
        let paid = receipts.iter().map(|it| Decimal::from_i128_with_scale(it.fee().to(), 10));
        let (paid, booked) = (paid.sum::<Decimal>(), self.world.booked("fees"));
        assert!((paid - booked).abs() < Decimal::new(1, 2), "{paid}: {}", self.world.till("books"));
    }

    fn mine(&self, base_fee: u64) {
        self.ask("anvil_setNextBlockBaseFeePerGas", json!([U64::from(base_fee)]));
        self.ask("evm_mine", json!([]));
    }

    fn ask(&self, method: &str, params: Value) {
        self.world.payer.chain.ask(method, &params);
    }
}
