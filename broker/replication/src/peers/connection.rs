//! One connection of a link, with the sessions and requests that wait for responses on it.
//!
//! Invariant: everything sent either gets a response, or fails when the connection ends. A session or request never
//! moves to another connection, so a lost append always ends its session with an error.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chronik_proto::v1;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::id_map::IdMap;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use v1::peer_answer::Answer as WireResponse;
use v1::peer_message::Message;

use super::codec::PeerRoute;
use super::link::LinkError;
use super::queue::{ConnectionClosed, FrameQueue};
use super::session_window::SESSION_APPENDS_MAX;

/// An unused connection gets only every so many pings, so that an idle shard sleeps.
const IDLE_TICKS_PER_PING: u32 = 20;

/// What a session has received, and not read yet.
#[derive(Default)]
struct SessionMailbox {
    responses: VecDeque<v1::AppendAnswer>,
    /// Why the session ends after those.
    error: Option<LinkError>,
    reader: Option<Waker>,
}

type SharedMailbox = Arc<Mutex<SessionMailbox>>;

/// Closed by the task that dialled it.
pub struct PeerConnection {
    peer: BrokerId,
    pub queue: Arc<FrameQueue>,
    /// Lock order: this before the queue.
    pending: Mutex<PendingResponses>,
}

#[derive(Default)]
struct PendingResponses {
    sessions: IdMap<u64, SharedMailbox>,
    requests: IdMap<u64, oneshot::Sender<Result<WireResponse, LinkError>>>,
    last_id: u64,
    awaits_pong: bool,
    /// Calls of `ping_and_count_silence` since the last frame arrived or the last ping left.
    quiet_ticks: u32,
}

impl PeerConnection {
    pub fn new(peer: BrokerId, queue: Arc<FrameQueue>) -> Arc<PeerConnection> {
        Arc::new(PeerConnection {
            peer,
            queue,
            pending: Mutex::default(),
        })
    }

    pub fn open_session(
        self: Arc<Self>,
        route: PeerRoute,
    ) -> Result<ReplicationSession, LinkError> {
        let mailbox = SharedMailbox::default();
        let mut pending = self.pending.lock();
        let id = pending.next_id();
        let open = v1::AppendSessionOpen {
            session_id: id,
            route: Some(route.into()),
        };
        self.send(route.group, Message::SessionOpen(open), 0)?;
        pending.sessions.insert(id, mailbox.clone());
        drop(pending);
        Ok(ReplicationSession {
            connection: self,
            group: route.group,
            id,
            mailbox,
        })
    }

    pub async fn request(
        &self,
        route: PeerRoute,
        request: v1::peer_request::Request,
    ) -> Result<WireResponse, LinkError> {
        let (sender, response) = oneshot::channel();
        let id = {
            let mut pending = self.pending.lock();
            let request_id = pending.next_id();
            let message = v1::PeerRequest {
                request_id,
                route: Some(route.into()),
                request: Some(request),
            };
            let pushed = self.queue.push_control(Message::Request(message));
            pushed.map_err(|ConnectionClosed| LinkError::Broken(self.peer))?;
            pending.requests.insert(request_id, sender);
            request_id
        };
        // A caller that stops waiting must not leave its entry behind.
        let _forget = OnDrop(|| drop(self.pending.lock().requests.remove(&id)));
        response.await.unwrap_or(Err(LinkError::Broken(self.peer)))
    }

    /// Fails every session and request, and all later ones.
    pub fn close(&self) {
        let mut pending = self.pending.lock();
        self.queue.close();
        for mailbox in std::mem::take(&mut *pending).sessions.values() {
            mailbox
                .lock()
                .close_with_error(LinkError::Broken(self.peer));
        }
    }

    /// Called on all but the first connection of a link, whenever the first one pings. Sends a ping if one is needed.
    /// Returns for how many ticks the peer has sent nothing although it owes a pong.
    pub fn ping_and_count_silence(&self) -> Result<u32, ConnectionClosed> {
        let mut pending = self.pending.lock();
        pending.quiet_ticks += 1;
        if pending.awaits_pong {
            return Ok(pending.quiet_ticks);
        }
        if self.queue.take_activity_flag() || pending.quiet_ticks >= IDLE_TICKS_PER_PING {
            (pending.awaits_pong, pending.quiet_ticks) = (true, 0);
            self.queue
                .push_control(Message::Ping(v1::PeerPing::default()))?;
        }
        Ok(0)
    }

    /// Passes the responses in one frame to the sessions and requests that wait for them. Returns its last pong, with
    /// the later terms of all, and the last list of damaged logs.
    pub fn receive(&self, frame: v1::PeerFrame) -> Option<v1::PeerPong> {
        let mut last_pong: Option<v1::PeerPong> = None;
        let mut pending = self.pending.lock();
        for message in frame.messages {
            match message.message {
                Some(Message::AppendAnswer(response)) => {
                    if let Some(mailbox) = pending.sessions.get(&response.session_id) {
                        mailbox.lock().deliver(response, self.peer);
                    }
                }
                Some(Message::SessionError(error)) => {
                    if let Some(mailbox) = pending.sessions.remove(&error.session_id) {
                        mailbox
                            .lock()
                            .close_with_error(self.link_error(error.error));
                    }
                }
                Some(Message::Answer(response)) => {
                    let Some(caller) = pending.requests.remove(&response.request_id) else {
                        continue;
                    };
                    let result = match response.answer {
                        Some(WireResponse::Error(error))
                            if error.code() != v1::peer_error::Code::Behind =>
                        {
                            Err(self.link_error(Some(error)))
                        }
                        Some(response) => Ok(response),
                        None => Err(self.link_error(None)),
                    };
                    // Fails if the caller has stopped waiting, which is fine.
                    let _ = caller.send(result);
                }
                Some(Message::Receipt(_)) => self.queue.on_receipt(Instant::now()),
                Some(Message::Pong(mut pong)) => {
                    let earlier = last_pong.take().unwrap_or_default();
                    pong.later_terms.extend(earlier.later_terms);
                    pong.damaged_logs = pong.damaged_logs.or(earlier.damaged_logs);
                    last_pong = Some(pong);
                }
                _ => {}
            }
        }
        pending.quiet_ticks = 0;
        pending.awaits_pong &= last_pong.is_none();
        last_pong
    }

    fn send(&self, group: RaftGroupId, message: Message, size: usize) -> Result<(), LinkError> {
        let pushed = self.queue.push_session_message(group, message, size);
        pushed.map_err(|ConnectionClosed| LinkError::Broken(self.peer))
    }

    fn link_error(&self, error: Option<v1::PeerError>) -> LinkError {
        let error = error.unwrap_or_default();
        match error.code() {
            v1::peer_error::Code::UnknownReplica => LinkError::UnknownReplica(self.peer),
            _ => LinkError::Refused {
                peer: self.peer,
                message: error.message,
            },
        }
    }
}

impl PendingResponses {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl SessionMailbox {
    /// More responses than a window holds can no longer be matched with appends, so the session ends.
    fn deliver(&mut self, response: v1::AppendAnswer, peer: BrokerId) {
        if self.responses.len() > SESSION_APPENDS_MAX {
            self.close_with_error(LinkError::Broken(peer));
        } else if self.error.is_none() {
            self.responses.push_back(response);
            self.reader.iter().for_each(Waker::wake_by_ref);
        }
    }

    fn close_with_error(&mut self, error: LinkError) {
        self.error.get_or_insert(error);
        self.reader.iter().for_each(Waker::wake_by_ref);
    }
}

/// Replication of one group over one connection. Ends with the connection.
pub struct ReplicationSession {
    connection: Arc<PeerConnection>,
    group: RaftGroupId,
    id: u64,
    mailbox: SharedMailbox,
}

impl ReplicationSession {
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Sends an append made for this session.
    pub fn send(&self, append: v1::AppendEntries, size: usize) -> Result<(), LinkError> {
        self.connection
            .send(self.group, Message::Append(append), size)
    }

    /// The next response; an error once the session or the connection has ended.
    pub fn poll_response(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Result<v1::AppendAnswer, LinkError>> {
        let mut mailbox = self.mailbox.lock();
        if let Some(next) =
            (mailbox.responses.pop_front().map(Ok)).or_else(|| mailbox.error.clone().map(Err))
        {
            return Poll::Ready(next);
        }
        let reader = mailbox
            .reader
            .get_or_insert_with(|| context.waker().clone());
        reader.clone_from(context.waker());
        Poll::Pending
    }
}

impl Drop for ReplicationSession {
    fn drop(&mut self) {
        self.connection.pending.lock().sessions.remove(&self.id);
        // If the connection is closing, the peer's side of the session ends with it.
        let _ = self.connection.queue.close_session(self.group, self.id);
    }
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
