//! AlterReassignments and ListReassignments: requests, cancels and lists moves of replicas.
//!
//! Invariant: a request that a drain or the balancer would undo at once is refused.

use std::collections::HashSet;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::apply::check_reassignment;
use chronik_controller_metadata::command::{
    Command, CommandOutcome, ReassignmentChange, ReassignmentRefusal,
};
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::{PARTITIONS_MAX, check_count};
use chronik_controller_metadata::placement_policy::effective_balancer_mode;
use chronik_proto::v1;
use chronik_rest_types::BalancerMode;
use chronik_types::cluster_image::{
    ClusterImage, DrainMode, Partition, Reassignment, ReassignmentCause, Topic,
};
use chronik_types::id::{BrokerId, PartitionIndex};
use tonic::Status;

use crate::controller::{ControllerHandle, now};

type E = v1::AdminError;

/// Most changes in one command.
const CHANGES_PER_COMMAND: usize = 5_000;

pub async fn alter_reassignments(
    controller: &ControllerHandle,
    request: v1::AlterReassignmentsRequest,
) -> Result<v1::PartitionResults, Status> {
    check_count("partitions", request.changes.len(), PARTITIONS_MAX)?;
    let image = controller.image();
    let mode = effective_balancer_mode(&image, controller.config().balancer.default_mode);
    let is_healing_on = mode != BalancerMode::Off;
    let mut seen = HashSet::new();
    let mut planned: Vec<Result<ReassignmentChange, AdminRefusal>> = Vec::new();
    for requested in &request.changes {
        let is_first = seen.insert((requested.topic.as_str(), requested.partition));
        planned.push(match is_first {
            true => validate_reassignment(&image, requested, &request, is_healing_on),
            false => Err(AdminRefusal::new(
                E::DuplicateInRequest,
                "the request names the partition twice",
            )),
        });
    }
    if !request.validate_only {
        propose_reassignments(controller, &mut planned).await?;
    }
    let partitions = request
        .changes
        .into_iter()
        .zip(planned)
        .map(|(requested, result)| {
            partition_result(requested.topic, requested.partition, result.err())
        })
        .collect();
    Ok(v1::PartitionResults { partitions })
}

pub async fn list_reassignments(
    controller: &ControllerHandle,
    request: v1::ListReassignmentsRequest,
) -> Result<v1::ListReassignmentsResponse, Status> {
    check_count("partitions", request.partitions.len(), PARTITIONS_MAX)?;
    let image = controller.image();
    let mut reassignments = Vec::new();
    if request.partitions.is_empty() {
        let all = image.topics.values();
        let mut topics: Vec<_> = all
            .filter(|topic| {
                topic
                    .partitions
                    .iter()
                    .any(|one| one.reassignment.is_some())
            })
            .collect();
        topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        for topic in topics {
            let states = topic.partitions.iter();
            reassignments.extend(states.filter_map(|p| reassignment_state(controller, topic, p)));
        }
    } else {
        for requested in &request.partitions {
            if let Some((topic, partition)) =
                find_partition(&image, &requested.topic, requested.partition)
            {
                reassignments.extend(reassignment_state(controller, topic, partition));
            }
        }
    }
    Ok(v1::ListReassignmentsResponse { reassignments })
}

pub fn find_partition<'a>(
    image: &'a ClusterImage,
    topic: &str,
    partition: i32,
) -> Option<(&'a Topic, &'a Partition)> {
    let topic = image.topic_by_name(topic)?;
    Some((topic, topic.partition(PartitionIndex(partition))?))
}

pub fn partition_result(
    topic: String,
    partition: i32,
    refused: Option<AdminRefusal>,
) -> v1::PartitionResult {
    let (error, error_message) = match refused {
        None => (E::None, String::new()),
        Some(refused) => (refused.error, refused.message),
    };
    v1::PartitionResult {
        topic,
        partition,
        error: error.into(),
        error_message,
    }
}

/// Refuses new replicas on a broker that is being emptied, whose drain would move them again.
pub(super) fn check_none_decommissioned(
    image: &ClusterImage,
    mut brokers: impl Iterator<Item = BrokerId>,
) -> Result<(), AdminRefusal> {
    let Some(id) = brokers.find(|id| is_decommissioned(image, *id)) else {
        return Ok(());
    };
    let why = format!(
        "broker {id} is being decommissioned, and takes no replicas until `chronik broker undrain {id}`"
    );
    Err(AdminRefusal::new(E::InvalidReplicaAssignment, why))
}

fn is_decommissioned(image: &ClusterImage, id: BrokerId) -> bool {
    let broker = image.brokers.get(&id);
    broker.is_some_and(|broker| broker.drain == DrainMode::Replicas)
}

/// Refuses to cancel a move that would be requested again, and would then restart its copy. A move to a broker that is
/// down may be cancelled, since the next one gets another target.
fn check_cancellation_lasts(
    image: &ClusterImage,
    partition: &Partition,
    is_healing_on: bool,
) -> Result<(), AdminRefusal> {
    let Some(moving) = partition.reassignment.as_deref() else {
        return Ok(());
    };
    if !(partition.adding_brokers().iter()).all(|id| image.is_broker_live(*id)) {
        return Ok(());
    }
    let mut leaving = moving
        .original
        .iter()
        .filter(|id| !moving.target.contains(id));
    let why = leaving.find_map(|id| match moving.cause {
        ReassignmentCause::Drain if is_decommissioned(image, *id) => Some(format!(
            "the drain of broker {id} would start the move again: end it with `chronik broker undrain {id}`"
        )),
        ReassignmentCause::Heal if is_healing_on && !image.is_broker_live(*id) => Some(format!(
            "the balancer would start the move again while broker {id} is down: first run \
             `chronik balancer set --mode off`"
        )),
        _ => None,
    });
    why.map_or(Ok(()), |why| Err(AdminRefusal::new(E::InvalidRequest, why)))
}

fn validate_reassignment(
    image: &ClusterImage,
    requested: &v1::ReassignmentChange,
    request: &v1::AlterReassignmentsRequest,
    is_healing_on: bool,
) -> Result<ReassignmentChange, AdminRefusal> {
    let (topic, partition) = find_partition(image, &requested.topic, requested.partition)
        .ok_or_else(|| AdminRefusal::from(ReassignmentRefusal::UnknownPartition))?;
    super::find_planned_topic(image, &requested.topic, &requested.topic_id)?;
    let brokers = |list: &v1::BrokerList| list.broker_ids.iter().copied().map(BrokerId).collect();
    let cause = v1::Reassignment {
        cause: request.cause,
        ..Default::default()
    };
    let change = ReassignmentChange {
        topic_id: topic.topic_id,
        partition: partition.partition,
        target: requested.target.as_ref().map(brokers),
        cause: Reassignment::from(cause).cause,
        planned_from: requested.planned_from.as_ref().map(brokers),
        keeps_replica_count: request.keep_replication_factor,
    };
    check_reassignment(image, partition, &change)?;
    if let Some(target) = &change.target {
        let planned = partition.planned_brokers();
        let added = target.iter().copied().filter(|id| !planned.contains(id));
        check_none_decommissioned(image, added)?;
    } else {
        check_cancellation_lasts(image, partition, is_healing_on)?;
    }
    Ok(change)
}

/// Proposes the planned changes, and replaces refused ones with the refusals.
async fn propose_reassignments(
    controller: &ControllerHandle,
    planned: &mut [Result<ReassignmentChange, AdminRefusal>],
) -> Result<(), Status> {
    let mut accepted: Vec<&mut Result<ReassignmentChange, AdminRefusal>> =
        planned.iter_mut().filter(|result| result.is_ok()).collect();
    for (number, part) in accepted.chunks_mut(CHANGES_PER_COMMAND).enumerate() {
        let changes = part.iter().filter_map(|result| result.as_ref().ok());
        let command = Command::AlterReassignments {
            changes: changes.cloned().collect(),
        };
        let outcome = controller.propose(command).await;
        let outcome = outcome.map_err(error::partial_proposal_status(number))?;
        let CommandOutcome::Reassigned(outcomes) = outcome else {
            return Err(error::unexpected_outcome("AlterReassignments"));
        };
        for (result, outcome) in part.iter_mut().zip(outcomes) {
            if let Err(refusal) = outcome {
                **result = Err(refusal.into());
            }
        }
    }
    Ok(())
}

fn reassignment_state(
    controller: &ControllerHandle,
    topic: &Topic,
    partition: &Partition,
) -> Option<v1::ReassignmentState> {
    let moving = partition.reassignment.as_deref()?;
    let progress = controller
        .lock_move_tracker()
        .catch_ups
        .move_progress(partition.raft_group_id, now());
    let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(|id| id.0).collect();
    // Contains the target even while the move is waiting, because Kafka's tools expect that.
    let mut replicas: Vec<BrokerId> = moving.target.clone();
    replicas.extend(partition.brokers().filter(|id| !moving.target.contains(id)));
    Some(v1::ReassignmentState {
        topic: topic.name.to_string(),
        partition: partition.partition.0,
        replicas: ids(replicas),
        adding: ids(partition.adding_brokers()),
        removing: ids(partition.removing_brokers()),
        reassignment: Some(moving.into()),
        progress,
    })
}
