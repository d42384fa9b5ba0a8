//! The ten consecutive ports of a demo, all on loopback.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::Range,
};

use anyhow::Context as _;

const COUNT: u16 = 10;
/// Where `--port 0` searches. Any connection could take an ephemeral port before a part listens there.
const FREE: Range<u16> = 10_000..20_000;

/// A server, as the distance of its port from the first one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Server {
    /// The first operator, which serves the wallet page.
    Page,
    SecondOperator,
    ThirdOperator,
    Node,
    Faucet,
    Hub,
    HubLightning,
    Shop,
    ShopApi,
    BitcoinCore,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    first: u16,
}

impl Ports {
    /// Checks that the ports from `first` on are free, or searches for such ports if `first` is 0. Also returns the
    /// faucet's listener, which keeps other demos away from these ports.
    pub(super) fn reserve(first: u16) -> anyhow::Result<(Self, TcpListener)> {
        if first != 0 {
            return Self { first }.take();
        }
        let found = FREE.step_by(COUNT.into()).find_map(|first| Self { first }.take().ok());
        found.with_context(|| {
            format!("found no {COUNT} free ports in {FREE:?}: name one with --port")
        })
    }

    fn take(self) -> anyhow::Result<(Self, TcpListener)> {
        let (first, last) = (self.first, self.first.saturating_add(COUNT - 1));
        let bind = |port| {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| {
                format!(
                    "the demo needs the ports {first} to {last}: stop the program that has one, or use --port 0. \
                     Port {port}"
                )
            })
        };
        let own = self.address(Server::Faucet).port();
        let faucet = bind(own)?;
        (first..=last).filter(|port| *port != own).try_for_each(|port| bind(port).map(drop))?;
        Ok((self, faucet))
    }

    pub(super) fn address(self, server: Server) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.first + server as u16).into()
    }

    pub(super) fn url(self, server: Server) -> String {
        format!("http://{}", self.address(server))
    }
}
