//! Loads and stores the state of share partitions at the coordinators of their groups.
//!
//! Invariant: both calls are idempotent, so they are retried until a coordinator answers.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_client::rpc::{self, Channels, OwnCluster};
use chronik_proto::v1::{self, GroupError};
use chronik_types::backoff::Backoff;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, PartitionIndex, TopicId};
use tokio::time::{sleep, timeout};

use super::ShareError;

/// How long a coordinator may take at first; doubles up to the maximum. One that stands still is replaced within a
/// second.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
const PATIENCE_MAX: Duration = Duration::from_secs(8);
/// Delay before all replicas are asked again; doubles up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(500);

/// Names a share partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Load,
    Store,
}

/// One per broker.
pub struct ShareStore {
    image: Arc<ArcSwap<ClusterImage>>,
    channels: Channels,
}

impl ShareStore {
    pub fn new(image: Arc<ArcSwap<ClusterImage>>, cluster: OwnCluster) -> ShareStore {
        ShareStore {
            image,
            channels: Channels::new(cluster),
        }
    }

    /// Does not return while the group has no coordinator. `coordinator` is the broker that answered last.
    pub async fn call(
        &self,
        call: Call,
        key: &ShareKey,
        state: v1::ShareState,
        coordinator: &mut Option<BrokerId>,
    ) -> Result<v1::ShareProgress, ShareError> {
        let mut patience = Backoff::new(PATIENCE_MIN, PATIENCE_MAX);
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let image = self.image.load_full();
            let partition = image
                .partition_of_group(&key.group)
                .ok_or(ShareError::NotInGroup)?;
            let request = v1::ShareStateRequest {
                group: Some(v1::GroupRef {
                    raft_group_id: partition.raft_group_id.0,
                    consumer_group: key.group.to_string(),
                }),
                topic_id: chronik_proto::uuid_bytes(key.topic_id.0),
                partition: key.partition.0,
                state: Some(state.clone()),
            };
            // The image may be out of date, as while no controller is up.
            let mut brokers: Vec<BrokerId> = partition.brokers().collect();
            brokers.sort_by_key(|id| (Some(*id) != *coordinator, Some(*id) != partition.leader));
            for broker in brokers.iter().filter_map(|id| image.brokers.get(id)) {
                let answer = timeout(
                    patience.next_delay(),
                    self.ask(call, &broker.rpc_address, request.clone()),
                )
                .await;
                let Ok(Some(answer)) = answer else { continue };
                *coordinator = Some(broker.broker_id);
                match answer.error() {
                    GroupError::None => return Ok(answer.progress.unwrap_or_default()),
                    GroupError::NotCoordinator => {}
                    GroupError::Loading | GroupError::TimedOut => break,
                    GroupError::UnknownGroup | GroupError::UnknownPartition => {
                        return Err(ShareError::NotInGroup);
                    }
                    _ => return Err(ShareError::NotLeader),
                }
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn ask(
        &self,
        call: Call,
        address: &str,
        request: v1::ShareStateRequest,
    ) -> Option<v1::ShareStateResponse> {
        let mut client = rpc::assigned_groups(self.channels.get(address)?);
        let answer = match call {
            Call::Load => client.load_share_state(request).await,
            Call::Store => client.store_share_state(request).await,
        };
        let answer = answer
            .inspect_err(|status| tracing::debug!(address, %status, "share state got no answer"));
        Some(answer.ok()?.into_inner())
    }
}
