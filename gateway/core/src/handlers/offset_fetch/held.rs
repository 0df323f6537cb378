//! Gives a group the log start of each partition whose retention waits for it, if it has no offset or a lower one.
//! By default, its consumer would otherwise start at the end, and its first commit would release all held records.
//!
//! Invariant: such a consumer is never told that it has no offset. While the log start is unknown, it gets an error
//! that clients retry. They repeat the whole request, so the error stops the consumer's other partitions too. That is
//! why a committed offset is returned as it is in that case: else any offline partition would stop every rebalance.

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

pub(super) async fn raise_to_log_starts(
    services: &GatewayServices,
    snapshot: &CachedMetadata,
    group: &str,
    topics: &mut [(TopicKey, Vec<PartitionOffsetResult>)],
) -> Result<(), ErrorCode> {
    let (mut requests, mut held) = (BTreeMap::new(), Vec::new());
    for (key, results) in topics {
        let topic = resolve::topic(snapshot, key).ok();
        let Some(topic) = topic.filter(|topic| is_held_for_group(&topic.configs, group)) else {
            continue;
        };
        for result in results {
            if result.error == ErrorCode::None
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
                held.push((raft_group_id, result));
            }
        }
    }
    let requests = Vec::from_iter(requests.into_values());
    let starts = list_at_leaders(services, &requests, false).await;
    for (raft_group_id, result) in held {
        match starts.get(&raft_group_id) {
            Some(Ok(start)) if start.error() == v1::PartitionError::None => {
                if result.offset < start.offset {
                    (result.offset, result.leader_epoch) = (start.offset, -1);
                }
            }
            _ if result.offset < 0 => return Err(ErrorCode::CoordinatorLoadInProgress),
            _ => {}
        }
    }
    Ok(())
}
