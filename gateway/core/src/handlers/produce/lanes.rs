//! The lanes of one connection, one for each partition, and the waits for them.
//!
//! Invariant: a failure is forgotten only with the connection.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::lane::{ProduceLane, Request, Step};
use crate::error::ErrorCode;
use crate::protocol::produce::TopicKey;

/// With more lanes than this, the connection ends. No client writes to so many partitions, but one can name them.
const LANES_MAX: usize = 100_000;

/// A partition as the request names it.
pub type Key = (TopicKey, i32);

#[derive(Debug, Default)]
pub struct ProduceLanes {
    table: Mutex<HashMap<Key, Entry>>,
    /// Cancelled when no further request of the connection may be read. The connection ends after the answers to those
    /// that were read, and the client sends all others again, in order.
    pub end: CancellationToken,
    /// Notified when a request has left a lane that is awaited.
    left: Notify,
}

#[derive(Debug, Default)]
struct Entry {
    lane: ProduceLane,
    /// The last answer was a success, and requests have followed each other without a pause since.
    is_flowing: bool,
    is_awaited: bool,
}

impl ProduceLanes {
    /// Adds a request, in the order of the connection.
    pub fn enter(&self, key: &Key, request: &Request) -> Step {
        let mut table = self.table.lock();
        if !table.contains_key(key) {
            table.insert(copied(key), Entry::default());
        }
        let entry = table.get_mut(key).expect("it was added if it was missing");
        entry.is_awaited = false;
        let step = entry.lane.enter(request);
        if matches!(step, Step::RefuseAndEnd(_)) || table.len() > LANES_MAX {
            self.end.cancel();
        }
        step
    }

    /// Removes a request, because its answer is about to be sent to the client. Returns the code to send.
    pub fn leave(&self, key: &Key, request: &Request, code: ErrorCode) -> ErrorCode {
        let mut table = self.table.lock();
        let entry = table
            .get_mut(key)
            .expect("a lane stays while requests are unanswered");
        let code = entry.lane.leave(request, code);
        entry.is_flowing =
            code == ErrorCode::None && (entry.is_awaited || entry.lane.unanswered() > 0);
        if entry.is_awaited {
            self.left.notify_waiters();
        } else if entry.lane.is_blank() {
            table.remove(key);
        }
        code
    }

    /// Waits until no request is unanswered.
    pub async fn until_idle(&self, key: &Key) {
        self.until(key, |_| false).await;
    }

    /// Waits, before a transactional batch enters, until the transaction is known to be open in the partition or no
    /// request is unanswered. So the batch that opens a transaction is on its way alone: clients end a transaction
    /// only after all answers. If the partition's leader refuses that batch at first, no other one is refused with it.
    pub async fn until_open(&self, key: &Key) {
        self.until(key, |entry| entry.is_flowing).await;
    }

    /// The number of the stream that has the lane's unanswered requests.
    pub fn stream(&self, key: &Key) -> Option<u64> {
        Some(self.table.lock().get(key)?.lane.route()?.stream)
    }

    /// Whether a request that has not left its lane yet may be sent again: no other one is there, and none before it
    /// has failed.
    pub fn is_alone(&self, key: &Key) -> bool {
        let table = self.table.lock();
        let lane = table.get(key).map(|entry| &entry.lane);
        lane.is_some_and(|lane| lane.unanswered() == 1 && lane.route().is_some())
    }

    /// Waits until the lane is idle, or `is_enough`.
    async fn until(&self, key: &Key, is_enough: fn(&Entry) -> bool) {
        loop {
            let left = self.left.notified();
            match self.table.lock().get_mut(key) {
                Some(entry) if entry.lane.unanswered() > 0 => {
                    entry.is_awaited = true;
                    if is_enough(entry) {
                        return;
                    }
                }
                _ => return,
            }
            left.await;
        }
    }
}

/// The key without the request, of which a topic's name is a slice.
fn copied(key: &Key) -> Key {
    match &key.0 {
        TopicKey::Name(name) => (TopicKey::Name((&**name).into()), key.1),
        TopicKey::Id(_) => key.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_in_ever_more_partitions_end_the_connection() {
        let (lanes, code) = (ProduceLanes::default(), ErrorCode::LeaderNotAvailable);
        let request = Request {
            position: None,
            is_acks_all: true,
            route: Err(code),
            is_pinned: false,
        };
        for partition in 0..=LANES_MAX {
            assert!(!lanes.end.is_cancelled());
            let key = (TopicKey::Name("t".into()), partition as i32);
            assert_eq!(lanes.enter(&key, &request), Step::Refuse(code));
            lanes.leave(&key, &request, code);
        }
        assert!(lanes.end.is_cancelled());
    }
}
