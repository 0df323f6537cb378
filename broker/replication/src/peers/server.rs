//! The receiving side of the Raft transport: reads the frames of a connection and passes each message to its replica.
//!
//! Invariant: a message to a replica that does not run here gets an error, so that the sender's session ends instead of
//! waiting. Messages of one session reach Raft in order. No message waits for the replica of another group.

mod requests;
mod session;

use std::pin::pin;
use std::sync::Arc;

use chronik_proto::v1;
use chronik_proto::v1::peers_server::Peers as PeersApi;
use chronik_service::wake_filter::WakeFiltered;
use chronik_types::id::BrokerId;
use chronik_types::id_map::IdMap;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Response, Status, Streaming};
use tracing::{debug, warn};
use uuid::Uuid;
use v1::peer_error::Code;
use v1::peer_message::Message;

use self::session::FollowerSession;
use super::PeerTransport;
use super::codec::{self, InvalidPeerMessage};
use super::connector::InboundFrames;
use super::link::PeerLink;
use super::pieces::AppendAssembler;
use super::queue::{FrameQueue, FrameStream};
use super::silence::SilenceDetector;

/// Requests of one connection in progress. At this limit, the broker stops reading from it.
const REQUESTS_MAX: usize = 8192;
/// Maximum number of sessions per connection. A peer has one for each group that it leads and this broker follows.
const SESSIONS_MAX: usize = 100_000;

/// The gRPC service.
pub struct PeersService {
    pub(super) peers: PeerTransport,
}

#[tonic::async_trait]
impl PeersApi for PeersService {
    type ExchangeStream = BoxStream<'static, Result<v1::PeerFrame, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<v1::PeerFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let outbound = accept_connection(&self.peers, request.into_inner().boxed());
        Ok(Response::new(outbound.map(Ok).boxed()))
    }
}

/// Serves one connection in a task of its own.
pub(super) fn accept_connection(peers: &PeerTransport, inbound: InboundFrames) -> FrameStream {
    let (queue, stream) = FrameQueue::new();
    let this = peers.clone();
    peers.tasks().spawn(async move {
        let stop = this.stop_token().clone();
        let stopped = pin!(stop.cancelled());
        tokio::select! {
            biased;
            () = WakeFiltered::new(stopped) => {}
            () = serve_peer_stream(this, inbound, queue.clone()) => {}
        }
        queue.close();
    });
    stream
}

/// Serves one peer's stream until it ends.
async fn serve_peer_stream(
    peers: PeerTransport,
    mut inbound: InboundFrames,
    queue: Arc<FrameQueue>,
) {
    let mut connection: Option<InboundConnection> = None;
    let mut requests: FuturesUnordered<BoxFuture<'static, v1::PeerAnswer>> =
        FuturesUnordered::new();
    let mut silence = SilenceDetector::new(peers.timing(), Instant::now());
    let mut timer = pin!(sleep_until(silence.deadline()));
    loop {
        tokio::select! {
            biased;
            Some(response) = requests.next(), if !requests.is_empty() => {
                if queue.push_control(Message::Answer(response)).is_err() {
                    return;
                }
            }
            frame = inbound.next(), if requests.len() < REQUESTS_MAX => {
                let frame = match frame {
                    Some(Ok(frame)) => frame,
                    None => return,
                    Some(Err(status)) => {
                        debug!(error = status.message(), "peer stream ended");
                        return;
                    }
                };
                // The link may have reached another process since the hello, which comes in a frame of its own.
                if connection.as_ref().is_some_and(InboundConnection::is_peer_clone) {
                    return;
                }
                silence.on_frame(Instant::now());
                for message in frame.messages {
                    let Some(message) = message.message else { continue };
                    match &mut connection {
                        None => match accept_hello(&peers, message, &queue) {
                            Some(peer) => connection = Some(peer),
                            None => return,
                        },
                        Some(peer) => if let Err(error) = peer.receive(message, &mut requests) {
                            warn!(peer = peer.broker.0, %error, "peer stream closed: invalid message");
                            return;
                        },
                    }
                }
            }
            () = &mut timer, if connection.as_ref().is_some_and(|peer| peer.is_first) => {
                let now = Instant::now();
                silence.on_timer(timer.deadline(), now);
                if now < silence.deadline() {
                    timer.as_mut().reset(silence.deadline());
                    continue;
                }
                timer.as_mut().reset(now + peers.timing().silence);
                if let Some(peer) = &connection {
                    peer.set_inbound_alive(false);
                }
            }
        }
    }
}

/// Handles the first message of a stream. Returns `None` if the stream must be closed.
fn accept_hello(
    peers: &PeerTransport,
    message: Message,
    queue: &Arc<FrameQueue>,
) -> Option<InboundConnection> {
    let Message::Hello(hello) = message else {
        warn!("peer stream closed: it does not begin with a hello");
        return None;
    };
    if hello.to_broker_id != peers.broker_id().0 {
        warn!(
            broker_id = peers.broker_id().0,
            meant = hello.to_broker_id,
            from = hello.broker_id,
            "peer stream closed: the peer expects another broker at this address; check rpc-advertised"
        );
        return None;
    }
    let incarnation = chronik_proto::parse_uuid("incarnation_id", &hello.incarnation_id).ok()?;
    let broker = BrokerId(hello.broker_id);
    let link = peers.link_for_inbound(broker)?;
    if !peers.folder().admit_peer_hello(&hello, peers.incarnation()) {
        return None;
    }
    // A refused peer still gets a response. After both brokers have rebooted, each must reach the other to accept it.
    let is_refused = link.is_peer_clone(incarnation);
    if is_refused {
        debug!(
            peer = broker.0,
            "peer stream refused: another process has that broker id"
        );
    }
    // Before the hello is made, so that a pong has every change that the hello lacks.
    let damaged_logs = peers.folder().watch_damaged_logs();
    let response = v1::PeerHello {
        broker_id: peers.broker_id().0,
        to_broker_id: hello.broker_id,
        incarnation_id: chronik_proto::uuid_bytes(peers.incarnation()),
        folder: peers.folder().folder_hello(BrokerId(hello.broker_id)),
        shard_count: peers.inner.connector.shard_count() as u32,
        connection: hello.connection,
        is_refused,
    };
    peers.folder().mark_position_reported(broker);
    queue.push_control(Message::Hello(response)).ok()?;
    Some(InboundConnection {
        peers: peers.clone(),
        link,
        broker,
        incarnation,
        queue: queue.clone(),
        sessions: IdMap::default(),
        is_first: hello.connection == 0,
        pieces: AppendAssembler::default(),
        damaged_logs,
    })
}

/// One connection of a peer to this broker.
struct InboundConnection {
    peers: PeerTransport,
    /// This broker's own link to the same peer.
    link: Arc<PeerLink>,
    broker: BrokerId,
    incarnation: Uuid,
    queue: Arc<FrameQueue>,
    sessions: IdMap<u64, Arc<FollowerSession>>,
    /// Only the first connection of a link has regular pings.
    is_first: bool,
    pieces: AppendAssembler,
    damaged_logs: watch::Receiver<v1::DamagedLogs>,
}

impl Drop for InboundConnection {
    fn drop(&mut self) {
        for session in self.sessions.values() {
            session.end();
        }
        self.set_inbound_alive(false);
    }
}

impl InboundConnection {
    fn is_peer_clone(&self) -> bool {
        self.link.is_peer_clone(self.incarnation)
    }

    fn set_inbound_alive(&self, is_alive: bool) {
        if !self.is_first {
            return;
        }
        if is_alive {
            self.link.mark_inbound_up(self.incarnation);
        } else {
            self.link.mark_inbound_down(self.incarnation);
        }
    }

    fn take_changed_damaged_logs(&mut self) -> Option<v1::DamagedLogs> {
        let logs = self.damaged_logs.borrow_and_update();
        (self.is_first && logs.has_changed()).then(|| logs.clone())
    }

    /// Handles one message. Failed pushes are ignored here: the queue is closed then, and the connection ends.
    fn receive(
        &mut self,
        message: Message,
        requests: &mut FuturesUnordered<BoxFuture<'static, v1::PeerAnswer>>,
    ) -> Result<(), InvalidPeerMessage> {
        match message {
            Message::Ping(ping) => {
                // A peer that gets no responses cannot lead, although its messages arrive here.
                self.set_inbound_alive(!ping.unanswered);
                let later_terms = match self.is_first {
                    true => self.peers.leader_contacts().take_later_terms(self.broker),
                    false => Vec::new(),
                };
                let pong = v1::PeerPong {
                    later_terms,
                    damaged_logs: self.take_changed_damaged_logs(),
                    sequence: ping.sequence,
                    unreached: self.peers.should_report_unreachable(self.broker),
                    wal_position: self.peers.folder().mark_position_reported(self.broker),
                    is_disk_full: self.peers.folder().is_full(),
                };
                let _ = self.queue.push_control(Message::Pong(pong));
            }
            Message::SessionOpen(open) => self.open_session(open),
            Message::Append(append) => self.append(append),
            Message::AppendPiece(piece) => {
                if let Some(append) = self.pieces.add(&piece)? {
                    self.append(append);
                }
            }
            Message::Receipt(_) => {
                let _ = self.queue.push_control(message);
            }
            Message::SessionClose(close) => {
                if let Some(session) = self.sessions.remove(&close.session_id) {
                    session.end();
                }
            }
            Message::Request(request) => requests.push(self.handle_request(request)),
            Message::Hello(_)
            | Message::Pong(_)
            | Message::AppendAnswer(_)
            | Message::SessionError(_)
            | Message::Answer(_) => {
                warn!(
                    peer = self.broker.0,
                    "peer sent a message in the wrong direction"
                );
            }
        }
        Ok(())
    }

    fn open_session(&mut self, open: v1::AppendSessionOpen) {
        let id = open.session_id;
        let opened = match self.find_endpoint(open.route, false) {
            Ok(_) if self.sessions.len() >= SESSIONS_MAX => {
                Err(peer_error(Code::Overloaded, "too many sessions"))
            }
            found => found,
        };
        match opened {
            Ok((route, endpoint)) => drop(
                self.sessions
                    .insert(id, FollowerSession::new(self, id, route, &endpoint)),
            ),
            Err(error) => session::send_error(&self.queue, id, error),
        }
    }

    fn append(&mut self, append: v1::AppendEntries) {
        let Some(session) = self.sessions.get(&append.session_id) else {
            let error = peer_error(Code::Stopped, "the session has ended");
            return session::send_error(&self.queue, append.session_id, error);
        };
        match codec::append_from_wire(append) {
            Ok(request) => session.append(&self.peers, request),
            Err(error) => {
                warn!(peer = self.broker.0, %error, "peer sent an invalid append");
                session.fail_with(Code::Invalid, &error.to_string());
            }
        }
    }
}

fn peer_error(code: Code, message: &str) -> v1::PeerError {
    v1::PeerError {
        code: code.into(),
        message: message.to_owned(),
    }
}
