//! Gives a group without an offset the log start of each partition whose retention waits for that group.
//!
//! Invariant: such a consumer is never told that it has no offset. By default, it would then start at the end, and its
//! first commit would release all the records that were held for it. A committed offset is returned as it is, even
//! below the log start, because a consumer must be able to notice that it has lost records.
//!
//! An offline partition gets the offset 0, which is never above its log start. An error would stop the consumer's other
//! partitions too: clients repeat the whole request after a retriable one, and Java's consumer throws any other. If the
//! log begins above 0, the consumer later gets OFFSET_OUT_OF_RANGE, and follows `auto.offset.reset`.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_proto::v1;
use chronik_types::topic_config::is_held_for_group;
use tokio::time::{Instant, sleep};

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
/// How long a partition may be without a leader before it counts as offline. A usual election takes less.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn fill_in_log_starts(
    services: &GatewayServices,
    snapshot: &CachedMetadata,
    group: &str,
    topics: &mut [(TopicKey, Vec<PartitionOffsetResult>)],
) {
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
    let starts = find_log_starts(services, requests.into_values().collect()).await;
    for (raft_group_id, result) in missing {
        result.offset = starts.get(&raft_group_id).copied().unwrap_or(0);
    }
}

/// The results are keyed by Raft group. There is none for an offline partition.
async fn find_log_starts(
    services: &GatewayServices,
    mut requests: Vec<PartitionRequest<v1::PartitionListOffsets>>,
) -> BTreeMap<u64, i64> {
    let (mut starts, deadline) = (BTreeMap::new(), Instant::now() + ELECTION_WAIT);
    while !requests.is_empty() {
        for (raft_group_id, result) in list_at_leaders(services, &requests, false).await {
            if let Ok(start) = result
                && start.error() == v1::PartitionError::None
            {
                starts.insert(raft_group_id, start.offset);
            }
        }
        requests.retain(|one| !starts.contains_key(&one.request.raft_group_id));
        if requests.is_empty() || Instant::now() >= deadline {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    starts
}
