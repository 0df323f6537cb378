//! The tier's part of the cluster's health.
//!
//! Invariant: it sends no request to the bucket. The brokers and the leading controller report what they found last.

use std::time::Duration;

use chronik_proto::v1;
use chronik_proto::v1::tier_admin_server::TierAdmin;
use tonic::Request;

use super::status;
use crate::controller::Controller;
use crate::tier::service::TierRpc;

/// A broker or controller that takes longer is a problem of its own.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Findings {
    /// Partitions whose uploads or reads fail. The first one comes with its cause.
    pub failing: Vec<String>,
    pub backup_failure: Option<String>,
    /// Why groups still wait for their offsets after a recovery.
    pub offsets_failure: Option<String>,
    /// Topics in the bucket that nothing accounts for.
    pub unaccounted: Vec<String>,
}

pub async fn findings(controller: &Controller) -> Findings {
    if controller.bucket().is_none() {
        return Findings::default();
    }
    let leader = TierRpc(controller.clone());
    let asked = leader.describe_bucket_health(Request::new(v1::DescribeBucketHealthRequest {}));
    let ((topics, known), of_leader) = tokio::join!(
        status::of_all(controller, ANSWER_TIMEOUT),
        tokio::time::timeout(ANSWER_TIMEOUT, asked)
    );
    let of_leader = of_leader
        .ok()
        .and_then(Result::ok)
        .map(tonic::Response::into_inner)
        .unwrap_or_default();
    let mut failing = Vec::new();
    for topic in &topics {
        for partition in &topic.partitions {
            if let Some(state) = known
                .get(&partition.raft_group_id)
                .filter(|state| !state.failure.is_empty())
            {
                let name = format!("{}-{}", topic.name, partition.partition);
                failing.push(if failing.is_empty() {
                    format!("{name}: {}", state.failure)
                } else {
                    name
                });
            }
        }
    }
    failing.extend(of_leader.mount_failures);
    Findings {
        failing,
        backup_failure: of_leader.backup_failure.or(of_leader.heartbeat_failure),
        offsets_failure: of_leader.offsets_failure,
        unaccounted: [of_leader.unaccounted, of_leader.strays].concat(),
    }
}
