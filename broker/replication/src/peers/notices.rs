//! Holds back commit notices, so that the next append carries the commit instead.
//!
//! openraft sends every follower an append without entries whenever the commit index moves. After a small append, such
//! a notice doubles the messages between the two brokers. No producer waits for it.
//!
//! Invariant: a notice is sent within `HOLD_MAX`, unless a later request replaces it. That one has the same commit
//! index or a higher one.

use std::time::Duration;

use openraft::entry::EntryPayload;
use tokio::time::Instant;

use crate::replica::raft::config::{AppendRequest, Entry, EntryData};

const HOLD_MAX: Duration = Duration::from_millis(50);
/// Larger entries are reported at once: a follower can free their memory only when they are committed.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// The notices of one replication session.
#[derive(Default)]
pub struct Notices {
    /// With the time at which it is due.
    held: Option<(AppendRequest, Instant)>,
    /// The last entry that was sent has a few records. The commit of any other entry is never held back.
    is_after_small_entry: bool,
    /// Consumers wait for records at the follower.
    has_readers: bool,
}

impl Notices {
    /// Takes Raft's next request. Returns it, unless it is held back.
    pub fn pass(&mut self, request: AppendRequest) -> Option<AppendRequest> {
        let held = self.held.take();
        if !request.entries.is_empty() {
            self.is_after_small_entry = request.entries.iter().all(is_small);
            return Some(request);
        }
        if !self.is_after_small_entry {
            return Some(request);
        }
        let due = held.map_or_else(|| Instant::now() + HOLD_MAX, |(_, due)| due);
        self.held = Some((request, due));
        None
    }

    pub fn set_has_readers(&mut self, has_readers: bool) {
        self.has_readers = has_readers;
    }

    /// Returns the held notice when it is due; waits forever if there is none. Cancel safe.
    pub async fn due(&mut self) -> AppendRequest {
        if let Some((_, due)) = self.held.as_ref().filter(|_| !self.has_readers) {
            tokio::time::sleep_until(*due).await;
        }
        match self.take() {
            Some(notice) => notice,
            None => std::future::pending().await,
        }
    }

    /// Returns the held notice at once.
    pub fn take(&mut self) -> Option<AppendRequest> {
        self.held.take().map(|(notice, _)| notice)
    }
}

fn is_small(entry: &Entry) -> bool {
    match &entry.payload {
        EntryPayload::Normal(EntryData::Batches(batches)) => batches.bytes.len() <= SMALL_BYTES_MAX,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::replica::raft::codec::log_id;
    use crate::replica::raft::config::{Batches, Vote};
    use crate::testing::values::replica_on;

    fn notice(commit: u64) -> AppendRequest {
        AppendRequest {
            vote: Vote::new_committed(1, replica_on(1)),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: Some(log_id(1, commit)),
        }
    }

    /// A session whose last append had records of this size, or a blank entry.
    fn after(size: Option<usize>) -> Notices {
        let mut notices = Notices::default();
        assert!(notices.pass(append(size)).is_some());
        notices
    }

    fn append(size: Option<usize>) -> AppendRequest {
        let records = |size| EntryData::Batches(Batches::stamped(vec![0; size].into(), None));
        let entry = Entry {
            log_id: log_id(1, 9),
            payload: size.map_or(EntryPayload::Blank, |n| EntryPayload::Normal(records(n))),
        };
        AppendRequest {
            entries: vec![entry],
            ..notice(0)
        }
    }

    #[tokio::test]
    async fn the_newest_notice_is_sent_when_the_first_one_is_due() {
        let (mut notices, began) = (after(Some(100)), Instant::now());
        assert!(notices.pass(notice(1)).is_none());
        let due = notices.held.as_ref().map(|(_, due)| *due);
        assert!(notices.pass(notice(2)).is_none());
        assert_eq!(notices.held.as_ref().map(|(_, due)| *due), due);
        assert_eq!(notices.due().await.leader_commit, Some(log_id(1, 2)));
        assert!(began.elapsed() >= HOLD_MAX);
        assert!(notices.take().is_none());
    }

    #[tokio::test]
    async fn an_append_replaces_the_notice() {
        let mut notices = after(Some(100));
        assert!(notices.pass(notice(1)).is_none());
        assert!(notices.pass(append(Some(100))).is_some());
        assert!(notices.take().is_none());
    }

    #[tokio::test]
    async fn readers_large_entries_and_rafts_own_entries_do_not_wait() {
        for mut notices in [Notices::default(), after(None), after(Some(1 << 20))] {
            assert!(notices.pass(notice(1)).is_some());
        }
        let mut notices = after(Some(100));
        assert!(notices.pass(notice(1)).is_none());
        notices.set_has_readers(true);
        assert!(notices.due().now_or_never().is_some());
    }
}
