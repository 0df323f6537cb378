//! One connection of a link, with the sessions and requests that wait for answers on it.
//!
//! Invariant: everything sent is either answered, or fails when the connection ends. A session or request never moves
//! to another connection, so a lost append always ends its session with an error.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chronik_proto::v1;
use chronik_types::id::{BrokerId, RaftGroupId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use v1::peer_answer::Answer;
use v1::peer_message::Message;

use super::codec::Route;
use super::link::LinkError;
use super::queue::{Closed, FrameQueue};
use super::session_window::SESSION_APPENDS_MAX;

/// An unused connection gets only every so many pings, so that an idle shard sleeps.
const IDLE_BEATS: u32 = 20;

/// What a session has received, and not read yet.
#[derive(Default)]
struct Mailbox {
    answers: VecDeque<v1::AppendAnswer>,
    /// Why the session ends after those.
    error: Option<LinkError>,
    reader: Option<Waker>,
}

type SharedMailbox = Arc<Mutex<Mailbox>>;

/// Closed by the task that dialled it.
pub struct Connection {
    peer: BrokerId,
    pub queue: Arc<FrameQueue>,
    /// Lock order: this before the queue.
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    sessions: HashMap<u64, SharedMailbox>,
    requests: HashMap<u64, oneshot::Sender<Result<Answer, LinkError>>>,
    last_id: u64,
    awaits_pong: bool,
    /// Calls of `beat` since the last frame arrived or the last ping left.
    quiet_beats: u32,
}

impl Connection {
    pub fn new(peer: BrokerId, queue: Arc<FrameQueue>) -> Arc<Connection> {
        Arc::new(Connection {
            peer,
            queue,
            waiting: Mutex::default(),
        })
    }

    pub fn open_session(self: Arc<Self>, route: Route) -> Result<ReplicationSession, LinkError> {
        let mailbox = SharedMailbox::default();
        let mut waiting = self.waiting.lock();
        let id = waiting.next_id();
        let open = v1::AppendSessionOpen {
            session_id: id,
            route: Some(route.into()),
        };
        self.send(route.group, Message::SessionOpen(open), 0)?;
        waiting.sessions.insert(id, mailbox.clone());
        drop(waiting);
        Ok(ReplicationSession {
            connection: self,
            group: route.group,
            id,
            mailbox,
        })
    }

    pub async fn request(
        &self,
        route: Route,
        request: v1::peer_request::Request,
    ) -> Result<Answer, LinkError> {
        let (sender, answer) = oneshot::channel();
        let id = {
            let mut waiting = self.waiting.lock();
            let request_id = waiting.next_id();
            let message = v1::PeerRequest {
                request_id,
                route: Some(route.into()),
                request: Some(request),
            };
            let pushed = self.queue.push_control(Message::Request(message));
            pushed.map_err(|Closed| LinkError::Broken(self.peer))?;
            waiting.requests.insert(request_id, sender);
            request_id
        };
        // A caller that stops waiting must not leave its entry behind.
        let _forget = OnDrop(|| drop(self.waiting.lock().requests.remove(&id)));
        answer.await.unwrap_or(Err(LinkError::Broken(self.peer)))
    }

    /// Fails every session and request, and all later ones.
    pub fn close(&self) {
        let mut waiting = self.waiting.lock();
        self.queue.close();
        for mailbox in std::mem::take(&mut *waiting).sessions.values() {
            mailbox.lock().end(LinkError::Broken(self.peer));
        }
    }

    /// For all but the first connection of a link, with each of that one's pings: sends a ping if one is needed.
    /// Returns for how many beats the peer has sent nothing although it owes a pong.
    pub fn beat(&self) -> Result<u32, Closed> {
        let mut waiting = self.waiting.lock();
        waiting.quiet_beats += 1;
        if waiting.awaits_pong {
            return Ok(waiting.quiet_beats);
        }
        if self.queue.take_was_used() || waiting.quiet_beats >= IDLE_BEATS {
            (waiting.awaits_pong, waiting.quiet_beats) = (true, 0);
            self.queue
                .push_control(Message::Ping(v1::PeerPing::default()))?;
        }
        Ok(0)
    }

    /// Passes the answers in one frame to the sessions and requests that wait for them. Returns its last pong,
    /// with the later terms of all.
    pub fn receive(&self, frame: v1::PeerFrame) -> Option<v1::PeerPong> {
        let mut last_pong: Option<v1::PeerPong> = None;
        let mut waiting = self.waiting.lock();
        for message in frame.messages {
            match message.message {
                Some(Message::AppendAnswer(answer)) => {
                    if let Some(mailbox) = waiting.sessions.get(&answer.session_id) {
                        mailbox.lock().deliver(answer, self.peer);
                    }
                }
                Some(Message::SessionError(error)) => {
                    if let Some(mailbox) = waiting.sessions.remove(&error.session_id) {
                        mailbox.lock().end(self.error(error.error));
                    }
                }
                Some(Message::Answer(answer)) => {
                    let Some(caller) = waiting.requests.remove(&answer.request_id) else {
                        continue;
                    };
                    let result = match answer.answer {
                        Some(Answer::Error(error))
                            if error.code() != v1::peer_error::Code::Behind =>
                        {
                            Err(self.error(Some(error)))
                        }
                        Some(answer) => Ok(answer),
                        None => Err(self.error(None)),
                    };
                    // Fails if the caller has stopped waiting, which is fine.
                    let _ = caller.send(result);
                }
                Some(Message::Receipt(_)) => self.queue.receipt_arrived(Instant::now()),
                Some(Message::Pong(mut pong)) => {
                    let earlier = last_pong.take().map(|it| it.later_terms);
                    pong.later_terms.extend(earlier.into_iter().flatten());
                    last_pong = Some(pong);
                }
                _ => {}
            }
        }
        waiting.quiet_beats = 0;
        waiting.awaits_pong &= last_pong.is_none();
        last_pong
    }

    fn send(&self, group: RaftGroupId, message: Message, size: usize) -> Result<(), LinkError> {
        let pushed = self.queue.push_in_turn(group, message, size);
        pushed.map_err(|Closed| LinkError::Broken(self.peer))
    }

    fn error(&self, error: Option<v1::PeerError>) -> LinkError {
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

impl Waiting {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Mailbox {
    /// More answers than a window holds can no longer be matched with appends, so the session ends.
    fn deliver(&mut self, answer: v1::AppendAnswer, peer: BrokerId) {
        if self.answers.len() > SESSION_APPENDS_MAX {
            self.end(LinkError::Broken(peer));
        } else if self.error.is_none() {
            self.answers.push_back(answer);
            self.reader.iter().for_each(Waker::wake_by_ref);
        }
    }

    fn end(&mut self, error: LinkError) {
        self.error.get_or_insert(error);
        self.reader.iter().for_each(Waker::wake_by_ref);
    }
}

/// Replication of one group over one connection. Ends with the connection.
pub struct ReplicationSession {
    connection: Arc<Connection>,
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

    /// The next answer; an error once the session or the connection has ended.
    pub fn poll_answer(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Result<v1::AppendAnswer, LinkError>> {
        let mut mailbox = self.mailbox.lock();
        if let Some(next) =
            (mailbox.answers.pop_front().map(Ok)).or_else(|| mailbox.error.clone().map(Err))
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
        self.connection.waiting.lock().sessions.remove(&self.id);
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
