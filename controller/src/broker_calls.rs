//! Calls to the leaders of partitions, for the routes of groups and transactions.
//!
//! Invariant: 503 means that nothing was changed, so callers may repeat the request. A change that gets no answer ends
//! in 504.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::time::Duration;

use axum::http::StatusCode;
use chronik_client::rpc::{self, Channel};
use chronik_proto::v1::{self, PartitionError};
use chronik_rest::error::ApiError;
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use crate::controller::Controller;

/// For one call, and also for all its attempts: a call that timed out may still arrive, so it is not repeated.
const WAIT: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// In place of a time in `offsets_at`.
pub const LOG_START: i64 = -2;
pub const LOCAL_START: i64 = -4;
pub const HIGH_WATERMARK: i64 = -1;

pub type Offsets = HashMap<RaftGroupId, i64>;

/// A live broker that leads a partition.
pub struct Leader {
    pub broker_id: BrokerId,
    channel: Channel,
}

impl Leader {
    pub fn of(
        controller: &Controller,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Option<Self> {
        let broker = image
            .brokers
            .get(&partition.leader?)
            .filter(|broker| !broker.fenced)?;
        Some(Self {
            broker_id: broker.broker_id,
            channel: controller.brokers().get(&broker.rpc_address)?,
        })
    }

    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    pub async fn answer<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ApiError> {
        match timeout(WAIT, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                Err(self.unavailable(format!("does not answer ({})", status.message())))
            }
            Err(_) => Err(self.unavailable("does not answer")),
        }
    }

    /// The result of a request with one item.
    pub fn only<T>(&self, mut results: Vec<T>) -> Result<T, ApiError> {
        results.pop().ok_or_else(|| self.unexpected("no result"))
    }

    pub fn unavailable(&self, why: impl Display) -> ApiError {
        ApiError::unavailable(format!("broker {} {why}", self.broker_id))
    }

    pub fn unexpected(&self, what: &str) -> ApiError {
        ApiError::internal(format!("broker {} answered with {what}", self.broker_id))
    }

    async fn list_offsets(
        self,
        partitions: Vec<&Partition>,
        timestamp: i64,
        read_committed: bool,
    ) -> Offsets {
        let mut request = v1::ListOffsetsRequest {
            read_committed,
            partitions: Vec::new(),
        };
        for partition in partitions {
            request.partitions.push(v1::PartitionListOffsets {
                raft_group_id: partition.raft_group_id.0,
                current_leader_epoch: partition.leader_epoch.0,
                timestamp,
            });
        }
        let answer = self
            .answer(rpc::data(self.channel()).list_offsets(request))
            .await;
        let results = answer.unwrap_or_default().partitions.into_iter();
        results
            .filter(|result| result.error() == PartitionError::None)
            .map(|result| (RaftGroupId(result.raft_group_id), result.offset))
            .collect()
    }
}

/// Leaves out the partitions without a live leader.
pub fn by_leader<'a>(
    controller: &Controller,
    image: &ClusterImage,
    partitions: &[&'a Partition],
) -> Vec<(Leader, Vec<&'a Partition>)> {
    let mut led = BTreeMap::<_, Vec<_>>::new();
    for partition in partitions {
        led.entry(partition.leader).or_default().push(*partition);
    }
    led.into_values()
        .filter_map(|partitions| Some((Leader::of(controller, image, partitions[0])?, partitions)))
        .collect()
}

/// The first offset at or after a time, or -1. A partition is left out unless its leader answers in the image's epoch.
pub async fn offsets_at(
    controller: &Controller,
    image: &ClusterImage,
    partitions: &[&Partition],
    timestamp: i64,
) -> Offsets {
    let leaders = by_leader(controller, image, partitions).into_iter();
    let calls = leaders.map(|(leader, led)| leader.list_offsets(led, timestamp, false));
    join_all(calls).await.into_iter().flatten().collect()
}

/// Like `offsets_at`, for the offsets below which no transaction is open.
pub async fn last_stable_offsets(
    controller: &Controller,
    image: &ClusterImage,
    partitions: &[&Partition],
) -> Offsets {
    let leaders = by_leader(controller, image, partitions).into_iter();
    let calls = leaders.map(|(leader, led)| leader.list_offsets(led, HIGH_WATERMARK, true));
    join_all(calls).await.into_iter().flatten().collect()
}

/// Repeats an attempt that ends in 503, for as long as a failover takes.
pub async fn retried<T, F>(attempt: impl Fn() -> F) -> Result<T, ApiError>
where
    F: Future<Output = Result<T, ApiError>>,
{
    let deadline = Instant::now() + WAIT;
    loop {
        match attempt().await {
            Err(error) if is_unavailable(&error) && Instant::now() < deadline => {}
            outcome => return outcome,
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// The error of a call that may have changed something.
pub fn after_sending(error: ApiError) -> ApiError {
    if !is_unavailable(&error) {
        return error;
    }
    Status::deadline_exceeded(format!("the outcome is unknown: {}", error.0.detail)).into()
}

pub fn conflict(detail: impl Into<String>) -> ApiError {
    Status::failed_precondition(detail).into()
}

fn is_unavailable(error: &ApiError) -> bool {
    error.0.status == StatusCode::SERVICE_UNAVAILABLE.as_u16()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_without_an_answer_does_not_invite_a_repeat() {
        assert_eq!(after_sending(ApiError::unavailable("down")).0.status, 504);
        assert_eq!(after_sending(conflict("members")).0.status, 409);
    }
}
