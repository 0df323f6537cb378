//! Passes the appends of leaders to Raft, and routes Raft's responses. It holds appends back while the disk has no room
//! for their records.
//!
//! Invariant: the appends of one session reach Raft in order, and wait for no other session. Each gets a response, or
//! ends its session with an error. Batches reach Raft only if the disk has space for them, and are then always
//! appended.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use chronik_broker_raft::{RequestError, Response};
use chronik_storage::{PartitionLog, StorageError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Engine, Raft};
use crate::replica::Stopped;
use crate::replica::raft::entry::{AppendRequest, batch_bytes};
use crate::replica::raft::network::InboundSession;
use crate::timer::Timer;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// Where the response to one request goes. If it is dropped instead, the sender gets an error.
pub struct Reply(Option<Receiver>);

enum Receiver {
    Session(Arc<dyn InboundSession>),
    Request(oneshot::Sender<Response>),
}

/// The appends that Raft has not got yet, oldest first. The sessions' windows bound them.
#[derive(Default)]
pub struct Inbound {
    appends: VecDeque<(Arc<dyn InboundSession>, AppendRequest)>,
    retry: Timer,
    /// Set while an append waits for room.
    warn_at: Option<Instant>,
}

impl Reply {
    pub(super) fn for_request() -> (Reply, oneshot::Receiver<Response>) {
        let (sender, response) = oneshot::channel();
        (Reply(Some(Receiver::Request(sender))), response)
    }

    pub(super) fn send(mut self, engine: &Engine, response: Response) {
        match (self.0.take(), response) {
            (Some(Receiver::Session(session)), Response::Append(response)) => {
                session.respond(response, engine.state.watermark.has_waiters());
            }
            // The sender may have stopped waiting.
            (Some(Receiver::Request(sender)), _) => drop(sender.send(response)),
            _ => unreachable!("an append has got {response:?}"),
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Some(Receiver::Session(session)) = &self.0 {
            session.fail("the replica has dropped an append");
        }
    }
}

impl Inbound {
    pub fn push(&mut self, session: Arc<dyn InboundSession>, request: AppendRequest) {
        self.appends.push_back((session, request));
    }

    pub fn deliver(&mut self, engine: &Engine, raft: &mut Raft, context: &mut Context<'_>) {
        let mut waiting: Vec<Arc<dyn InboundSession>> = Vec::new();
        for _ in 0..self.appends.len() {
            let Some((session, request)) = self.appends.pop_front() else {
                break;
            };
            if session.has_ended() {
                continue;
            }
            if !waiting.iter().any(|other| Arc::ptr_eq(other, &session)) {
                let Err(full) = check_room(&engine.log, &request) else {
                    let reply = Reply(Some(Receiver::Session(session)));
                    if let Err(error) = raft.on_append(request, reply) {
                        refused(engine, error);
                    }
                    continue;
                };
                self.warn_now_and_then(&engine.log, &full);
                waiting.push(session.clone());
            }
            self.appends.push_back((session, request));
        }
        if waiting.is_empty() {
            self.warn_at = None;
        } else {
            let later = || Instant::now() + RETRY_INTERVAL;
            while self.retry.poll(context, later).is_ready() {}
        }
    }

    pub fn shrink(&mut self) {
        self.appends.shrink_to_fit();
    }

    fn warn_now_and_then(&mut self, log: &PartitionLog, error: &StorageError) {
        let now = Instant::now();
        let warn_at = self.warn_at.get_or_insert(now + WARN_INTERVAL);
        if now >= *warn_at {
            let partition = log.name();
            tracing::warn!(%partition, %error, "replica waits for disk space to append its leader's records");
            *warn_at = now + WARN_INTERVAL;
        }
    }
}

impl Drop for Inbound {
    fn drop(&mut self) {
        for (session, _) in &self.appends {
            session.fail("the replica's raft was stopped");
        }
    }
}

/// Reports a request that Raft has refused, if an operator has to know.
pub fn refused(engine: &Engine, error: RequestError) -> Stopped {
    if error == RequestError::OtherHistory {
        engine.report_other_history();
    }
    Stopped::because(error)
}

/// Entries without batches are small and may use the reserved space: they keep the cluster working. Entries that the
/// log has already need none.
fn check_room(log: &PartitionLog, request: &AppendRequest) -> Result<(), StorageError> {
    let bytes = request.entries.iter().filter_map(batch_bytes).sum();
    let has_new_records = || {
        let mut records = request
            .entries
            .iter()
            .filter(|it| batch_bytes(it).is_some());
        records.any(|it| log.term_at(it.log_id.index).ok().flatten() != Some(it.log_id.term))
    };
    match bytes {
        0 => Ok(()),
        _ => (log.check_room_to_follow(bytes)).or_else(|full| match has_new_records() {
            true => Err(full),
            false => Ok(()),
        }),
    }
}
