//! `warpline peg operate … -- OPTIONS`: a node and its operator in one process. Both read Bitcoin through one follower.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use clap::Parser as _;
use warpline_federation::OwnNode;
use warpline_node::{ChainReader, Condition, config::Namespace};
use warpline_peg_command::{OperateArgs, Signer};

use super::{NodeArgs, announce, with_file};
use crate::shared::{datadir::TREASURY_HISTORY, serve::serve_beside};

struct Own {
    reader: ChainReader,
    /// Whether the node makes blocks, or gets them from another one.
    gets_blocks: bool,
}

impl OwnNode for Own {
    fn candidate(&self) -> Option<serde_json::Value> {
        self.reader.view().candidate()
    }

    fn problem(&self) -> Option<String> {
        match self.reader.health().condition() {
            Condition::Ready if self.gets_blocks => None,
            Condition::Ready => Some(
                "it gets no blocks: add --follow with the sequencer's URL after `--`".to_owned(),
            ),
            Condition::NotReady(reason) | Condition::Retired(reason) | Condition::Unfit(reason) => {
                Some(reason)
            }
        }
    }
}

pub(crate) fn run(args: &OperateArgs) -> anyhow::Result<u8> {
    let line = with_file([vec!["warpline".into(), "node".into()], args.node_options()?].concat())?;
    let node: NodeArgs = warpline_input::arguments::parse(line.into_iter().skip(1));
    let usual = NodeArgs::parse_from(["node"]);
    ensure!(
        format!("{:?}", node.logs) == format!("{:?}", usual.logs),
        "the process has one log: give its options before `--`"
    );
    let directory = node.datadir.directory()?;
    let http = node.rpc.config(&directory).http;
    ensure!(
        http.port > 0 && http.api.contains(&Namespace::Eth),
        "the operator asks its node over HTTP: choose a fixed --http.port, and keep `eth` in --http.api"
    );
    let host: IpAddr = match http.addr {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        host => host,
    };
    let signer = Signer::new(args)?;
    let (mut chain, follow, peers) = node.open()?;
    signer.move_history(&directory.join(TREASURY_HISTORY))?;
    let bitcoin = node.bind_peg(&mut chain, &peers)?.context("the node needs the peg's options")?;
    let gets_blocks = node.mining.mine.is_some()
        || node.rpc.has_consensus()
        || node.is_in_cluster()
        || follow.is_some();
    let own: Arc<dyn OwnNode> = Arc::new(Own { reader: chain.reader().clone(), gets_blocks });
    let rpc = format!("http://{}", SocketAddr::new(host, http.port));
    let config = node.service(&chain, follow, peers, bitcoin.maker_account())?;
    let operator = signer.open(bitcoin, &rpc, Some(&own))?;
    serve_beside(chain, config, announce, async move |signal| {
        // The reader must end before the node closes its database.
        let _own = own;
        operator.serve(signal).await
    })
}
