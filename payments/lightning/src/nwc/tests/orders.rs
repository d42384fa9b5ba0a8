//! Random histories of orders in a shop with an imitated wallet. Connections break, the shop restarts, and bits of its database flip.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use warpline_money::Status;
use warpline_till::{
    Cashier, Clock, InvoiceId, KeyInfo, NewInvoice, Permission, Rates, Shop, ShopConfig, api,
};

use super::*;

const ORDERS: usize = 25;

/// Returns the mock wallet's latest invoice.
#[derive(Default)]
struct MockLightning(Mutex<Option<Hash>>);

impl Lightning for MockLightning {
    fn request(&self, invoice_params: LightningWish) -> Requested {
        let payment_hash = self.0.lock().unwrap();
        Box::pin(async move {
            Ok(LightningRequest {
                bolt11: String::new(),
                payment_hash,
                amount: invoice_params.amount,
            })
        })
    }

    fn offer(&self) -> Option<String> {
        None
    }

    fn is_remote(&self) -> bool {
        true
    }
}

struct RunningShop {
    shop: Shop,
    wallet: ConnectedWallet,
    newest: Arc<MockLightning>,
    clock: Arc<AtomicU64>,
}

impl RunningShop {
    async fn open(store: Store, simulation: &Simulation) -> Self {
        let key = "79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798";
        let address = format!("nostr+walletconnect://{key}?relay=ws://127.0.0.1:1&secret={key}")
            .parse()
            .unwrap();
        let wallet = ConnectedWallet::open(address, Network::Regtest, store.clone()).await.unwrap();
        wallet.0.reconciler.lock().lacks_list = simulation.reconciler.lacks_list;
        let (newest, clock) =
            (Arc::<MockLightning>::default(), Arc::new(AtomicU64::new(simulation.now)));
        let (config, time) =
            (ShopConfig::new(Network::Regtest, "https://shop.example"), Arc::clone(&clock));
        let shop = Shop::open(
            config,
            store,
            Clock::new(move || time.load(Relaxed)),
            Rates::fixed(1.into()),
            Some(Arc::clone(&newest) as _),
        );
        Self { shop: shop.await.unwrap(), wallet, newest, clock }
    }

    async fn sell(&self, simulation: &mut Simulation) -> (InvoiceId, Hash) {
        let hash = *self.newest.0.lock().insert(simulation.sell());
        self.wallet.save(hash, simulation.reconciler.invoices[&hash]).await.unwrap();
        let id = self.shop.create(NewInvoice::new("5 sat".parse().unwrap())).await.unwrap().id;
        self.shop.get_with_lightning(id).await.unwrap();
        (id, hash)
    }

    /// The fraction `loss` of the responses gets lost.
    async fn run(&self, simulation: &mut Simulation, seconds: u64, loss: f64, random: &mut StdRng) {
        for _ in 0..seconds {
            simulation.now += 1;
            self.clock.store(simulation.now, Relaxed);
            let time = Time { unix: simulation.now, monotonic: simulation.now - START };
            let Some((query, method, params)) = self.wallet.0.reconciler.lock().next(time) else {
                continue;
            };
            let answer = simulation.call(method, &params).map(|it| (it, simulation.now));
            let answer = if random.random_bool(loss) {
                Err(CallError::Unanswered(String::new()))
            } else {
                answer
            };
            self.wallet.handle_response(&self.shop, query, &answer, time).await.unwrap();
        }
        let reconciled_until = self.wallet.0.reconciler.lock().reconciled_until();
        self.shop.saw_lightning(reconciled_until).await.unwrap();
    }

    /// Flips a bit near a stored payment hash, checks that the store refuses the file, and restarts
    /// with the intact one.
    async fn restart(
        self,
        path: &Path,
        simulation: &Simulation,
        hash: Hash,
        random: &mut StdRng,
    ) -> Self {
        let store = self.wallet.0.store.clone();
        drop(self);
        store.close().await;
        let intact = fs::read(path).unwrap();
        let (text, mut damaged, offset, bit) = (
            hash.to_string(),
            intact.clone(),
            random.random_range(0..300),
            random.random_range(0..8),
        );
        for at in (300..intact.len()).filter(|at| {
            intact[*at] == text.as_bytes()[0] && intact[*at..].starts_with(text.as_bytes())
        }) {
            damaged[at - offset] ^= 1 << bit;
        }
        fs::write(path, damaged).unwrap();
        assert!(Store::open(path).unwrap_err().is_damage());
        fs::write(path, intact).unwrap();
        Self::open(Store::open(path).unwrap(), simulation).await
    }

    async fn get(&self, path: &str) -> String {
        let key = self.shop.create_key(KeyInfo::new(path, &Permission::ALL)).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (mut client, mut answer) =
            (TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), String::new());
        let server = tokio::spawn(
            axum::serve(listener, api::routes(Cashier::new(self.shop.clone(), None))).into_future(),
        );
        client
            .write_all(
                format!(
                    "GET /api/v1/stores/till/{path} HTTP/1.0\r\nauthorization: token {key}\r\n\r\n"
                )
                .as_bytes(),
            )
            .await
            .unwrap();
        client.read_to_string(&mut answer).await.unwrap();
        server.abort();
        assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
        answer
    }
}

async fn history(seed: usize) {
    let model = [&REAL_WALLETS[..], &[Model::Older, Model::Liar]].concat()[seed % 7];
    let (mut simulation, mut random) =
        (Simulation::new(model, seed / 7 % 3 != 1), StdRng::seed_from_u64(seed as u64));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("till.redb");
    let (mut running, mut orders) =
        (RunningShop::open(Store::open(&path).unwrap(), &simulation).await, Vec::new());
    let is_paid = |simulation: &Simulation, hash| {
        simulation.wallet.iter().any(|it| it.hash == hash && it.paid_at.is_some())
    };
    for _ in 0..ORDERS {
        orders.push(running.sell(&mut simulation).await);
        running
            .run(&mut simulation, [4, 4, 30, 300][random.random_range(0..4)], 0.2, &mut random)
            .await;
        // A payment of an older order comes late.
        let (_, hash) = orders[orders.len() - 1 - random.random_range(0..orders.len().min(8))];
        if !is_paid(&simulation, hash) {
            simulation.pay(hash);
        }
        if random.random_ratio(1, 8) {
            simulation.now += [0, 1_000, 50_000][random.random_range(0..3)];
            running = running.restart(&path, &simulation, hash, &mut random).await;
        }
    }
    running.run(&mut simulation, 100_000, 0.0, &mut random).await;
    let (books, concerns) = (running.get("books.csv").await, running.get("concerns").await);
    let has_proof =
        ![Model::Liar, Model::Minibits].contains(&model) && !simulation.reconciler.lacks_list;
    for (id, hash) in orders {
        let status = running.shop.summary(&running.shop.get(id).unwrap().unwrap()).status;
        let found =
            (status, books.matches(&id.to_string()).count(), concerns.contains(&id.to_string()));
        let is_right = match found {
            (Status::Settled, 1, false) => is_paid(&simulation, hash),
            (Status::Expired, 0, false) => !is_paid(&simulation, hash),
            (Status::Expired, 0, true) => !has_proof,
            _ => false,
        };
        assert!(is_right, "seed {seed}, {model:?}: {found:?}");
    }
}

/// `WARPLINE_SHOP_SEEDS=FIRST..END` chooses other seeds.
#[tokio::test]
async fn each_satoshi_in_the_wallet_is_booked_or_a_concern() {
    let seeds = std::env::var("WARPLINE_SHOP_SEEDS").unwrap_or_else(|_| "0..14".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        history(seed).await;
    }
}
