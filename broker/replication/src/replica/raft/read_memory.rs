//! Bounds the memory of the entries that Raft reads from the log, over all partitions.
//!
//! Invariant: a read for a follower takes memory of the link to its broker, until it is sent. So a follower that is
//! stuck delays no other. openraft does not pass the follower to the log, so the session names its pool while it polls.

use std::cell::Cell;
use std::io;

use bytes::Bytes;
use chronik_service::memory::{Held, Pool};
use chronik_storage::{LogEntry, Payload};

use super::config::REPLICATION_READ_SIZE_MAX;
use crate::memory::take_in_task;

/// Small and medium appends are not counted, so they never wait behind bulk. A session has one such read at a time.
const UNCOUNTED_BYTES_MAX: usize = 64 * 1024;

tokio::task_local! {
    /// The pool of the session that is being polled, and what a read leaves with it.
    static SESSION: (Pool, Cell<Option<Held>>);
}

/// The last batches of a read.
struct Last {
    batches: Bytes,
    _memory: Held,
}

impl AsRef<[u8]> for Last {
    fn as_ref(&self) -> &[u8] {
        &self.batches
    }
}

/// Polls the input of a replication session. Also returns the memory of the entries that it has just read.
pub fn poll_session<T>(pool: &Pool, poll: impl FnOnce() -> T) -> (T, Option<Held>) {
    SESSION.sync_scope((pool.clone(), Cell::new(None)), || {
        (poll(), SESSION.with(|(_, held)| held.take()))
    })
}

/// Counts entries that the log has in memory, if their link has room at once. The log may evict them while they wait to
/// be sent. False: the caller has to drop them, and wait in `counted`.
pub(in crate::replica) fn try_count(entries: &[LogEntry]) -> bool {
    let bytes = size_bytes(entries);
    let count = |(pool, left): &(Pool, Cell<Option<Held>>)| {
        let held = pool.try_take(bytes);
        held.map(|held| left.set(Some(held))).is_some()
    };
    bytes <= UNCOUNTED_BYTES_MAX || SESSION.try_with(count).unwrap_or(true)
}

/// Runs `read` once there is memory. Outside a session, that is of `replay`, and the caller uses the entries at once.
pub(in crate::replica) async fn counted(
    replay: &Pool,
    read: impl Future<Output = io::Result<Vec<LogEntry>>>,
) -> io::Result<Vec<LogEntry>> {
    let of_link = SESSION.try_with(|(pool, _)| pool.clone()).ok();
    let pool = of_link.as_ref().unwrap_or(replay);
    let mut held = take_in_task(pool, REPLICATION_READ_SIZE_MAX).await;
    let entries = read.await?;
    held.resize(size_bytes(&entries));
    let _ = SESSION.try_with(|(_, left)| left.set(Some(held)));
    Ok(entries)
}

/// Keeps the memory of `entries` until the last of their batches is dropped, which for an apply is its end.
pub(in crate::replica) fn keep_with(mut held: Held, entries: &mut [LogEntry]) {
    held.resize(size_bytes(entries));
    for entry in entries.iter_mut().rev() {
        if let Payload::Batches { bytes, .. } = &mut entry.payload {
            *bytes = Bytes::from_owner(Last {
                batches: std::mem::take(bytes),
                _memory: held,
            });
            return;
        }
    }
}

fn size_bytes(entries: &[LogEntry]) -> usize {
    entries.iter().map(|entry| entry.payload.size_bytes()).sum()
}

#[cfg(test)]
mod tests {
    use chronik_types::offset::Offset;
    use futures::FutureExt;
    use openraft::storage::RaftLogReader;

    use super::*;
    use crate::replica::raft::log_store::LogStore;
    use crate::testing::cluster::Cluster;
    use crate::testing::wait::until;

    fn entries(size_bytes: usize) -> Vec<LogEntry> {
        vec![LogEntry {
            index: 0,
            term: 1,
            payload: Payload::Control(vec![0; size_bytes].into()),
        }]
    }

    #[tokio::test]
    async fn entries_that_are_not_sent_delay_only_their_own_link() {
        let [replay, stuck, other] = [(); 3].map(|()| Pool::new(REPLICATION_READ_SIZE_MAX));
        let large = || async { Ok(entries(3 * REPLICATION_READ_SIZE_MAX)) };
        let read = || counted(&replay, large()).now_or_never().is_some();
        let (is_read, _unsent) = poll_session(&stuck, read);
        assert!(is_read);
        assert_eq!(stuck.used_bytes(), 3 * REPLICATION_READ_SIZE_MAX);
        assert!(!poll_session(&stuck, read).0);
        assert!(poll_session(&other, read).0 && read() && read());
    }

    #[test]
    fn entries_from_memory_count_too_unless_they_are_small() {
        let link = Pool::new(200_000);
        let count = |size_bytes| poll_session(&link, || try_count(&entries(size_bytes)));
        let (is_counted, _unsent) = count(199_000);
        assert!(is_counted && !count(70_000).0 && count(60_000).0);
        assert_eq!(link.used_bytes(), 199_000);
        assert!(try_count(&entries(70_000)), "an apply does not wait");
    }

    #[tokio::test]
    async fn an_apply_from_the_disk_waits_for_its_size_and_holds_it_until_its_entries_are_dropped()
    {
        let mut cluster = Cluster::with_batches_on_disk(3, 70_000).await;
        let log = cluster.replica(0).log().clone();
        let [first, second, third] =
            [0, 1, 2].map(|offset| log.index_of_offset(Offset(offset)).unwrap().unwrap());
        let batch_bytes = usize::try_from(log.bytes_in_segments(second..second + 1)).unwrap();
        assert!((70_000..70_200).contains(&batch_bytes), "{batch_bytes}");
        let replay = Pool::new(7 * batch_bytes);
        let (traces, growth, waits, closing) = Default::default();
        let mut store = LogStore::new(log, traces, growth, replay.clone(), waits, closing);

        let others = replay.count(4 * batch_bytes);
        let one = store.try_get_log_entries(second..second + 1).await.unwrap();
        assert_eq!(replay.used_bytes(), 5 * batch_bytes);
        let all = tokio::spawn(async move { store.try_get_log_entries(first..third + 1).await });
        until("the apply waits", || replay.has_waiters()).await;
        drop(one);
        let all = all.await.unwrap().unwrap();
        drop(others);
        assert_eq!(replay.used_bytes(), 3 * batch_bytes);
        drop(all);
        assert_eq!(replay.used_bytes(), 0);
        cluster.stop_all().await;
    }
}
