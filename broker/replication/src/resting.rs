//! Closes the Raft instances of idle leaders and followers. A replica at rest needs little memory and reopens within
//! milliseconds for the next message or request. Also makes resting leaders contact reachable followers that lag.
//!
//! Invariant: a pass checks each replica once, and between passes replicas cost nothing. The replica itself decides
//! whether it can be closed. When the open instances have used up their memory, a pass runs at once.

mod behind;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_types::id::{BrokerId, RaftGroupId};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::behind::LaggingFollowers;
use crate::metrics::BrokerMetrics;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::replica::raft::engine::EngineStatus;
use crate::replicas::Replicas;
use crate::timing::RestTiming;

/// Instances closed at the same time.
const PARALLEL_MAX: usize = 64;
/// Bounds of the time between two passes.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(20);
const PASS_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// An instance that was used within this time stays open even without room, since its work is probably not over.
const CROWDED_IDLE: Duration = Duration::from_millis(100);
/// A pass makes room for this fraction of the instances that may be open.
const ROOM_PARTS: usize = 8;

/// Runs until `stop`.
pub fn run(
    replicas: Replicas,
    peers: Peers,
    timing: RestTiming,
    metrics: BrokerMetrics,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(run_until_stopped(replicas, peers, timing, metrics, stop))
}

async fn run_until_stopped(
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
    let mut unreachable = Arc::default();
    loop {
        let crowded = async {
            replicas.instances().crowded().await;
            sleep(PASS_INTERVAL_MIN).await;
        };
        let is_regular = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = passes.tick() => true,
            () = crowded => false,
        };
        let all = replicas.all();
        if is_regular {
            let (open, failed) = count(&all);
            metrics.replicas_open.set(open);
            metrics.replicas_failed.set(failed);
            let table = links.borrow().clone();
            behind.check(&all, &table);
            // Followers on a broker that is unreachable, and already was in the previous pass, need not have all
            // entries.
            let unreachable_now = table.unreachable();
            unreachable = Arc::new(&unreachable_now & &unreachable_before);
            unreachable_before = unreachable_now;
        }
        let closed = tokio::select! {
            () = stop.cancelled() => return,
            closed = close_idle(all, &timing, &unreachable) => closed,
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

/// Closes the instances that have been idle for long enough, and more if there is no room. Returns how many.
async fn close_idle(
    all: Vec<(RaftGroupId, Arc<Replica>)>,
    timing: &RestTiming,
    unreachable: &Arc<BTreeSet<BrokerId>>,
) -> usize {
    let mut open: Vec<(Duration, Arc<Replica>)> = all
        .into_iter()
        .filter(|(_, replica)| replica.engine().status() == EngineStatus::Open)
        .map(|(_, replica)| (replica.engine().idle_for(), replica))
        .collect();
    let reached = timing.open_max.filter(|max| open.len() >= *max);
    let excess = reached.map_or(0, |max| open.len() - max + max.div_ceil(ROOM_PARTS));
    open.sort_unstable_by_key(|(idle, replica)| (*idle, replica.group_id()));
    let mut closing = FuturesUnordered::new();
    let mut closed = 0;
    loop {
        // An instance that refuses to close, as without a majority, leaves its place among the excess to the next.
        while closing.len() < PARALLEL_MAX {
            let needed = match closed + closing.len() < excess {
                true => timing.idle.min(CROWDED_IDLE),
                false => timing.idle,
            };
            let Some((_, replica)) = open.pop_if(|(idle, _)| *idle >= needed) else {
                break;
            };
            closing.push(close(replica, needed, unreachable));
        }
        match closing.next().await {
            Some(is_closed) => closed += usize::from(is_closed),
            None => return closed,
        }
    }
}

async fn close(
    replica: Arc<Replica>,
    idle: Duration,
    unreachable: &Arc<BTreeSet<BrokerId>>,
) -> bool {
    if let Err(error) = replica.purge_before_rest(idle).await {
        let partition = replica.log().name();
        debug!(%partition, %error, "replica log not purged before rest");
    }
    replica.engine().close_if_idle(idle, unreachable).await
}
