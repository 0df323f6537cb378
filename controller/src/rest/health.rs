//! `GET /v1/cluster/health`: whether the cluster works as it should, for scripts and alerts.
//!
//! Invariant: every reported problem needs an operator's attention. What an operator requested, such as a move or a
//! decommissioned broker, is not a problem.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use chronik_types::cluster_image::{Broker, ClusterImage, Drain};
use futures::future::join_all;

use super::dto::{self, PartitionState, ProblemKind};
use super::{Api, partition_state};
use crate::controller::{Controller, Role};
use crate::peers::Peers;
use crate::raft;

/// Most names that one problem shows; the API's lists have all.
const NAMES_SHOWN: usize = 5;
/// Longest wait for the answer of another controller.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the cluster works as it should.
///
/// Healthy means that every partition has a leader and all its replicas in sync, every registered broker and
/// every controller is up, and there is a gateway. The status is 200 also if the cluster is not healthy.
#[utoipa::path(get, path = "/v1/cluster/health", tag = "cluster",
    responses((status = 200, body = dto::ClusterHealth)))]
pub async fn describe_health(State(api): State<Api>) -> Json<dto::ClusterHealth> {
    let image = api.controller.image();
    let mut problems = controller_problems(&api.controller).await;
    problems.extend(member_problems(&image));
    problems.extend(partition_problems(&image));
    Json(dto::ClusterHealth {
        healthy: problems.is_empty(),
        problems,
    })
}

async fn controller_problems(controller: &Controller) -> Vec<dto::HealthProblem> {
    let own_id = controller.config().controller_id;
    let group = controller.config().group();
    // Raft was started with the same addresses.
    let peers = Peers::new(&group, own_id, controller.peers().cluster())
        .expect("the addresses are checked at the start");
    let silent = join_all(group.iter().map(async |other| {
        let channel = peers.channel(other.id)?;
        let answer = raft::describe(channel, own_id, other.id);
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
        let takes_part = matches!(answer, Ok(Ok(answer)) if answer.takes_part);
        (!takes_part).then(|| other.id.to_string())
    }));
    let silent: Vec<String> = silent.await.into_iter().flatten().collect();
    let mut problems = Vec::new();
    // A leader that has lost its majority may not have noticed it yet.
    let has_majority = group.len() - silent.len() > group.len() / 2;
    if !has_majority || *controller.role().borrow() == Role::Waiting {
        problems.push(dto::HealthProblem {
            kind: ProblemKind::NoControllerLeader,
            count: 1,
            detail: "the controllers have no leader: nothing can be changed, and the rest here may be out of date"
                .to_owned(),
        });
    }
    let what = "controllers that do not answer or do not take part yet";
    problems.extend(problem(ProblemKind::ControllersDown, what, &silent));
    problems
}

/// Brokers and gateways.
fn member_problems(image: &ClusterImage) -> Vec<dto::HealthProblem> {
    let mut problems = Vec::new();
    if image.brokers.is_empty() {
        problems.push(dto::HealthProblem {
            kind: ProblemKind::NoBrokers,
            count: 1,
            detail: "no broker is registered: no records can be stored".to_owned(),
        });
    }
    let is_used = |broker: &&Broker| {
        let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        broker.drain != Drain::Replicas
            || partitions.any(|partition| partition.replica_on(broker.broker_id).is_some())
    };
    let fenced = image.brokers.values().filter(|broker| broker.fenced);
    let fenced: Vec<String> = fenced
        .filter(is_used)
        .map(|broker| broker.broker_id.to_string())
        .collect();
    let what = "registered brokers that send no heartbeats";
    problems.extend(problem(ProblemKind::BrokersDown, what, &fenced));
    if image.gateways.is_empty() {
        problems.push(dto::HealthProblem {
            kind: ProblemKind::NoGateways,
            count: 1,
            detail: "no gateway is registered: Kafka clients have nothing to connect to".to_owned(),
        });
    }
    problems
}

fn partition_problems(image: &ClusterImage) -> Vec<dto::HealthProblem> {
    let states = [
        (
            ProblemKind::PartitionsOffline,
            PartitionState::Offline,
            "partitions without a leader that can take writes",
        ),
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
        let topics = image.topics.values();
        let partitions = topics.flat_map(|t| t.partitions.iter().map(move |p| (t, p)));
        let found = partitions.filter(|(t, p)| partition_state::is_in(image, t, p, state));
        let mut names: Vec<String> = found
            .map(|(topic, partition)| format!("{}-{}", topic.name, partition.partition))
            .collect();
        names.sort_unstable();
        problem(kind, what, &names)
    };
    states.into_iter().filter_map(in_state).collect()
}

/// `None` if nothing has the problem.
fn problem(kind: ProblemKind, what: &str, names: &[String]) -> Option<dto::HealthProblem> {
    let shown = &names[..names.len().min(NAMES_SHOWN)];
    let more = match names.len() - shown.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!names.is_empty()).then(|| dto::HealthProblem {
        kind,
        count: names.len(),
        detail: format!("{what}: {} ({}{more})", names.len(), shown.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use chronik_types::id::BrokerId;

    use super::*;
    use crate::testing::{broker, broker_mut, gateway, image};

    /// Three brokers, one gateway, and a partition on each broker.
    fn healthy() -> ClusterImage {
        let mut image = image(3, &[&[1], &[2], &[3]]);
        image.gateways.insert("g".to_owned(), gateway("g", 0));
        image
    }

    fn check(change: impl FnOnce(&mut ClusterImage), expected: &[(ProblemKind, usize)]) {
        let mut image = healthy();
        change(&mut image);
        let found = [member_problems(&image), partition_problems(&image)].concat();
        let kinds: Vec<_> = found.iter().map(|one| (one.kind, one.count)).collect();
        assert_eq!(kinds, expected, "{found:#?}");
    }

    #[test]
    fn states_that_need_an_operator_are_problems() {
        use ProblemKind::{BrokersDown, NoBrokers, NoGateways, PartitionsOffline};
        check(|_| {}, &[]);
        check(|image| image.gateways.clear(), &[(NoGateways, 1)]);
        check(
            |image| {
                image.brokers.clear();
                image.topics.clear();
            },
            &[(NoBrokers, 1)],
        );
        let fence = |image: &mut ClusterImage| broker_mut(image, 2).fenced = true;
        check(fence, &[(BrokersDown, 1), (PartitionsOffline, 1)]);
    }

    #[test]
    fn a_decommissioned_broker_that_is_stopped_is_no_problem() {
        let decommissioned = |image: &mut ClusterImage| {
            let broker = Broker {
                fenced: true,
                drain: Drain::Replicas,
                ..broker(4)
            };
            image.brokers.insert(BrokerId(4), broker);
        };
        check(decommissioned, &[]);
    }

    #[test]
    fn a_problem_lists_examples_and_counts_all() {
        let names: Vec<String> = (0..7).map(|id| id.to_string()).collect();
        let shown = problem(ProblemKind::BrokersDown, "brokers down", &names).unwrap();
        assert_eq!(shown.count, 7);
        assert_eq!(shown.detail, "brokers down: 7 (0, 1, 2, 3, 4 and 2 more)");
    }
}
