//! The fee of the chain overtakes each transaction of the hub and of the shop.

use std::{collections::HashSet, convert::Infallible, sync::Arc, time::Duration};

use alloy_primitives::{Address, U64, U256, keccak256};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    sync::{Notify, watch},
    task::block_in_place,
    time::sleep,
};
use warpline_coin::ChainNode;
use warpline_contracts::{SWAP, SWAP_ADDRESS};
use warpline_lightning::ldk_node::lightning_invoice::{Bolt11InvoiceDescription, Description};
use warpline_money::Msat;
use warpline_regtest::DevNode;
use warpline_testkit::harness::{Call, Fault, FaultyProxy};
use warpline_till::Outcome;

use crate::{
    stories::{nowhere, pay},
    world::{CHAIN, HUB, World, key, run, until},
};

const USUAL_FEE: u64 = 500_000;

struct Chain(DevNode);

impl Chain {
    async fn start() -> (Self, World) {
        let id = CHAIN.to_string();
        let chain = Self(DevNode::spawn(&["--chain-id", &id, "--no-priority-fee"]).unwrap());
        chain.ask("anvil_setCode", json!([SWAP_ADDRESS, SWAP.deployed_bytecode]));
        let world = World::on(ChainNode::new(chain.0.url()), None).await;
        for account in [key(HUB).address, world.account] {
            chain.ask("anvil_setBalance", json!([account, U256::from(10_u64.pow(18))]));
        }
        // The shop first sees the hub's fees at the node's default price of gas, at which it takes no payment.
        world.client.refresh().await;
        chain.ask("evm_setAutomine", json!([false]));
        chain.mine(USUAL_FEE);
        (chain, world)
    }

    fn ask(&self, method: &str, params: Value) -> Value {
        block_in_place(|| self.0.ask(method, &params))
    }

    fn mine(&self, base_fee: u64) {
        self.ask("anvil_setNextBlockBaseFeePerGas", json!([U64::from(base_fee)]));
        self.ask("evm_mine", json!([]));
    }

    fn mempool(&self) -> Vec<Value> {
        let content = self.ask("txpool_content", json!([]));
        let accounts = content["pending"].as_object().unwrap().values();
        accounts.flat_map(|it| it.as_object().unwrap().values().cloned()).collect()
    }

    fn count(&self, account: Address) -> u64 {
        let count = self.ask("eth_getTransactionCount", json!([account, "pending"]));
        serde_json::from_value::<U64>(count).unwrap().to()
    }

    /// Runs `story`, while the blocks ask more than the first version of each transaction offers.
    async fn overtaking<T>(&self, story: impl Future<Output = T>) -> T {
        let mine = async {
            let (mut seen, mut base_fee) = (HashSet::new(), USUAL_FEE);
            loop {
                let mempool = self.mempool();
                for it in &mempool {
                    if seen.insert((it["from"].to_string(), it["nonce"].to_string())) {
                        let offer: U64 =
                            serde_json::from_value(it["maxFeePerGas"].clone()).unwrap();
                        base_fee = base_fee.max(offer.to::<u64>() + 1);
                    }
                }
                if !mempool.is_empty() {
                    self.mine(base_fee);
                }
                sleep(Duration::from_millis(50)).await;
            }
        };
        let result = tokio::select! {
            never = mine => never,
            result = story => result,
        };
        self.mine(USUAL_FEE);
        result
    }
}

/// Stands between one run of the hub and the chain. After it has lost a message, it gives no usable answer.
struct Link {
    seed: u64,
    /// The transactions that any run has sent.
    seen: Arc<Mutex<HashSet<String>>>,
    /// Set by the loss: whether the mempool loses its transactions too.
    cut: watch::Sender<Option<bool>>,
}

impl Link {
    fn fault_of(&self, call: &Call) -> Option<Fault> {
        let mut seen = self.seen.lock();
        if self.cut.borrow().is_some() {
            return Some(Fault::Garbled);
        }
        // The hub tries the route with empty bytes.
        let is_transaction = call.is("eth_sendRawTransaction") && call.params[0] != "0x";
        if !is_transaction || !seen.insert(call.params.to_string()) {
            return None;
        }
        let [passes, arrives, drops, ..] = keccak256(format!("{} {}", self.seed, seen.len())).0;
        if passes % 4 == 0 {
            return None;
        }
        let sender = self.cut.clone();
        let cut = move || _ = sender.send_replace(Some(drops % 3 == 0));
        if arrives % 2 != 0 {
            cut();
            return Some(Fault::Missing);
        }
        Some(Fault::changed(move |answer| {
            cut();
            *answer = json!("lost");
        }))
    }
}

/// Kills the hub at most of its transactions, and starts it again. `started` gets a message after the first start.
async fn kill_hub(chain: &Chain, world: &World, seed: u64, started: &Notify) -> Infallible {
    let seen = Arc::default();
    loop {
        let (cut, mut is_cut) = watch::channel(None);
        let link = Link { seed, seen: Arc::clone(&seen), cut };
        let proxy = FaultyProxy::http(chain.0.url());
        proxy.inject(move |call| link.fault_of(call));
        world.start_hub(ChainNode::new(&proxy.url())).await;
        started.notify_one();
        if *is_cut.wait_for(Option::is_some).await.unwrap() == Some(true) {
            chain.ask("anvil_dropAllTransactions", json!([]));
        }
    }
}

/// `WARPLINE_OUTBOX_SEEDS` sets the number of seeds.
#[tokio::test(flavor = "multi_thread")]
async fn each_transaction_of_a_swap_takes_effect_once_through_spikes_and_kills() {
    for seed in 0..std::env::var("WARPLINE_OUTBOX_SEEDS").map_or(1, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let ((chain, world), started) = (Chain::start().await, Notify::new());
        tokio::select! {
            never = kill_hub(&chain, &world, seed, &started) => match never {},
            () = async { started.notified().await; swap_and_pay(&chain, &world).await } => {}
        }
    }
}

async fn swap_and_pay(chain: &Chain, world: &World) {
    let record = world.invoice("50000 sat").await;
    let receive = async {
        world.network.pay(&record.requests[0].bolt11).await.unwrap();
        world.until_settled(record.id).await;
    };
    chain.overtaking(receive).await;

    let text = Bolt11InvoiceDescription::Direct(Description::new("tea".to_owned()).unwrap());
    let invoice = world.network.customer().ldk().bolt11_payment().receive(10_000_000, &text, 3_600);
    let end = chain.overtaking(pay(world, &invoice.unwrap().to_string(), None)).await;
    assert!(matches!(end, Outcome::Paid { .. }), "{end:?}");

    let end = chain.overtaking(pay(world, &nowhere(), None)).await;
    assert!(end.is_failure(), "{end:?}");

    let (ana, amount) = (key(83).address, Msat::from_sat(5_000));
    let end = chain.overtaking(pay(world, &ana.to_string(), Some(amount))).await;
    assert!(matches!(end, Outcome::PaidOnChain { .. }), "{end:?}");
    assert_eq!([world.coins(ana).await, world.coins(SWAP_ADDRESS).await], [amount, Msat::ZERO]);
    // The hub locks, claims and refunds. The shop claims, locks twice, and pays.
    assert_eq!([key(HUB).address, world.account].map(|it| chain.count(it)), [3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_a_concern_near_its_deadline_and_is_cancelled_when_its_payment_runs_out_of_time()
{
    let (chain, world) = Chain::start().await;
    let record = world.invoice("50000 sat").await;
    let (customer, bolt11) = (world.network.customer().clone(), &record.requests[0].bolt11);
    let invoice = bolt11.parse().unwrap();
    run(move || customer.ldk().bolt11_payment().send(&invoice, None).unwrap()).await;
    until("the lock", || !chain.mempool().is_empty()).await;
    assert_eq!(world.hub().concerns(), [""; 0]);

    // The block has no room for the lock.
    chain.ask("evm_setBlockGasLimit", json!([U64::from(30_000)]));
    chain.ask("evm_increaseTime", json!([10_000]));
    chain.mine(USUAL_FEE);
    until("a concern", || world.hub().concerns().concat().contains("must be final within")).await;

    // The payer hides the route with up to 432 further blocks.
    world.network.bitcoin.mine(80 + 432);
    until("the cancellation", || chain.mempool().iter().any(|it| it["to"] == it["from"])).await;
    chain.mine(USUAL_FEE);
    until("the end of the concern", || world.hub().concerns().is_empty()).await;
    assert_eq!((chain.count(key(HUB).address), world.coins(SWAP_ADDRESS).await), (1, Msat::ZERO));
}
