//! Handles a stalled partition: it has a leader but commits nothing for seconds, such as when its followers' disks are
//! full.
//!
//! Invariant: such a partition returns its memory to the pools that other partitions need. Its entries in flight stay
//! in the `log` pool, if that has room for them. Its clients get a retriable error, as in Apache Kafka when too few
//! replicas are in sync. Without this:
//!
//! 1. Requests time out, but their records keep their place in the queue, and their memory.
//! 2. Clients retry until the queue holds all the memory for waiting records.
//! 3. The broker stops reading from its gateways, so healthy partitions get no records.

use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use crate::replica::Replica;

/// This is longer than a busy disk takes. A broker whose disk hangs for this long gives up its partitions
/// (`disk_watch`).
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for a step that needs other replicas. If it takes long, the queue rejects records until it is done. `requeue`
/// is called before, so that records that have left the queue can be rejected too.
pub async fn wait_and_reject_if_stalled<T>(
    replica: &Replica,
    since: Instant,
    step: impl Future<Output = T>,
    requeue: impl FnOnce(),
) -> T {
    tokio::pin!(step);
    if let Ok(done) = timeout_at(since + STALL_TIMEOUT, &mut step).await {
        return done;
    }
    let partition = replica.log().name();
    tracing::info!(%partition, "partition is stalled: no majority accepts its records");
    requeue();
    replica.queue.set_stalled(true);
    let done = loop {
        // The step is polled again now and then, since the log may have gained capacity for its entries.
        if let Ok(done) = timeout(STALL_TIMEOUT, &mut step).await {
            break done;
        }
    };
    replica.queue.set_stalled(false);
    tracing::info!(%partition, "partition is no longer stalled");
    done
}
