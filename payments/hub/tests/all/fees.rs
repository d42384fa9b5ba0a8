//! The fee of the chain overtakes each transaction of the hub and of the shop.

use std::{collections::HashSet, time::Duration};

use alloy_primitives::{Address, U64, U256};
use serde_json::{Value, json};
use tokio::{task::block_in_place, time::sleep};
use warpline_coin::ChainNode;
use warpline_contracts::{SWAP, SWAP_ADDRESS};
use warpline_lightning::ldk_node::lightning_invoice::{Bolt11InvoiceDescription, Description};
use warpline_money::Msat;
use warpline_regtest::DevNode;
use warpline_till::Outcome;

use crate::{
    stories::pay,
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

#[tokio::test(flavor = "multi_thread")]
async fn locks_claims_and_payments_follow_the_fee_under_their_nonces() {
    let (chain, world) = Chain::start().await;
    let record = world.invoice("50000 sat").await;
    let receive = async {
        world.network.pay(&record.requests[0].bolt11).await.unwrap();
        world.until_settled(record.id).await;
    };
    chain.overtaking(receive).await;

    let text = Bolt11InvoiceDescription::Direct(Description::new("tea".to_owned()).unwrap());
    let invoice = world.network.customer().ldk().bolt11_payment().receive(10_000_000, &text, 3_600);
    let end = chain.overtaking(pay(&world, &invoice.unwrap().to_string(), None)).await;
    assert!(matches!(end, Outcome::Paid { .. }), "{end:?}");

    let (ana, amount) = (key(83).address, Msat::from_sat(5_000));
    let end = chain.overtaking(pay(&world, &ana.to_string(), Some(amount))).await;
    assert!(matches!(end, Outcome::Paid { .. }), "{end:?}");
    assert_eq!(world.coins(ana).await, amount);
    assert_eq!([key(HUB).address, world.account].map(|it| chain.count(it)), [2, 3]);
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
    assert_eq!(world.hub.concerns(), [""; 0]);

    // The block has no room for the lock.
    chain.ask("evm_setBlockGasLimit", json!([U64::from(30_000)]));
    chain.ask("evm_increaseTime", json!([10_000]));
    chain.mine(USUAL_FEE);
    until("a concern", || world.hub.concerns().concat().contains("must be final within")).await;

    // The payer hides the route with up to 432 further blocks.
    world.network.bitcoin.mine(80 + 432);
    until("the cancellation", || chain.mempool().iter().any(|it| it["to"] == it["from"])).await;
    chain.mine(USUAL_FEE);
    until("the end of the concern", || world.hub.concerns().is_empty()).await;
    assert_eq!((chain.count(key(HUB).address), world.coins(SWAP_ADDRESS).await), (1, Msat::ZERO));
}
