//! Bounds the memory of the entries that Raft reads from the disk, over all partitions.
//!
//! Invariant: a read for a follower takes memory of the link to its broker, until it is sent. So a follower that is
//! stuck delays no other. openraft does not pass the follower to the log, so the session names its pool while it polls.

use std::cell::Cell;

use chronik_telemetry::memory::{Held, Pool};

use super::raft_config::REPLICATION_READ_SIZE_MAX;
use crate::memory::take_in_task;

tokio::task_local! {
    /// The pool of the session that is being polled, and what a read leaves with it.
    static SESSION: (Pool, Cell<Option<Held>>);
}

/// Polls the input of a replication session. Also returns the memory of entries that have just come from the disk.
pub fn poll_session<T>(pool: &Pool, poll: impl FnOnce() -> T) -> (T, Option<Held>) {
    SESSION.sync_scope((pool.clone(), Cell::new(None)), || {
        (poll(), SESSION.with(|(_, held)| held.take()))
    })
}

/// Runs `read` once there is memory. Outside a session, that is of `replay`, and the caller uses the entries at once.
pub(super) async fn counted<T>(replay: &Pool, read: impl Future<Output = T>) -> T {
    let of_link = SESSION.try_with(|(pool, _)| pool.clone()).ok();
    let held = take_in_task(
        of_link.as_ref().unwrap_or(replay),
        REPLICATION_READ_SIZE_MAX,
    )
    .await;
    let entries = read.await;
    let _ = SESSION.try_with(|(_, left)| left.set(Some(held)));
    entries
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn entries_that_are_not_sent_delay_only_their_own_link() {
        let [replay, stuck, other] = [(); 3].map(|()| Pool::new(REPLICATION_READ_SIZE_MAX));
        let read = || counted(&replay, async {}).now_or_never().is_some();
        let (is_read, unsent) = poll_session(&stuck, read);
        assert!(is_read && unsent.is_some());
        assert!(!poll_session(&stuck, read).0);
        assert!(poll_session(&other, read).0 && read() && read());
    }
}
