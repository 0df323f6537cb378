//! Closes the Raft instances of idle leaders and followers. A replica at rest needs little memory and reopens within
//! milliseconds for the next message or request. Also makes resting leaders contact reachable followers that lag.
//!
//! Invariant: a pass checks each replica once, and between passes replicas cost nothing. The replica itself decides
//! whether it can be closed.

mod behind;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_types::id::RaftGroupId;
use futures::StreamExt;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::behind::LaggingFollowers;
use crate::metrics::BrokerMetrics;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::replica::engine::EngineStatus;
use crate::replicas::Replicas;

/// Instances closed at the same time.
const PARALLEL_MAX: usize = 16;
/// Bounds of the time between two passes.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(20);
const PASS_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// When to close a replica's Raft instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestTiming {
    /// After this time without use.
    pub idle: Duration,
    /// If more instances than this are open, the longest idle ones close after only `crowded_idle`.
    pub open_max: usize,
    pub crowded_idle: Duration,
}

impl RestTiming {
    /// Closes no instance.
    pub const NEVER: RestTiming = RestTiming {
        idle: Duration::MAX,
        open_max: usize::MAX,
        crowded_idle: Duration::MAX,
    };

    pub fn new(idle: Duration, open_max: usize) -> Self {
        Self {
            idle,
            open_max,
            crowded_idle: idle.min(Duration::from_secs(2)),
        }
    }
}

/// Runs until `stop`.
pub async fn run(
    replicas: Replicas,
    peers: Peers,
    timing: RestTiming,
    metrics: BrokerMetrics,
    stop: CancellationToken,
) {
    let period = (timing.idle / 4).clamp(PASS_INTERVAL_MIN, PASS_INTERVAL_MAX);
    let mut passes = interval_at(Instant::now() + period, period);
    passes.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let links = peers.links();
    let mut behind = LaggingFollowers::new(peers, stop.clone());
    let mut unreachable_before = BTreeSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = passes.tick() => {}
        }
        let all = replicas.all();
        let (open, failed) = count(&all);
        metrics.replicas_open.set(open);
        metrics.replicas_failed.set(failed);
        let table = links.borrow().clone();
        behind.check(&all, &table);
        // Followers on a broker that is unreachable, and already was in the previous pass, need not have all entries.
        let unreachable_now = table.unreachable();
        let unreachable = Arc::new(
            unreachable_now
                .intersection(&unreachable_before)
                .copied()
                .collect(),
        );
        unreachable_before = unreachable_now;
        let due = due(all, &timing);
        let closed = futures::stream::iter(due)
            .map(|(replica, idle)| {
                let unreachable = &unreachable;
                async move {
                    if let Err(error) = replica.purge_before_rest(idle).await {
                        let partition = replica.log().name();
                        debug!(%partition, %error, "replica log not purged before rest");
                    }
                    replica.engine().close_if_idle(idle, unreachable).await
                }
            })
            .buffer_unordered(PARALLEL_MAX)
            .filter(|closed| std::future::ready(*closed))
            .count();
        let closed = tokio::select! {
            () = stop.cancelled() => return,
            closed = closed => closed,
        };
        if closed > 0 {
            debug!(closed, "replicas went to rest");
        }
    }
}

fn count(all: &[(RaftGroupId, Arc<Replica>)]) -> (i64, i64) {
    let (mut open, mut failed) = (0i64, 0i64);
    for (_, replica) in all {
        match replica.engine().status() {
            EngineStatus::Open => open += 1,
            EngineStatus::Failed => failed += 1,
            EngineStatus::AtRest | EngineStatus::Closed => {}
        }
    }
    (open, failed)
}

/// Replicas to close now, each with the idle time that it must have reached.
fn due(
    all: Vec<(RaftGroupId, Arc<Replica>)>,
    timing: &RestTiming,
) -> Vec<(Arc<Replica>, Duration)> {
    let mut open: Vec<(Duration, Arc<Replica>)> = all
        .into_iter()
        .filter(|(_, replica)| replica.engine().status() == EngineStatus::Open)
        .map(|(_, replica)| (replica.engine().idle_for(), replica))
        .collect();
    let excess = open.len().saturating_sub(timing.open_max);
    if excess > 0 {
        open.sort_unstable_by_key(|(idle, _)| std::cmp::Reverse(*idle));
    }
    let mut due = Vec::new();
    for (place, (idle, replica)) in open.into_iter().enumerate() {
        let needed = match place < excess {
            true => timing.crowded_idle,
            false => timing.idle,
        };
        if idle >= needed {
            due.push((replica, needed));
        }
    }
    due
}
