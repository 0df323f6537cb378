//! Whether a broker or controller may stop now: the gate of a rolling restart.
//!
//! Invariant: another member counts only if it answers now and is in sync. What cannot be checked means no.

use std::collections::{HashMap, HashSet};

use axum::Json;
use axum::extract::State;
use chronik_controller_core::health::problem;
use chronik_proto::v1;
use chronik_rest::error::{ApiError, PathOf};
use chronik_rest_types::{HealthProblem, MayStop, ProblemKind};
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::id::BrokerId;

use super::controllers;
use crate::api::Api;
use crate::catch_up;
use crate::survey::BrokerReports;

/// Whether a broker may stop now: each of its partitions keeps a majority and `min.insync.replicas` in sync.
///
/// The status is 200 also if it may not.
#[utoipa::path(get, path = "/v1/brokers/{broker_id}/may-stop", tag = "cluster",
    params(("broker_id" = i32, Path, description = "Broker id")),
    responses((status = 200, body = MayStop)))]
pub async fn may_broker_stop(
    State(api): State<Api>,
    PathOf(broker_id): PathOf<i32>,
) -> Result<Json<MayStop>, ApiError> {
    let id = BrokerId(broker_id);
    let (quorum, survey) = tokio::join!(
        controllers::quorum(&api),
        BrokerReports::take(&api.controller)
    );
    let own_id = api.controller.config().controller_id;
    let quorum = quorum.filter(|quorum| quorum.behind.is_empty());
    if quorum.is_none_or(|quorum| controllers::lagging(&quorum).contains(&own_id)) {
        return Ok(Json(unknown()));
    }
    if !survey.image.brokers.contains_key(&id) {
        return Err(ApiError::not_found(format!(
            "broker {id} is not registered"
        )));
    }
    let mut verdict = without_broker(&survey, id);
    if !verdict.may_stop {
        verdict.catch_up = catch_up::overview(&api.controller).await.needed;
    }
    Ok(Json(verdict))
}

/// Whether a controller may stop now: a majority of the voters stays up and in sync.
///
/// The status is 200 also if it may not.
#[utoipa::path(get, path = "/v1/controllers/{controller_id}/may-stop", tag = "cluster",
    params(("controller_id" = u64, Path, description = "Controller id")),
    responses((status = 200, body = MayStop)))]
pub async fn may_controller_stop(
    State(api): State<Api>,
    PathOf(id): PathOf<u64>,
) -> Result<Json<MayStop>, ApiError> {
    let (quorum, silent) = tokio::join!(
        controllers::quorum(&api),
        controllers::silent(&api.controller)
    );
    let Some(quorum) = quorum.filter(|quorum| !quorum.members.is_empty()) else {
        return Ok(Json(unknown()));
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
    let missing = [silent, controllers::lagging(&quorum)].concat();
    Ok(Json(without_controller(&voters, &missing, id)))
}

fn verdict(problem: Option<HealthProblem>, warning: Option<HealthProblem>) -> MayStop {
    MayStop {
        may_stop: problem.is_none(),
        problems: Vec::from_iter(problem),
        warnings: Vec::from_iter(warning),
        catch_up: None,
    }
}

fn no_leader(detail: &str) -> HealthProblem {
    HealthProblem {
        kind: ProblemKind::NoControllerLeader.into(),
        count: 1,
        detail: detail.to_owned(),
    }
}

fn unknown() -> MayStop {
    verdict(
        Some(no_leader(
            "no leading controller confirms which members are in sync",
        )),
        None,
    )
}

fn without_controller(voters: &[u64], missing: &[u64], id: u64) -> MayStop {
    let others = voters.iter().filter(|voter| **voter != id);
    let (down, up): (Vec<u64>, Vec<u64>) = others.partition(|voter| missing.contains(voter));
    if up.len() > voters.len() / 2 {
        return verdict(None, None);
    }
    let names = Vec::from_iter(down.iter().map(|id| format!("controller {id}")));
    let what = "the controllers would lose their majority, because others are down or not in sync";
    let always = "with fewer than three voters, the metadata cannot change while one is down";
    verdict(
        problem(ProblemKind::ControllersDown, what, &names),
        down.is_empty().then(|| no_leader(always)),
    )
}

fn without_broker(survey: &BrokerReports, id: BrokerId) -> MayStop {
    let replicas = Replicas::new(survey);
    let (mut now, mut always) = (Vec::new(), Vec::new());
    for topic in survey.image.topics.values() {
        for partition in topic
            .partitions
            .iter()
            .filter(|one| one.replica_on(id).is_some())
        {
            let (sound, unsound): (Vec<_>, Vec<_>) = partition
                .brokers()
                .filter(|other| *other != id)
                .partition(|other| replicas.is_sound(partition, *other));
            if !replicas.take_writes(topic, partition, &sound) {
                let names = if unsound.is_empty() {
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
    let [now, always] = [now, always].map(super::internal_last);
    let what_now =
        "partitions that would refuse writes, because other replicas are down or not in sync";
    let what_always = "partitions that need all their replicas, and refuse writes during any stop";
    verdict(
        problem(ProblemKind::PartitionsUnderReplicated, what_now, &now),
        problem(ProblemKind::PartitionsTooFewReplicas, what_always, &always),
    )
}

/// A survey's reports, by replica.
struct Replicas<'a> {
    survey: &'a BrokerReports,
    /// By the leader's broker and the Raft group.
    voters: HashMap<(BrokerId, u64), &'a [v1::VoterReach]>,
    faulty: HashSet<(BrokerId, u64)>,
}

impl<'a> Replicas<'a> {
    fn new(survey: &'a BrokerReports) -> Self {
        let (mut voters, mut faulty) = (HashMap::new(), HashSet::new());
        for (id, report) in &survey.reports {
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
            survey,
            voters,
            faulty,
        }
    }

    /// `None` if the leader gave no report.
    fn voters_of(&self, partition: &Partition) -> Option<&[v1::VoterReach]> {
        self.voters
            .get(&(partition.leader?, partition.raft_group_id.0))
            .copied()
    }

    fn is_sound(&self, partition: &Partition, id: BrokerId) -> bool {
        let is_reached =
            |sets: &[v1::VoterReach]| sets.iter().any(|set| set.reached.contains(&id.0));
        partition.isr.contains(&id)
            && self.survey.is_sound(id)
            && !self.faulty.contains(&(id, partition.raft_group_id.0))
            && self.voters_of(partition).is_none_or(is_reached)
    }

    /// Whether these brokers alone can commit with acks=all.
    fn take_writes(&self, topic: &Topic, partition: &Partition, brokers: &[BrokerId]) -> bool {
        let has_majority = |set: &v1::VoterReach| {
            brokers
                .iter()
                .filter(|id| set.reached.contains(&id.0))
                .count()
                > set.voter_count as usize / 2
        };
        let commits = match self.voters_of(partition) {
            Some(sets) => sets.iter().all(has_majority),
            None => brokers.len() > partition.replicas.len() / 2,
        };
        let configs = self.survey.image.configs_of(topic, partition.leader);
        commits && brokers.len() >= partition.min_insync_replicas(&configs)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_controller_fixtures::{broker_ids, broker_mut, configs, image, topic_mut};
    use chronik_types::cluster_image::ClusterImage;

    use super::*;
    use crate::survey::Report;

    /// Whether a member may stop, and the number of warnings.
    type Summary = (bool, usize);
    const YES: Summary = (true, 0);
    const NO: Summary = (false, 0);
    const WARNED: Summary = (true, 1);

    fn summary(answer: &MayStop) -> Summary {
        (answer.may_stop, answer.warnings.len())
    }

    /// For each of three brokers, given the answer of the first.
    fn check(image: ClusterImage, first: Result<Option<Report>, String>, expected: [Summary; 3]) {
        let survey = BrokerReports::new(Arc::new(image), vec![(BrokerId(1), first)]);
        assert_eq!(
            [1, 2, 3].map(|id| summary(&without_broker(&survey, BrokerId(id)))),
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
        check(changed(|_| {}), Ok(None), [YES; 3]);
        let lagging = changed(|image| topic_mut(image).partitions[0].isr = broker_ids(&[1, 2]));
        check(lagging, Ok(None), [NO, NO, YES]);
        let fenced = changed(|image| broker_mut(image, 2).fenced = true);
        check(fenced, Ok(None), [NO, YES, NO]);
    }

    #[test]
    fn faults_count_before_the_image_shows_them() {
        check(changed(|_| {}), Err("refused".to_owned()), [YES, NO, NO]);
        let damaged = Report {
            damaged: vec![0],
            ..Report::default()
        };
        check(changed(|_| {}), Ok(Some(damaged)), [YES, NO, NO]);
        let voters = vec![v1::VoterReach {
            voter_count: 3,
            reached: vec![1, 2],
        }];
        let cut = Report {
            led: vec![v1::LedPartition {
                raft_group_id: 0,
                voters,
            }],
            ..Report::default()
        };
        check(changed(|_| {}), Ok(Some(cut)), [NO, NO, YES]);
    }

    #[test]
    fn what_no_wait_can_change_is_a_warning() {
        check(image(3, &[&[1]]), Ok(None), [WARNED, YES, YES]);
        check(image(3, &[&[1, 2]]), Ok(None), [WARNED, WARNED, YES]);
        let strict = configs(&[("min.insync.replicas", "3")]);
        check(
            changed(|image| topic_mut(image).configs = strict),
            Ok(None),
            [WARNED; 3],
        );
    }

    #[test]
    fn a_controller_may_stop_if_a_majority_remains() {
        let first =
            |voters: &[u64], missing: &[u64]| summary(&without_controller(voters, missing, 1));
        assert_eq!(first(&[1, 2, 3], &[]), YES);
        assert_eq!(first(&[1, 2, 3], &[1]), YES);
        assert_eq!(first(&[1, 2, 3], &[2]), NO);
        assert_eq!(first(&[1, 2, 3, 4, 5], &[2]), YES);
        assert_eq!(first(&[1, 2, 3, 4, 5], &[2, 3]), NO);
        assert_eq!(first(&[2, 3, 4], &[2]), YES);
        assert_eq!(first(&[1], &[]), WARNED);
    }
}
