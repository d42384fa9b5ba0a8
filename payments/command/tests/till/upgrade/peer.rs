//! The customer's Lightning node, at the other end of the shop's channel.

use std::fs;

use bitcoin::{Amount, Network, secp256k1::PublicKey};
use warpline_harness::{Service, wait_for, wait_until};
use warpline_lightning::{
    ChainSource, LightningNode, Login, NodeOptions, StopOnDrop,
    ldk_node::{
        LightningBalance, Node,
        lightning::ln::msgs::SocketAddress,
        lightning_invoice::{Bolt11InvoiceDescription, Description},
    },
};
use warpline_regtest::Regtest;
use warpline_till::open_store;

use super::world::World;

pub(super) struct Peer(StopOnDrop);

impl Peer {
    pub(super) fn start(world: &World) -> Self {
        let directory = world.folder.join("peer");
        fs::create_dir_all(&directory).unwrap();
        let store = open_store(&directory).unwrap();
        let [host, user, password] = ["127.0.0.1", "user", "password"].map(str::to_owned);
        let port = world.bitcoin.address().port();
        let source =
            ChainSource::BitcoinCore { host, port, login: Login::Password(user, password) };
        let options = NodeOptions::new(Network::Regtest, directory, [7; 64], vec![source]);
        Self(StopOnDrop(LightningNode::start(&options, &store).unwrap()))
    }

    fn ldk(&self) -> &Node {
        self.0.0.ldk()
    }

    pub(super) fn open_channel(&self, shop: &mut Service, bitcoin: &Regtest) {
        let ldk = self.ldk();
        bitcoin.pay(&ldk.onchain_payment().new_address().unwrap(), Amount::ONE_BTC);
        bitcoin.mine(1);
        wait_until("coins", || ldk.list_balances().spendable_onchain_balance_sats > 0);
        let (key, address) = node_of(shop);
        ldk.open_channel(key, address, 1_000_000, None, None).unwrap();
        wait_until("the funding transaction", || !bitcoin.is_pool_empty());
        bitcoin.mine(6);
        self.settled_channel();
    }

    pub(super) fn reconnect(&self, shop: &mut Service) {
        let (key, address) = node_of(shop);
        self.ldk().connect(key, address, false).unwrap();
        self.settled_channel();
    }

    /// Waits until the only channel is usable and has no HTLC. Returns its funding output.
    pub(super) fn settled_channel(&self) -> String {
        wait_for("the channel", || {
            let balances = self.ldk().list_balances().lightning_balances;
            let is_idle =
                matches!(balances[..], [LightningBalance::ClaimableOnChannelClose { .. }]);
            let channel = self.ldk().list_channels().pop().filter(|it| it.is_usable && is_idle)?;
            Some(channel.funding_txo?.to_string())
        })
    }

    pub(super) fn pay(&self, bolt11: &str) {
        self.ldk().bolt11_payment().send(&bolt11.parse().unwrap(), None).unwrap();
    }

    pub(super) fn invoice(&self, sat: u64) -> String {
        let text = Bolt11InvoiceDescription::Direct(Description::empty());
        self.ldk().bolt11_payment().receive(sat * 1_000, &text, 3_600).unwrap().to_string()
    }
}

impl Drop for Peer {
    /// Forgets the shop's port, which may belong to another program in the next run.
    fn drop(&mut self) {
        for peer in self.ldk().list_peers() {
            self.ldk().disconnect(peer.node_id).unwrap();
        }
    }
}

fn node_of(shop: &mut Service) -> (PublicKey, SocketAddress) {
    let node = shop.announced("node");
    let (key, address) = node.split_once('@').unwrap();
    (key.parse().unwrap(), address.parse().unwrap())
}
