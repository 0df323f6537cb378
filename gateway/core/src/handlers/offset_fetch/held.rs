//! Gives a group without an offset the log start of each partition whose retention waits for that group.
//!
//! Invariant: such a consumer never falls back to `auto.offset.reset`. With its default, it would start at the end, and
//! its first commit would release all the records that were held for it. A committed offset is returned as it is, even
//! below the log start, because a consumer must be able to notice that it has lost records.

use std::collections::BTreeMap;

use chronik_proto::v1;
use chronik_types::topic_config::is_held_for_group;

use super::PartitionOffsetResult;
use crate::error::ErrorCode;
use crate::handlers::list_offsets::list_at_leaders;
use crate::handlers::resolve;
use crate::leader_router::PartitionRequest;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::produce::TopicKey;
use crate::services::GatewayServices;

/// Kafka's timestamp for the log start offset.
const EARLIEST: i64 = -2;

/// If a log start is unknown, the error is one for the whole group that every client retries.
pub(super) async fn fill_in_log_starts(
    services: &GatewayServices,
    snapshot: &CachedMetadata,
    group: &str,
    topics: &mut [(TopicKey, Vec<PartitionOffsetResult>)],
) -> Result<(), ErrorCode> {
    let (mut requests, mut missing) = (BTreeMap::new(), Vec::new());
    for (key, results) in topics {
        let topic = resolve::topic(snapshot, key).ok();
        let Some(topic) = topic.filter(|topic| is_held_for_group(&topic.configs, group)) else {
            continue;
        };
        for result in results {
            if result.offset < 0
                && result.error == ErrorCode::None
                && let Ok(partition) = resolve::partition(topic, result.partition)
            {
                let raft_group_id = partition.raft_group_id.0;
                requests
                    .entry(raft_group_id)
                    .or_insert_with(|| PartitionRequest {
                        partition: partition.clone(),
                        request: v1::PartitionListOffsets {
                            raft_group_id,
                            current_leader_epoch: -1,
                            timestamp: EARLIEST,
                        },
                    });
                missing.push((raft_group_id, result));
            }
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let requests = Vec::from_iter(requests.into_values());
    let starts = list_at_leaders(services, &requests, false).await;
    for (raft_group_id, result) in missing {
        match starts.get(&raft_group_id) {
            Some(Ok(start)) if start.error() == v1::PartitionError::None => {
                result.offset = start.offset;
            }
            _ => return Err(ErrorCode::CoordinatorLoadInProgress),
        }
    }
    Ok(())
}
