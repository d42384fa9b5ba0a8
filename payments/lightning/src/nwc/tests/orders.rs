//! Random histories of orders in a shop with an imitated wallet. Connections break, the shop restarts, and bits of its database flip.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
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

/// Gives out the wallet's newest invoice.
#[derive(Default)]
struct Newest(Mutex<Option<Hash>>);

impl Lightning for Newest {
    fn request(&self, wish: LightningWish) -> Requested {
        let payment_hash = self.0.lock().unwrap();
        Box::pin(async move {
            Ok(LightningRequest { bolt11: String::new(), payment_hash, amount: wish.amount })
        })
    }

    fn offer(&self) -> Option<String> {
        None
    }

    fn is_remote(&self) -> bool {
        true
    }
}

struct Running {
    shop: Shop,
    wallet: ConnectedWallet,
    newest: Arc<Newest>,
    clock: Arc<AtomicU64>,
}

impl Running {
    async fn open(store: Store, world: &World) -> Self {
        let key = "79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798";
        let address = format!("nostr+walletconnect://{key}?relay=ws://127.0.0.1:1&secret={key}")
            .parse()
            .unwrap();
        let wallet = ConnectedWallet::open(address, Network::Regtest, store.clone()).await.unwrap();
        wallet.0.reconciler.lock().lacks_list = world.rules.lacks_list;
        let (newest, clock) = (Arc::<Newest>::default(), Arc::new(AtomicU64::new(world.now)));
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

    async fn sell(&self, world: &mut World) -> (InvoiceId, Hash) {
        let hash = *self.newest.0.lock().insert(world.sell());
        self.wallet.save(hash, world.rules.invoices[&hash]).await.unwrap();
        let id = self.shop.create(NewInvoice::new("5 sat".parse().unwrap())).await.unwrap().id;
        self.shop.get_with_lightning(id).await.unwrap();
        (id, hash)
    }

    /// The relay hangs up after the share `loss` of the requests.
    async fn run(&self, world: &mut World, seconds: u64, loss: f64, random: &mut StdRng) {
        for _ in 0..seconds {
            world.now += 1;
            self.clock.store(world.now, Relaxed);
            let time = Time { unix: world.now, steady: world.now - START };
            let Some((question, method, params)) = self.wallet.0.reconciler.lock().next(time)
            else {
                continue;
            };
            let answer = world.call(method, &params).map(|it| (it, world.now));
            let answer = if random.random_bool(loss) {
                Err(CallError::Unanswered(String::new()))
            } else {
                answer
            };
            self.wallet.take_answer(&self.shop, question, &answer, time).await.unwrap();
        }
        let seen_until = self.wallet.0.reconciler.lock().seen_until();
        self.shop.saw_lightning(seen_until).await.unwrap();
    }

    /// Flips a bit near a stored payment hash. If the shop refuses the file, the disk gets repaired.
    async fn restart(self, path: &Path, world: &World, hash: Hash, random: &mut StdRng) -> Self {
        let store = self.wallet.0.store.clone();
        drop(self);
        store.close().await;
        let whole = fs::read(path).unwrap();
        let (text, mut damaged, offset, bit) = (
            hash.to_string(),
            whole.clone(),
            random.random_range(0..300),
            random.random_range(0..8),
        );
        for at in (300..whole.len()).filter(|at| {
            whole[*at] == text.as_bytes()[0] && whole[*at..].starts_with(text.as_bytes())
        }) {
            damaged[at - offset] ^= 1 << bit;
        }
        fs::write(path, damaged).unwrap();
        assert!(Store::open(path).unwrap_err().is_damage());
        fs::write(path, whole).unwrap();
        Self::open(Store::open(path).unwrap(), world).await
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
    let model = [&REAL[..], &[Model::Older, Model::Liar]].concat()[seed % 7];
    let (mut world, mut random) =
        (World::new(model, seed / 7 % 3 != 1), StdRng::seed_from_u64(seed as u64));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("till.redb");
    let (mut running, mut orders) =
        (Running::open(Store::open(&path).unwrap(), &world).await, Vec::new());
    let is_paid =
        |world: &World, hash| world.wallet.iter().any(|it| it.hash == hash && it.paid_at.is_some());
    for _ in 0..ORDERS {
        orders.push(running.sell(&mut world).await);
        running.run(&mut world, [4, 4, 30, 300][random.random_range(0..4)], 0.2, &mut random).await;
        // A payment of an older order comes late.
        let (_, hash) = orders[orders.len() - 1 - random.random_range(0..orders.len().min(8))];
        if !is_paid(&world, hash) {
            world.pay(hash);
        }
        if random.random_ratio(1, 8) {
            world.now += [0, 1_000, 50_000][random.random_range(0..3)];
            running = running.restart(&path, &world, hash, &mut random).await;
        }
    }
    running.run(&mut world, 100_000, 0.0, &mut random).await;
    let (books, concerns) = (running.get("books.csv").await, running.get("concerns").await);
    let has_proof = ![Model::Liar, Model::Minibits].contains(&model) && !world.rules.lacks_list;
    for (id, hash) in orders {
        let status = running.shop.summary(&running.shop.get(id).unwrap().unwrap()).status;
        let found =
            (status, books.matches(&id.to_string()).count(), concerns.contains(&id.to_string()));
        let is_right = match found {
            (Status::Settled, 1, false) => is_paid(&world, hash),
            (Status::Expired, 0, false) => !is_paid(&world, hash),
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
