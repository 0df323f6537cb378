//! Asks the leading controller how far replicas are behind.
//!
//! Invariant: progress never fails a request. It is left out if the leader is unreachable, so it never decides alone
//! whether the cluster is healthy.

use std::collections::HashMap;

use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::health::problem_if_any;
use chronik_controller_core::placement::catch_up::{CatchUpOverview, CopyWithoutRoom};
use chronik_controller_core::sampler::{SampleQuery, query_sample};
use chronik_rest_types::{CatchUp, HealthProblem, ProblemKind};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::RaftGroupId;

use crate::broker_reports::HEALTH_RESPONSE_TIMEOUT;

/// The replicas that are behind or being repaired, for the partitions of one response.
#[derive(Default)]
pub struct PartitionCatchUps(HashMap<RaftGroupId, Vec<CatchUp>>);

impl PartitionCatchUps {
    pub async fn fetch(controller: &ControllerHandle, groups: Vec<RaftGroupId>) -> Self {
        if groups.is_empty() {
            return Self::default();
        }
        let json = query_leader(controller, SampleQuery::CatchUps(groups)).await;
        let found: Option<Vec<_>> = json.and_then(|json| serde_json::from_str(&json).ok());
        Self(found.into_iter().flatten().collect())
    }

    pub fn partition_catch_ups(&self, group: RaftGroupId) -> &[CatchUp] {
        self.0.get(&group).map_or(&[], Vec::as_slice)
    }

    pub fn replica_catch_up(&self, group: RaftGroupId, broker_id: i32) -> Option<CatchUp> {
        let mut replicas = self.partition_catch_ups(group).iter();
        replicas.find(|one| one.broker_id == broker_id).cloned()
    }
}

pub async fn fetch_overview(controller: &ControllerHandle) -> CatchUpOverview {
    let json = query_leader(controller, SampleQuery::CatchUpOverview).await;
    let overview = json.and_then(|json| serde_json::from_str(&json).ok());
    overview.unwrap_or_default()
}

/// The problem and the warning. A copy that health needs always comes with another problem, an under-replicated
/// partition or a damaged log, which does not depend on the leading controller's response.
pub fn copy_disk_space_findings(
    copies: Vec<CopyWithoutRoom>,
    image: &ClusterImage,
) -> (Option<HealthProblem>, Option<HealthProblem>) {
    let (needed, others): (Vec<_>, Vec<_>) = copies.into_iter().partition(|copy| copy.is_needed);
    (
        describe_copies(&needed, image),
        describe_copies(&others, image),
    )
}

fn describe_copies(copies: &[CopyWithoutRoom], image: &ClusterImage) -> Option<HealthProblem> {
    let mut by_group: HashMap<RaftGroupId, Vec<&CopyWithoutRoom>> = HashMap::new();
    for copy in copies {
        by_group.entry(copy.group).or_default().push(copy);
    }
    let mut names = Vec::new();
    for topic in image.topics.values().take_while(|_| !copies.is_empty()) {
        for partition in &topic.partitions {
            let of_partition = by_group.get(&partition.raft_group_id).into_iter().flatten();
            names.extend(of_partition.map(|copy| {
                let (name, index, broker) = (&topic.name, partition.partition, copy.broker);
                let mebibytes = copy.lacking_bytes.div_ceil(1 << 20);
                format!("{name}-{index} on broker {broker} (lacks {mebibytes} MiB of room)")
            }));
        }
    }
    names.sort_unstable();
    let what =
        "copies of logs that wait for room (grow the disk, lower a retention, or move replicas)";
    problem_if_any(ProblemKind::CopiesWithoutRoom, what, &names)
}

async fn query_leader(controller: &ControllerHandle, query: SampleQuery) -> Option<String> {
    let response = tokio::time::timeout(HEALTH_RESPONSE_TIMEOUT, query_sample(controller, query));
    response.await.ok()?.ok()
}
