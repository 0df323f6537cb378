//! Chooses the replica whose log a follower catches up with: the leader, with two exceptions. A copy that has begun
//! compacted segments stays with the in-sync replica that has them. And another replica stands in for a leader that
//! cannot be reached: its requests may arrive over a connection that the follower cannot open in the other direction.
//!
//! Invariant: another replica stands in only with committed entries that reach the leader's Raft log, in the same term.

use std::time::Duration;

use chronik_broker_replication::peers::LogCopyRequest;
use chronik_broker_replication::replica::Replica;
use chronik_storage::{LogManifest, ManifestSegment};
use chronik_types::id::BrokerId;
use tokio::time::sleep;

use super::context::{CatchUpContext, CatchUpError};
use super::source::{CatchUpSource, SourceLogDescription};

/// A new leader's request may arrive before the source of a copy has that leader's term, or its latest entries.
const SOURCE_ATTEMPTS: usize = 10;
const SOURCE_RETRY_DELAY: Duration = Duration::from_millis(200);

type DescribedSource = (CatchUpSource, SourceLogDescription);

/// Fails with the leader's error if no other replica can stand in for it.
pub async fn choose_copy_source(
    shared: &CatchUpContext,
    replica: &Replica,
    request: &LogCopyRequest,
) -> Result<DescribedSource, CatchUpError> {
    let leader = request.leader.broker_id;
    let of_leader = describe_at(shared, replica, leader).await;
    let begun = replica.log().unfinished_compacted_segments();
    let leader_continues =
        (of_leader.as_ref()).is_ok_and(|(_, description)| has_any(&description.manifest, &begun));
    if !begun.is_empty()
        && !leader_continues
        && let Some(source) = find_earlier_source(shared, replica, request, &begun).await
    {
        return Ok(source);
    }
    let failure = match of_leader {
        Err(error) if error.is_unreachable() => error,
        described => return described,
    };
    let peers = shared.source_brokers_by_priority(replica).concat();
    for broker in peers.into_iter().filter(|broker| *broker != leader) {
        if let Ok((source, description)) = describe_at(shared, replica, broker).await
            && can_stand_in(replica, request, &description)
        {
            return Ok((source, description));
        }
    }
    Err(failure)
}

/// The in-sync follower that still has any of the compacted segments that a copy has begun.
async fn find_earlier_source(
    shared: &CatchUpContext,
    replica: &Replica,
    request: &LogCopyRequest,
    begun: &[ManifestSegment],
) -> Option<DescribedSource> {
    let [in_sync, _] = shared.source_brokers_by_priority(replica);
    let leader = request.leader.broker_id;
    for broker in in_sync.into_iter().filter(|broker| *broker != leader) {
        for _ in 0..SOURCE_ATTEMPTS {
            let described = describe_at(shared, replica, broker).await.ok();
            let Some((source, description)) = described else {
                break;
            };
            if description.is_damaged || !has_any(&description.manifest, begun) {
                break;
            }
            // A later term makes the request outdated, which the caller finds.
            if description.term > request.term || can_stand_in(replica, request, &description) {
                return Some((source, description));
            }
            sleep(SOURCE_RETRY_DELAY).await;
        }
    }
    None
}

async fn describe_at(
    shared: &CatchUpContext,
    replica: &Replica,
    broker: BrokerId,
) -> Result<DescribedSource, CatchUpError> {
    let source = shared.source(replica, broker)?;
    let description = source.describe_log(Vec::new()).await?;
    Ok((source, description))
}

fn can_stand_in(
    replica: &Replica,
    request: &LogCopyRequest,
    description: &SourceLogDescription,
) -> bool {
    description.term == request.term
        && description.last_log_id.index >= request.purged_index
        && !description.is_damaged
        && replica.check_copy_membership(&description.state).is_ok()
}

/// Whether the manifest has any of these segments, in the same version.
fn has_any(manifest: &LogManifest, segments: &[ManifestSegment]) -> bool {
    let described = &manifest.segments;
    segments.iter().any(|segment| {
        let at = described.partition_point(|it| it.base_offset < segment.base_offset);
        described.get(at) == Some(segment)
    })
}
