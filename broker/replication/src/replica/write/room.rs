//! Keeps records away from full disks. A leader rejects those for which no majority has space, and a follower holds
//! back the requests of its leader.
//!
//! Invariant: batches reach Raft only if the disk has space for them, and are then always appended. An instance that
//! waited for the disk during an append could not even vote.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Debug;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_storage::PartitionLog;
use chronik_types::id::{BrokerId, ReplicaId};
use futures::stream::{BoxStream, StreamExt};
use futures::{FutureExt, ready};
use openraft::entry::EntryPayload;
use tokio::time::{Instant, Sleep};

use crate::replica::raft::codec;
use crate::replica::raft::config::{AppendRequest, EntryData};
use crate::replica::{AppendError, Replica};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of requests that are read ahead while the first one waits. Higher than the leader's send window
/// (`peers/session_window.rs`), which also limits their size.
const HELD_MAX: usize = 256;

/// What the other brokers report about their disks.
pub trait PeerDisks: Debug + Send + Sync {
    /// Whether full disks leave no majority of `voters` that can take the records of `leader`.
    fn prevent_majority(&self, leader: BrokerId, voters: &BTreeSet<ReplicaId>) -> bool;
}

impl Replica {
    /// An entry that no majority can store would stay in memory until an operator has made room.
    pub(in crate::replica) fn check_majority_has_room(&self) -> Result<(), AppendError> {
        let is_prevented = self.peer_disks.as_ref().is_some_and(|disks| {
            self.state.with_membership(|membership| {
                let mut voters = membership.get_joint_config().iter();
                voters.any(|voters| disks.prevent_majority(self.replica_id.broker_id, voters))
            })
        });
        match is_prevented {
            true => Err(AppendError::NoProgress),
            false => Ok(()),
        }
    }
}

/// The requests of one session, in order.
pub struct Requests {
    source: BoxStream<'static, AppendRequest>,
    /// Read from `source`, but not passed to Raft yet.
    held: VecDeque<AppendRequest>,
    log: PartitionLog,
    wait: Option<Wait>,
}

struct Wait {
    retry: Pin<Box<Sleep>>,
    warn_at: Instant,
}

impl Requests {
    pub fn new(source: BoxStream<'static, AppendRequest>, log: PartitionLog) -> Requests {
        Requests {
            source,
            held: VecDeque::new(),
            log,
            wait: None,
        }
    }

    /// Puts a request that was not handled back in front.
    pub fn put_back(&mut self, request: AppendRequest) {
        self.held.push_front(request);
    }

    /// The next request, once there is space for it. None: the leader ended the session. Requests held until then are
    /// dropped, since they were not answered.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<AppendRequest>> {
        if self.held.is_empty() {
            match ready!(self.source.poll_next_unpin(context)) {
                Some(request) => self.held.push_back(request),
                None => return Poll::Ready(None),
            }
        }
        if self.poll_room(context).is_ready() {
            return Poll::Ready(self.held.pop_front());
        }
        // The wait may be long, so keep reading to notice the end of the session.
        while self.held.len() < HELD_MAX {
            match ready!(self.source.poll_next_unpin(context)) {
                Some(request) => self.held.push_back(request),
                None => {
                    self.held.clear();
                    return Poll::Ready(None);
                }
            }
        }
        Poll::Pending
    }

    /// A new leader that searches this log sends entries which it already has. Those need no space.
    fn brings_new_records(&self) -> bool {
        let mut entries = self
            .held
            .front()
            .into_iter()
            .flat_map(|request| &request.entries);
        entries.any(|entry| {
            let term = self.log.term_at(entry.log_id.index).ok().flatten();
            matches!(entry.payload, EntryPayload::Normal(EntryData::Batches(_)))
                && term != Some(codec::term(&entry.log_id))
        })
    }

    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let bytes = self.held.front().map_or(0, batch_bytes);
        loop {
            if let Some(wait) = &mut self.wait {
                ready!(wait.retry.poll_unpin(context));
            }
            // Requests without batches are small and may use the reserved space: they keep the cluster working.
            let checked = match bytes {
                0 => Ok(()),
                _ => self.log.check_room_to_follow(bytes),
            };
            let Some(error) = checked.err().filter(|_| self.brings_new_records()) else {
                self.wait = None;
                return Poll::Ready(());
            };
            let now = Instant::now();
            let wait = self.wait.get_or_insert_with(|| Wait {
                retry: Box::pin(tokio::time::sleep(RETRY_INTERVAL)),
                warn_at: now + WARN_INTERVAL,
            });
            if now >= wait.warn_at {
                let partition = self.log.name();
                tracing::warn!(%partition, %error, "replica waits for disk space to append its leader's records");
                wait.warn_at = now + WARN_INTERVAL;
            }
            wait.retry.as_mut().reset(now + RETRY_INTERVAL);
        }
    }
}

fn batch_bytes(request: &AppendRequest) -> usize {
    let sizes = request.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(EntryData::Batches(batches)) => batches.bytes.len(),
        _ => 0,
    });
    sizes.sum()
}
