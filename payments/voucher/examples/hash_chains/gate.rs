//! The baseline: signed vouchers through the paywall, over HTTP, to a service that does nothing.
//!
//! Each payer has a connection, knows the price, and signs before the measurement. Their vouchers share fsyncs.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Instant};

use alloy_primitives::{Bytes, U256, Uint, keccak256};
use alloy_sol_types::{SolStruct as _, SolValue as _, eip712_domain};
use anyhow::{Result, ensure};
use axum::Router;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use warpline_contracts::{COLLECTOR_ADDRESS, SAT_ADDRESS};
use warpline_till::{
    Clock, Rates, Shop, ShopConfig,
    gate::{self, GateConfig, Paths},
    open_store,
};
use warpline_voucher::{
    Chain, Vouchers, VouchersConfig,
    abi::{ChannelConfig, ReceiveWithAuthorization, Voucher, domain},
};

use crate::chain::{Market, funder};

const REQUESTS: u32 = 500;
const PRICE: u32 = 1_000;
const DELAY_S: u64 = 86_400;

/// Returns the vouchers per second.
#[tokio::main]
pub(crate) async fn measure(market: &Market, folder: &Path, payers: u32) -> Result<f64> {
    let (store, chain) = (open_store(folder)?, Chain::connect(market.node.clone(), funder())?);
    let mut requests = Vec::from_iter((0..payers).map(|salt| sign(chain.id(), salt)));
    let config = VouchersConfig::new(funder().address, DELAY_S, folder.join("claims.json"));
    let vouchers = Vouchers::open(config, store.clone(), chain, Clock::system(), None).await?;
    let shop = Shop::open(
        ShopConfig::new(bitcoin::Network::Regtest, ""),
        store,
        Clock::system(),
        Rates::fixed(1.into()),
        None,
    )
    .await?;
    let upstream =
        format!("http://{}", serve(Router::new().fallback(async || ())).await?).parse()?;
    let price = "1 sat".parse::<warpline_money::Price>()?.into();
    let config = GateConfig {
        price,
        paths: Paths::default(),
        open_for_s: 0,
        upstream,
        public_url: String::new(),
    };
    let gate = serve(gate::routes(shop, config, Some(Arc::new(vouchers)))).await?;
    buy(gate, requests.iter_mut().map(|it| it.remove(0)).collect()).await?;
    let start = Instant::now();
    JoinSet::from_iter(requests.into_iter().map(|it| buy(gate, it)))
        .join_all()
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    Ok(f64::from(payers * (REQUESTS - 1)) / start.elapsed().as_secs_f64())
}

async fn serve(routes: Router) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, routes).into_future());
    Ok(address)
}

async fn buy(gate: SocketAddr, requests: Vec<String>) -> Result<()> {
    let mut connection = TcpStream::connect(gate).await?;
    for request in requests {
        connection.write_all(request.as_bytes()).await?;
        let mut answer = Vec::with_capacity(4_096);
        while !answer.ends_with(b"\r\n\r\n") {
            ensure!(
                connection.read_buf(&mut answer).await? > 0 && answer.starts_with(b"HTTP/1.1 200"),
                "{}",
                answer.escape_ascii()
            );
        }
    }
    Ok(())
}

/// The requests of one channel. The first one brings the deposit.
fn sign(chain_id: u64, salt: u32) -> Vec<String> {
    let key = funder();
    let (own, signature) = (key.address, |hash| Bytes::from(key.sign_hash(hash).as_bytes()));
    let config = ChannelConfig {
        payer: own,
        payerAuthorizer: own,
        receiver: own,
        receiverAuthorizer: own,
        token: SAT_ADDRESS,
        withdrawDelay: Uint::from(DELAY_S),
        salt: U256::from(salt).into(),
    };
    let (id, value, end) =
        (config.id(chain_id), U256::from(REQUESTS * PRICE), U256::from(u64::MAX));
    let transfer = ReceiveWithAuthorization {
        from: own,
        to: COLLECTOR_ADDRESS,
        value,
        validAfter: U256::ZERO,
        validBefore: end,
        nonce: keccak256((id, U256::ZERO).abi_encode()),
    };
    let signed = signature(transfer.eip712_signing_hash(&eip712_domain! { name: "Bitcoin", version: "1", chain_id: chain_id, verifying_contract: SAT_ADDRESS, }));
    let request = |number: u32| {
        let total = u128::from(number * PRICE);
        let hash = Voucher { channelId: id, maxClaimableAmount: total }
            .eip712_signing_hash(&domain(chain_id));
        let voucher = json!({ "channelId": id, "maxClaimableAmount": total.to_string(), "signature": signature(hash) });
        let mut payload = json!({ "type": "voucher", "channelConfig": config, "voucher": voucher });
        if number == 1 {
            let terms = json!({ "validAfter": "0", "validBefore": end.to_string(), "salt": "0x0", "signature": signed });
            payload["type"] = "deposit".into();
            payload["deposit"] = json!({ "amount": value.to_string(), "authorization": { "erc3009Authorization": terms } });
        }
        let payment = json!({ "x402Version": 2, "accepted": { "amount": PRICE.to_string() }, "payload": payload });
        format!(
            "GET / HTTP/1.1\r\nhost: gate\r\npayment-signature: {}\r\n\r\n",
            STANDARD.encode(payment.to_string())
        )
    };
    (1..=REQUESTS).map(request).collect()
}
