//! Whether a broker or controller may stop now: the gate of a rolling restart.
//!
//! Invariant: another member counts only if it responds now and is in sync. What cannot be checked means no.

use std::collections::{HashMap, HashSet};

use axum::Json;
use axum::extract::State;
use chronik_controller_core::health::problem_if_any;
use chronik_proto::v1;
use chronik_rest::error::{ApiError, ApiPath};
use chronik_rest_types::{HealthProblem, MayStop, ProblemKind};
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::id::BrokerId;

use super::controllers;
use crate::api::AdminApiState;
use crate::broker_reports::BrokerReports;
use crate::catch_up;

/// Whether a broker may stop now: each of its partitions keeps a majority and `min.insync.replicas` in sync.
///
/// The status is 200 also if it may not.
#[utoipa::path(get, path = "/v1/brokers/{broker_id}/may-stop", tag = "cluster",
    params(("broker_id" = i32, Path, description = "Broker id")),
    responses((status = 200, body = MayStop)))]
pub async fn may_broker_stop(
    State(api): State<AdminApiState>,
    ApiPath(broker_id): ApiPath<i32>,
) -> Result<Json<MayStop>, ApiError> {
    let id = BrokerId(broker_id);
    let (quorum, broker_reports) = tokio::join!(
        controllers::fetch_quorum(&api),
        BrokerReports::fetch(&api.controller)
    );
    let own_id = api.controller.config().controller_id;
    let quorum = quorum.filter(|quorum| quorum.behind.is_empty());
    if quorum.is_none_or(|quorum| controllers::lagging_voters(&quorum).contains(&own_id)) {
        return Ok(Json(unknown_result()));
    }
    if !broker_reports.image.brokers.contains_key(&id) {
        return Err(ApiError::not_found(format!(
            "broker {id} is not registered"
        )));
    }
    let mut result = check_broker_stop(&broker_reports, id);
    if !result.may_stop {
        result.catch_up = catch_up::fetch_overview(&api.controller).await.needed;
    }
    Ok(Json(result))
}

/// Whether a controller may stop now: a majority of the voters stays up and in sync.
///
/// The status is 200 also if it may not.
#[utoipa::path(get, path = "/v1/controllers/{controller_id}/may-stop", tag = "cluster",
    params(("controller_id" = u64, Path, description = "Controller id")),
    responses((status = 200, body = MayStop)))]
pub async fn may_controller_stop(
    State(api): State<AdminApiState>,
    ApiPath(id): ApiPath<u64>,
) -> Result<Json<MayStop>, ApiError> {
    let (quorum, unresponsive) = tokio::join!(
        controllers::fetch_quorum(&api),
        controllers::find_unresponsive(&api.controller)
    );
    let Some(quorum) = quorum.filter(|quorum| !quorum.members.is_empty()) else {
        return Ok(Json(unknown_result()));
    };
    if !quorum
        .members
        .iter()
        .any(|member| member.controller_id == id)
    {
        return Err(ApiError::not_found(format!(
            "controller {id} is not a member"
        )));
    }
    let voters = quorum.members.iter().filter(|member| member.is_voter);
    let voters = Vec::from_iter(voters.map(|member| member.controller_id));
    let missing = [unresponsive, controllers::lagging_voters(&quorum)].concat();
    Ok(Json(check_controller_stop(&voters, &missing, id)))
}

fn may_stop_result(problem: Option<HealthProblem>, warning: Option<HealthProblem>) -> MayStop {
    MayStop {
        may_stop: problem.is_none(),
        problems: Vec::from_iter(problem),
        warnings: Vec::from_iter(warning),
        catch_up: None,
    }
}

fn no_leader_problem(detail: &str) -> HealthProblem {
    HealthProblem {
        kind: ProblemKind::NoControllerLeader.into(),
        count: 1,
        detail: detail.to_owned(),
    }
}

fn unknown_result() -> MayStop {
    may_stop_result(
        Some(no_leader_problem(
            "no leading controller confirms which members are in sync",
        )),
        None,
    )
}

fn check_controller_stop(voters: &[u64], missing: &[u64], id: u64) -> MayStop {
    let others = voters.iter().filter(|voter| **voter != id);
    let (down, up): (Vec<u64>, Vec<u64>) = others.partition(|voter| missing.contains(voter));
    if up.len() > voters.len() / 2 {
        return may_stop_result(None, None);
    }
    let names = Vec::from_iter(down.iter().map(|id| format!("controller {id}")));
    let what = "the controllers would lose their majority, because others are down or not in sync";
    let always = "with fewer than three voters, the metadata cannot change while one is down";
    may_stop_result(
        problem_if_any(ProblemKind::ControllersDown, what, &names),
        down.is_empty().then(|| no_leader_problem(always)),
    )
}

fn check_broker_stop(broker_reports: &BrokerReports, id: BrokerId) -> MayStop {
    let replicas = ReplicaHealth::new(broker_reports);
    let (mut now, mut always) = (Vec::new(), Vec::new());
    for topic in broker_reports.image.topics.values() {
        for partition in topic
            .partitions
            .iter()
            .filter(|one| one.replica_on_broker(id).is_some())
        {
            let (healthy, unhealthy): (Vec<_>, Vec<_>) = partition
                .brokers()
                .filter(|other| *other != id)
                .partition(|other| replicas.is_healthy(partition, *other));
            if !replicas.can_take_writes(topic, partition, &healthy) {
                let names = if unhealthy.is_empty() {
                    &mut always
                } else {
                    &mut now
                };
                names.push((
                    topic.is_internal(),
                    format!("{}-{}", topic.name, partition.partition),
                ));
            }
        }
    }
    let [now, always] = [now, always].map(super::sort_internal_last);
    let what_now =
        "partitions that would refuse writes, because other replicas are down or not in sync";
    let what_always = "partitions that need all their replicas, and refuse writes during any stop";
    may_stop_result(
        problem_if_any(ProblemKind::PartitionsUnderReplicated, what_now, &now),
        problem_if_any(ProblemKind::PartitionsTooFewReplicas, what_always, &always),
    )
}

/// The brokers' reports, by replica.
struct ReplicaHealth<'a> {
    broker_reports: &'a BrokerReports,
    /// By the leader's broker and the Raft group.
    voters: HashMap<(BrokerId, u64), &'a [v1::VoterReach]>,
    faulty: HashSet<(BrokerId, u64)>,
}

impl<'a> ReplicaHealth<'a> {
    fn new(broker_reports: &'a BrokerReports) -> Self {
        let (mut voters, mut faulty) = (HashMap::new(), HashSet::new());
        for (id, report) in &broker_reports.reports {
            voters.extend(
                report
                    .led
                    .iter()
                    .map(|led| ((*id, led.raft_group_id), led.voters.as_slice())),
            );
            let groups = [&report.not_running, &report.damaged, &report.incomplete];
            faulty.extend(groups.into_iter().flatten().map(|group| (*id, *group)));
        }
        Self {
            broker_reports,
            voters,
            faulty,
        }
    }

    /// `None` if the leader gave no report.
    fn reported_voter_sets(&self, partition: &Partition) -> Option<&[v1::VoterReach]> {
        self.voters
            .get(&(partition.leader?, partition.raft_group_id.0))
            .copied()
    }

    fn is_healthy(&self, partition: &Partition, id: BrokerId) -> bool {
        let is_reached =
            |sets: &[v1::VoterReach]| sets.iter().any(|set| set.reached.contains(&id.0));
        partition.isr.contains(&id)
            && self.broker_reports.is_broker_healthy(id)
            && !self.faulty.contains(&(id, partition.raft_group_id.0))
            && self.reported_voter_sets(partition).is_none_or(is_reached)
    }

    /// Whether these brokers alone can commit with acks=all.
    fn can_take_writes(&self, topic: &Topic, partition: &Partition, brokers: &[BrokerId]) -> bool {
        let has_majority = |set: &v1::VoterReach| {
            brokers
                .iter()
                .filter(|id| set.reached.contains(&id.0))
                .count()
                > set.voter_count as usize / 2
        };
        let commits = match self.reported_voter_sets(partition) {
            Some(sets) => sets.iter().all(has_majority),
            None => brokers.len() > partition.replicas.len() / 2,
        };
        let configs = self
            .broker_reports
            .image
            .configs_with_defaults(topic, partition.leader);
        commits && brokers.len() >= partition.min_insync_replicas(&configs)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_controller_fixtures::{broker_ids, broker_mut, configs, image, topic_mut};
    use chronik_types::cluster_image::ClusterImage;

    use super::*;
    use crate::broker_reports::BrokerHealthReport;

    /// Whether a member may stop, and the number of warnings.
    type Summary = (bool, usize);
    const YES: Summary = (true, 0);
    const NO: Summary = (false, 0);
    const WARNED: Summary = (true, 1);

    fn summary(response: &MayStop) -> Summary {
        (response.may_stop, response.warnings.len())
    }

    /// For each of three brokers, given the response of the first, if it was asked.
    fn check(
        image: ClusterImage,
        first: Option<Result<BrokerHealthReport, String>>,
        expected: [Summary; 3],
    ) {
        let responses = Vec::from_iter(first.map(|first| (BrokerId(1), first)));
        let broker_reports = BrokerReports::new(Arc::new(image), responses);
        assert_eq!(
            [1, 2, 3].map(|id| summary(&check_broker_stop(&broker_reports, BrokerId(id)))),
            expected
        );
    }

    fn changed(change: impl FnOnce(&mut ClusterImage)) -> ClusterImage {
        let mut image = image(3, &[&[1, 2, 3]]);
        change(&mut image);
        image
    }

    #[test]
    fn while_a_replica_is_missing_only_its_broker_may_stop() {
        check(changed(|_| {}), None, [YES; 3]);
        let lagging = changed(|image| topic_mut(image).partitions[0].isr = broker_ids(&[1, 2]));
        check(lagging, None, [NO, NO, YES]);
        let fenced = changed(|image| broker_mut(image, 2).fenced = true);
        check(fenced, None, [NO, YES, NO]);
    }

    #[test]
    fn faults_count_before_the_image_shows_them() {
        check(
            changed(|_| {}),
            Some(Err("refused".to_owned())),
            [YES, NO, NO],
        );
        let damaged = BrokerHealthReport {
            damaged: vec![0],
            ..BrokerHealthReport::default()
        };
        check(changed(|_| {}), Some(Ok(damaged)), [YES, NO, NO]);
        let voters = vec![v1::VoterReach {
            voter_count: 3,
            reached: vec![1, 2],
        }];
        let cut = BrokerHealthReport {
            led: vec![v1::LedPartition {
                raft_group_id: 0,
                voters,
            }],
            ..BrokerHealthReport::default()
        };
        check(changed(|_| {}), Some(Ok(cut)), [NO, NO, YES]);
    }

    #[test]
    fn what_no_wait_can_change_is_a_warning() {
        check(image(3, &[&[1]]), None, [WARNED, YES, YES]);
        check(image(3, &[&[1, 2]]), None, [WARNED, WARNED, YES]);
        let strict = configs(&[("min.insync.replicas", "3")]);
        check(
            changed(|image| topic_mut(image).configs = strict),
            None,
            [WARNED; 3],
        );
    }

    #[test]
    fn a_controller_may_stop_if_a_majority_remains() {
        let first =
            |voters: &[u64], missing: &[u64]| summary(&check_controller_stop(voters, missing, 1));
        assert_eq!(first(&[1, 2, 3], &[]), YES);
        assert_eq!(first(&[1, 2, 3], &[1]), YES);
        assert_eq!(first(&[1, 2, 3], &[2]), NO);
        assert_eq!(first(&[1, 2, 3, 4, 5], &[2]), YES);
        assert_eq!(first(&[1, 2, 3, 4, 5], &[2, 3]), NO);
        assert_eq!(first(&[2, 3, 4], &[2]), YES);
        assert_eq!(first(&[1], &[]), WARNED);
    }
}
