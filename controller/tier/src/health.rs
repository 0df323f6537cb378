//! The tier's part of the cluster's health.
//!
//! Invariant: it sends no request to the bucket. The brokers and the leading controller report what they found last.

use std::time::Duration;

use chronik_controller_core::health::{HealthFindings, problem};
use chronik_proto::v1;
use chronik_proto::v1::tier_admin_server::TierAdmin;
use chronik_rest_types::{HealthProblem, ProblemKind};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::topic_name::CONSUMER_OFFSETS;
use tonic::Request;

use crate::controller::TierController;
use crate::service::TierRpc;
use crate::status;

/// A broker or controller that takes longer is a problem of its own.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Findings {
    /// Partitions whose uploads or reads fail. The first one comes with its cause.
    failing: Vec<String>,
    backup_failure: Option<String>,
    /// Why groups still wait for their offsets after a recovery.
    offsets_failure: Option<String>,
    /// Topics in the bucket that nothing accounts for.
    unaccounted: Vec<String>,
}

pub async fn findings(controller: &TierController) -> HealthFindings {
    let (image, found) = (controller.image(), collect(controller).await);
    let what = "partitions whose uploads or reads from the bucket fail";
    let failing = problem(ProblemKind::TierFailing, what, &found.failing);
    let what = "failing backups to the bucket";
    let backups = problem(
        ProblemKind::BackupsFailing,
        what,
        found.backup_failure.as_slice(),
    );
    let what = "topics with objects that nothing accounts for, kept until `chronik tier purge`";
    let kept = problem(ProblemKind::ObjectsKept, what, &found.unaccounted);
    HealthFindings {
        recovery_problems: Vec::from_iter(offsets_restoring(&image, found.offsets_failure)),
        problems: failing.into_iter().chain(backups).collect(),
        warnings: Vec::new(),
        cleanup_warnings: Vec::from_iter(kept),
    }
}

fn offsets_restoring(image: &ClusterImage, cause: Option<String>) -> Option<HealthProblem> {
    let indexes = image.facts.restoring_offsets.keys();
    let names = Vec::from_iter(indexes.map(|index| format!("{CONSUMER_OFFSETS}-{index}")));
    let what = "partitions whose groups wait for their offsets from the bucket";
    let mut found = problem(ProblemKind::OffsetsRestoring, what, &names)?;
    found.detail.extend(cause.map(|cause| format!("; {cause}")));
    Some(found)
}

async fn collect(controller: &TierController) -> Findings {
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
