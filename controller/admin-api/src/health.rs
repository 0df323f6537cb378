//! `GET /v1/cluster/health`: whether the cluster works as it should, for scripts and alerts.
//!
//! Invariant: every reported problem needs an operator's attention. What an operator requested, such as a move or a
//! decommissioned broker, is not a problem. A risk that does not keep the cluster from working is a warning.

mod broker_ports;
pub(super) mod brokers;
pub(super) mod controllers;
mod gateways;
pub(super) mod may_stop;
pub(super) mod memory;
mod oauth_keys;
mod offline;
pub(super) mod offline_gauge;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::health::{HealthFindings, problem_if_any};
use chronik_rest_types::{self as dto, PartitionState, ProblemKind};
use chronik_types::cluster_image::{Broker, ClusterImage, DrainMode, Partition, Topic};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::topic_config::{MIN_INSYNC_REPLICAS, effective_number};
use futures::future::join_all;

use crate::api::AdminApiState;
use crate::broker_reports::{BrokerReports, HEALTH_RESPONSE_TIMEOUT};
use crate::catch_up;

/// Whether the cluster works as it should.
///
/// Healthy means that every partition takes writes and has all its replicas in sync, every registered broker and every
/// controller is up and reports no problem, there are gateways, which reach the brokers, and no mirror fails. The
/// status is 200 also if the cluster is not healthy.
#[utoipa::path(get, path = "/v1/cluster/health", tag = "cluster",
    responses((status = 200, body = dto::ClusterHealth)))]
pub async fn describe_health(State(api): State<AdminApiState>) -> Json<dto::ClusterHealth> {
    let (
        (mut problems, lone_founders),
        broker_reports,
        unaccounted,
        of_features,
        blocked,
        memory,
        gateway_reports,
        keys,
        behind,
    ) = tokio::join!(
        controllers::controller_findings(&api),
        BrokerReports::fetch(&api.controller),
        crate::recovery::recovery_problems(&api.controller),
        join_all(api.features.iter().map(|feature| feature.health())),
        crate::balancer::balancer_warnings(&api),
        memory::fetch_gateway_findings(&api.controller),
        gateways::fetch_address_reports(&api.controller),
        oauth_keys::fetch_member_security_reports(&api.controller),
        catch_up::fetch_overview(&api.controller)
    );
    let (keys, keys_unknown) = keys;
    let of_features = HealthFindings::from_iter(of_features);
    let memory = memory::with_broker_findings(memory, &broker_reports);
    problems.extend(member_problems(&broker_reports.image));
    problems.extend(brokers::broker_problems(&broker_reports));
    let (needed_copies, other_copies) =
        catch_up::copy_disk_space_findings(behind.without_room, &broker_reports.image);
    problems.extend(needed_copies);
    problems.extend(broker_ports::unbound_ports_problem(&gateway_reports));
    problems.extend(gateways::unreachable_brokers_problem(
        &gateway_reports,
        &broker_reports,
    ));
    problems.extend(memory::stalled_pools_problem(&memory));
    problems.extend(oauth_keys::missing_keys_problem(&keys));
    problems.extend(partition_problems(&broker_reports));
    problems.extend(unaccounted);
    problems.extend(of_features.recovery_problems);
    problems.extend(of_features.problems);
    let mut warnings = Vec::from_iter(too_few_replicas_warning(&broker_reports.image));
    warnings.extend(two_replicas_warning(&broker_reports.image));
    warnings.extend(unfinalized_upgrade_warning(&broker_reports.image));
    warnings.extend(broker_reports.image.deletion_pause_revision().map(|_| dto::HealthProblem {
        kind: ProblemKind::DeletionsPaused.into(),
        count: 1,
        detail: "retention and compaction are paused since the restore (see `chronik topic recover --all`)".to_owned(),
    }));
    warnings.extend(lone_founders);
    warnings.extend(of_features.warnings);
    warnings.extend(brokers::set_aside_files_problem(&broker_reports));
    warnings.extend(brokers::retention_holds_near_limit(&broker_reports));
    warnings.extend(blocked);
    warnings.extend(other_copies);
    warnings.extend(memory::over_budget_warning(&memory));
    warnings.extend(oauth_keys::outdated_keys_warning(&keys));
    warnings.extend(keys_unknown);
    warnings.extend(of_features.cleanup_warnings);
    Json(dto::ClusterHealth {
        healthy: problems.is_empty(),
        problems,
        warnings,
        catch_up: behind.needed,
    })
}

/// The problems that follow from the image and the brokers' reports alone. `describe_health` has these among its own.
pub fn problems_in_reports(broker_reports: &BrokerReports) -> Vec<dto::HealthProblem> {
    let mut problems = member_problems(&broker_reports.image);
    problems.extend(brokers::broker_problems(broker_reports));
    problems.extend(partition_problems(broker_reports));
    problems
}

/// The problems of brokers and gateways.
fn member_problems(image: &ClusterImage) -> Vec<dto::HealthProblem> {
    let mut problems = Vec::new();
    if image.brokers.is_empty() {
        problems.push(dto::HealthProblem {
            kind: ProblemKind::NoBrokers.into(),
            count: 1,
            detail: "no broker is registered: no records can be stored".to_owned(),
        });
    }
    let is_used = |broker: &&Broker| {
        let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        broker.drain != DrainMode::Replicas
            || partitions.any(|partition| partition.replica_on_broker(broker.broker_id).is_some())
    };
    let fenced = image.brokers.values().filter(|broker| broker.fenced);
    let fenced: Vec<String> = fenced
        .filter(is_used)
        .map(|broker| format!("broker {}", broker.broker_id))
        .collect();
    let what = "registered brokers that send no heartbeats";
    problems.extend(problem_if_any(ProblemKind::BrokersDown, what, &fenced));
    if image.gateways.is_empty() {
        problems.push(dto::HealthProblem {
            kind: ProblemKind::NoGateways.into(),
            count: 1,
            detail: "no gateway is registered: Kafka clients have nothing to connect to".to_owned(),
        });
    }
    problems
}

fn partition_problems(broker_reports: &BrokerReports) -> Vec<dto::HealthProblem> {
    let states = [
        (
            ProblemKind::PartitionsUnderMinIsr,
            PartitionState::UnderMinIsr,
            "partitions with fewer replicas in sync than min.insync.replicas, where acks=all is refused",
        ),
        (
            ProblemKind::PartitionsUnderReplicated,
            PartitionState::UnderReplicated,
            "partitions with fewer replicas in sync than assigned",
        ),
    ];
    let in_state = |(kind, state, what)| {
        let names = partition_names(&broker_reports.image, |topic, partition| {
            broker_reports.is_partition_in_state(topic, partition, state)
        });
        problem_if_any(kind, what, &names)
    };
    let offline = offline::offline_partitions_problem(broker_reports);
    let others = states.into_iter().filter_map(in_state);
    offline.into_iter().chain(others).collect()
}

fn unfinalized_upgrade_warning(image: &ClusterImage) -> Option<dto::HealthProblem> {
    let (level, top) = (image.level(), ClusterLevel::TOP);
    (level < top && !image.cluster_id.is_empty()).then(|| dto::HealthProblem {
        kind: ProblemKind::UpgradeNotFinalized.into(),
        count: 1,
        detail: format!("cluster level {level} of {top} (see `chronik cluster upgrade status`)"),
    })
}

fn too_few_replicas_warning(image: &ClusterImage) -> Option<dto::HealthProblem> {
    let names = partition_names(image, |topic, partition| {
        let min = effective_number(
            &image.configs_with_defaults(topic, partition.leader),
            MIN_INSYNC_REPLICAS,
        );
        usize::try_from(min).is_ok_and(|min| partition.planned_brokers().len() < min)
    });
    let what = "partitions with fewer replicas than min.insync.replicas, where acks=all waits only for those";
    problem_if_any(ProblemKind::PartitionsTooFewReplicas, what, &names)
}

fn two_replicas_warning(image: &ClusterImage) -> Option<dto::HealthProblem> {
    let names = partition_names(image, |_, partition| partition.has_two_replicas());
    let what = "partitions with two replicas, which can be neither written nor read while either broker is down";
    problem_if_any(ProblemKind::PartitionsTwoReplicas, what, &names)
}

fn partition_names(
    image: &ClusterImage,
    is_selected: impl Fn(&Topic, &Partition) -> bool,
) -> Vec<String> {
    let mut names = Vec::new();
    for topic in image.topics.values() {
        let selected = topic
            .partitions
            .iter()
            .filter(|partition| is_selected(topic, partition));
        names.extend(selected.map(|partition| {
            (
                topic.is_internal(),
                format!("{}-{}", topic.name, partition.partition),
            )
        }));
    }
    sort_internal_last(names)
}

/// Sorts names, each with whether its topic is internal. A problem shows only the first few.
fn sort_internal_last(mut names: Vec<(bool, String)>) -> Vec<String> {
    names.sort_unstable();
    names.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod health_test;
