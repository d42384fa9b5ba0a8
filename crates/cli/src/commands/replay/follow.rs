//! `warpline replay --follow`: verifies each new block of a node from its witness, and links it to the last one.
//!
//! A block that fails does not stop the verifier, because each witness stands alone. It keeps `/ready` failing until a
//! reorganisation removes the block, or a later start verifies it.

use std::{
    mem,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use metrics::{counter, gauge};
use tokio::sync::watch;
use warpline_engine::{Engine, Ethereum};
use warpline_node::metrics::{MetricsServer, install};
use warpline_replay::{BlockHead, FetchError, RemoteNode, StateFrom, chain_id_of};
use warpline_replay_command::replay::ReplayArgs;
use warpline_terminal::{BAD, GOOD, Printer, Styled, complain, counted, signals, status};

use super::{
    position::Position,
    verdict::{Verdict, judge, unexecuted},
};
use crate::shared::{
    options::ConditionArgs,
    remote::{Connection, connect, rules},
};

const POLL: Duration = Duration::from_millis(250);
/// How often a node may refuse a witness before its block counts as unverified.
const MAX_REFUSALS: u32 = 8;
/// The verifier is not ready while the node is more blocks ahead.
const MAX_LAG: u64 = 32;
/// The verifier is not ready if one step takes longer.
const MAX_SILENCE: Duration = Duration::from_secs(60);
const BLOCKS: &str = "warpline_follow_blocks_total";
const REORGANISATIONS: &str = "warpline_follow_reorganisations_total";

#[derive(Args, Debug)]
#[command(next_help_heading = "Following a node")]
pub(super) struct FollowArgs {
    /// Verify each new block of the node from its witness, until a signal arrives.
    #[arg(long, group = "extent", requires = "rpc", conflicts_with_all = [
        "report", "repeat", "mode", "whole", "bounds", "json", "cache", "state", "fetch_ahead", "read_latency_us", "with_access_list",
    ])]
    pub(super) follow: bool,
    /// The first block, unless the file of --position exists [default: the newest].
    #[arg(long, value_name = "NUMBER", requires = "follow", conflicts_with = "blocks", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// The file from which the next start continues.
    #[arg(
        long,
        value_name = "FILE",
        requires = "follow",
        conflicts_with = "blocks",
        default_value = "warpline-follow.json"
    )]
    position: PathBuf,
    /// Serve /metrics and /ready at this address, such as 127.0.0.1:9001.
    #[arg(long, value_name = "ADDRESS", requires = "follow", conflicts_with = "blocks")]
    metrics: Option<SocketAddr>,
}

struct Verifier {
    engine: Engine,
    node: RemoteNode<Connection>,
    position: Position,
    /// The blocks that have failed before this start. A newer program or another node may verify them.
    retries: Vec<u64>,
    /// The node's newest block.
    latest: u64,
    /// The refusals since the last witness.
    refusals: u32,
    /// Whether the last witness was too much work for the node.
    is_overloaded: bool,
    /// Whether the node lacks blocks that the verifier has judged.
    is_ahead: bool,
}

/// Runs until a signal arrives, and returns the exit status.
pub(super) fn run(args: &FollowArgs, replay: &ReplayArgs) -> anyhow::Result<u8> {
    let _lock = Position::lock(&args.position)?;
    let mut verifier = Verifier::new(args, replay)?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (_inside, (stop, stopped)) = (runtime.enter(), mpsc::channel());
    let signal = signals::first()?;
    runtime.spawn(async move { stop.send(signal.await) });
    let (health, seen) = watch::channel((Instant::now(), Err("the verifier starts".to_owned())));
    let ready = Arc::new(move || match seen.borrow().clone() {
        (since, Ok(_)) if since.elapsed() > MAX_SILENCE => {
            Err("the node does not answer".to_owned())
        }
        (_, state) => state,
    });
    let serve = |address| {
        let server = runtime.block_on(MetricsServer::start(address, install()?, ready));
        server.with_context(|| format!("--metrics: cannot listen at {address}"))
    };
    let _server = args.metrics.map(serve).transpose()?;
    Verdict::ALL.iter().for_each(|it| counter!(BLOCKS, "verdict" => it.name()).increment(0));
    counter!(REORGANISATIONS).increment(0);
    let (mut pause, mut trouble) = (Duration::ZERO, None);
    while stopped.recv_timeout(pause).is_err() {
        let stepped = verifier.step();
        pause = if matches!(stepped, Ok(true)) { Duration::ZERO } else { POLL };
        if pause.is_zero() {
            verifier
                .position
                .write(&args.position)
                .with_context(|| format!("cannot write {}", args.position.display()))?;
        }
        trouble = match stepped {
            Ok(_) if trouble.is_some() => {
                let line = format_args!("The node answers again, at block {}.", verifier.latest);
                Printer::new(true).line(line)?;
                None
            }
            Ok(_) => None,
            Err(error) if !error.is::<FetchError>() => return Err(error),
            Err(error) => {
                let reason = format!("{error:#}");
                trouble
                    .is_none()
                    .then(|| complain(&error.context("the verifier waits for the node")));
                Some(reason)
            }
        };
        health.send_modify(|it| *it = (Instant::now(), verifier.state(trouble.clone())));
        if replay.fail_fast && verifier.retries.is_empty() && !verifier.position.failures.is_empty()
        {
            break;
        }
    }
    Ok(status(verifier.position.failures.len(), 0))
}

impl Verifier {
    fn new(args: &FollowArgs, replay: &ReplayArgs) -> anyhow::Result<Self> {
        let rpc =
            connect(replay.remote.rpc.as_deref().unwrap_or_default(), &replay.remote.node.link())?;
        let id = chain_id_of(&rpc)?;
        let chain = rules::of_node(&rpc, id, &replay.remote.node.chain)?;
        let unchecked = chain.rules_at_genesis().op_stack().map_or(
            "consensus, the origin of withdrawals, and blobs",
            |_| "the derivation from L1, and messages between chains",
        );
        let node = RemoteNode::new(rpc, chain, StateFrom::Witness);
        let latest = node.latest()?;
        let position = Position::read(&args.position, id)?.unwrap_or_else(|| {
            Position::new(
                id,
                args.from.unwrap_or(latest.max(1)),
                node.head(0).ok().map(|it| it.hash),
            )
        });
        let (first, file) = (position.first, args.position.display());
        ensure!(
            args.from.is_none_or(|it| it == first),
            "{file} began at block {first}: leave out --from, or name another file with --position"
        );
        Printer::new(true).line(format_args!("Following chain {id} from block {}; the node is at {latest}. Not checked: the chain before block {first}; {unchecked}.", position.next()))?;
        let engine =
            Engine::new(Ethereum::mainnet(), replay.engine.config(ConditionArgs::default()))?;
        let retries = position.failures.keys().rev().copied().collect();
        Ok(Self {
            engine,
            node,
            position,
            retries,
            latest,
            refusals: 0,
            is_overloaded: false,
            is_ahead: false,
        })
    }

    /// Judges a block or follows a reorganisation. Returns whether there was work. Only a [`FetchError`] may pass.
    fn step(&mut self) -> anyhow::Result<bool> {
        self.latest = self.node.latest()?;
        let next = self.position.next();
        self.note_lead()?;
        let head = self.head(next.min(self.latest))?;
        let number = head.header.number;
        let (known, hash) =
            if number == next { (next - 1, head.header.parent_hash) } else { (number, head.hash) };
        if self.position.hashes.get(&known).is_some_and(|it| *it != hash) {
            self.go_back(known)?;
        } else if let Some(&again) = self.retries.last().filter(|it| **it <= self.latest) {
            self.judge(&self.head(again)?)?;
            self.retries.pop();
        } else if number == next {
            self.judge(&head)?;
            self.position.push(head.hash);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Says once that the node has lost blocks. The verifier may not know the older ones, and then can only wait.
    fn note_lead(&mut self) -> std::io::Result<()> {
        let (latest, last) = (self.latest, self.position.next() - 1);
        let is_ahead = latest < last && last >= self.position.first;
        if !mem::replace(&mut self.is_ahead, is_ahead) && is_ahead {
            Printer::new(true).line(format_args!(
                "The node has gone back from block {last} to {latest}. The verifier waits; for a new chain, start with another --position."
            ))?;
        }
        Ok(())
    }

    fn head(&self, number: u64) -> anyhow::Result<BlockHead> {
        self.node.head(number).map_err(|error| match error {
            FetchError::OtherBlock { .. } => anyhow::Error::from(error)
                .context("the rules may be too old for this header: update Warpline"),
            error => error.into(),
        })
    }

    /// Returns to the last block that the node still has. It has another block `replaced`.
    fn go_back(&mut self, mut replaced: u64) -> anyhow::Result<()> {
        while replaced > self.position.first {
            match self.position.hashes.get(&(replaced - 1)) {
                Some(hash) if self.node.head(replaced - 1)?.hash == *hash => break,
                Some(_) => replaced -= 1,
                None => bail!(
                    "the node has replaced block {replaced} and all after it, and perhaps earlier ones: check the node, or start anew with another --position"
                ),
            }
        }
        if let Some(genesis) = self.position.genesis.filter(|_| replaced == self.position.first) {
            ensure!(
                self.node.head(0)?.hash == genesis,
                "the node has another block 0: check the node, or start anew with another --position"
            );
        }
        let count = counted(self.position.next() - replaced, "block");
        Printer::new(true)
            .line(format_args!("{replaced:>9}  reorganisation: the node has replaced {count}"))?;
        counter!(REORGANISATIONS).increment(1);
        self.position.cut(replaced);
        self.retries.retain(|it| *it < replaced);
        Ok(())
    }

    fn judge(&mut self, head: &BlockHead) -> anyhow::Result<()> {
        let judged = judge(&self.engine, &self.node, head);
        let judged = judged.inspect(|_| (self.refusals, self.is_overloaded) = (0, false));
        let (verdict, text) = match judged {
            Ok(judged) => judged,
            Err(FetchError::Refused { method, fault }) if fault.is_method_missing() => {
                bail!(
                    "the node lacks {method}: use a node that makes witnesses, such as geth or reth with --http.api eth,debug"
                )
            }
            Err(error) if error.overload().is_some() => {
                if error.overload().is_some_and(|it| it.is_too_much_work) {
                    self.spare_node(head.header.number, &error)?;
                }
                // One such block must not leave all later ones unverified.
                self.node.state_client().resume_witnesses();
                unexecuted(error)
            }
            Err(error @ FetchError::Transport(_)) => return Err(error.into()),
            Err(error) if self.refusals < MAX_REFUSALS => {
                self.refusals += 1;
                return Err(error.into());
            }
            Err(error) => unexecuted(error),
        };
        let (number, style) =
            (head.header.number, if verdict == Verdict::Verified { GOOD } else { BAD });
        // A witness that the node has pruned since does not excuse an invalid block.
        if verdict != Verdict::WitnessIncomplete || !self.position.failures.contains_key(&number) {
            self.position.note(number, verdict);
        }
        counter!(BLOCKS, "verdict" => verdict.name()).increment(1);
        Ok(Printer::new(true)
            .line(format_args!("{number:>9}  {}: {text}", Styled(style, verdict.name())))?)
    }

    /// Decides how to continue after the witness of block `number` was too much work. reth undoes all later blocks in
    /// memory for a witness, so more requests for old ones could exhaust it.
    fn spare_node(&mut self, number: u64, error: &FetchError) -> anyhow::Result<()> {
        let is_old = self.latest.saturating_sub(number) > MAX_LAG;
        if number < self.position.next() {
            self.retries.clear();
        } else if mem::replace(&mut self.is_overloaded, true) && is_old {
            bail!(
                "old witnesses overload the node ({error}). Start at the newest block with another --position, and \
                 replay the blocks from {} on with --blocks and --state traces",
                number - 1
            );
        }
        Ok(())
    }

    /// Updates the gauges. Returns the last judged block, or why the verifier is not ready.
    fn state(&self, trouble: Option<String>) -> Result<u64, String> {
        let last = self.position.next() - 1;
        gauge!("warpline_follow_head").set(last as f64);
        gauge!("warpline_follow_node_head").set(self.latest as f64);
        gauge!("warpline_follow_unverified_blocks").set(self.position.failures.len() as f64);
        let lag = (self.latest.abs_diff(last) > MAX_LAG)
            .then(|| format!("the verifier is at block {last}, and the node at {}", self.latest));
        self.position.objection().or(trouble).or(lag).map_or(Ok(last), Err)
    }
}
