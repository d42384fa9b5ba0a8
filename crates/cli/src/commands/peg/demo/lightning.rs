//! A Lightning node with a channel to the hub. It stands for the rest of the Lightning network.

use std::net::SocketAddr;

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Amount, Network, secp256k1::PublicKey};
use warpline_lightning::{
    ChainSource, LightningNode, Login, NodeOptions, StopOnDrop,
    ldk_node::{
        lightning_invoice::{Bolt11Invoice, Bolt11InvoiceDescription, Description},
        payment::PaymentStatus,
    },
};
use warpline_till::open_store;

use super::{
    network::{Bitcoin, PASSWORD, USER},
    parts::Parts,
};

/// The size of the channel. Each side gets half.
const CHANNEL: Amount = Amount::from_sat(10_000_000);
/// The confirmations after which the hub uses a channel.
const CONFIRMATIONS: u32 = 6;
const VALID_FOR_S: u32 = 3_600;

#[derive(Clone)]
pub(super) struct Peer {
    node: LightningNode,
    hub: (PublicKey, SocketAddr),
}

impl Peer {
    /// Starts the node, which runs until the guard is dropped. Needs a Tokio runtime.
    pub(super) fn start(
        parts: &Parts,
        bitcoin: &Bitcoin,
        hub: (PublicKey, SocketAddr),
    ) -> anyhow::Result<(Self, StopOnDrop)> {
        let folder = parts.folder.join("lightning");
        let (host, port) = (bitcoin.address.ip().to_string(), bitcoin.address.port());
        let login = Login::Password(USER.to_owned(), PASSWORD.to_owned());
        let sources = vec![ChainSource::BitcoinCore { host, port, login }];
        let store = open_store(&folder)?;
        // The coins of this network are worth nothing, so the seed is no secret.
        let options = NodeOptions::new(Network::Regtest, folder, [1; 64], sources);
        let node = LightningNode::start(&options, &store)?;
        let reader = node.clone();
        // LDK keeps each event until it is handled.
        tokio::spawn(async move {
            loop {
                reader.next_news().await;
                reader.handled(&Ok(())).await;
            }
        });
        Ok((Self { node: node.clone(), hub }, StopOnDrop(node)))
    }

    /// Funds the node, and opens its channel.
    pub(super) fn open_channel(&self, parts: &Parts, bitcoin: &Bitcoin) -> anyhow::Result<()> {
        let (ldk, (hub, address)) = (self.node.ldk(), self.hub);
        bitcoin.pay(&ldk.onchain_payment().new_address()?, CHANNEL * 2)?;
        parts.wait("the funding of the Lightning node", || {
            ldk.sync_wallets()?;
            ensure!(ldk.list_balances().spendable_onchain_balance_sats > 0, "it has no coins");
            Ok(())
        })?;
        let half_msat = CHANNEL.to_sat() / 2 * 1_000;
        ldk.open_channel(hub, address.into(), CHANNEL.to_sat(), Some(half_msat), None)?;
        parts.wait("the opening of the Lightning channel", || {
            let funding = ldk.list_channels().first().and_then(|it| it.funding_txo);
            let is_sent =
                bitcoin.node.is_unspent(funding.context("the hub has not accepted it")?)?;
            ensure!(is_sent, "its transaction is not sent");
            Ok(())
        })?;
        bitcoin.mine(CONFIRMATIONS)?;
        self.connect(parts)?;
        // LDK has stored the hub's address. After a restart on other ports, it would connect to an unknown peer there.
        Ok(ldk.disconnect(hub)?)
    }

    /// Connects to the hub if necessary, and waits until the channel can be used.
    pub(super) fn connect(&self, parts: &Parts) -> anyhow::Result<()> {
        let (ldk, (hub, address)) = (self.node.ldk(), self.hub);
        ensure!(
            !ldk.list_channels().is_empty(),
            "the Lightning channel is closed: start the demo with a new --datadir"
        );
        parts.wait("the connection to the hub's Lightning node", || {
            ldk.connect(hub, address.into(), false)?;
            ensure!(ldk.list_channels().iter().any(|it| it.is_usable), "the channel is not ready");
            Ok(())
        })
    }

    /// Makes an invoice that the hub can pay.
    pub(super) fn invoice(&self, parts: &Parts, amount: Amount) -> anyhow::Result<String> {
        self.connect(parts)?;
        let text = Bolt11InvoiceDescription::Direct(Description::new("Newspaper".to_owned())?);
        let payments = self.node.ldk().bolt11_payment();
        Ok(payments.receive(amount.to_sat() * 1_000, &text, VALID_FOR_S)?.to_string())
    }

    /// Pays an invoice, and waits for the result.
    pub(super) fn pay(&self, parts: &Parts, invoice: &Bolt11Invoice) -> anyhow::Result<()> {
        self.connect(parts)?;
        let id = self.node.ldk().bolt11_payment().send(invoice, None)?;
        let status = parts.wait("the payment", || {
            let status = self.node.ldk().payment(&id).map(|it| it.status);
            status.filter(|it| *it != PaymentStatus::Pending).context("the receiver holds it")
        })?;
        if status == PaymentStatus::Failed {
            bail!("the payment has failed: use a new invoice of the demo's shop or hub");
        }
        Ok(())
    }

    /// What the node can send, in thousandths of a satoshi.
    pub(super) fn balance_msat(&self) -> u64 {
        self.node.ldk().list_channels().iter().map(|it| it.outbound_capacity_msat).sum()
    }
}
