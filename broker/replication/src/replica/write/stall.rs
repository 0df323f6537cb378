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

use std::pin::Pin;
use std::time::Duration;

use tokio::time::Instant;

use crate::replica::Replica;
use crate::timer::LazyTimer;

/// This is longer than a busy disk takes. A broker whose disk hangs for this long gives up its partitions
/// (`disk_watch`).
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for a step that needs other replicas. If it takes long, the queue rejects records until it is done. `requeue`
/// is called before, so that records that have left the queue can be rejected too.
pub async fn wait_and_reject_if_stalled<T>(
    replica: &Replica,
    timer: &mut LazyTimer,
    since: Instant,
    mut step: Pin<&mut impl Future<Output = T>>,
    requeue: impl FnOnce(),
) -> T {
    if let Some(done) = timer.timeout_at(since + STALL_TIMEOUT, step.as_mut()).await {
        return done;
    }
    let partition = replica.log().name();
    tracing::info!(%partition, "partition is stalled: no majority accepts its records");
    requeue();
    replica.queue.set_stalled(true);
    let done = loop {
        // The step is polled again now and then, since the log may have gained capacity for its entries.
        let later = Instant::now() + STALL_TIMEOUT;
        if let Some(done) = timer.timeout_at(later, step.as_mut()).await {
            break done;
        }
    };
    replica.queue.set_stalled(false);
    tracing::info!(%partition, "partition is no longer stalled");
    done
}
