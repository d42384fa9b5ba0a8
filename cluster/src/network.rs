//! Sends the messages of `openraft`.

use std::{collections::BTreeMap, error::Error, sync::Arc, time::Duration};

use openraft::{
    AnyError,
    error::{Infallible, InstallSnapshotError, RPCError, RaftError, Unreachable},
    network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest,
        InstallSnapshotResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::{
    log::Identity,
    raft::{LogId, Member, MemberId, Types, Vote},
    wire::{CallError, Client, Connect, Hello, Request, Response},
};

/// The pause after a machine could not be reached.
const PAUSE: Duration = Duration::from_millis(200);
/// The time in which a machine must store blocks that are sent to it. A few megabytes may take long.
const APPEND_TIME: Duration = Duration::from_secs(5);
/// The time in which a machine must answer all other messages.
const ANSWER: Duration = Duration::from_secs(1);

type Failed<E> = RPCError<MemberId, Member, RaftError<MemberId, E>>;

/// Connects to the other machines of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Network<C> {
    connector: C,
    pub(crate) identity: Arc<Mutex<Identity>>,
    /// Where the other machines reach this one.
    pub(crate) address: String,
    links: Arc<Mutex<BTreeMap<(MemberId, String), Link>>>,
}

impl<C: Connect> Network<C> {
    pub(crate) fn new(connector: C, identity: Identity, address: String) -> Self {
        Self { connector, identity: Arc::new(Mutex::new(identity)), address, links: Arc::default() }
    }

    /// A client with a connection of its own.
    pub(crate) fn client(&self, target: MemberId, member: &Member) -> Client<C> {
        let Identity { id, cluster, rules, .. } = *self.identity.lock();
        let cluster = cluster.unwrap_or_default();
        let address = self.address.clone();
        let hello = Hello::Member { from: id, address, to: target, cluster, rules };
        Client::new(self.connector.clone(), hello, member.address.clone())
    }

    /// A client for machines outside of the cluster.
    pub(crate) fn non_member_client(&self, address: &str) -> Client<C> {
        Client::new(self.connector.clone(), Hello::Operator, address.to_owned())
    }

    /// The open connections to a machine.
    pub(crate) fn link(&self, target: MemberId, member: &Member) -> Link {
        let mut links = self.links.lock();
        let link = links.entry((target, member.address.clone())).or_insert_with(|| Link {
            quick: Line::new(self.client(target, member)),
            blocks: Line::new(self.client(target, member)),
        });
        link.clone()
    }
}

/// Two connections to a machine, which stay open. Messages do not wait for blocks.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) quick: Line,
    blocks: Line,
}

/// A connection that stays open even if a caller gives up.
///
/// `openraft` gives up after the interval between two heartbeats. Opening a connection takes four times as long as
/// a message, so it would never succeed between distant machines.
#[derive(Clone, Debug)]
pub(crate) struct Line(mpsc::UnboundedSender<Call>);

#[derive(Debug)]
struct Call {
    request: Request,
    time: Duration,
    response: oneshot::Sender<Result<Response, CallError>>,
}

impl Line {
    fn new<C: Connect>(mut client: Client<C>) -> Self {
        let (sender, mut calls) = mpsc::unbounded_channel::<Call>();
        tokio::spawn(async move {
            while let Some(Call { request, time, response }) = calls.recv().await {
                // While the machine does not answer, callers give up, and their calls are no longer needed.
                if !response.is_closed() {
                    let _ = response.send(client.call(&request, time).await);
                }
            }
        });
        Self(sender)
    }

    fn start(
        &self,
        request: Request,
        time: Duration,
    ) -> oneshot::Receiver<Result<Response, CallError>> {
        let (response, receiver) = oneshot::channel();
        // This fails only if the machine stops.
        let _ = self.0.send(Call { request, time, response });
        receiver
    }

    /// Sends a request, and returns the response.
    pub(crate) async fn call(
        &self,
        request: Request,
        time: Duration,
    ) -> Result<Response, CallError> {
        self.start(request, time).await.unwrap_or(Err(CallError::Stopped))
    }
}

impl<C: Connect> RaftNetworkFactory<Types> for Network<C> {
    type Network = Replication;

    async fn new_client(&mut self, target: MemberId, member: &Member) -> Replication {
        Replication { link: self.link(target, member), sending: None }
    }
}

/// Sends the messages of `openraft` to one machine.
#[derive(Debug)]
pub(crate) struct Replication {
    link: Link,
    sending: Option<Sending>,
}

/// Blocks on their way to the machine.
///
/// When `openraft` has given up, it sends the same blocks again. Large ones would never arrive. So the first
/// attempt continues, and the next one waits for its result.
#[derive(Debug)]
struct Sending {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    response: oneshot::Receiver<Result<Response, CallError>>,
}

impl Replication {
    async fn ask<E: Error>(&self, request: Request) -> Result<Response, Failed<E>> {
        let called = self.link.quick.call(request, ANSWER).await;
        called.map_err(|error| Unreachable::new(&error).into())
    }

    async fn send_blocks(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<Response, Failed<Infallible>> {
        let (vote, previous) = (request.vote, request.prev_log_id);
        let last = request.entries.last().map(|entry| entry.log_id);
        let is_same = |it: &Sending| (it.vote, it.previous, it.last) == (vote, previous, last);
        let sending = self.sending.take().filter(is_same).unwrap_or_else(|| {
            let response = self.link.blocks.start(Request::Append(request), APPEND_TIME);
            Sending { vote, previous, last, response }
        });
        // If this future is dropped while it waits, the next call continues here.
        let sending = self.sending.insert(sending);
        let response = (&mut sending.response).await.unwrap_or(Err(CallError::Stopped));
        self.sending = None;
        response.map_err(|error| Unreachable::new(&error).into())
    }
}

/// The other machine has another version of the program.
fn unexpected<E: Error>(response: &Response) -> Failed<E> {
    Unreachable::new(&AnyError::error(format!("unexpected response: {response:?}"))).into()
}

impl RaftNetwork<Types> for Replication {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<MemberId>, Failed<Infallible>> {
        let response = match request.entries.is_empty() {
            true => self.ask(Request::Append(request)).await?,
            false => self.send_blocks(request).await?,
        };
        match response {
            Response::Append(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<MemberId>, Failed<InstallSnapshotError>> {
        let response = self.link.blocks.call(Request::Snapshot(request), option.hard_ttl()).await;
        match response.map_err(|error| Unreachable::new(&error))? {
            Response::Snapshot(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<MemberId>,
        _: RPCOption,
    ) -> Result<VoteResponse<MemberId>, Failed<Infallible>> {
        match self.ask(Request::Vote(request)).await? {
            Response::Vote(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(PAUSE))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::{
            Arc,
            atomic::{AtomicU32, Ordering},
        },
        time::Duration,
    };

    use openraft::{
        EntryPayload,
        network::{RPCOption, RaftNetwork as _, RaftNetworkFactory as _},
        raft::{AppendEntriesRequest, AppendEntriesResponse},
    };
    use tokio::io::DuplexStream;

    use super::Network;
    use crate::{
        log::Identity,
        member::HEARTBEAT,
        raft::{Entry, LogEntry, LogId, Member, Vote},
        wire::{Connect, Hello, Request, Response, receive, send},
    };

    /// Connects to a machine that needs a second for each request, and counts them.
    #[derive(Clone, Debug, Default)]
    struct Slow(Arc<AtomicU32>);

    impl Connect for Slow {
        type Stream = DuplexStream;

        async fn connect(&self, _: &str) -> io::Result<DuplexStream> {
            let (near, mut far) = tokio::io::duplex(1 << 10);
            let requests = Arc::clone(&self.0);
            tokio::spawn(async move {
                let _: Hello = receive(&mut far).await?;
                send(&mut far, &Ok::<(), String>(())).await?;
                loop {
                    let _: Request = receive(&mut far).await?;
                    requests.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    send(&mut far, &Response::Append(AppendEntriesResponse::Success)).await?;
                }
                #[expect(unreachable_code, reason = "it gives the type of the errors")]
                io::Result::Ok(())
            });
            Ok(near)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_block_that_takes_longer_than_a_heartbeat_arrives_once() {
        let rules = alloy_primitives::B256::ZERO;
        let identity = Identity { id: 1, cluster: Some(1), rules, is_founding: false };
        let connector = Slow::default();
        let requests = Arc::clone(&connector.0);
        let mut network = Network::new(connector, identity, String::new());
        let mut link = network.new_client(2, &Member::default()).await;
        let block = vec![1; 1 << 20].into();
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: vec![LogEntry {
                log_id: LogId::default(),
                payload: EntryPayload::Normal(Entry(block)),
            }],
            leader_commit: None,
        };
        let mut attempts = 0;
        let response = loop {
            attempts += 1;
            let sent = link.append_entries(request.clone(), RPCOption::new(HEARTBEAT));
            if let Ok(response) = tokio::time::timeout(HEARTBEAT, sent).await {
                break response;
            }
        };
        assert_eq!(response.unwrap(), AppendEntriesResponse::Success);
        assert_eq!((attempts > 1, requests.load(Ordering::Relaxed)), (true, 1));
    }
}
