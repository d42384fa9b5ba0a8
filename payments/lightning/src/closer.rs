//! Asks peers to force-close the channels whose state is lost.
//!
//! After connecting, a peer sends `channel_reestablish` for each channel. The reply has the
//! commitment number 0, upon which the peer must broadcast its latest commitment transaction (BOLT
//! 2). An `error` follows, for peers that react only to that. LDK's own reply has an invalid
//! per-commitment secret, upon which Electrum disconnects and keeps the channel.

use std::{
    collections::HashSet,
    hash::{Hash, Hasher},
    io::{self, ErrorKind, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime},
};

use bitcoin::{Network, constants::ChainHash, secp256k1::PublicKey};
use ldk_node::lightning::{
    ln::{
        msgs::{self, BaseMessageHandler, ChannelMessageHandler, ErrorAction, MessageSendEvent},
        peer_handler::{
            ErroringMessageHandler, IgnoringMessageHandler as Ignore, PeerManager, SocketDescriptor,
        },
        types::ChannelId,
    },
    sign::KeysManager,
    types::features::{InitFeatures, NodeFeatures},
    util::logger::{Logger, Record},
};
use parking_lot::Mutex;

/// The time to connect, and to write a message.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the first `channel_reestablish` of a connection.
const FIRST_REESTABLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for each further one.
const NEXT_REESTABLISH_TIMEOUT: Duration = Duration::from_secs(2);
const INBOUND_CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INBOUND_CONNECTIONS: usize = 32;
/// Bounds the memory, because an unknown peer can claim any number of channels.
const MAX_CHANNELS: usize = 10_000;

type Peers = PeerManager<
    Socket,
    Arc<ReestablishHandler>,
    Ignore,
    Ignore,
    Arc<Log>,
    Ignore,
    Arc<KeysManager>,
    Ignore,
>;

/// A minimal Lightning peer with the key of a node that has lost channels. The node itself must not
/// run meanwhile.
pub struct Closer {
    shared: Arc<Shared>,
    listener: Option<JoinHandle<()>>,
}

struct Shared {
    peers: Peers,
    handler: Arc<ReestablishHandler>,
    is_stopped: AtomicBool,
}

impl Closer {
    /// `monitored_channels` are the channels that stay open, because the node has their state.
    pub(crate) fn new(
        ldk_seed: &[u8; 32],
        network: Network,
        monitored_channels: HashSet<ChannelId>,
    ) -> Self {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let keys = Arc::new(KeysManager::new(ldk_seed, now.as_secs(), now.subsec_nanos(), true));
        let handler = Arc::new(ReestablishHandler {
            network,
            monitored_channels,
            close_requests: Mutex::default(),
            pending_events: Mutex::default(),
        });
        let log = Arc::new(Log);
        let peers = PeerManager::new_channel_only(
            Arc::clone(&handler),
            Ignore {},
            0,
            &rand::random(),
            log,
            keys,
            Ignore {},
        );
        let shared = Arc::new(Shared { peers, handler, is_stopped: AtomicBool::new(false) });
        Self { shared, listener: None }
    }

    /// Answers the peers that connect to `address`, until this is dropped.
    ///
    /// # Errors
    /// Fails if the address is in use.
    pub fn listen(&mut self, address: SocketAddr) -> io::Result<()> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let shared = Arc::clone(&self.shared);
        self.listener = Some(thread::spawn(move || shared.accept(&listener)));
        Ok(())
    }

    /// Connects to the node `peer` at `host` (`HOST:PORT`), and asks it to close all lost channels. Returns the
    /// number of channels that it has named for the first time. This blocks for some seconds.
    ///
    /// # Errors
    /// Fails if the peer does not answer, or has another key or network.
    pub fn ask(&self, peer: PublicKey, host: &str) -> io::Result<usize> {
        let count =
            || self.shared.handler.close_requests.lock().iter().filter(|it| it.0 == peer).count();
        let first = count();
        let mut before = first;
        loop {
            let result =
                connect(host).and_then(|stream| self.shared.run_connection(stream, Some(peer)));
            match result {
                // Some peers end the connection after each channel.
                Ok(Disconnect::ByPeer) if count() > before => before = count(),
                Err(error) if count() == first => return Err(error),
                _ => return Ok(count() - first),
            }
            thread::sleep(NEXT_REESTABLISH_TIMEOUT);
        }
    }

    /// The number of channels that peers were asked to close.
    pub fn asked(&self) -> usize {
        self.shared.handler.close_requests.lock().len()
    }

    /// Whether `peer` was asked to close a channel.
    pub fn has_asked(&self, peer: PublicKey) -> bool {
        self.shared.handler.close_requests.lock().iter().any(|request| request.0 == peer)
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        // Wait until the port is free, because the node binds it next.
        let _ = self.listener.take().map(JoinHandle::join);
    }
}

fn connect(host: &str) -> io::Result<TcpStream> {
    let mut last = Err(io::Error::other("the name has no address"));
    for address in host.to_socket_addrs()? {
        last = last.or_else(|_| TcpStream::connect_timeout(&address, IO_TIMEOUT));
    }
    last
}

/// How a connection has ended.
enum Disconnect {
    ByPeer,
    Timeout,
}

impl Shared {
    fn accept(&self, listener: &TcpListener) {
        thread::scope(|scope| {
            let mut connections: Vec<thread::ScopedJoinHandle<'_, _>> = Vec::new();
            while !self.is_stopped.load(Ordering::Relaxed) {
                connections.retain(|it| !it.is_finished());
                match listener.accept() {
                    Ok((stream, _)) if connections.len() < MAX_INBOUND_CONNECTIONS => {
                        connections.push(scope.spawn(|| self.run_connection(stream, None)));
                    }
                    _ => thread::sleep(POLL_INTERVAL),
                }
            }
        });
    }

    /// Runs one connection: outbound to `peer`, or inbound if that is `None`.
    fn run_connection(&self, stream: TcpStream, peer: Option<PublicKey>) -> io::Result<Disconnect> {
        let refused =
            || io::Error::other("no Lightning node with this key and network answers there");
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(POLL_INTERVAL))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        let mut socket = Socket(Arc::new(stream));
        if let Some(peer) = peer {
            let act_one = self.peers.new_outbound_connection(peer, socket.clone(), None);
            socket.send_data(&act_one.map_err(|_| refused())?, true);
        } else {
            self.peers.new_inbound_connection(socket.clone(), None).map_err(|_| refused())?;
        }
        let mut deadline = Instant::now()
            + if peer.is_some() { FIRST_REESTABLISH_TIMEOUT } else { INBOUND_CONNECTION_TIMEOUT };
        let (mut buffer, mut has_handshake) = ([0; 4_096], peer.is_none());
        let end = loop {
            if Instant::now() > deadline || self.is_stopped.load(Ordering::Relaxed) {
                break Disconnect::Timeout;
            }
            let close_requests = self.handler.close_requests.lock().len();
            match (&*socket.0).read(&mut buffer) {
                Ok(length @ 1..)
                    if self.peers.read_event(&mut socket, &buffer[..length]).is_ok() => {}
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                _ => break Disconnect::ByPeer,
            }
            has_handshake |= peer.is_some_and(|it| self.peers.peer_by_node_id(&it).is_some());
            self.peers.process_events();
            if peer.is_some() && self.handler.close_requests.lock().len() > close_requests {
                deadline = Instant::now() + NEXT_REESTABLISH_TIMEOUT;
            }
        };
        self.peers.socket_disconnected(&socket);
        if has_handshake { Ok(end) } else { Err(refused()) }
    }
}

#[derive(Clone)]
struct Socket(Arc<TcpStream>);

impl PartialEq for Socket {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Socket {}

impl Hash for Socket {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Arc::as_ptr(&self.0).hash(state);
    }
}

impl SocketDescriptor for Socket {
    fn send_data(&mut self, data: &[u8], _continue_read: bool) -> usize {
        if (&*self.0).write_all(data).is_err() {
            self.disconnect_socket();
        }
        data.len()
    }

    fn disconnect_socket(&mut self) {
        // The read loop then sees EOF. An error means that the socket is closed already.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

struct Log;

impl Logger for Log {
    fn log(&self, record: Record<'_>) {
        tracing::trace!("{}", record.args);
    }
}

/// Answers `channel_reestablish`, and nothing else.
struct ReestablishHandler {
    network: Network,
    monitored_channels: HashSet<ChannelId>,
    close_requests: Mutex<HashSet<(PublicKey, ChannelId)>>,
    pending_events: Mutex<Vec<MessageSendEvent>>,
}

impl BaseMessageHandler for ReestablishHandler {
    fn get_and_clear_pending_msg_events(&self) -> Vec<MessageSendEvent> {
        std::mem::take(&mut self.pending_events.lock())
    }

    fn peer_disconnected(&self, _: PublicKey) {}

    fn provided_node_features(&self) -> NodeFeatures {
        NodeFeatures::empty()
    }

    fn provided_init_features(&self, peer: PublicKey) -> InitFeatures {
        // A peer refuses a node that lacks a feature of their channels.
        let common = ErroringMessageHandler::new();
        let mut features = BaseMessageHandler::provided_init_features(&common, peer);
        features.set_anchors_zero_fee_htlc_tx_optional();
        features.set_gossip_queries_optional();
        features
    }

    fn peer_connected(&self, _: PublicKey, _: &msgs::Init, _: bool) -> Result<(), ()> {
        Ok(())
    }
}

macro_rules! ignore {
    ($($handler:ident: $message:ty,)*) => {
        $(fn $handler(&self, _: PublicKey, _: $message) {})*
    };
}

impl ChannelMessageHandler for ReestablishHandler {
    fn handle_channel_reestablish(&self, node_id: PublicKey, theirs: &msgs::ChannelReestablish) {
        let (channel_id, mut close_requests) = (theirs.channel_id, self.close_requests.lock());
        // With the number 0, the peer says that it has no such channel any more.
        let is_open = theirs.next_local_commitment_number > 0;
        if !is_open
            || self.monitored_channels.contains(&channel_id)
            || close_requests.len() >= MAX_CHANNELS
        {
            return;
        }
        close_requests.insert((node_id, channel_id));
        let lost = msgs::ChannelReestablish {
            channel_id,
            next_local_commitment_number: 0,
            next_remote_commitment_number: 0,
            your_last_per_commitment_secret: [0; 32],
            // Any valid point works, because the key of the `to_remote` output does not depend on
            // it.
            my_current_per_commitment_point: node_id,
            next_funding: None,
            my_current_funding_locked: None,
        };
        let data = "the state of this channel is lost: please close it".to_owned();
        let action = ErrorAction::SendErrorMessage { msg: msgs::ErrorMessage { channel_id, data } };
        self.pending_events.lock().extend([
            MessageSendEvent::SendChannelReestablish { node_id, msg: lost },
            MessageSendEvent::HandleError { node_id, action },
        ]);
    }

    fn get_chain_hashes(&self) -> Option<Vec<ChainHash>> {
        Some(vec![self.network.chain_hash()])
    }

    fn message_received(&self) {}

    fn handle_commitment_signed_batch(
        &self,
        _: PublicKey,
        _: ChannelId,
        _: Vec<msgs::CommitmentSigned>,
    ) {
    }

    ignore! {
        handle_open_channel: &msgs::OpenChannel,
        handle_open_channel_v2: &msgs::OpenChannelV2,
        handle_accept_channel: &msgs::AcceptChannel,
        handle_accept_channel_v2: &msgs::AcceptChannelV2,
        handle_funding_created: &msgs::FundingCreated,
        handle_funding_signed: &msgs::FundingSigned,
        handle_channel_ready: &msgs::ChannelReady,
        handle_peer_storage: msgs::PeerStorage,
        handle_peer_storage_retrieval: msgs::PeerStorageRetrieval,
        handle_shutdown: &msgs::Shutdown,
        handle_closing_signed: &msgs::ClosingSigned,
        handle_stfu: &msgs::Stfu,
        handle_splice_init: &msgs::SpliceInit,
        handle_splice_ack: &msgs::SpliceAck,
        handle_splice_locked: &msgs::SpliceLocked,
        handle_tx_add_input: &msgs::TxAddInput,
        handle_tx_add_output: &msgs::TxAddOutput,
        handle_tx_remove_input: &msgs::TxRemoveInput,
        handle_tx_remove_output: &msgs::TxRemoveOutput,
        handle_tx_complete: &msgs::TxComplete,
        handle_tx_signatures: &msgs::TxSignatures,
        handle_tx_init_rbf: &msgs::TxInitRbf,
        handle_tx_ack_rbf: &msgs::TxAckRbf,
        handle_tx_abort: &msgs::TxAbort,
        handle_update_add_htlc: &msgs::UpdateAddHTLC,
        handle_update_fulfill_htlc: msgs::UpdateFulfillHTLC,
        handle_update_fail_htlc: &msgs::UpdateFailHTLC,
        handle_update_fail_malformed_htlc: &msgs::UpdateFailMalformedHTLC,
        handle_commitment_signed: &msgs::CommitmentSigned,
        handle_revoke_and_ack: &msgs::RevokeAndACK,
        handle_update_fee: &msgs::UpdateFee,
        handle_announcement_signatures: &msgs::AnnouncementSignatures,
        handle_channel_update: &msgs::ChannelUpdate,
        handle_error: &msgs::ErrorMessage,
    }
}
