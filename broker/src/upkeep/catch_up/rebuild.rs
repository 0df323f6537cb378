//! Replaces damaged segment files of a replica with those of an in-sync replica.
//!
//! Invariant: only whole segments of committed entries are replaced, in the storage and without Raft. The replica keeps
//! its log end, its vote and everything it acknowledged, and can follow or lead meanwhile. It keeps leading only if no
//! other replica can take over, because consumers get errors for the damaged part.
//!
//! The other replicas may have deleted or compacted the damaged entries. Then this replica purges them too, or takes a
//! copy of a whole log if it has not applied them yet.

use std::sync::Arc;
use std::time::Instant;

use chronik_proto::v1;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use tracing::{debug, info};

use super::fetch::{Copy, FetchError, Shared, blocking, replace_log};
use super::source::{Description, Source, SourceError};
use crate::leadership::{HandOver, hand_over_to, is_caught_up};
use crate::replica::raft::engine::WakeError;
use crate::replica::{Members, Replica};

/// A peer and the description of its log.
type Peer = (Source, Description);

/// Rebuilds the known damage of the group's log. `Ok(false)` means that nothing is damaged.
pub async fn run(shared: Arc<Shared>, group: RaftGroupId) -> Result<bool, FetchError> {
    let replica = shared.replicas.get(group).ok_or(FetchError::NoReplica)?;
    let failure = match replace_segments(&shared, &replica).await {
        Ok(is_rebuilt) => return Ok(is_rebuilt),
        Err(failure) => failure,
    };
    match replica.wake().await {
        Ok(_) => purge_damage(&replica).await,
        // Raft cannot start if it has to apply a damaged entry.
        Err(WakeError::Open(_) | WakeError::Failed) => {
            return replace_whole_log(&shared, &replica, failure).await;
        }
        Err(WakeError::Closed | WakeError::Incomplete) => {}
    }
    Err(failure)
}

/// Lets Raft give up the damaged entries. Their segments then leave the log if its start has passed them, and otherwise
/// compacted ones can replace them. A leader keeps its entries for followers that lag.
async fn purge_damage(replica: &Replica) {
    let is_leader = replica.leadership().borrow().is_leader;
    let Some(index) = replica.log().last_damaged_index().filter(|_| !is_leader) else {
        return;
    };
    if let Err(error) = replica.purge_awake(index).await {
        debug!(partition = %replica.log().name(), %error, "damaged log entries not purged, will retry");
    }
    replica.ask_upkeep();
}

/// Takes a copy from the first replica that has applied all entries of this one. Returns the last error, or `failure`.
async fn replace_whole_log(
    shared: &Arc<Shared>,
    replica: &Arc<Replica>,
    mut failure: FetchError,
) -> Result<bool, FetchError> {
    for broker in others(replica) {
        let copy = async {
            let source = shared.source(replica, broker)?;
            let description = source.describe(replica.engine().last_log_id()).await?;
            match description.term {
                Some(term) => replace_log(shared, replica, (source, description), term).await,
                // If it leads, it asks for a copy as soon as it has purged this replica's end.
                None => Ok(false),
            }
        };
        match copy.await {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// A failure changes nothing.
async fn replace_segments(shared: &Arc<Shared>, replica: &Replica) -> Result<bool, FetchError> {
    let mut failure = FetchError::NoPeer;
    let mut may_hand_over = true;
    // First only up to the end of the sealed segments, which every in-sync replica certainly has. If no peer's files
    // fit there, up to the last committed entry.
    for all in [false, true] {
        let log = replica.log().clone();
        let upto_index = blocking(move || log.rebuild_end(all)).await??;
        let Some(upto_index) = upto_index else {
            return Ok(false);
        };
        let (peers, refusal) = describe_all(shared, replica, upto_index).await;
        if let Some(error) = refusal {
            failure = error.into();
        } else if peers.is_empty() {
            // No peer can help, so do not seal the active segment for a second attempt.
            break;
        }
        if may_hand_over {
            may_hand_over = hand_over_first(replica, &peers).await != HandOver::Failed;
        }
        for (source, description) in peers {
            match from_peer(shared, replica, source, description).await {
                Ok(is_rebuilt) => return Ok(is_rebuilt),
                Err(error) => {
                    let cause = &error as &dyn std::error::Error;
                    debug!(partition = %replica.log().name(), error = cause, "replica rebuild from one peer failed");
                    failure = error;
                }
            }
        }
    }
    Err(failure)
}

/// The brokers of the leader and the other in-sync replicas, leader first.
fn others(replica: &Replica) -> Vec<BrokerId> {
    let leader = replica.leadership().borrow().leader;
    let mut brokers: Vec<BrokerId> = leader.into_iter().map(|leader| leader.broker_id).collect();
    for broker in replica.isr() {
        if !brokers.contains(&broker) {
            brokers.push(broker);
        }
    }
    brokers.retain(|broker| *broker != replica.replica_id().broker_id);
    brokers
}

/// Describes the logs of the `others`; also returns the last error.
async fn describe_all(
    shared: &Shared,
    replica: &Replica,
    upto_index: u64,
) -> (Vec<Peer>, Option<SourceError>) {
    let asked = others(replica).into_iter().map(async |broker| {
        let source = shared.source(replica, broker)?.rebuilding(v1::RebuildFor {
            broker_id: replica.replica_id().broker_id.0,
            upto_index,
        });
        let description = source.describe(None).await?;
        Ok((source, description))
    });
    let mut peers = Vec::new();
    let mut refusal = None;
    for answer in futures::future::join_all(asked).await {
        match answer {
            Ok(peer) => peers.push(peer),
            Err(error) => refusal = Some(error),
        }
    }
    (peers, refusal)
}

/// If this replica leads, hands leadership over to a replica with an undamaged log, if there is one.
async fn hand_over_first(replica: &Replica, peers: &[Peer]) -> HandOver {
    if !replica.leadership().borrow().is_leader {
        return HandOver::Done;
    }
    let Some(members) = Members::of(replica) else {
        return HandOver::NoneReady;
    };
    let voters = members.all_voters();
    let sound = peers.iter().filter(|(_, found)| !found.is_damaged);
    let successors: Vec<ReplicaId> = sound
        .filter_map(|(source, _)| voters.iter().find(|id| id.broker_id == source.broker))
        .filter(|id| is_caught_up(replica, **id))
        .copied()
        .collect();
    if successors.is_empty() {
        return HandOver::NoneReady;
    }
    info!(
        partition = %replica.log().name(),
        "partition hand-over starts: the log on this broker is damaged"
    );
    hand_over_to(replica, &successors).await
}

async fn from_peer(
    shared: &Arc<Shared>,
    replica: &Replica,
    source: Source,
    description: Description,
) -> Result<bool, FetchError> {
    let began = Instant::now();
    let log = replica.log().clone();
    let begun = blocking(move || log.rebuild(description.manifest)).await??;
    let Some((installer, rebuild)) = begun else {
        return Ok(false);
    };
    let from = source.broker;
    let (segments, bytes) = {
        let manifest = installer.manifest();
        (manifest.segments.len(), manifest.total_bytes())
    };
    info!(
        partition = %replica.log().name(),
        from = from.0,
        segments,
        bytes,
        "replica rebuild starts: fetching damaged segments"
    );
    let copy = Copy::of_files(shared.clone(), installer, source);
    copy.fetch_all().await?;
    let installer = copy.into_installer()?;
    blocking(move || rebuild.commit(installer)).await??;
    info!(
        partition = %replica.log().name(),
        from = from.0,
        segments,
        bytes,
        seconds = began.elapsed().as_secs_f64(),
        "damaged segments of a log are rebuilt"
    );
    Ok(true)
}
