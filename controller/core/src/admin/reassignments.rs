//! AlterReassignments and ListReassignments: requests, cancels and lists moves of replicas.

use std::collections::HashSet;

use chronik_controller_metadata::apply::check_reassignment;
use chronik_controller_metadata::command::{
    Command, Outcome, ReassignmentChange, ReassignmentRefusal,
};
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::{PARTITIONS_MAX, check_count};
use chronik_controller_metadata::refused::Refused;
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Partition, Reassignment, Topic};
use chronik_types::id::{BrokerId, PartitionIndex};
use tonic::Status;

use crate::controller::{Controller, now};

type E = v1::AdminError;

/// Most changes in one command.
const CHANGES_PER_COMMAND: usize = 5_000;

pub async fn alter_reassignments(
    controller: &Controller,
    request: v1::AlterReassignmentsRequest,
) -> Result<v1::PartitionResults, Status> {
    check_count("partitions", request.changes.len(), PARTITIONS_MAX)?;
    let image = controller.image();
    let mut seen = HashSet::new();
    let mut planned: Vec<Result<ReassignmentChange, Refused>> = Vec::new();
    for asked in &request.changes {
        let is_first = seen.insert((asked.topic.as_str(), asked.partition));
        planned.push(match is_first {
            true => checked(&image, asked, &request),
            false => Err(Refused::new(
                E::DuplicateInRequest,
                "the request names the partition twice",
            )),
        });
    }
    if !request.validate_only {
        propose(controller, &mut planned).await?;
    }
    let partitions = request
        .changes
        .into_iter()
        .zip(planned)
        .map(|(asked, result)| partition_result(asked.topic, asked.partition, result.err()))
        .collect();
    Ok(v1::PartitionResults { partitions })
}

pub async fn list_reassignments(
    controller: &Controller,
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
            reassignments.extend(states.filter_map(|p| state(controller, topic, p)));
        }
    } else {
        for wanted in &request.partitions {
            if let Some((topic, partition)) = find(&image, &wanted.topic, wanted.partition) {
                reassignments.extend(state(controller, topic, partition));
            }
        }
    }
    Ok(v1::ListReassignmentsResponse { reassignments })
}

pub fn find<'a>(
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
    refused: Option<Refused>,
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

fn checked(
    image: &ClusterImage,
    asked: &v1::ReassignmentChange,
    request: &v1::AlterReassignmentsRequest,
) -> Result<ReassignmentChange, Refused> {
    let (topic, partition) = find(image, &asked.topic, asked.partition)
        .ok_or_else(|| Refused::from(ReassignmentRefusal::UnknownPartition))?;
    let brokers = |list: &v1::BrokerList| list.broker_ids.iter().copied().map(BrokerId).collect();
    let cause = v1::Reassignment {
        cause: request.cause,
        ..Default::default()
    };
    let change = ReassignmentChange {
        topic_id: topic.topic_id,
        partition: partition.partition,
        target: asked.target.as_ref().map(brokers),
        cause: Reassignment::from(cause).cause,
        planned_from: asked.planned_from.as_ref().map(brokers),
        keeps_replica_count: request.keep_replication_factor,
    };
    check_reassignment(image, partition, &change)?;
    Ok(change)
}

/// Proposes the planned changes, and replaces refused ones with the refusals.
async fn propose(
    controller: &Controller,
    planned: &mut [Result<ReassignmentChange, Refused>],
) -> Result<(), Status> {
    let mut good: Vec<&mut Result<ReassignmentChange, Refused>> =
        planned.iter_mut().filter(|result| result.is_ok()).collect();
    for (number, part) in good.chunks_mut(CHANGES_PER_COMMAND).enumerate() {
        let changes = part.iter().filter_map(|result| result.as_ref().ok());
        let command = Command::AlterReassignments {
            changes: changes.cloned().collect(),
        };
        let outcome = controller.propose(command).await;
        let outcome = outcome.map_err(error::next_proposal(number))?;
        let Outcome::Reassigned(outcomes) = outcome else {
            return Err(error::unexpected("AlterReassignments"));
        };
        for (result, outcome) in part.iter_mut().zip(outcomes) {
            if let Err(refusal) = outcome {
                **result = Err(refusal.into());
            }
        }
    }
    Ok(())
}

fn state(
    controller: &Controller,
    topic: &Topic,
    partition: &Partition,
) -> Option<v1::ReassignmentState> {
    let moving = partition.reassignment.as_deref()?;
    let progress = controller
        .moves()
        .catch_ups
        .of_move(partition.raft_group_id, now());
    let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(|id| id.0).collect();
    // Contains the target even while the move is waiting, because Kafka's tools expect that.
    let mut replicas: Vec<BrokerId> = moving.target.clone();
    replicas.extend(partition.brokers().filter(|id| !moving.target.contains(id)));
    Some(v1::ReassignmentState {
        topic: topic.name.to_string(),
        partition: partition.partition.0,
        replicas: ids(replicas),
        adding: ids(partition.adding()),
        removing: ids(partition.removing()),
        reassignment: Some(moving.into()),
        progress,
    })
}
